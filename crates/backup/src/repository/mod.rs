//! Reads and checks the files of a restic repository.
//!
//! `rustic_core` supplies the types. Its readers do not suffice: they cannot check a pack before it
//! is stored, do not compare a restored blob with its ID, and hold whole directories in memory.

mod cipher;
mod epochs;
mod files;
mod index;
mod key_files;
mod listing;
mod nodes;
mod pack;
mod snapshots;
mod trees;
mod zeros;

pub(crate) use cipher::{COMPRESSION_LEVEL, Cipher, bytes_of, hash, id_of};
pub(crate) use files::{Folder, OpenRepository, new_config};
pub(crate) use index::{
    INDEX_BLOBS_MAX, INDEX_JSON_BYTES_MAX, Index, IndexFile, IndexPack, IndexWriter, Pack,
    read_checked_blobs,
};
pub(crate) use nodes::{TREE_ROOT, entry_of, node_of};
pub(crate) use pack::{Blob, PACK_BYTES, PackBuilder, check_pack, damaged_pack};
pub(crate) use trees::{TreeReader, TreeScan, visit_packed_nodes};
pub(crate) use zeros::ZeroChunk;
