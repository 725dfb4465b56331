//! Removes snapshots, and frees the space of the blobs that no other snapshot needs.
//!
//! A deposed leader may still run this while its successor adds a snapshot. So an unneeded pack is
//! first only retired: backups no longer refer to it, but a restore still reads it. A later cleanup
//! deletes it, or makes it active again if a snapshot needs it.
//!
//! `rustic_core` has the same two steps. Its cleanup holds several whole directories in memory, and
//! knows no damaged packs.

use crate::{
    error::{Result, refused},
    repository::{
        Blob, Folder, INDEX_BLOBS_MAX, Index, IndexPack, IndexWriter, OpenRepository, PACK_BYTES,
        Pack, PackBuilder, TreeReader, TreeScan, damaged_pack,
    },
};
use rustic_core::jiff::{SignedDuration, Timestamp};
use rustic_core::{Id, repofile::ALL_BLOB_TYPES};
use std::mem::take;

/// Somewhat less than a day, so that the next night's cleanup deletes the pack.
const RETIREMENT: SignedDuration = SignedDuration::from_hours(20);
/// The needed blobs of a pack move to a new one once this part of it is unneeded.
const UNNEEDED_PERCENT_MAX: u64 = 30;
/// Each backup adds a small index file. They are merged beyond this number.
const SMALL_INDEX_FILES_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
enum PackDecision {
    Keep,
    Reactivate,
    Repack,
    Retire,
    Delete,
}

/// Returns whether retired packs remain, which a later call deletes.
pub(crate) fn forget_snapshots(
    repository: &OpenRepository,
    ids: &[String],
    now: Timestamp,
) -> Result<bool> {
    let parse = |id: &String| {
        id.parse().map_err(|_| refused(format!("{id:?} is not the ID of a snapshot")))
    };
    for id in ids.iter().map(parse).collect::<Result<Vec<Id>>>()? {
        repository.remove(Folder::Snapshots, id)?;
    }
    repository.remove_partial_files()?;

    let index = Index::load_for(repository, &repository.list_roots()?)?;

    // The second listing also has a snapshot that a successor has added meanwhile.
    let reader = TreeReader::new(repository, &index);
    let mut scan = TreeScan::new(&reader);
    for root in repository.list_roots()? {
        scan.add_root(root)?;
    }

    let decisions: Vec<_> =
        index.packs.iter().map(|pack| (pack, decide(pack, &index, &scan, now))).collect();
    let packs_to = |selected| {
        decisions.iter().filter(move |(_, decision)| *decision == selected).map(|(pack, _)| *pack)
    };
    let has_retired_packs = decisions.iter().any(|(pack, decision)| match decision {
        PackDecision::Keep => pack.retired_at.is_some(),
        PackDecision::Repack | PackDecision::Retire => true,
        PackDecision::Reactivate | PackDecision::Delete => false,
    });

    let is_index_compact = !index.has_duplicates
        && index.files.len() <= index.blobs.len() / INDEX_BLOBS_MAX + SMALL_INDEX_FILES_MAX;
    if is_index_compact
        && !index.needs_repair()
        && packs_to(PackDecision::Keep).count() == decisions.len()
    {
        return Ok(has_retired_packs);
    }

    // The deletions come first, and a failed repack stops nothing else. So a full target gets space
    // back.
    for pack in packs_to(PackDecision::Delete) {
        repository.remove(Folder::Packs, pack.id)?;
        if pack.is_damaged {
            repository.set_damage_mark(pack.id, false)?;
        }
    }
    let repacked = repack(repository, &packs_to(PackDecision::Repack).collect::<Vec<_>>(), &scan);

    let mut writer = IndexWriter::new(repository);
    for (pack, decision) in &decisions {
        let time = match decision {
            PackDecision::Keep => pack.retired_at,
            PackDecision::Reactivate => None,
            // After a failed repack, the pack may still have the only copy of its blobs.
            PackDecision::Repack => repacked.is_ok().then_some(now),
            PackDecision::Retire => Some(now),
            PackDecision::Delete => continue,
        };
        writer.list_pack(IndexPack {
            id: pack.id,
            blobs: index.blobs[pack.blobs.clone()].to_vec(),
            time,
        })?;
    }
    writer.flush()?;

    // The old index files go only after the new ones list each remaining pack.
    for id in &index.files {
        repository.remove(Folder::Indexes, *id)?;
    }

    repacked.map(|()| has_retired_packs)
}

fn decide(pack: &Pack, index: &Index, scan: &TreeScan<'_>, now: Timestamp) -> PackDecision {
    let total_bytes: u64 = index.blobs[pack.blobs.clone()].iter().map(Blob::stored_bytes).sum();
    let needed_bytes: u64 = scan.needed_blobs(pack).map(Blob::stored_bytes).sum();
    let is_wasteful = (total_bytes - needed_bytes) * 100 > total_bytes * UNNEEDED_PERCENT_MAX;

    match pack.retired_at {
        Some(_) if needed_bytes > 0 => PackDecision::Reactivate,
        Some(time) if now.duration_since(time) >= RETIREMENT => PackDecision::Delete,
        None if needed_bytes == 0 => PackDecision::Retire,
        None if is_wasteful && !pack.is_damaged => PackDecision::Repack,
        _ => PackDecision::Keep,
    }
}

fn repack(repository: &OpenRepository, packs: &[&Pack], scan: &TreeScan<'_>) -> Result {
    let mut writer = IndexWriter::new(repository);
    let mut builders = ALL_BLOB_TYPES.map(|_| PackBuilder::default());

    for pack in packs {
        let Some(data) = repository.read_intact(Folder::Packs, pack.id)? else {
            repository.set_damage_mark(pack.id, true)?;
            return Err(damaged_pack(pack.id));
        };

        for blob in scan.needed_blobs(pack) {
            let builder = &mut builders[blob.kind as usize];
            builder.add_sealed(blob, data.get(blob.range()).ok_or_else(|| damaged_pack(pack.id))?);
            if builder.bytes() >= PACK_BYTES as usize {
                writer.store_built_pack(take(builder))?;
            }
        }
    }

    for builder in builders.into_iter().filter(|builder| builder.bytes() > 0) {
        writer.store_built_pack(builder)?;
    }
    writer.flush()
}
