//! Records the images that the agent has pulled or has fetched from other nodes. Only those are
//! removed by default.
//!
//! A lost record is harmless: its images count as the operator's, and stay.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::{engine::EngineImage, spool::blocking};
use std::{collections::BTreeSet, fs, io, path::PathBuf};
use swarm_files::{Durability, FileMode, replace_file};
use swarm_protocol::images::ImageName;
use tokio::sync::Mutex;

/// The oldest record is forgotten first.
const RECORDS_MAX: usize = 5000;

/// The engine's id of an image, and the name under which the agent got it.
pub(super) type FetchRecord = (String, ImageName);

pub(super) struct FetchedImages {
    path: PathBuf,
    /// Stays locked during a write, which keeps the writes in order.
    records: Mutex<Vec<FetchRecord>>,
}

impl FetchedImages {
    /// Starts empty if the file is missing or damaged. Blocks.
    pub(super) fn load(path: PathBuf) -> Self {
        let stored = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let records = stored.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(
                    %error,
                    path = %path.display(),
                    "could not read the list of fetched images"
                );
            }
            Vec::new()
        });

        Self { path, records: Mutex::new(records) }
    }

    pub(super) async fn records(&self) -> Vec<FetchRecord> {
        self.records.lock().await.clone()
    }

    /// The change holds in memory also if the disk is too full for the file.
    pub(super) async fn edit(&self, edit: impl FnOnce(&mut Vec<FetchRecord>)) -> io::Result<()> {
        let mut records = self.records.lock().await;
        let before = records.clone();
        edit(&mut records);
        if *records == before {
            return Ok(());
        }

        let content = serde_json::to_vec(&*records)?;
        let path = self.path.clone();
        blocking(move || replace_file(&path, &content, FileMode::Umask, Durability::Unsynced)).await
    }

    pub(super) async fn add(&self, record: FetchRecord) -> io::Result<()> {
        let add = |records: &mut Vec<FetchRecord>| {
            if !records.contains(&record) {
                records.push(record);
                records.drain(..records.len().saturating_sub(RECORDS_MAX));
            }
        };
        self.edit(add).await
    }
}

/// Whether the agent has fetched the image, and the operator has given it no further name.
pub(super) fn is_fetched(image: &EngineImage, records: &[FetchRecord]) -> bool {
    let names =
        BTreeSet::from_iter(records.iter().filter(|(id, _)| *id == image.id).map(|(_, name)| name));
    // The containerd store lists a pull by digest among the tags.
    let is_own = |tag: &String| {
        ImageName::from_agent_tag(tag).is_some()
            || ImageName::parse(tag).is_some_and(|tag| names.contains(&tag))
    };

    !names.is_empty() && image.tags().all(is_own)
}
