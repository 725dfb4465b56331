//! How large a change may be on its way: from a node or a client into a batch, a log entry, a message to the other managers and a
//! snapshot.
//!
//! What one step takes, the next one must take as well: an entry that is stored and cannot be sent leaves the cluster without a
//! leader. So each limit is smaller than the next one, by more than what the next step wraps around the change.

/// Bytes of a text in a task's status. Engines and registries put whole documents into their errors, and every manager keeps every
/// status. Longer texts are cut.
pub const STATUS_TEXT_BYTES_MAX: usize = 4 << 10;
/// Bytes of one message of a node to a manager, in its session or as the body of a request. The statuses of some thousand tasks.
pub const NODE_MESSAGE_BYTES_MAX: usize = 2 << 20;
/// Bytes of the body of an API request.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
/// Bytes of a batch of an operator. An update of a service stores the new spec, the template made from it and the previous spec.
pub const OPERATOR_BATCH_BYTES_MAX: usize = 16 << 20;
/// Bytes of any other batch. The planner writes objects of operators again, with notes of its own in them.
pub const BATCH_BYTES_MAX: usize = 24 << 20;
/// Bytes of one log entry. Earlier versions stored entries of this size.
pub const ENTRY_BYTES_MAX: usize = 64 << 20;
/// Bytes of one Raft message. It carries one entry of any size, or several small ones.
pub const RAFT_MESSAGE_BYTES_MAX: usize = 80 << 20;
/// Bytes of one object in a snapshot.
pub const SNAPSHOT_OBJECT_BYTES_MAX: usize = 96 << 20;

/// Stands for what was cut out of a text.
const CUT: &str = " … ";

/// Cuts a text to [`STATUS_TEXT_BYTES_MAX`]. The middle goes: an error names its subject first and its cause last.
pub fn cut_status_text(text: &mut String) {
    if text.len() <= STATUS_TEXT_BYTES_MAX {
        return;
    }
    let kept = (STATUS_TEXT_BYTES_MAX - CUT.len()) / 2;
    let (mut from, mut to) = (kept, text.len() - kept);
    while !text.is_char_boundary(from) {
        from -= 1;
    }
    while !text.is_char_boundary(to) {
        to += 1;
    }
    text.replace_range(from..to, CUT);
    text.shrink_to_fit();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_keeps_its_beginning_and_its_end() {
        let mut text = format!("starting x failed: {}: no such file", "é".repeat(STATUS_TEXT_BYTES_MAX));
        cut_status_text(&mut text);
        assert!(text.starts_with("starting x failed: é") && text.ends_with("é: no such file"), "{text}");
        assert!((STATUS_TEXT_BYTES_MAX - 4..=STATUS_TEXT_BYTES_MAX).contains(&text.len()), "{} bytes", text.len());
        let cut = text.clone();
        cut_status_text(&mut text);
        assert_eq!(text, cut);
    }

    /// More than what any step adds to a change: log ids, votes, field names.
    const WRAPPING_BYTES: usize = 64 << 10;

    #[test]
    fn every_limit_leaves_room_for_the_one_before() {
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
            assert!(pair[0] + WRAPPING_BYTES <= pair[1], "{pair:?}");
        }
    }
}
