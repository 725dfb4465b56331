//! Decides for each thing that a task needs whether a backup has it.
//!
//! For example, `db` mounts the volume `data`, `/proc` and `/srv/import`. The volume is saved, and
//! each host has its own `/proc`. Nothing brings `/srv/import` back, so the backups are incomplete
//! until a label includes or excludes it.
//!
//! A task needs its spec, its mounts, its image and a node. The state has the spec, with its
//! secrets, configs and networks. `volume_moves/fixed_hosts.rs` judges the constraints.
//!
//! Invariant: whatever is not saved has a [`CoverageGap`]. Only [`CoverageGap::is_omission`] decides
//! that a backup is complete without it.

use std::{collections::BTreeSet, path::Path};
use swarm_state::{BackupSource, BackupSubject, Service, State};
use swarm_types::{
    Driver, ImageSharing, Labels, Mount, MountType, ServiceSpec,
    backups::policy::{EXCLUDE_LABEL, IMAGE_VOLUMES, INCLUDE_LABEL},
    claims::{
        BackupChoice, DISPOSABLE_LABEL, Storage, is_host_path, is_shared_target,
        list_labelled_targets,
    },
    validate::ImageReference,
};

/// Why a restore does not bring a mount, an image or a node back. The text has the remedy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum CoverageGap {
    #[error("a bind needs its target in the label {INCLUDE_LABEL} or {EXCLUDE_LABEL}")]
    Bind,
    #[error("the volume needs a name, or its target in the label {EXCLUDE_LABEL}")]
    Anonymous,
    /// Only the node knows the path.
    #[error(
        "the image declares a VOLUME, whose path `docker image inspect` shows; \
         it needs a named volume, or the word {IMAGE_VOLUMES} in the label {EXCLUDE_LABEL}"
    )]
    ImageVolume,
    #[error("the name needs a template with plain fields, or the label {EXCLUDE_LABEL}")]
    Template,
    /// The files are saved, but a task on another node looks for another name.
    #[error(
        "the name changes with the node, so a new host needs `swarm volume restore --as`; \
         the label {INCLUDE_LABEL} accepts that"
    )]
    NodeName,
    /// The files are saved. On a new host the same device may be another disk, so no restore
    /// writes to it.
    #[error(
        "its files would return in a plain volume, without the driver options; \
         the label {INCLUDE_LABEL} accepts that"
    )]
    DriverOptions,
    #[error("no backup reads a mount of this type; the label {EXCLUDE_LABEL} accepts that")]
    MountType,
    #[error(
        "network storage or a plugin's volume needs its target in the label {INCLUDE_LABEL} \
         or {EXCLUDE_LABEL}"
    )]
    External,
    #[error("the volume needs a name, or its target in the label {EXCLUDE_LABEL}")]
    UnnamedExternal,
    #[error(
        "no task has mounted it yet, so no node can read it; run a task, or move its target to \
         the label {EXCLUDE_LABEL}"
    )]
    Unmounted,
    #[error("shared data needs its target in the label {INCLUDE_LABEL} or {EXCLUDE_LABEL}")]
    Shared,
    #[error("each host has its own")]
    Host,
    #[error("the tasks only read it, from network storage or a plugin")]
    ReadOnlyExternal,
    #[error("no service uses it")]
    Unused,
    #[error("the label {DISPOSABLE_LABEL} names it")]
    Disposable,
    #[error("the label {EXCLUDE_LABEL} names it")]
    Excluded,
    #[error("it comes from a registry")]
    Registry,
    #[error("only the worker {0} has it; load it on a manager, or push it to a registry")]
    WorkerImage(String),
    #[error("image sharing is off; turn it on, or push the image to a registry")]
    UnsharedImage,
    #[error("no node can fetch an image by its id; give it a tag")]
    ImageId,
    #[error("no new host can meet its constraint on node.id; use a label of the node")]
    NodeId,
}

