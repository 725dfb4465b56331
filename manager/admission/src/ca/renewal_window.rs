//! Remembers that the operator has run `swarm ca --renew-expired`.

use std::time::Duration;
use tokio::{sync::watch, time::Instant};

/// Leaves time to switch on the remaining hosts. The operator can repeat the command.
pub const WINDOW: Duration = Duration::from_secs(3600);

/// The time during which this manager renews expired certificates. It is not replicated, because
/// there may be no leader. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct RenewalWindow(watch::Sender<Option<Instant>>);

impl RenewalWindow {
    pub fn open(&self) {
        tracing::warn!(
            duration = ?WINDOW,
            "the operator permits the renewal of expired certificates"
        );
        self.0.send_replace(Some(Instant::now() + WINDOW));
    }

    pub fn is_open(&self) -> bool {
        self.0.borrow().is_some_and(|until| Instant::now() < until)
    }
}
