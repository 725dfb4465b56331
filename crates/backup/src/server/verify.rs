//! Reads a repository back. It changes only the marks of damaged packs, and adds a missing key file.

use super::connection::ProgressReporter;
use crate::{
    error::{Result, damaged},
    repository::{
        Folder, Index, OpenRepository, Pack, TreeReader, TreeScan, damaged_pack, read_checked_blobs,
    },
};
use swarm_backup_job::Progress;

/// Fails for newly found damage, and for as long as a snapshot needs a damaged pack.
pub(crate) fn verify_repository(
    repository: &OpenRepository,
    part: Option<(u32, u32)>,
    report: ProgressReporter<'_>,
) -> Result {
    // The index that is read afterwards covers these snapshots, even while a backup runs.
    let roots = repository.list_roots()?;
    let mut index = Index::load_for(repository, &roots)?;
    read_packs(repository, &mut index, part.unwrap_or((0, 1)), report)?;
    index.choose_copies();

    let reader = TreeReader::new(repository, &index);
    let mut scan = TreeScan::new(&reader);
    for root in roots {
        scan.add_root(root)?;
    }

    if let Some(pack) = index.packs.iter().find(|pack| pack.is_damaged && scan.needs(pack)) {
        return Err(damaged_pack(pack.id));
    }
    if let Some(id) = index.damaged_file {
        return Err(damaged(format!(
            "{} has wrong contents; the next backup replaces it",
            repository.path_of(Folder::Indexes, id)
        )));
    }
    if index.has_lost_file {
        return Err(damaged("a file of the index is missing; the next backup replaces it"));
    }

    repository.check_epoch_records()?;
    repository.ensure_key_file()
}

fn read_packs(
    repository: &OpenRepository,
    index: &mut Index,
    (part, parts): (u32, u32),
    report: ProgressReporter<'_>,
) -> Result {
    // A damaged pack is always read, because the operator may have replaced it.
    let is_selected = |pack: &Pack| {
        pack.is_damaged || pack.id.as_u32().checked_rem(parts) == part.checked_rem(parts)
    };
    let packs: Vec<_> = index
        .packs
        .iter_mut()
        .filter(|pack| pack.retired_at.is_none() && !pack.blobs.is_empty() && is_selected(pack))
        .collect();

    let mut progress =
        Progress { done_bytes: 0, total_bytes: packs.iter().map(|pack| pack.bytes).sum() };
    let mut outcome = Ok(());
    for pack in packs {
        let blobs = read_checked_blobs(repository, pack.id)?;
        let is_damaged = blobs.as_deref() != Some(&index.blobs[pack.blobs.clone()]);
        if is_damaged != pack.is_damaged {
            repository.set_damage_mark(pack.id, is_damaged)?;
            pack.is_damaged = is_damaged;
            if is_damaged {
                outcome = Err(damaged_pack(pack.id));
            }
        }

        progress.done_bytes += pack.bytes;
        report(progress);
    }

    outcome
}
