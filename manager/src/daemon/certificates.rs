//! Applies renewed certificates to the server and to the connections to other managers.

use crate::server::LiveTls;
use std::{sync::Arc, time::Duration};
use swarm_pki::{CertStore, LiveIdentity, RootBundle};
use swarm_store::peer::Peers;
use tokio::sync::Notify;

/// The fallback poll for renewed certificates. It is far shorter than the time between renewal and
/// expiry.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(300);

/// Reloads the certificates when the agent reports a renewal. A notification can be lost, so this
/// also polls.
pub(super) async fn reload_certificates(
    certs: CertStore,
    changed: Arc<Notify>,
    live: Arc<LiveIdentity>,
    mut roots: RootBundle,
    peers: Arc<Peers>,
    tls: LiveTls,
) {
    loop {
        match certs.load() {
            Ok(Some(stored))
                if stored.credentials.chain_pem() == live.current().chain_pem()
                    && stored.roots.pem() == roots.pem() => {}
            Ok(Some(stored)) => {
                live.replace(stored.credentials);
                peers.set_tls(Arc::new(swarm_pki::client_config(Arc::clone(&live), &stored.roots)));
                *tls.write().expect("the lock is not poisoned") =
                    Arc::new(swarm_pki::server_config(Arc::clone(&live), &stored.roots));
                roots = stored.roots;
                tracing::info!("certificates were renewed");
            }
            Ok(None) => tracing::warn!("this node's certificate files are missing"),
            Err(error) => tracing::warn!(
                error = crate::chain(&error),
                "could not read this node's certificates"
            ),
        }

        drop(tokio::time::timeout(CERTIFICATE_POLL_INTERVAL, changed.notified()).await);
    }
}
