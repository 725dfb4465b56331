//! Removes old images while their disk is too full: those that the agent has fetched, and
//! with `image-gc-threshold` the others too.

use super::{
    ImageError, Images,
    fetched::{FetchRecord, is_fetched},
};
use std::{
    collections::BTreeSet,
    io,
    path::PathBuf,
    time::{Duration, SystemTime},
};
use swarm_engine::{EngineImage, ImageListing};
use swarm_host::{blocking::run_blocking, disk::DiskUsage, engine_dirs::EngineDirs};
use swarm_protocol::images::{ImageList, ImageName};
use swarm_types::{Timestamp, error_chain::chain};

const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// An image that the operator has built or tagged within this time may be about to be deployed.
const NEW_IMAGE_GRACE: Duration = Duration::from_secs(3600);
/// Well below a full disk, so that the removal comes before tasks avoid the node.
const PRESSURE_PERCENT: u8 = 85;

impl Images {
    /// Runs forever. Zero removes nothing, and `None` only fetched images.
    pub async fn remove_old_images(&self, threshold_percent: Option<u8>) {
        if threshold_percent == Some(0) {
            return std::future::pending().await;
        }

        loop {
            match self.free_disk(threshold_percent).await {
                Err(error) if error.is_temporary() => {
                    tracing::debug!(error = %chain(&error), "could not look for old images")
                }
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "could not look for old images")
                }
                Ok(()) => {}
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn locate_image_dirs(&self) -> Result<Vec<PathBuf>, ImageError> {
        if !self.engine.is_local() {
            return Ok(Vec::new());
        }

        let info = self.engine.system_info().json().await?;
        Ok(run_blocking(move || EngineDirs::locate(&info)).await.of_images)
    }

    async fn free_disk(&self, threshold_percent: Option<u8>) -> Result<(), ImageError> {
        let records = self.fetched.records().await;
        if threshold_percent.is_none() && records.is_empty() {
            return Ok(());
        }

        let dirs = self.locate_image_dirs().await?;
        if dirs.is_empty() {
            return match threshold_percent {
                None => Ok(()),
                Some(_) => Err(io::Error::other("the engine's disk is on another host").into()),
            };
        }

        let is_above = |percent: u8| is_any_above(&dirs, percent);
        let percent_for_fetched =
            threshold_percent.map_or(PRESSURE_PERCENT, |percent| percent.min(PRESSURE_PERCENT));
        if !is_above(percent_for_fetched)? {
            return Ok(());
        }

        let images = self.list_unused().await?;
        let needed_ids = self.select_needed(&images).await?;

        let ImageList(present) = self.engine.list_images(ImageListing::Final).await?;
        let mut gone: BTreeSet<_> = records
            .iter()
            .map(|(id, _)| id.clone())
            .filter(|id| present.iter().all(|image| image.id != *id))
            .collect();

        let now = Timestamp::from_system(SystemTime::now());
        for image in removable(images, &records, &needed_ids, now) {
            let percent = if is_fetched(&image, &records) {
                Some(percent_for_fetched)
            } else {
                threshold_percent
            };
            let is_too_full = match percent {
                Some(percent) => is_above(percent)?,
                // Without a threshold, the operator's images stay.
                None => false,
            };
            if !is_too_full {
                continue;
            }

            let references: Vec<_> = image.references().collect();
            let mut removed = Ok(());
            for reference in references.iter().copied().chain([&image.id]) {
                removed = removed.and(self.engine.remove_image(reference).if_present().await);
            }

            match removed {
                Ok(()) => {
                    tracing::info!(
                        id = image.id,
                        ?references,
                        percent,
                        "removed an old image, because the disk is too full"
                    );
                    gone.insert(image.id.clone());
                }
                Err(error) => {
                    tracing::debug!(
                        id = image.id,
                        error = %chain(&error),
                        "the engine keeps an old image"
                    )
                }
            }
        }

        // The operator may pull such an image later.
        Ok(self.fetched.edit(|records| records.retain(|(id, _)| !gone.contains(id))).await?)
    }
}

fn is_any_above(dirs: &[PathBuf], percent: u8) -> io::Result<bool> {
    for dir in dirs {
        if DiskUsage::of(dir)?.percent() >= percent.into() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the oldest image first.
fn removable(
    mut images: Vec<EngineImage>,
    records: &[FetchRecord],
    needed_ids: &BTreeSet<String>,
    now: Timestamp,
) -> Vec<EngineImage> {
    images.retain(|image| {
        let is_only_for_tasks = image.tags().next().is_some()
            && image.tags().all(|tag| ImageName::from_agent_tag(tag).is_some());
        let is_new = !is_only_for_tasks
            && !is_fetched(image, records)
            && now.since(image.tagged_at()) < NEW_IMAGE_GRACE;
        !is_new && !needed_ids.contains(&image.id)
    });

    images.sort_by_key(EngineImage::tagged_at);
    images
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needed_and_new_images_stay() {
        let now = Timestamp::from_nanos(1 << 60);
        let image = |id: &str, tag: &str, age_s: u64| EngineImage {
            id: id.to_owned(),
            repo_tags: Some(vec![tag.to_owned()]),
            created: Timestamp::from_nanos(now.as_nanos() - 1_000_000_000 * age_s as i64)
                .to_string()
                .into(),
            ..EngineImage::default()
        };
        let images = vec![
            image("fetched", "a:shared-1", 0),
            image("built", "a:2", 0),
            image("old", "a:3", 9000),
            image("needed", "a:shared-5", 9000),
        ];
        let removed = removable(images, &[], &["needed".to_owned()].into(), now);
        assert_eq!(
            removed.iter().map(|image| image.id.as_str()).collect::<Vec<_>>(),
            ["old", "fetched"]
        );
    }

    #[test]
    fn an_image_is_the_agents_until_the_operator_names_it() {
        let records = [("pulled".to_owned(), ImageName::parse("a:1").unwrap())];
        for (id, tags, expected) in [
            ("pulled", &["a:1"][..], true),
            ("pulled", &[], true),
            ("pulled", &["a:1", "a:shared-2"], true),
            ("pulled", &["a:1", "mine:1"], false),
            ("built", &["a:1"], false),
            ("built", &["a:shared-1"], false),
        ] {
            let image = EngineImage {
                id: id.to_owned(),
                repo_tags: Some(tags.iter().map(ToString::to_string).collect()),
                ..EngineImage::default()
            };
            assert_eq!(is_fetched(&image, &records), expected, "{id} {tags:?}");
        }
    }
}
