//! Decides which mounts claim data, and defines what the managers and a node exchange about that
//! data.
//!
//! Invariant: no other code decides from a mount whether a task may move, run twice or lose its
//! files.

mod backup_choice;

pub use backup_choice::{BackupChoice, include_target, list_labelled_targets};

use crate::{
    Labels, Mount, MountType, ServiceSpec, TaskSpec, Timestamp,
    members::MemberSettings,
    volumes::{VolumeWriters, sticky_label, writers_label},
};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// Lists the targets of the mounts that have the same files on each node of the service, and that
/// allow several writers.
pub const SHARED_LABEL: &str = "swarm.volume.shared";
/// Lists the targets of the mounts whose files may be lost.
pub const DISPOSABLE_LABEL: &str = "swarm.volume.disposable";
/// The network and cluster file systems, as `mount -t` names them, and without the prefix `fuse.`.
/// FUSE also serves local disks, as with `fuseblk` and `fuse.mergerfs`.
const NETWORK_TYPES: &[&str] = &[
    "afs",
    "beegfs",
    "blobfuse",
    "blobfuse2",
    "ceph",
    "ceph-fuse",
    "cephfs",
    "cifs",
    "curlftpfs",
    "cvmfs",
    "davfs",
    "gcsfuse",
    "geesefs",
    "gfs2",
    "glusterfs",
    "goofys",
    "gpfs",
    "juicefs",
    "lizardfs",
    "lustre",
    "mfs",
    "moosefs",
    "nfs",
    "nfs4",
    "ocfs2",
    "panfs",
    "pvfs2",
    "quobyte",
    "rclone",
    "s3fs",
    "seaweedfs",
    "smb3",
    "smbfs",
    "sshfs",
    "wekafs",
];
/// A bind below these paths holds sockets or settings that each host has.
const SYSTEM_PATHS: [&str; 6] =
    ["/run", "/var/run", "/proc", "/sys", "/etc/localtime", "/etc/timezone"];
/// Monitors bind these paths to see their host. A path below one may be an application's.
const HOST_PATHS: [&str; 13] = [
    "/",
    "/etc/group",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/machine-id",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/resolv.conf",
    "/etc/ssl/certs",
    "/tmp",
    "/var/lib/docker",
    "/var/lib/docker/volumes",
    "/var/log",
];
/// All files below these paths are those of the system or of the engine.
const HOST_TREES: [&str; 6] = [
    "/boot",
    "/lib/modules",
    "/usr/lib/modules",
    "/usr/share/zoneinfo",
    "/var/lib/docker/containers",
    "/var/log/journal",
];

/// Where the files of a mount are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Storage {
    /// A named volume of one node.
    Volume,
    /// A named volume of a plugin. Only its node knows whether other nodes reach the same files.
    Plugin,
    /// A path of one node.
    Bind,
    /// A volume without a name. It ends with its task, unless its slot keeps it.
    Anonymous,
    /// A bind below `/dev`.
    Device,
    /// Every node reaches the same files.
    Network,
}

impl Storage {
    /// Returns `None` for memory, sockets, and a scratch volume, whose name changes with each task.
    #[must_use]
    pub fn of(mount: &Mount) -> Option<Self> {
        let Mount { kind, source, .. } = mount;
        let is_below = |parent: &str| Path::new(source).starts_with(parent);
        let driver =
            mount.volume_options.as_ref().and_then(|options| options.driver_config.as_ref());
        let file_system =
            driver.and_then(|driver| driver.options.get("type")).map_or("", String::as_str);

        let is_scratch = source.contains(".Task.ID") || source.contains(".Task.Name");
        if is_scratch || file_system == "tmpfs" {
            return None;
        }

        let has_plugin = driver.is_some_and(crate::Driver::is_volume_plugin);
        match kind {
            MountType::Bind if source.ends_with(".sock") => None,
            // A host mounts removable disks here, unlike in the rest of `/run`.
            MountType::Bind if is_below("/run/media") => Some(Self::Bind),
            MountType::Bind if SYSTEM_PATHS.into_iter().any(is_below) => None,
            MountType::Bind if is_below("/dev") => Some(Self::Device),
            MountType::Bind => Some(Self::Bind),
            MountType::Volume if has_plugin && source.is_empty() => Some(Self::Network),
            MountType::Volume if has_plugin => Some(Self::Plugin),
            MountType::Volume if is_network_file_system(file_system) => Some(Self::Network),
            MountType::Volume if source.is_empty() => Some(Self::Anonymous),
            MountType::Volume => Some(Self::Volume),
            _ => None,
        }
    }
}

/// A mount whose contents matter.
#[derive(Debug, Clone, Copy)]
pub struct DataClaim<'a> {
    pub storage: Storage,
    pub mount: &'a Mount,
}

