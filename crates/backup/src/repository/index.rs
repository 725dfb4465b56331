//! Finds the pack of a blob. The index takes 52 bytes of memory for each blob.

use super::{
    files::{Folder, OpenRepository},
    pack::{Blob, PackBuilder, check_pack, damaged_pack, pack_bytes},
    trees::{TreeReader, TreeScan},
};
use crate::error::{Result, damaged};
use bytes::Bytes;
use rustic_core::jiff::Timestamp;
use rustic_core::{Id, repofile::BlobType};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    ops::Range,
};
use swarm_protocol::volumes::VolumeError;

/// An index file ends with the pack that reaches this number. An interrupted backup repeats only
/// what no index file lists.
pub(crate) const INDEX_BLOBS_MAX: usize = 20_000;
/// Holds that number of blobs and the fullest pack, at 170 bytes each. A larger file counts as
/// damaged.
pub(crate) const INDEX_JSON_BYTES_MAX: usize = 64 << 20;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct IndexFile {
    pub(crate) packs: Vec<IndexPack>,
    /// The retired packs. This is an extension of rustic, which restic ignores.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) packs_to_delete: Vec<IndexPack>,
}

impl IndexFile {
    /// Sorts the blobs of each pack. Returns `None` unless each blob starts where the previous one
    /// ends, which the readers rely on.
    fn check_layout(mut self) -> Option<Self> {
        for pack in self.packs.iter_mut().chain(&mut self.packs_to_delete) {
            pack.blobs.sort_unstable_by_key(|blob| blob.offset);

            let mut end = 0;
            for blob in &pack.blobs {
                if blob.range().start != end {
                    return None;
                }
                end = blob.range().end;
            }
        }
        Some(self)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct IndexPack {
    pub(crate) id: Id,
    pub(crate) blobs: Vec<Blob>,
    /// When the pack was retired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<Timestamp>,
}

pub(crate) struct Pack {
    pub(crate) id: Id,
    /// The size in the target, which is zero for a missing pack.
    pub(crate) bytes: u64,
    /// Positions in [`Index::blobs`]. It is empty for the pack of an interrupted backup.
    pub(crate) blobs: Range<usize>,
    /// No index file lists a retired pack as active.
    pub(crate) retired_at: Option<Timestamp>,
    /// The pack is missing, has a wrong size, or has failed a check.
    pub(crate) is_damaged: bool,
}

impl Pack {
    /// Whether a new snapshot may refer to the pack.
    pub(crate) fn is_usable(&self) -> bool {
        !self.is_damaged && self.retired_at.is_none()
    }

    pub(crate) fn read(&self, repository: &OpenRepository, range: Range<usize>) -> Result<Bytes> {
        if range.end as u64 > self.bytes {
            return Err(damaged_pack(self.id));
        }

        let data =
            repository.read(Folder::Packs, self.id, Some(range.start as u64..range.end as u64))?;
        data.filter(|data| data.len() == range.len()).ok_or_else(|| damaged_pack(self.id))
    }
}

#[derive(Default)]
pub(crate) struct Index {
    pub(crate) files: BTreeSet<Id>,
    /// Ordered by the positions of their blobs.
    pub(crate) packs: Vec<Pack>,
    pub(crate) blobs: Vec<Blob>,
    /// Whether two files list the same pack, as after an interrupted cleanup.
    pub(crate) has_duplicates: bool,
    /// A file with wrong contents. The packs themselves supply its entries, until a cleanup
    /// replaces it.
    pub(crate) damaged_file: Option<Id>,
    /// A snapshot needs blobs that no file lists. The packs supply them in the same way.
    pub(crate) has_lost_file: bool,
    /// The position of the best copy of each blob, ordered by type and ID.
    lookup: Vec<u32>,
}

impl Index {
    pub(crate) fn load(repository: &OpenRepository) -> Result<Self> {
        Self::load_into(repository, Self::default())
    }

    /// Like [`Self::load`], and finds the blobs of the snapshots with these `roots` even if an index
    /// file was deleted.
    pub(crate) fn load_for(repository: &OpenRepository, roots: &[Id]) -> Result<Self> {
        let index = Self::load(repository)?;

        // An interrupted backup leaves such packs too, and reading them may take long.
        let has_unlisted_pack = index.packs.iter().any(|pack| pack.blobs.is_empty());
        if !has_unlisted_pack || index.covers(repository, roots)? {
            return Ok(index);
        }

        drop(index);
        Self::load_into(repository, Self { has_lost_file: true, ..Self::default() })
    }

    fn covers(&self, repository: &OpenRepository, roots: &[Id]) -> Result<bool> {
        let reader = TreeReader::new(repository, self);
        let mut scan = TreeScan::new(&reader);

        match roots.iter().try_for_each(|root| scan.add_root(*root).map(drop)) {
            Ok(()) => Ok(true),
            // The caller's own scan reports the damage that remains.
            Err(VolumeError::Refused(_)) if !repository.has_failed_read.get() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Whether the files lack entries, so that a cleanup must write them again.
    pub(crate) fn needs_repair(&self) -> bool {
        self.damaged_file.is_some() || self.has_lost_file
    }

    fn load_into(repository: &OpenRepository, mut index: Self) -> Result<Self> {
        let mut packs = BTreeMap::new();

        // A cleanup writes its files before it removes the old ones, so another listing has the
        // successors of a vanished file.
        while !index.read_new_files(repository, &mut packs)? {}

        // The headers of the packs supply what a damaged or lost index file has listed.
        let mut sizes = repository.list(Folder::Packs)?;
        for &id in sizes.keys() {
            if index.needs_repair()
                && !packs.contains_key(&id)
                && let Some(blobs) = read_checked_blobs(repository, id)?
            {
                index.add_pack(&mut packs, IndexPack { id, blobs, time: None });
            }
        }

        let marks = repository.list(Folder::DamageMarks)?;
        for pack in packs.values_mut() {
            pack.bytes = sizes.remove(&pack.id).unwrap_or(0);
            pack.is_damaged = marks.contains_key(&pack.id)
                || pack.bytes != pack_bytes(&index.blobs[pack.blobs.clone()]);
        }

        // No index lists the remaining packs.
        index.packs.extend(sizes.into_iter().map(|(id, bytes)| Pack {
            id,
            bytes,
            blobs: 0..0,
            retired_at: None,
            is_damaged: false,
        }));
        index.packs.extend(packs.into_values());
        index.packs.sort_unstable_by_key(|pack| (pack.blobs.end, pack.blobs.start));

        index.choose_copies();
        Ok(index)
    }

    /// Returns whether all listed files still existed.
    fn read_new_files(
        &mut self,
        repository: &OpenRepository,
        packs: &mut BTreeMap<Id, Pack>,
    ) -> Result<bool> {
        let mut is_complete = true;
        for id in repository.list(Folder::Indexes)?.into_keys() {
            if !self.files.insert(id) {
                continue;
            }

            let Some(sealed) = repository.read(Folder::Indexes, id, None)? else {
                is_complete = false;
                continue;
            };
            let Some(file) = repository
                .decode(id, &sealed, INDEX_JSON_BYTES_MAX)
                .and_then(IndexFile::check_layout)
            else {
                self.damaged_file = Some(id);
                continue;
            };

            let active = file.packs.into_iter().map(|pack| IndexPack { time: None, ..pack });
            for listed in active.chain(file.packs_to_delete) {
                self.add_pack(packs, listed);
            }
        }

        Ok(is_complete)
    }

    fn add_pack(
        &mut self,
        packs: &mut BTreeMap<Id, Pack>,
        IndexPack { id, blobs, time }: IndexPack,
    ) {
        self.has_duplicates |= packs.contains_key(&id);
        let pack = packs.entry(id).or_insert(Pack {
            id,
            bytes: 0,
            blobs: 0..0,
            retired_at: time,
            is_damaged: false,
        });

        pack.retired_at = match (pack.retired_at, time) {
            (Some(first), Some(second)) => Some(first.max(second)),
            // One file that lists the pack as active keeps it active.
            _ => None,
        };

        if pack.blobs.is_empty() {
            pack.blobs = self.blobs.len()..self.blobs.len() + blobs.len();
            self.blobs.extend(blobs);
        }
    }

    /// All processes prefer the same copy, so two cleanups do not each retire the copy that the
    /// other keeps.
    pub(crate) fn choose_copies(&mut self) {
        let rank = |position: &u32| {
            let pack = self.pack_of(*position as usize);
            (pack.is_damaged, pack.retired_at.is_some(), pack.id)
        };

        let mut lookup: Vec<_> = (0..self.blobs.len() as u32).collect();
        lookup.sort_unstable_by(|left, right| {
            self.key_of(*left).cmp(&self.key_of(*right)).then_with(|| rank(left).cmp(&rank(right)))
        });
        lookup.dedup_by_key(|position| self.key_of(*position));
        self.lookup = lookup;
    }

    /// A file may have the same contents as the listing of a directory, so the ID alone names no
    /// blob.
    fn key_of(&self, position: u32) -> (BlobType, &Id) {
        let blob = &self.blobs[position as usize];
        (blob.kind, &blob.id)
    }

    pub(crate) fn find(&self, kind: BlobType, id: Id) -> Option<usize> {
        self.lookup
            .binary_search_by_key(&(kind, &id), |position| self.key_of(*position))
            .ok()
            .map(|at| self.lookup[at] as usize)
    }

    pub(crate) fn require(&self, kind: BlobType, id: Id) -> Result<usize> {
        self.find(kind, id).ok_or_else(|| damaged(format!("no index lists the blob {id}")))
    }

    pub(crate) fn has_usable(&self, kind: BlobType, id: Id) -> bool {
        self.find(kind, id).is_some_and(|position| self.pack_of(position).is_usable())
    }

    pub(crate) fn pack_of(&self, position: usize) -> &Pack {
        &self.packs[self.packs.partition_point(|pack| pack.blobs.end <= position)]
    }
}

/// Returns `None` for a damaged pack.
pub(crate) fn read_checked_blobs(
    repository: &OpenRepository,
    pack: Id,
) -> Result<Option<Vec<Blob>>> {
    repository.read_intact(Folder::Packs, pack).map(|data| check_pack(&repository.cipher, &data?))
}

/// Stores packs and the index files that list them.
pub(crate) struct IndexWriter<'a> {
    repository: &'a OpenRepository,
    file: IndexFile,
    blobs: usize,
    pub(crate) written_bytes: u64,
}

impl<'a> IndexWriter<'a> {
    pub(crate) fn new(repository: &'a OpenRepository) -> Self {
        Self { repository, file: IndexFile::default(), blobs: 0, written_bytes: 0 }
    }

    pub(crate) fn store_built_pack(&mut self, builder: PackBuilder) -> Result {
        let pack = builder.finish(&self.repository.cipher);
        let blobs = check_pack(&self.repository.cipher, &pack)
            .ok_or_else(|| damaged("a copied blob has wrong contents"))?;
        self.store_pack(pack, blobs)
    }

    pub(crate) fn store_pack(&mut self, pack: Vec<u8>, blobs: Vec<Blob>) -> Result {
        self.written_bytes += pack.len() as u64;
        let id = self.repository.add(Folder::Packs, pack)?;
        self.list_pack(IndexPack { id, blobs, time: None })
    }

    pub(crate) fn list_pack(&mut self, pack: IndexPack) -> Result {
        self.blobs += pack.blobs.len().max(1);
        let list =
            if pack.time.is_some() { &mut self.file.packs_to_delete } else { &mut self.file.packs };
        list.push(pack);

        if self.blobs >= INDEX_BLOBS_MAX { self.flush() } else { Ok(()) }
    }

    /// Deletes the packs that were stored since the last flush. No index lists them, so no other
    /// backup can refer to them.
    pub(crate) fn discard_unlisted_packs(&mut self) -> Result {
        self.blobs = 0;
        take(&mut self.file)
            .packs
            .iter()
            .try_for_each(|pack| self.repository.remove(Folder::Packs, pack.id))
    }

    pub(crate) fn flush(&mut self) -> Result {
        if take(&mut self.blobs) > 0 {
            let sealed = self.repository.cipher.seal_json(&take(&mut self.file))?;
            self.written_bytes += sealed.len() as u64;
            self.repository.add(Folder::Indexes, sealed)?;
        }
        Ok(())
    }
}
