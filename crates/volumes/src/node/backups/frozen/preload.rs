//! Uploads the idle files of a tree before the freeze, so that the copy needs no space for them.
//!
//! A volume has 100 GB of photos and one SQLite file. The preload reads the new photos in place,
//! and writes the chunks of all photos to the next chunk cache. It leaves out the SQLite file,
//! whose stamp proves nothing while it is open for writing. The passes then copy that file, and
//! each photo whose stamp has changed since.
//!
//! Invariant: the new cache has a file only if its stamp was reliable before the read
//! (`copy/stamp.rs`), and if the repository has all its chunks.

use super::{
    chunk_cache::{CacheRecord, ChunkCache, ChunkId},
    pass::{FileTotals, SourceTree, stored_bytes},
    reader::FileContents,
};
use crate::{
    copy::{SETTLE_TIME, is_settled, is_stamp_reliable},
    error::Result,
    tree::Inode,
};
use std::{
    collections::HashSet,
    io::{BufWriter, Write},
    os::unix::fs::MetadataExt as _,
    thread,
    time::SystemTime,
};
use swarm_backup_job::PreloadOrder;

/// The preload waits for files that were just written and closed if they exceed this size. A copy
/// of less costs less than the wait.
const UNSETTLED_BYTES_MAX: u64 = 1 << 20;

/// The repository, as a preload sees it.
pub trait ChunkStore {
    /// Whether a new snapshot may refer to all of these.
    fn has_chunks(&self, chunks: &[ChunkId]) -> bool;

    /// Stores the chunks that are missing. Returns all chunks of the file, in order.
    fn add_file(&mut self, contents: &FileContents) -> Result<Vec<ChunkId>>;
}

/// The upload of one tree, while its writers run.
pub struct Preload {
    source: SourceTree,
    cache: ChunkCache,
    /// The size of all files, without their holes.
    pub data_bytes: u64,
    /// The part of `data_bytes` that the cache does not cover.
    pub changed_bytes: u64,
    /// The part of `changed_bytes` whose stamps are reliable after [`SETTLE_TIME`].
    unsettled_bytes: u64,
}

impl Preload {
    /// Measures the tree, and reads no contents.
    pub fn prepare(order: &PreloadOrder) -> Result<Self> {
        let source = SourceTree { path: order.path.clone(), is_file: order.is_file };
        let cache = ChunkCache::open(order.cache.as_deref())?;

        let mut data_bytes = 0;
        let mut changed_bytes = 0;
        let mut unsettled_bytes = 0;
        visit_files(&source, &mut |inode| {
            let bytes = stored_bytes(&inode.metadata);
            data_bytes += bytes;
            if cache.find_offset(&inode.metadata).is_none() {
                changed_bytes += bytes;
            }
            if is_about_to_settle(inode)? {
                unsettled_bytes += bytes;
            }
            Ok(())
        })?;

        Ok(Self { source, cache, data_bytes, changed_bytes, unsettled_bytes })
    }

    /// Writes the next cache to `output`. It is valid once `store` has finished its uploads.
    ///
    /// # Errors
    /// Fails for an unreadable file, and with each error of `store`.
    pub fn run(&self, store: &mut dyn ChunkStore, output: &mut dyn Write) -> Result {
        // Only the clock makes these stamps reliable.
        if self.unsettled_bytes > UNSETTLED_BYTES_MAX {
            thread::sleep(SETTLE_TIME);
        }

        let mut output = BufWriter::new(output);
        let mut linked_files = HashSet::new();
        visit_files(&self.source, &mut |inode| {
            let key = self.cache.key_of(&inode.metadata);
            let is_further_link = inode.metadata.nlink() > 1 && !linked_files.insert(key);
            if is_further_link {
                return Ok(());
            }

            if let Some(chunks) = self.ensure_stored(inode, store)? {
                CacheRecord { key, chunks }.write(&mut output)?;
            }
            Ok(())
        })?;

        Ok(output.flush()?)
    }

    /// Returns `None` for a file that needs a copy.
    fn ensure_stored(
        &self,
        inode: &Inode,
        store: &mut dyn ChunkStore,
    ) -> Result<Option<Vec<ChunkId>>> {
        // The repository may be a new one, or may have lost a pack.
        if let Some(chunks) = self.cache.find_chunks(&inode.metadata)?
            && store.has_chunks(&chunks)
        {
            return Ok(Some(chunks));
        }

        let file = inode.open()?;
        if !is_stamp_reliable(&file, &inode.metadata, SystemTime::now())? {
            return Ok(None);
        }

        // A write during this read changes the stamp, so no pass finds the torn record.
        store.add_file(&FileContents::of_file(file, inode.metadata.len())).map(Some)
    }
}

/// Visits the regular files. Fails at the same amount of holes as a pass.
fn visit_files(source: &SourceTree, visit: &mut dyn FnMut(&Inode) -> Result) -> Result {
    let mut totals = FileTotals::default();

    source.walk(&mut |path, inode| {
        let file = &inode.metadata;
        if !file.is_file() {
            return Ok(());
        }

        let counted = totals.add_file(file.len(), file.blocks(), file.nlink());
        counted.and_then(|()| visit(inode)).map_err(|error| error.at(path))
    })
}

fn is_about_to_settle(inode: &Inode) -> Result<bool> {
    let now = SystemTime::now();
    if is_settled(&inode.metadata, now) {
        return Ok(false);
    }

    Ok(is_stamp_reliable(&inode.open()?, &inode.metadata, now + SETTLE_TIME)?)
}