impl<'a> DataClaim<'a> {
    /// `labels` are those of the service.
    pub fn of_template(template: &'a TaskSpec, labels: &'a Labels) -> impl Iterator<Item = Self> {
        let mounts = template.container_spec.iter().flat_map(|container| &container.mounts);
        Self::of_mounts(mounts, labels)
    }

    pub fn of_mounts(
        mounts: impl Iterator<Item = &'a Mount>,
        labels: &'a Labels,
    ) -> impl Iterator<Item = Self> {
        mounts.filter_map(move |mount| {
            let storage = Storage::of(mount)?;

            // The labels of the service override what the mount suggests.
            if is_disposable_target(labels, &mount.target) {
                None
            } else if is_shared_target(labels, &mount.target) {
                Some(Self { storage: Storage::Network, mount })
            } else {
                Some(Self { storage, mount })
            }
        })
    }

    pub fn of_spec(spec: &'a ServiceSpec) -> impl Iterator<Item = Self> {
        Self::of_template(&spec.task_template, &spec.labels)
    }

    #[must_use]
    pub fn writes(self) -> bool {
        !self.mount.read_only
    }

    /// Whether `spec` writes the data, and does not say that containers outside the swarm may do so
    /// too.
    #[must_use]
    pub fn is_exclusive(self, spec: &ServiceSpec) -> bool {
        let allows_many = writers_label(&spec.labels) == Some(VolumeWriters::Many);
        let is_shared = is_shared_target(&spec.labels, &self.mount.target);
        // A log shipper on each node binds `/var/log`, or a backup tool binds `/`.
        let is_of_host =
            self.storage == Storage::Bind && (spec.mode.is_global() || self.source() == "/");

        self.writes() && !allows_many && !is_shared && !is_of_host
    }

    /// Whether the data stays on one node after the task.
    #[must_use]
    pub fn has_home(self) -> bool {
        match self.storage {
            Storage::Volume | Storage::Plugin => true,
            Storage::Bind => self.writes(),
            Storage::Anonymous | Storage::Device | Storage::Network => false,
        }
    }

    /// Whether the name gives each slot its own data, as `data-{{.Task.Slot}}` does.
    #[must_use]
    pub fn is_per_slot(self) -> bool {
        self.source().contains(".Task.Slot")
    }

    /// Whether the specs alone make a slot wait for the files of this mount. `mounting` has the
    /// mount. `owner` is the same spec, or the primary of that sidecar.
    #[must_use]
    pub fn belongs_to_slot(self, mounting: &ServiceSpec, owner: &ServiceSpec) -> bool {
        let accepts_loss =
            [mounting, owner].iter().any(|spec| sticky_label(&spec.labels) == Some(false));
        if accepts_loss || owner.mode.is_global() || !self.has_home() || is_host_path(self.source())
        {
            return false;
        }

        // Each member has files of its own, and the label for writers keeps all slots on one copy.
        let is_labelled = MemberSettings::from_labels(&owner.labels).has_members()
            || writers_label(&owner.labels).is_some();
        concurrent_slots(owner) <= 1 || self.is_per_slot() || is_labelled
    }

    /// Returns the name of the data's record: that of a volume, or the path of a bind. It may be a
    /// template.
    #[must_use]
    pub fn source(self) -> &'a str {
        match self.mount.source.trim_end_matches('/') {
            // A bind of `/` keeps its slash.
            "" => self.mount.source.as_str(),
            source => source,
        }
    }

    /// Whether no other slot writes the same files. A second task could then corrupt them, also on
    /// network storage.
    #[must_use]
    pub fn has_single_writer(self, replicas: u64) -> bool {
        if !self.writes() {
            return false;
        }

        let driver =
            self.mount.volume_options.iter().filter_map(|options| options.driver_config.as_ref());
        let mut locations =
            driver.flat_map(|driver| driver.options.values()).chain([&self.mount.source]);
        locations.any(|location| {
            // A template such as `{{.Task.Slot}}` gives each slot its own location.
            let is_per_slot = location.contains("{{");
            let is_of_only_slot = replicas == 1 && !location.is_empty();
            is_per_slot || is_of_only_slot
        })
    }
}

/// Returns how many slots of a service that is not global run at a time.
#[must_use]
pub fn concurrent_slots(spec: &ServiceSpec) -> u64 {
    let of_service = spec.mode.replicated.as_ref().and_then(|mode| mode.replicas);
    let of_job = spec.mode.replicated_job.as_ref().and_then(|job| job.max_concurrent);
    of_service.or(of_job).unwrap_or(1)
}

/// Returns the paths in [`DISPOSABLE_LABEL`].
pub fn disposable_targets(labels: &Labels) -> impl Iterator<Item = &Path> {
    declared_targets(labels, DISPOSABLE_LABEL)
}

/// Whether [`DISPOSABLE_LABEL`] lists this path in the container.
#[must_use]
pub fn is_disposable_target(labels: &Labels, target: impl AsRef<Path>) -> bool {
    declares_target(labels, DISPOSABLE_LABEL, target)
}

