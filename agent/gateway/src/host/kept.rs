//! Lists what a prune has kept, in the field `Kept` of its response and in the log.
//!
//! The docker CLI prints only the deleted objects. A note in that list would tell a program that the
//! object is gone, so the users of that CLI find the reasons in the log.

use serde_json::{Value, json};
use swarm_types::Timestamp;

/// Logs the object, and returns its entry. Without `until`, the reason has no known end.
pub(super) fn report_kept(name: &str, reason: &str, until: Option<Timestamp>) -> Value {
    tracing::info!(
        name,
        reason,
        until = until.map(tracing::field::display),
        "a prune has kept an object"
    );

    json!({"Name": name, "Reason": reason, "Until": until})
}
