//! The copy of a tree that a backup reads. Passes update it, and the last pass runs while the
//! writers of the tree are frozen.
//!
//! The copy is two files without a name: a sorted manifest, and the contents of all files. So it
//! needs no inode per file, no prune can damage it, and the kernel frees it after any crash.
//!
//! Invariants:
//! - A pass holds in memory only the names in the directories on its current path.
//! - A pass skips a file only while its stamp proves that it is unchanged (`copy/stamp.rs`).

mod contents;
mod files;
mod manifest;
mod pass;
mod reader;

pub use files::FrozenFiles;
pub(crate) use files::check_space;
pub(crate) use pass::SourceTree;
pub use reader::{FrozenContents, FrozenEntries, FrozenEntry};
