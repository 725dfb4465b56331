//! Reads and writes the objects of a target. A write is atomic, and durable when it returns.

mod bucket;
mod directory;
mod documents;
mod objects;
mod probe;
mod settings;
mod statuses;
mod versions;

pub(crate) use bucket::Bucket;
pub(crate) use directory::Directory;
pub(crate) use objects::Store;
pub(crate) use probe::{place_marker, probe_target, remove_marker, require_marker};
