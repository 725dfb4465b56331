//! Reads and builds a tree of files without leaving it.

mod builder;
mod entry;
mod extents;
mod holes;
mod ids;
mod label;
mod walk;

pub(crate) use builder::usable_bytes;
pub use builder::{TreeBuilder, require_space};
pub(crate) use entry::describe_file;
pub(crate) use extents::{next_extent, read_padded};
pub(crate) use holes::{data_between, find_holes};
pub(crate) use ids::to_container_ids;
pub use ids::translate_foreign_ids;
pub use label::SELINUX_XATTR;
pub(crate) use label::inherit_label;
pub(crate) use swarm_files::beneath::{DEPTH_MAX, Inode};
pub(crate) use walk::{Fingerprint, digest, short_hex, walk};
