//! Records when the operator gave each tag to its image, so that `docker tag` and a build from the
//! cache outrank newer images of other nodes. The engine keeps only one time for all tags of an
//! image, and forgets its events.
//!
//! The record of a pinned name outlives the agent's tag. In the containerd store nothing else leads
//! from the digest of a config to the image.
//!
//! On the classic store a pinned build has only the operator's tag. It gets the agent's tag when
//! the next build takes that one, because `docker image prune` would otherwise delete an image that
//! a service or a rollback needs.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::ImageError;
use futures_util::TryStreamExt as _;
use serde_json::Value;
use std::{collections::BTreeMap, io, path::PathBuf, sync::Mutex, time::Duration};
use swarm_engine::{Engine, EngineImage, EventQuery, ImageListing, Patience};
use swarm_files::{Durability, EncodedRecord, FileMode, Format, OnDamage, declare_record};
use swarm_protocol::images::ImageName;
use swarm_types::{Timestamp, error_chain::chain};

/// The oldest is forgotten first.
const TAGS_MAX: usize = 1000;
const RECONNECT_DELAY: Duration = Duration::from_secs(2);
/// No request waits for the subscription, so it needs no pings.
const SUBSCRIPTION_PATIENCE: Patience = Patience::AtMost(Duration::from_secs(1800));

declare_record! {
    const TAG_TIMES: Record<BTreeMap<ImageName, (Timestamp, String)>> = Record {
        format: Format::json(),
        mode: FileMode::Umask,
        durability: Durability::Unsynced,
        on_damage: OnDamage::DiscardAndWarn("could not read the times of the image tags"),
    };
}

pub(super) struct TagTimes {
    path: PathBuf,
    /// Keeps the writes of the file in the order of the changes.
    save_lock: tokio::sync::Mutex<()>,
    /// The time of each tag, and the engine's id of its image.
    tags: Mutex<BTreeMap<ImageName, (Timestamp, String)>>,
}

impl TagTimes {
    /// Starts empty if the file is missing or damaged. Blocks.
    pub(super) fn load(path: PathBuf) -> Self {
        let tags = TAG_TIMES.load_or_discard(&path).unwrap_or_default();
        Self { path, save_lock: tokio::sync::Mutex::default(), tags: Mutex::new(tags) }
    }

    pub(super) fn get(&self, name: &ImageName, id: &str) -> Option<Timestamp> {
        self.tags
            .lock()
            .expect("the lock is not poisoned")
            .get(name)
            .filter(|(_, tagged)| tagged == id)
            .map(|(time, _)| *time)
    }

    /// Returns the pinned names with the engine's ids of their images, which may have been removed.
    pub(super) fn pins(&self) -> BTreeMap<ImageName, String> {
        let tags = self.tags.lock().expect("the lock is not poisoned");
        tags.iter()
            .filter(|(name, _)| name.digest().is_some())
            .map(|(name, (_, id))| (name.clone(), id.clone()))
            .collect()
    }

    /// Returns the new content of the file, unless the event is known or is for the agent's copy of
    /// a tag.
    fn record(&self, event: &Value) -> Option<EncodedRecord> {
        let tag = event["Actor"]["Attributes"]["name"].as_str()?;
        let name = match ImageName::from_agent_tag(tag) {
            Some(name) if name.digest().is_some() => name,
            Some(_) => return None,
            None => ImageName::parse(tag)?,
        };
        let time = Timestamp::from_nanos(event["timeNano"].as_i64()?);
        let id = event["Actor"]["ID"].as_str()?;

        self.insert(name, time, id)
    }

    fn insert(&self, name: ImageName, time: Timestamp, id: &str) -> Option<EncodedRecord> {
        let mut tags = self.tags.lock().expect("the lock is not poisoned");
        if tags.get(&name).is_some_and(|(known, _)| *known >= time) {
            return None;
        }

        tags.insert(name, (time, id.to_owned()));
        if tags.len() > TAGS_MAX {
            let oldest = tags.values().map(|(time, _)| *time).min();
            tags.retain(|_, (time, _)| Some(*time) != oldest);
        }

        Some(TAG_TIMES.encode(&tags).expect("the keys are texts"))
    }

    /// Records a pin that has no tag of the agent.
    pub(super) async fn record_pin(&self, name: ImageName, image: &EngineImage) -> io::Result<()> {
        let _saving = self.save_lock.lock().await;
        self.save(self.insert(name, image.tagged_at(), &image.id)).await
    }

    /// Gives the agent's tag to each pinned build that has lost its last tag.
    pub(super) async fn ensure_pins_are_tagged(&self, engine: &Engine) -> Result<(), ImageError> {
        let mut pins = self.pins();
        pins.retain(|name, id| name.digest() == Some(id));
        if pins.is_empty() {
            return Ok(());
        }

        // A build may be the parent of the next one.
        let mut untagged = engine.list_images(ImageListing::All).await?.0;
        untagged
            .retain(|image| image.repo_tags.iter().flatten().all(|tag| tag.starts_with("<none>")));

        for (name, id) in
            pins.iter().filter(|(_, id)| untagged.iter().any(|image| image.id == **id))
        {
            engine.tag_image(id, &name.agent_tag()).await?;
        }
        Ok(())
    }

    async fn save(&self, content: Option<EncodedRecord>) -> io::Result<()> {
        let Some(content) = content else { return Ok(()) };

        let path = self.path.clone();
        tokio::task::spawn_blocking(move || content.save(&path)).await?
    }

    /// Runs forever.
    pub(super) async fn run(&self, engine: &Engine) {
        loop {
            if let Err(error) = self.follow_events(engine).await {
                tracing::debug!(error = %chain(&error), "could not follow the tags of the engine");
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }

    async fn follow_events(&self, engine: &Engine) -> Result<(), ImageError> {
        let query = EventQuery::remembered(&[("type", "image"), ("event", "tag")]);
        let mut events =
            engine.with_patience(SUBSCRIPTION_PATIENCE).events(query).json_lines().await?;
        self.ensure_pins_are_tagged(engine).await?;

        while let Some(event) = events.try_next().await? {
            let saving = self.save_lock.lock().await;
            if let Err(error) = self.save(self.record(&event)).await {
                tracing::warn!(%error, "could not store the times of the image tags");
            }
            drop(saving);

            self.ensure_pins_are_tagged(engine).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_tag_times_load() {
        for golden in swarm_testkit::GoldenSet::all().expect("golden sets") {
            let dir = tempfile::tempdir().expect("a directory");
            golden.unpack("agent", dir.path()).expect("unpacks");
            let tags = TagTimes::load(dir.path().join("image-tags.json"))
                .tags
                .into_inner()
                .expect("the lock is not poisoned");
            assert!(tags.contains_key(&ImageName::parse("golden:1").expect("a name")));
        }
    }
}
