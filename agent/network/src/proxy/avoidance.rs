//! Tells the proxy which tasks to avoid. The message needs no routes, so it also works after a
//! restart of the agent without a manager.

use super::control::ControlClient;
use crate::{avoidance::AvoidedPeers, config::NetworkConfig};
use std::path::PathBuf;
use swarm_dataplane::PeerStatus;
use swarm_protocol::proxy::{AVOIDANCE_LEASE, ToProxy};
use swarm_types::error_chain::chain;
use tokio::{sync::watch, time::sleep};

/// Runs until the monitor of the peers ends.
pub(crate) async fn send_avoided_tasks(
    socket: PathBuf,
    config_rx: watch::Receiver<NetworkConfig>,
    mut peers_rx: watch::Receiver<PeerStatus>,
) {
    loop {
        let paths = peers_rx.borrow_and_update().avoided.clone();
        let view = config_rx
            .borrow()
            .member()
            .filter(|member| member.view.runs_proxy(member.node))
            .map(|member| member.view.clone());

        if let Some(view) = view {
            let message =
                ToProxy::Avoid(AvoidedPeers::new(&view, &paths).select_routed_tasks(&view.proxy));
            // The proxy's loop reports and restarts a proxy that does not respond.
            if let Err(error) =
                async { ControlClient::connect(&socket).await?.0.send(&message).await }.await
            {
                tracing::debug!(
                    error = chain(&error),
                    "could not send the avoided tasks to the proxy"
                );
            }
        }

        // Both are cancel-safe.
        tokio::select! {
            changed = peers_rx.changed() => if changed.is_err() { return },
            () = sleep(AVOIDANCE_LEASE / 5), if !paths.is_empty() => {}
        }
    }
}