/// Whether [`SHARED_LABEL`] lists this path in the container.
#[must_use]
pub fn is_shared_target(labels: &Labels, target: impl AsRef<Path>) -> bool {
    declares_target(labels, SHARED_LABEL, target)
}

fn declared_targets<'a>(
    labels: &'a Labels,
    label: &str,
) -> impl Iterator<Item = &'a Path> + use<'a> {
    labels.get(label).into_iter().flat_map(|value| parse_targets(value))
}

fn declares_target(labels: &Labels, label: &str, target: impl AsRef<Path>) -> bool {
    declared_targets(labels, label).any(|declared| declared == target.as_ref())
}

pub(super) fn parse_targets(value: &str) -> impl Iterator<Item = &Path> {
    value.split(',').map(|target| Path::new(target.trim()))
}

/// Whether the name of a record is the path of a bind. No volume has such a name.
#[must_use]
pub fn is_bind_path(name: &str) -> bool {
    name.starts_with('/')
}

/// Whether a new host has its own files at the path of this bind.
#[must_use]
pub fn is_host_path(source: &str) -> bool {
    let path = Path::new(source);
    HOST_PATHS.iter().any(|known| path == Path::new(known))
        || HOST_TREES.iter().any(|tree| path.starts_with(tree))
}

/// Whether each node that mounts a file system of this type reaches the same files. `kind` is the
/// option `type` of a volume, or the type in the kernel's list of mounts.
#[must_use]
pub fn is_network_file_system(kind: &str) -> bool {
    NETWORK_TYPES.contains(&kind.strip_prefix("fuse.").unwrap_or(kind))
}

/// Returns the path of the host that these options of a local volume bind.
#[must_use]
pub fn bound_device(options: &Labels) -> Option<&str> {
    let is_bind = options.get("o")?.split(',').any(|option| matches!(option, "bind" | "rbind"));
    let device = options.get("device")?.as_str();
    (is_bind && is_bind_path(device)).then_some(device)
}

/// What a node has last reported about its copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyCondition {
    /// The node accepts the volume that has the name, and marks it. In every other condition only a
    /// marked volume counts.
    #[default]
    Unchecked,
    Present,
    /// It has no files and no task.
    Empty,
    /// It is a socket or network storage, which its mount does not reveal.
    Exempt,
    /// It was deleted. Another volume may have its name.
    Lost,
    /// Another copy took its place at this time, which a restored state does not know.
    Superseded(Timestamp),
}

impl CopyCondition {
    /// Returns why no task may start on the copy, and what the operator can do.
    #[must_use]
    pub fn explain(self, name: &str, host: &str) -> Option<(String, String)> {
        match self {
            Self::Lost => Some((
                format!("volume {name} no longer exists on node {host}"),
                format!(
                    "restore it{}, or start empty with `swarm volume forget --node {host} {name}`",
                    if is_bind_path(name) { "" } else { " with `swarm volume import`" }
                ),
            )),
            Self::Superseded(_) => Some((
                format!("volume {name} was moved from node {host} after the backup of the swarm"),
                format!("name the node with the current data in `swarm volume adopt {name} NODE`"),
            )),
            Self::Unchecked | Self::Present | Self::Empty | Self::Exempt => None,
        }
    }
}

/// One copy that the cluster has recorded on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimedCopy {
    pub name: String,
    /// The record knows each move until then.
    pub recorded_at: Timestamp,
    pub role: CopyRole,
    pub condition: CopyCondition,
    /// Whether the node's sockets keep the volume from a prune and from a removal.
    pub is_protected: bool,
    /// Whether a sticky service has an [exclusive](DataClaim::is_exclusive) claim. The node's doctor
    /// then reports a writer that the managers cannot see.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_exclusive: bool,
    /// Whether the record says that the copy has no files. `None` if the manager would not store
    /// that fact, so the node does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_blank: Option<bool>,
    /// The last value of [`CopyReport::is_special_file`].
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_special_file: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyRole {
    /// A task or a move may create it. The node reports nothing.
    Expected,
    /// The node reports each change of its condition.
    Current,
    /// No service needs it. The node reports only its loss, and that it is no longer empty.
    Released,
    /// The node notes beside the volume that it is superseded one millisecond after `recorded_at`,
    /// and reports nothing.
    Outdated,
}

/// A node repeats it until its [`ClaimedCopy`] shows what it says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReport {
    pub name: String,
    /// The leader ignores a report about an earlier record.
    pub recorded_at: Timestamp,
    pub condition: CopyCondition,
    /// The copy has no files, and the node reports the first one at once. A task may mount it.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_blank: bool,
    /// Whether an exempt bind is a socket or a device, and so has no files to save.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_special_file: bool,
}

impl CopyReport {
    /// Reports only the condition.
    #[must_use]
    pub fn new(name: String, recorded_at: Timestamp, condition: CopyCondition) -> Self {
        Self { name, recorded_at, condition, is_blank: false, is_special_file: false }
    }
}
