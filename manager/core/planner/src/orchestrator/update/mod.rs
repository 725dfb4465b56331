//! Judges a rolling update: starts it, monitors its new tasks, and completes, pauses or rolls it
//! back. `causes/outdated.rs` chooses its slots.
//!
//! Invariants:
//! - An update waits only for the slots that it can start or has stopped, so a slot without a node
//!   blocks no other.
//! - An update whose new tasks all wait for a node does not complete (`late_tasks.rs`).

pub(super) mod canary;
mod dependencies;
mod late_tasks;
pub(super) mod progress;
mod routes;
mod sidecar_crashes;
pub(super) mod verdict;
