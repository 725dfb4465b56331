//! Keeps a copy of a host from acting for the original.
//!
//! For example, an old snapshot boots beside its original. Its certificate is due, and a renewal
//! would replace the original's key in the state. Its WireGuard handshakes would draw the
//! original's traffic. So both wait for the leader's decision. After a refusal the session stops
//! the tasks, and the member stops the manager. Neither deletes data.

use super::Member;
use std::{
    pin::pin,
    time::{Duration, SystemTime},
};
use swarm_host::{
    identity::{interfaces::interfaces, relocation, renewal::Renewal},
    session::SessionState,
};
use swarm_types::error_chain::chain;
use tokio::{sync::watch, time::timeout};

/// A host without an engine opens no session, and must still renew its certificate.
const DECISION_WAIT_MAX: Duration = Duration::from_secs(15);

impl Member {
    pub(super) fn is_copy(&self) -> bool {
        self.record.copy_refusal.is_some()
    }

    pub(super) fn store_copy_refusal(&mut self) {
        let refusal = self.session_state.borrow().copy_refusal.clone();
        if refusal == self.record.copy_refusal {
            return;
        }

        self.record.copy_refusal = refusal;
        if let Err(error) = self.file.save(&self.record) {
            tracing::error!(error = %chain(&error), "could not save whether this host is a copy");
        }
    }

    /// Asks for the node again. The leader repeats its refusal if the other host still responds.
    pub(super) async fn clear_copy_refusal(&mut self) {
        // The response to a notice in flight would restore the refusal.
        self.stop_session().await;
        self.session_state.send_modify(|state| {
            state.copy_refusal = None;
            state.is_chosen = true;
        });

        self.store_copy_refusal();
        self.start_session();
    }

    /// Tells the data plane which addresses were replaced while no agent ran. Must precede the
    /// worker, which publishes the stored networks.
    pub(super) fn publish_replaced_addresses(&self) {
        let mut current = self.record.clone();
        match interfaces() {
            Ok(interfaces) => relocation::follow_interfaces(&mut current, &interfaces),
            Err(error) => tracing::warn!(%error, "could not check the host's addresses"),
        }

        let stored = self.record.address_origins.keys().copied();
        let replaced = stored.filter(|ip| !current.address_origins.contains_key(ip));
        self.host.networks.replaced_addresses_tx.send_replace(replaced.collect());
    }
}

/// Runs the renewal, and pauses it while this host is a copy.
pub(super) async fn renew_unless_copy(
    renewal: Renewal,
    mut session_rx: watch::Receiver<SessionState>,
) {
    let certificate = renewal.identity.current().identity().clone();
    let now = SystemTime::now();
    if now >= certificate.renew_at(0.0) {
        // An expired certificate opens no session, so it waits for none.
        let remaining = certificate.not_after.duration_since(now).unwrap_or_default();
        let decided =
            session_rx.wait_for(|state| state.was_accepted || state.copy_refusal.is_some());
        if timeout(DECISION_WAIT_MAX.min(remaining / 2), decided).await.is_err() {
            tracing::debug!("renewing the certificate without a session");
        }
    }

    let mut renewing = pin!(renewal.run());
    loop {
        let is_copy = session_rx.borrow_and_update().copy_refusal.is_some();
        // Both are cancel-safe.
        tokio::select! {
            () = &mut renewing, if !is_copy => return,
            changed = session_rx.changed() => if changed.is_err() { return },
        }
    }
}
