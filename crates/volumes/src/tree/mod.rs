//! Reads and builds a tree of files without leaving it.

mod builder;
mod entry;
mod inode;
mod walk;

pub(crate) use builder::{TreeBuilder, require_space};
pub(crate) use entry::{Attributes, Entry, Kind, Time};
pub(crate) use inode::{Inode, read_padded};
pub(crate) use walk::{Digest, Fingerprint, digest, short_hex, walk};
