//! Chooses among the volumes that a slot has had at one path. Performs no I/O.
//!
//! For example, version 1 of `blog` brings its code in `VOLUME /var/www`, and version 2 brings other
//! code. Version 2 gets a new volume, so that the old code does not keep running. A rollback gets
//! the first volume again, with its uploads.
//!
//! The choice is made when the container is created. Its predecessor may still run then, and may
//! write only when it stops. So a volume with the same seed is kept even if nothing is written yet.

use std::path::PathBuf;
use swarm_volumes::{ImageVolumeRecord, Seed};

#[derive(Debug, Clone, PartialEq)]
pub(super) struct KeptVolume {
    pub(super) name: String,
    pub(super) mountpoint: PathBuf,
    pub(super) record: ImageVolumeRecord,
    pub(super) is_written: bool,
}

/// Returns the volume on which a container runs, or has run last.
pub(super) fn find_latest<'a>(
    volumes: impl IntoIterator<Item = &'a KeptVolume>,
) -> Option<&'a KeptVolume> {
    volumes.into_iter().max_by_key(|KeptVolume { record, .. }| {
        let is_in_use = record.left_at.is_none() && !record.ran_at.is_zero();
        (is_in_use, record.ran_at)
    })
}

/// Returns the volume for a container of `image`, which brings `seed`. `None` asks for a new one.
pub(super) fn choose_volume<'a>(
    volumes: &'a [KeptVolume],
    image: &str,
    seed: &Seed,
) -> Option<&'a KeptVolume> {
    // An image that only mends an owner or a mode renews a volume in which nothing is written.
    let has_same_seed = |volume: &&KeptVolume| {
        volume.record.seed.is_some_and(|own| {
            own.contents == seed.contents && (volume.is_written || own.layout == seed.layout)
        })
    };

    let latest = find_latest(volumes)?;
    if has_same_seed(&latest) {
        return Some(latest);
    }

    // A rollback returns to the volume that the update has set aside.
    let of_same_image = find_latest(volumes.iter().filter(|volume| volume.record.image == image));
    if of_same_image.is_some() {
        return of_same_image;
    }

    // The volume hides nothing of an image that has no files there.
    if !seed.has_files() && latest.is_written {
        return Some(latest);
    }

    find_latest(volumes.iter().filter(has_same_seed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::Timestamp;

    const NO_FILES: u128 = 0;

    fn seed(contents: u128) -> Seed {
        Seed { contents, ..Seed::default() }
    }

    /// Returns a written volume with the name of its image.
    fn volume(image: &str, contents: u128, ran_at: i64) -> KeptVolume {
        let record = ImageVolumeRecord {
            image: image.to_owned(),
            seed: Some(seed(contents)),
            ran_at: Timestamp::from_nanos(ran_at),
            left_at: Some(Timestamp::from_nanos(ran_at)),
            ..ImageVolumeRecord::default()
        };
        KeptVolume { name: image.to_owned(), mountpoint: PathBuf::new(), record, is_written: true }
    }

    fn choose<'a>(volumes: &'a [KeptVolume], image: &str, contents: u128) -> Option<&'a str> {
        Some(&choose_volume(volumes, image, &seed(contents))?.name)
    }

    #[test]
    fn only_other_files_renew_a_written_volume() {
        let volumes = [volume("v1", 1, 10)];

        assert_eq!(choose(&volumes, "v2", 1), Some("v1"));
        assert_eq!(choose(&volumes, "v2", NO_FILES), Some("v1"));
        assert_eq!(choose(&volumes, "v2", 2), None);
    }

    #[test]
    fn the_files_of_an_old_image_alone_are_not_kept() {
        let volumes = [KeptVolume { is_written: false, ..volume("v1", 1, 10) }];

        assert_eq!(choose(&volumes, "v2", NO_FILES), None);
    }

    #[test]
    fn an_empty_volume_is_kept_because_its_task_may_write_when_it_stops() {
        let volumes = [KeptVolume { is_written: false, ..volume("v1", NO_FILES, 10) }];

        assert_eq!(choose(&volumes, "v2", NO_FILES), Some("v1"));
    }

    #[test]
    fn a_rollback_finds_the_volume_that_was_set_aside() {
        for contents in [1, NO_FILES] {
            let volumes = [volume("v1", contents, 10), volume("v2", 2, 20)];

            assert_eq!(choose(&volumes, "v1", contents), Some("v1"));
        }
    }

    #[test]
    fn a_failed_successor_does_not_displace_the_volume_of_a_running_task() {
        let mut running = volume("v1", 1, 10);
        running.record.left_at = None;
        let volumes = [running, volume("v2", 1, 20)];

        assert_eq!(choose(&volumes, "v3", 1), Some("v1"));
    }
}
