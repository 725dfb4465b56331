//! Records when the operator gave each tag to its image, so that `docker tag` and a build from the cache outrank newer images of other
//! nodes. The engine keeps only one time for all tags of an image, and forgets its events.
//!
//! The record of a pinned name outlives the agent's tag. In the containerd store nothing else leads from the digest of a config to the image.

use super::{ImageError, engine::ImageEngine};
use crate::chain;
use futures_util::TryStreamExt as _;
use http_body_util::BodyExt as _;
use serde_json::Value;
use std::{collections::BTreeMap, fs, io, path::PathBuf, sync::Mutex, time::Duration};
use swarm_protocol::images::ImageName;
use swarm_types::Timestamp;
use tokio::io::AsyncBufReadExt as _;
use tokio_util::io::StreamReader;

/// The oldest is forgotten first.
const TAGS_MAX: usize = 1000;
const RECONNECT_DELAY: Duration = Duration::from_secs(2);

pub(super) struct TagTimes {
    path: PathBuf,
    /// The time of each tag, and the engine's id of its image.
    tags: Mutex<BTreeMap<ImageName, (Timestamp, String)>>,
}

impl TagTimes {
    /// Starts empty if the file is missing or damaged. Blocks.
    pub(super) fn load(path: PathBuf) -> Self {
        let tags = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, path = %path.display(), "could not read the times of the image tags");
            }
            BTreeMap::new()
        });
        Self { path, tags: Mutex::new(tags) }
    }

    pub(super) fn get(&self, name: &ImageName, id: &str) -> Option<Timestamp> {
        self.tags.lock().expect("the lock is not poisoned").get(name).filter(|(_, tagged)| tagged == id).map(|(time, _)| *time)
    }

    /// Returns the pinned names with the engine's ids of their images, which may have been removed.
    pub(super) fn pins(&self) -> BTreeMap<ImageName, String> {
        let tags = self.tags.lock().expect("the lock is not poisoned");
        tags.iter().filter(|(name, _)| name.digest().is_some()).map(|(name, (_, id))| (name.clone(), id.clone())).collect()
    }

    /// Returns the new content of the file, unless the event is known or is for the agent's copy of a tag.
    fn record(&self, event: &Value) -> Option<Vec<u8>> {
        let tag = event["Actor"]["Attributes"]["name"].as_str()?;
        let name = match ImageName::from_agent_tag(tag) {
            Some(name) => name.digest().is_some().then_some(name)?,
            None => ImageName::parse(tag)?,
        };
        let time = Timestamp::from_nanos(event["timeNano"].as_i64()?);
        let mut tags = self.tags.lock().expect("the lock is not poisoned");
        if tags.get(&name).is_some_and(|(known, _)| *known >= time) {
            return None;
        }
        tags.insert(name, (time, event["Actor"]["ID"].as_str()?.to_owned()));
        if tags.len() > TAGS_MAX {
            let oldest = tags.values().map(|(time, _)| *time).min();
            tags.retain(|_, (time, _)| Some(*time) != oldest);
        }
        Some(serde_json::to_vec(&*tags).expect("the keys are texts"))
    }

    async fn save(&self, content: Vec<u8>) -> io::Result<()> {
        let temporary = self.path.with_extension("new");
        tokio::fs::write(&temporary, content).await?;
        tokio::fs::rename(temporary, &self.path).await
    }

    /// Runs forever.
    pub(super) async fn run(&self, engine: &ImageEngine) {
        loop {
            if let Err(error) = self.follow_events(engine).await {
                tracing::debug!(error = %chain(&error), "could not follow the tags of the engine");
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    async fn follow_events(&self, engine: &ImageEngine) -> Result<(), ImageError> {
        let mut lines = StreamReader::new(engine.tag_events().await?.into_data_stream().map_err(io::Error::other)).lines();
        while let Some(line) = lines.next_line().await? {
            if let Some(content) = self.record(&serde_json::from_str(&line)?)
                && let Err(error) = self.save(content).await
            {
                tracing::warn!(%error, "could not store the times of the image tags");
            }
        }
        Ok(())
    }
}
