//! Delivers the alerts that `manager/core/health` finds due. `manager/src/controllers/alerts.rs`
//! does so on the leader, and `missing_leader.rs` without one.
//!
//! Invariants:
//! - No error and no log line has more of a URL than its host.
//! - A request follows no redirect, and the body of its response is never read.

mod destination;
mod http_sender;
mod mail_greeting;
mod mail_sender;
mod missing_leader;
mod notifier;
mod payload;
#[cfg(test)]
mod tests;

pub use destination::{Destination, deliver};
pub use missing_leader::report_missing_leader;
pub use notifier::{AlertSender, Notifier, survey_interval};
