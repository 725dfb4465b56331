//! Adds one snapshot from a node, which may be hostile.
//!
//! The node has the repository's key, so a valid encryption proves nothing. It names no file, and
//! it reads only the IDs of the blobs.

use super::connection::NodeConnection;
use crate::{
    error::{Result, damaged, refused},
    messages::{Request, Response},
    repository::{
        Blob, INDEX_BLOBS_MAX, Index, IndexFile, IndexPack, IndexWriter, OpenRepository, TREE_ROOT,
        TreeReader, TreeScan, check_pack,
    },
};
use rustic_core::{Id, repofile::BlobType};
use swarm_backup_job::{GrowthLimit, Snapshot};
use swarm_protocol::volumes::{VolumeError, check_name};

/// Each listing of the snapshots reads their labels. A snapshot with more is refused.
const LABEL_BYTES_MAX: usize = 64 << 10;

/// Stores chunks for a later snapshot. Returns by how many bytes the repository grew.
pub(super) fn receive_preload(
    repository: &OpenRepository,
    node: &NodeConnection<'_>,
    limit: Option<&GrowthLimit>,
) -> Result<u64> {
    let mut writer = IndexWriter::new(repository);

    let request = receive_packs(repository, node, &mut writer, limit);
    // The next preload reuses the packs of a failed one.
    let flushed = writer.flush();
    let Request::EndPreload = request? else { return Err(VolumeError::unexpected_message()) };

    flushed.map(|()| writer.written_bytes)
}

/// `template` has the time, the hostname, and the bytes that the preload has added.
pub(super) fn receive_snapshot(
    repository: &OpenRepository,
    node: &NodeConnection<'_>,
    template: &Snapshot,
    limit: Option<&GrowthLimit>,
) -> Result<Snapshot> {
    let mut writer = IndexWriter::new(repository);
    let mut is_first_pass = true;

    loop {
        let request = receive_packs(repository, node, &mut writer, limit);
        // The next backup reuses the packs of a failed one.
        let flushed = writer.flush();
        let Request::Commit { tree, labels } = request? else {
            return Err(VolumeError::unexpected_message());
        };
        flushed?;

        let label_bytes: usize = labels.iter().map(|(name, value)| name.len() + value.len()).sum();
        if label_bytes > LABEL_BYTES_MAX {
            return Err(refused(format!(
                "the labels of the volume exceed {LABEL_BYTES_MAX} bytes"
            )));
        }

        let added_bytes = template.added_bytes + writer.written_bytes;
        let unchecked = Snapshot { labels, added_bytes, ..template.clone() };
        match check_snapshot(repository, tree, unchecked) {
            Ok(snapshot) => return repository.add_snapshot(snapshot, tree),
            // A pack may have been retired or found damaged meanwhile. A second pass adds its blobs
            // again.
            Err(VolumeError::Refused(_)) if is_first_pass => is_first_pass = false,
            Err(error) => return Err(error),
        }
    }
}

/// Returns the first request of another kind.
fn receive_packs(
    repository: &OpenRepository,
    node: &NodeConnection<'_>,
    writer: &mut IndexWriter<'_>,
    limit: Option<&GrowthLimit>,
) -> Result<Request> {
    let cipher = &repository.cipher;
    let index = Index::load(repository)?;
    let mut response = Response::Backup {
        cipher: cipher.clone(),
        index_parts: index.blobs.len().div_ceil(INDEX_BLOBS_MAX) as u32,
    };

    loop {
        node.respond(Ok(response))?;
        response = match node.receive()? {
            Request::ReadIndex { part } => list_usable_blobs(repository, &index, part as usize)?,
            Request::AddPack(pack) => {
                let blobs = check_pack(cipher, &pack)
                    .ok_or_else(|| refused("the node sent an invalid pack"))?;
                // Another copy could take the place of the one that older snapshots use.
                if blobs.iter().any(|blob| index.has_usable(blob.kind, blob.id)) {
                    return Err(refused("the node sent a blob that the repository already has"));
                }

                if let Err(refusal) = check_growth(repository, writer, pack.len() as u64, limit) {
                    // A smaller backup can then succeed, without a wait for a prune.
                    writer.discard_unlisted_packs()?;
                    return Err(refusal);
                }

                writer.store_pack(pack.into_vec(), blobs)?;
                Response::PackAdded
            }
            request => return Ok(request),
        };
    }
}

fn check_growth(
    repository: &OpenRepository,
    writer: &IndexWriter<'_>,
    pack_bytes: u64,
    limit: Option<&GrowthLimit>,
) -> Result {
    match limit {
        Some(limit) if writer.written_bytes + pack_bytes > limit.bytes => {
            Err(refused(&limit.refusal))
        }
        _ => repository.require_room_for_state(pack_bytes),
    }
}

fn list_usable_blobs(repository: &OpenRepository, index: &Index, part: usize) -> Result<Response> {
    let usable = |kind| {
        let blobs =
            index.blobs.iter().enumerate().skip(part * INDEX_BLOBS_MAX).take(INDEX_BLOBS_MAX);
        blobs
            .filter(move |(position, blob)| {
                blob.kind == kind && index.pack_of(*position).is_usable()
            })
            .map(|(_, blob)| *blob)
    };

    let blobs = usable(BlobType::Data)
        .map(|blob| Blob { offset: 0, length: 0, uncompressed_length: None, ..blob })
        .collect();
    let file = IndexFile {
        packs: vec![IndexPack { id: Id::default(), blobs, time: None }],
        packs_to_delete: Vec::new(),
    };

    Ok(Response::Index {
        chunks: repository.cipher.seal_json(&file)?.into(),
        trees: usable(BlobType::Tree).map(|blob| blob.id).collect(),
    })
}

/// Proves from the target alone that the snapshot is complete, and fills in what it contains.
fn check_snapshot(repository: &OpenRepository, tree: Id, snapshot: Snapshot) -> Result<Snapshot> {
    let index = Index::load(repository)?;
    let reader = TreeReader::new(repository, &index);
    let stream = match reader.read_top_node(tree)? {
        top if top.is_dir() && top.name == TREE_ROOT => None,
        top if top.is_file() && check_name(&top.name).is_ok() => Some(top.name),
        _ => return Err(VolumeError::unexpected_message()),
    };

    let mut scan = TreeScan::new(&reader);
    let totals = scan.add_root(tree)?;
    totals.check_limits()?;

    match index.packs.iter().find(|pack| !pack.is_usable() && scan.needs(pack)) {
        Some(pack) => {
            Err(damaged(format!("the pack {} was removed while the backup ran", pack.id)))
        }
        None => Ok(Snapshot { stream, files: totals.files, bytes: totals.bytes, ..snapshot }),
    }
}
