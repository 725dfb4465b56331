//! Publishes a value on a `watch` channel without needless wake-ups.

use tokio::sync::watch;

/// Stores `value`, and wakes the receivers only if it differs from the previous value. Returns
/// whether it differs.
pub fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) -> bool {
    sender.send_if_modified(|current| std::mem::replace(current, value) != *current)
}