impl CoverageGap {
    /// Whether the gap makes the backups incomplete.
    #[must_use]
    pub fn is_omission(&self) -> bool {
        match self {
            // A new host finds it without a backup.
            Self::Host | Self::ReadOnlyExternal | Self::Registry => false,
            // A client has chosen to do without it.
            Self::Unused | Self::Disposable | Self::Excluded => false,
            Self::Bind
            | Self::Anonymous
            | Self::ImageVolume
            | Self::Template
            | Self::NodeName
            | Self::DriverOptions
            | Self::MountType
            | Self::External
            | Self::UnnamedExternal
            | Self::Unmounted
            | Self::Shared
            | Self::WorkerImage(_)
            | Self::UnsharedImage
            | Self::ImageId
            | Self::NodeId => true,
        }
    }
}

/// What one mount asks for. Among several, the least wins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BackupDemand {
    Backup,
    Gap(CoverageGap),
}

/// Where the files of a mount are. Among several mounts of the same data, the greatest wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DataSite {
    Disk,
    /// Each node reaches the same files with the name of the data and these driver options.
    Shared(Labels),
    /// Network storage or a plugin, at which each node may find other files.
    External,
}

/// One mount of a task on its node.
pub(super) struct MountNeed<'a> {
    pub(super) mount: &'a Mount,
    /// The labels of the service.
    pub(super) labels: &'a Labels,
    /// Whether the manager can expand the templates of the source.
    pub(super) has_name: bool,
    /// The node has found a socket or network storage at the source.
    pub(super) is_exempt: bool,
    /// The node has found a socket or a device at the source.
    pub(super) is_special_file: bool,
    /// Whether a restore can create the volume with its option `o: bind`.
    pub(super) is_bound_volume: bool,
}

impl MountNeed<'_> {
    /// Returns `None` for a mount with which each task starts empty.
    pub(super) fn judge(&self) -> Option<BackupDemand> {
        use BackupDemand::{Backup, Gap};

        let mount = self.mount;
        let choice = BackupChoice::of(self.labels, &mount.target);
        let is_included = choice == Some(BackupChoice::Included);
        let is_shared = is_shared_target(self.labels, &mount.target);
        let is_external = self.find_site() != DataSite::Disk;

        Some(match Storage::of(mount) {
            // Memory, or a scratch volume with the id of its task.
            None if matches!(mount.kind, MountType::Tmpfs | MountType::Volume) => return None,

            _ if choice == Some(BackupChoice::Excluded) => Gap(CoverageGap::Excluded),
            _ if choice == Some(BackupChoice::Disposable) => Gap(CoverageGap::Disposable),

            _ if is_external && mount.read_only && !is_included => {
                Gap(CoverageGap::ReadOnlyExternal)
            }

            // No label gives these cases a backup.
            None if mount.kind != MountType::Bind => Gap(CoverageGap::MountType),
            None | Some(Storage::Device) => Gap(CoverageGap::Host),
            _ if self.is_special_file => Gap(CoverageGap::Host),
            Some(Storage::Anonymous) => Gap(CoverageGap::Anonymous),
            _ if is_external && mount.source.is_empty() => Gap(CoverageGap::UnnamedExternal),
            _ if !self.has_name => Gap(CoverageGap::Template),

            // A bind, network storage and shared data may be of any size, so they need the label.
            // `--compose` writes it for the binds of the project.
            _ if is_included => Backup,
            Some(Storage::Bind) if !is_external && is_host_path(&mount.source) => {
                Gap(CoverageGap::Host)
            }
            Some(Storage::Network | Storage::Plugin) => Gap(CoverageGap::External),
            _ if is_external => Gap(CoverageGap::External),
            Some(Storage::Bind) => Gap(CoverageGap::Bind),
            Some(Storage::Volume) if is_shared => Gap(CoverageGap::Shared),
            Some(Storage::Volume) => Backup,
        })
    }

    pub(super) fn find_site(&self) -> DataSite {
        let driver = self.mount.volume_options.as_ref().and_then(|own| own.driver_config.as_ref());
        let options = driver.map(|driver| driver.options.clone()).unwrap_or_default();

        // Only the node knows the scope of a plugin, and reports a global one as exempt.
        if driver.is_some_and(Driver::is_volume_plugin) && !self.is_exempt {
            return DataSite::External;
        }
        if !self.is_exempt && Storage::of(self.mount) != Some(Storage::Network) {
            return DataSite::Disk;
        }

        // `device=:/exports/{{.Node.Hostname}}` gives one name other files on each node.
        let has_template = options.values().any(|value| value.contains("{{"));
        if has_template { DataSite::External } else { DataSite::Shared(options) }
    }

    /// Returns why saved files would not return in the form of the mount.
    pub(super) fn find_form_gap(&self) -> Option<CoverageGap> {
        let mut templates = self.mount.source.split("{{").skip(1);
        let mut drivers = self.mount.volume_options.iter().flat_map(|own| &own.driver_config);

        if BackupChoice::of(self.labels, &self.mount.target) == Some(BackupChoice::Included) {
            None
        } else if templates.any(|template| template.contains(".Node.")) {
            Some(CoverageGap::NodeName)
        } else if !self.is_bound_volume && drivers.any(|driver| !driver.options.is_empty()) {
            Some(CoverageGap::DriverOptions)
        } else {
            None
        }
    }
}

