//! Whether agents could find a leader with another manager while this one knows none.
//!
//! Where nobody leads they are best off as they are: an election that takes long is nothing that an agent should notice. So this
//! manager asks the others, and agents go elsewhere only if one of them may know a leader.

use super::Inner;
use crate::store::Leadership;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Between two questions to the other managers.
const ASK_EVERY: Duration = Duration::from_millis(500);
/// An agent that asks for a session is not kept waiting for a leader that has been missing here for this time, about as long as
/// an election takes: it has only the short grace of a broken session to find a manager that knows it.
const ELECTION: Duration = Duration::from_secs(1);

/// Who leads, as far as agents are concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WhoLeads {
    /// This manager knows.
    Known,
    /// This manager has not known since then, but others may.
    Unknown {
        /// When that began.
        since: Instant,
    },
    /// Nobody, as a majority of the managers says.
    Nobody,
}

impl Inner {
    /// Ends when no leader has been known here for [`ELECTION`], though others may know one.
    pub(super) async fn leader_elsewhere(&self) {
        let mut who_leads = self.who_leads.subscribe();
        loop {
            let since = match *who_leads.borrow_and_update() {
                WhoLeads::Unknown { since } => Some(since),
                WhoLeads::Known | WhoLeads::Nobody => None,
            };
            // Both are cancel-safe. Without its sender the dispatcher is gone, and this session with it.
            tokio::select! {
                Ok(()) = who_leads.changed() => {}
                () = tokio::time::sleep_until(since.unwrap_or_else(Instant::now) + ELECTION), if since.is_some() => return,
                else => std::future::pending().await,
            }
        }
    }

    fn note_unknown(&self) {
        self.who_leads.send_if_modified(|who| {
            let is_new = !matches!(who, WhoLeads::Unknown { .. });
            if is_new {
                *who = WhoLeads::Unknown { since: Instant::now() };
            }
            is_new
        });
    }

    /// Asks the others again and again. Never ends.
    async fn ask_others(&self) {
        loop {
            if self.link.nobody_leads().await {
                self.who_leads.send_replace(WhoLeads::Nobody);
            } else {
                self.note_unknown();
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    }
}

/// Keeps [`WhoLeads`] until consensus stops.
pub(super) async fn watch(inner: Arc<Inner>) {
    let mut leadership = inner.store.leadership();
    loop {
        let is_led = *leadership.borrow_and_update() != Leadership::None;
        if is_led {
            inner.who_leads.send_replace(WhoLeads::Known);
        } else {
            inner.note_unknown();
        }
        // Both are cancel-safe.
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            () = inner.ask_others(), if !is_led => {}
        }
    }
}
