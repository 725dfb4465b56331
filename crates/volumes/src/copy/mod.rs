//! One pass of a move.
//!
//! The target stores the contents of each file under its inode number at the source. Only the final
//! pass builds the tree, from hard links to these files. So deletions, renames and hard links need
//! no messages, and an interrupted pass loses no progress.
//!
//! Invariant: the target has read each block from its own file, and its digest equals that of the
//! source. A later pass skips the file only while its stamp proves that it is unchanged
//! (`stamp.rs`).

mod receiver;
mod sender;
mod staged_file;
mod stamp;

pub(crate) use receiver::receive_files;
pub(crate) use sender::send_files;
pub(crate) use stamp::{SETTLE_TIME, boot_id, is_reliable as is_stamp_reliable, is_settled};

/// The ranges of one comparison. The target refuses more.
const WINDOW_BLOCKS: usize = 128;
/// A larger file has no digest in its `FileVersion`, because the source computes that in each pass
/// before the final one.
const SMALL_FILE_BYTES_MAX: u64 = 256 << 10;
