//! Saves the images that no registry has, and offers them to the tasks when no node has them.
//!
//! The leader reads the images from the nodes as another node would, and writes them to one archive
//! (`archive.rs`). For an agent, that archive is one more source (`saved.rs`).
//!
//! Invariants:
//! - The archive has a layer only with its digest, and a config only with its digest or from a node
//!   whose tags count.
//! - A needed image that no node has passes from one snapshot to the next, so the empty hosts of a
//!   restored cluster push out nothing.

mod archive;
mod parts;
mod save;
mod saved;
mod selection;

#[cfg(test)]
mod tests;

pub(in crate::streams) use saved::{SavedArchive, backup_source_id};
