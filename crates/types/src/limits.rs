//! Limits the size of a change at each step: request, batch, log entry, Raft message and snapshot.
//!
//! Each step must accept everything that the previous step accepts, because an entry that is stored
//! but cannot be sent leaves the cluster without a leader. Each limit is therefore smaller than the
//! next by more than the overhead of the next step.
//!
//! A manager rejects a larger batch before it proposes it. The planner loop and the dispatcher then
//! propose the batch in parts.

/// Longer texts in a task status are truncated. Engines and registries put whole documents into
/// their errors, and every manager stores every status.
pub const STATUS_TEXT_BYTES_MAX: usize = 4 << 10;
/// Limits a session message or request body that a node sends to a manager. It fits the statuses of
/// a few thousand tasks.
pub const NODE_MESSAGE_BYTES_MAX: usize = 2 << 20;
/// Limits the request line and the headers of an API request together. dockerd accepts 1 MiB;
/// percent-encoding adds to that.
pub const REQUEST_HEAD_BYTES_MAX: usize = 2 << 20;
/// Limits the number of headers of a request to the agent. hyper allocates this many slots for each
/// request.
pub const REQUEST_HEADERS_MAX: usize = 512;
/// Limits the body of an API request.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
/// The data of a config is shorter than this, as in Docker.
pub const CONFIG_BYTES_END: usize = 1_024_000;
/// Limits an operator's batch. A service update stores the new spec, its template and the previous
/// spec.
pub const OPERATOR_BATCH_BYTES_MAX: usize = 16 << 20;
/// Limits all other batches. The planner rewrites an operator's objects and adds its own fields.
pub const BATCH_BYTES_MAX: usize = 24 << 20;
/// Limits a log entry. Earlier versions stored entries of this size.
pub const ENTRY_BYTES_MAX: usize = 64 << 20;
/// A Raft message carries one entry of any size, or several small ones.
pub const RAFT_MESSAGE_BYTES_MAX: usize = 80 << 20;
pub const SNAPSHOT_OBJECT_BYTES_MAX: usize = 96 << 20;
/// Limits the plain stream of a backup of the state, which a restore buffers. Managers hold the
/// whole state in memory, so a real one is far smaller.
pub const STATE_BACKUP_BYTES_MAX: usize = (16_usize << 20).saturating_mul(1024);

const ELLIPSIS: &str = " … ";

/// Truncates a text to [`STATUS_TEXT_BYTES_MAX`]. Removes the middle, because an error names its
/// subject first and its cause last.
pub fn truncate_status_text(text: &mut String) {
    if text.len() <= STATUS_TEXT_BYTES_MAX {
        return;
    }

    let kept = (STATUS_TEXT_BYTES_MAX - ELLIPSIS.len()) / 2;
    let mut from = kept;
    let mut to = text.len() - kept;
    while !text.is_char_boundary(from) {
        from -= 1;
    }
    while !text.is_char_boundary(to) {
        to += 1;
    }

    text.replace_range(from..to, ELLIPSIS);
    text.shrink_to_fit();
}

/// Returns an error as the record of a move or a backup stores it.
#[must_use]
pub fn printable(error: &str) -> String {
    /// A node writes a part of the error.
    const ERROR_CHARS_MAX: usize = 1000;
    error.chars().take(ERROR_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_keeps_its_beginning_and_its_end() {
        let mut text =
            format!("starting x failed: {}: no such file", "é".repeat(STATUS_TEXT_BYTES_MAX));
        truncate_status_text(&mut text);
        assert!(
            text.starts_with("starting x failed: é") && text.ends_with("é: no such file"),
            "{text}"
        );
        assert!(
            (STATUS_TEXT_BYTES_MAX - 4..=STATUS_TEXT_BYTES_MAX).contains(&text.len()),
            "{} bytes",
            text.len()
        );
        let cut = text.clone();
        truncate_status_text(&mut text);
        assert_eq!(text, cut);
    }

    /// Exceeds the overhead of any step: log ids, votes and field names.
    const OVERHEAD_BYTES: usize = 64 << 10;

    #[test]
    fn every_limit_exceeds_the_previous_one_by_the_overhead() {
        let in_order = [
            STATUS_TEXT_BYTES_MAX,
            NODE_MESSAGE_BYTES_MAX,
            REQUEST_BYTES_MAX,
            OPERATOR_BATCH_BYTES_MAX,
            BATCH_BYTES_MAX,
            ENTRY_BYTES_MAX,
            RAFT_MESSAGE_BYTES_MAX,
            SNAPSHOT_OBJECT_BYTES_MAX,
        ];
        for pair in in_order.windows(2) {
            assert!(pair[0] + OVERHEAD_BYTES <= pair[1], "{pair:?}");
        }
    }
}
