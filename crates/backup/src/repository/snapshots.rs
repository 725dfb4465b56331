//! Reads and writes the files of snapshots.

use super::{
    files::{Folder, OpenRepository},
    nodes::TREE_ROOT,
};
use crate::error::{Result, damaged, refused};
use rustic_core::jiff::tz::TimeZone;
use rustic_core::{
    Id,
    repofile::{SnapshotFile, SnapshotSummary},
};
use swarm_backup_job::Snapshot;
use swarm_types::Timestamp;

/// Four times what the labels of a volume take with all escapes. A larger file counts as damaged.
const SNAPSHOT_JSON_BYTES_MAX: usize = 2 << 20;
/// `restic snapshots` shows the tag, and `--tag` selects by it.
const EPOCH_TAG_PREFIX: &str = "epoch=";

pub(crate) struct StoredSnapshot {
    pub(crate) snapshot: Snapshot,
    pub(crate) tree: Id,
}

impl OpenRepository {
    /// The oldest comes first.
    pub(crate) fn list_snapshots(&self) -> Result<Vec<StoredSnapshot>> {
        let mut snapshots = Vec::new();
        for id in self.list(Folder::Snapshots)?.into_keys() {
            snapshots.extend(self.read_snapshot(id)?);
        }

        snapshots.sort_by_key(|stored| stored.snapshot.time);
        Ok(snapshots)
    }

    /// Lists the tree of each snapshot.
    pub(crate) fn list_roots(&self) -> Result<Vec<Id>> {
        Ok(self.list_snapshots()?.into_iter().map(|stored| stored.tree).collect())
    }

    pub(crate) fn find_snapshot(&self, id: &str) -> Result<StoredSnapshot> {
        let stored = match id.parse::<Id>() {
            Ok(id) => self.read_snapshot(id)?,
            Err(_) => None,
        };
        stored.ok_or_else(|| refused(format!("the target has no snapshot {id}")))
    }

    /// A snapshot that restic wrote has no labels, and may have no summary.
    pub(super) fn read_snapshot(&self, id: Id) -> Result<Option<StoredSnapshot>> {
        let Some(sealed) = self.read(Folder::Snapshots, id, None)? else { return Ok(None) };

        // It may be the newest snapshot, so only a person may give it up.
        let Some(file) = self.decode::<SnapshotFile>(id, &sealed, SNAPSHOT_JSON_BYTES_MAX) else {
            let path = self.path_of(Folder::Snapshots, id);
            return Err(damaged(format!(
                "{path} has wrong contents; delete that file to continue with the other snapshots"
            )));
        };

        let summary = file.summary.unwrap_or_default();
        let snapshot = Snapshot {
            id: id.to_hex().to_string(),
            time: Timestamp::from_system(file.time.timestamp().into()),
            hostname: file.hostname,
            files: summary.total_files_processed,
            bytes: summary.total_bytes_processed,
            added_bytes: summary.data_added_packed,
            stream: Some(file.label).filter(|name| !name.is_empty()),
            labels: file
                .description
                .and_then(|text| serde_json::from_str(&text).ok())
                .unwrap_or_default(),
            epoch: file
                .tags
                .iter()
                .find_map(|tag| tag.strip_prefix(EPOCH_TAG_PREFIX)?.parse().ok()),
        };
        Ok(Some(StoredSnapshot { snapshot, tree: *file.tree }))
    }

    /// Returns the snapshot with its ID.
    pub(crate) fn add_snapshot(&self, snapshot: Snapshot, tree: Id) -> Result<Snapshot> {
        let time = rustic_core::jiff::Timestamp::from_nanosecond(snapshot.time.as_nanos().into())
            .map_err(refused)?
            .to_zoned(TimeZone::UTC);

        let mut summary = SnapshotSummary::default();
        summary.backup_start = time.clone();
        summary.total_files_processed = snapshot.files;
        summary.total_bytes_processed = snapshot.bytes;
        summary.data_added_packed = snapshot.added_bytes;

        let mut file = SnapshotFile {
            time,
            program_version: concat!("swarm ", env!("CARGO_PKG_VERSION")).to_owned(),
            tree: tree.into(),
            hostname: snapshot.hostname.clone(),
            label: snapshot.stream.clone().unwrap_or_default(),
            description: Some(serde_json::to_string(&snapshot.labels).map_err(refused)?),
            summary: Some(summary),
            ..SnapshotFile::default()
        };
        file.paths.add(format!("/{}", snapshot.stream.as_deref().unwrap_or(TREE_ROOT)));

        let epoch = self.location.epoch;
        if let Some(epoch) = epoch {
            file.tags.add(format!("{EPOCH_TAG_PREFIX}{epoch}"));
        }

        self.require_ownership()?;
        let id = self.add(Folder::Snapshots, self.cipher.seal_json(&file)?)?;
        Ok(Snapshot { id: id.to_hex().to_string(), epoch, ..snapshot })
    }
}
