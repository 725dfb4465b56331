//! Records the images that the agent has pulled or has fetched from other nodes. Only those are
//! removed by default.
//!
//! A lost record is harmless: its images count as the operator's, and stay.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::spool::blocking;
use std::{collections::BTreeSet, io, path::PathBuf};
use swarm_engine::EngineImage;
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_protocol::images::ImageName;
use tokio::sync::Mutex;

/// The oldest record is forgotten first.
const RECORDS_MAX: usize = 5000;

/// The engine's id of an image, and the name under which the agent got it.
pub(super) type FetchRecord = (String, ImageName);

declare_record! {
    const FETCHED_IMAGES: Record<Vec<FetchRecord>> = Record {
        format: Format::json(),
        mode: FileMode::Umask,
        durability: Durability::Unsynced,
        on_damage: OnDamage::DiscardAndWarn("could not read the list of fetched images"),
    };
}

pub(super) struct FetchedImages {
    path: PathBuf,
    /// Stays locked during a write, which keeps the writes in order.
    records: Mutex<Vec<FetchRecord>>,
}

impl FetchedImages {
    /// Starts empty if the file is missing or damaged. Blocks.
    pub(super) fn load(path: PathBuf) -> Self {
        let records = FETCHED_IMAGES.load_or_discard(&path).unwrap_or_default();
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

        let content = FETCHED_IMAGES.encode(&records)?;
        let path = self.path.clone();
        blocking(move || content.save(&path)).await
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
