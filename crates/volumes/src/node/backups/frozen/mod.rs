//! The copy of a tree that a backup reads. Passes update it, and the last pass runs while the
//! writers of the tree are frozen.
//!
//! The copy is two files without a name: a sorted manifest, and the contents of the files. So it
//! needs no inode per file, no prune can damage it, and the kernel frees it after any crash.
//!
//! The copy leaves out the contents that the repository already has. `preload.rs` uploads those
//! before the first pass, and `chunk_cache.rs` lists them.
//!
//! Invariants:
//! - A pass holds in memory only the keys of the cache, and the names in the directories on its
//!   current path.
//! - A pass skips a file only while its stamp proves that it is unchanged (`copy/stamp.rs`).

mod chunk_cache;
mod contents;
mod files;
mod manifest;
mod pass;
mod preload;
mod reader;

pub use chunk_cache::ChunkId;
pub use files::FrozenFiles;
pub(crate) use files::check_space;
pub(crate) use pass::SourceTree;
pub use preload::{ChunkStore, Preload};
pub use reader::{FileContents, FrozenContents, FrozenEntries, FrozenEntry};
