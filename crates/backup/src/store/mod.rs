//! Reads and writes the objects of a target. A write is atomic, and durable when it returns.

mod bucket;
mod directory;
mod objects;
mod probe;
mod statuses;

pub(crate) use bucket::Bucket;
pub(crate) use directory::Directory;
pub(crate) use objects::Store;
pub(crate) use probe::probe_target;
