//! Writes the snapshot that the manager serves to a staging directory.

use super::{
    contents::SnapshotContents,
    relay::{run_transfer, wait_for_snapshot},
};
use crate::{
    archive::read_archive,
    channel::Duplex,
    error::{Result, refused},
    node::{engine::Engine, scope::check_origin, staging::TREE_NAME},
    tree::{TreeBuilder, usable_bytes},
};
use std::{io, thread};
use swarm_backup_job::{BackupProcess, Transfer};
use swarm_engine_settings::IdMapping;
use swarm_files::beneath::{Directory, Inode, descriptor_path};
use swarm_protocol::volumes::{RestoreRequest, VolumeError};
use swarm_types::{Labels, backups::mounts::SourceMount};

/// What a restore must know besides the files.
pub(crate) struct RestoredTree {
    pub(super) labels: Labels,
    /// Whether the only entry is the source of a bind.
    pub(super) is_file: bool,
}

/// Replaces the entry [`TREE_NAME`] of `staging`.
pub(crate) fn download(
    engine: &dyn Engine,
    stream: &mut Duplex<'_>,
    request: &RestoreRequest,
    staging: &Directory,
) -> Result<RestoredTree> {
    let mut snapshot = run_transfer(stream, Transfer::Describe, wait_for_snapshot)?;
    check_origin(&mut snapshot.labels, &request.origin_scope)?;
    // They describe the former host, and are no label of the new volume.
    SourceMount::take_from(&mut snapshot.labels);

    let destination = &request.volume;
    let contents = SnapshotContents::take_from(&mut snapshot.labels)?;
    if let SnapshotContents::Dump { source } = &contents
        && (request.is_for_tasks || source == destination)
    {
        return Err(refused(format!(
            "the backup is a dump, on which no task can start; \
             run \"swarm volume restore --as NAME {destination}\", and load its file \"dump\""
        )));
    }

    let tree = TreeBuilder::create(staging, TREE_NAME)?;
    let usable = usable_bytes(staging)?;
    let needed = match contents {
        SnapshotContents::Directory { disk_bytes } | SnapshotContents::File { disk_bytes } => {
            disk_bytes
        }
        SnapshotContents::Archive { .. } | SnapshotContents::Dump { .. } => snapshot.bytes,
    };
    if needed > usable {
        return Err(refused(format!(
            "the backup has {} MB, and the disk can spare {} MB",
            needed.div_ceil(1_000_000),
            usable / 1_000_000
        )));
    }

    if let SnapshotContents::Archive { uid, gid, mode } = contents {
        // The archive has the ids that the dump command has seen.
        let is_of_host = engine.has_only_host_users(destination)?;
        let ids = if is_of_host { IdMapping::default() } else { engine.id_mapping()? };
        let tree = tree.with_ids(ids)?.for_dump();

        tree.set_owner(tree.root(), uid, gid)?;
        Inode::of_directory(tree.root())?.set_mode(mode)?;
        run_transfer(stream, Transfer::RestoreStream, |process| unpack_archive(process, &tree))?;
    } else {
        let root = descriptor_path(staging).join(TREE_NAME);
        let ids = engine.id_mapping()?;
        run_transfer(stream, Transfer::RestoreTree { root, ids }, wait_for_snapshot)?;
    }

    Ok(RestoredTree {
        labels: snapshot.labels,
        is_file: matches!(contents, SnapshotContents::File { .. }),
    })
}

/// The failure of one side fails the other, so this returns the earlier error.
fn unpack_archive(process: BackupProcess, tree: &TreeBuilder) -> Result {
    let (mut archive, mut output) = io::pipe()?;
    thread::scope(|scope| {
        let unpacking = scope.spawn(move || read_archive(&mut archive, Some(tree)));
        let restored = process.wait(&mut output, &mut |_| {}).map(drop);
        drop(output);

        let unpacked = unpacking.join().expect("an archive causes no panic");
        let broken_pipe = io::Error::from(nix::errno::Errno::EPIPE);
        let is_pipe_broken = restored == Err(VolumeError::from(broken_pipe));
        if is_pipe_broken { unpacked.and(restored) } else { restored.and(unpacked) }
    })
}