/// `labels` are those of the service.
#[must_use]
pub fn is_excluded(labels: &Labels, mount: &Mount) -> bool {
    BackupChoice::of(labels, &mount.target) == Some(BackupChoice::Excluded)
}

/// Judges the `VOLUME` of the service's image. The managers do not know its path, so they could not
/// tell that path from a mistyped one.
pub(super) fn judge_image_volume(spec: &ServiceSpec) -> CoverageGap {
    let is_excluded = list_labelled_targets(&spec.labels)
        .any(|(label, target)| label == EXCLUDE_LABEL && target == Path::new(IMAGE_VOLUMES));
    if is_excluded { CoverageGap::Excluded } else { CoverageGap::ImageVolume }
}

/// The image of a service that the backups lack.
#[derive(Debug, Clone)]
pub struct UncoveredImage<'a> {
    pub service: &'a Service,
    pub image: &'a str,
    pub gap: CoverageGap,
}

/// Judges by the last backup of the images, because only the nodes know where an image came from.
#[must_use]
pub fn list_uncovered_images(state: &State) -> Vec<UncoveredImage<'_>> {
    let source = state.backups().sources().find(|source| source.subject == BackupSubject::Images);
    let Some(source) = source else { return Vec::new() };

    let mut uncovered = Vec::new();
    for service in state.services() {
        let containers =
            service.active_specs().flat_map(|stored| &stored.spec.task_template.container_spec);
        for image in BTreeSet::from_iter(containers.map(|container| container.image.as_str())) {
            if let Some(gap) = find_image_gap(state, source, service, image) {
                uncovered.push(UncoveredImage { service, image, gap });
            }
        }
    }

    uncovered
}

/// Returns `None` if the image is saved, or if no backup has looked for it yet.
fn find_image_gap(
    state: &State,
    source: &BackupSource,
    service: &Service,
    image: &str,
) -> Option<CoverageGap> {
    let digits = image.trim_start_matches("sha256:");
    if digits.len() >= 12 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Some(CoverageGap::ImageId);
    }

    // A snapshot names an image by its digest alone, if it has one.
    let mut reference = ImageReference::parse(image).ok()?.with_default_tag();
    if reference.digest.is_some() {
        reference.tag = None;
    }
    let name = reference.familiar();

    let is_sharing_off = state.cluster()?.api.spec.image_sharing == Some(ImageSharing::Off);
    let changed_at = service.created_at.max(service.revision.created_at);
    let was_searched = source.snapshots.last().is_some_and(|last| last.time >= changed_at);

    match source.images.iter().find(|saved| saved.name == name) {
        // No node may fetch it, not even from the backup.
        Some(_) if is_sharing_off => Some(CoverageGap::UnsharedImage),
        Some(saved) => saved.only_on_worker.clone().map(CoverageGap::WorkerImage),
        None if was_searched => Some(CoverageGap::Registry),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_storage_at_a_path_of_the_host_is_an_omission() {
        let mount = Mount {
            kind: MountType::Bind,
            source: "/var/log".into(),
            target: "/data".into(),
            ..Mount::default()
        };

        for (is_exempt, gap) in [(false, CoverageGap::Host), (true, CoverageGap::External)] {
            let need = MountNeed {
                mount: &mount,
                labels: &Labels::default(),
                has_name: true,
                is_exempt,
                is_special_file: false,
                is_bound_volume: false,
            };

            let is_expected = need.judge() == Some(BackupDemand::Gap(gap));
            assert!(is_expected, "is_exempt: {is_exempt}");
        }
    }
}
