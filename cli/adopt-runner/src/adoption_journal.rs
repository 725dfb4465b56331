//! Records an adoption on the manager where it runs. A record precedes the change that it
//! describes, and holds no secret.

#![expect(clippy::disallowed_methods, reason = "the directory is private, which `open_in` checks")]

use super::finish::FinishRecord;
use super::hosts::HostRecord;
use super::standalone::ContainerRecord;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use swarm_adopt::transfer::{ServiceRecord, Side};
use swarm_console::error::{CliError, CliResult};
use swarm_files::beneath::{Directory, LinkPolicy};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record, remove_file};
use swarm_types::{Availability, NodeId, ServiceId};

/// Lies outside the agent's directory, because the journal is older than our cluster and outlives
/// it.
const DEFAULT_DIRECTORY: &str = "/var/lib/swarm-adopt";
const FILE_NAME: &str = "journal.json";

declare_record! {
    /// Only the journal knows which swarm runs a group.
    const JOURNAL: Record<Adoption> = Record {
        format: Format::pretty_json(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Fail,
    };
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Adoption {
    pub(super) phase: Phase,
    pub(super) hosts: Vec<HostRecord>,
    /// The digests of our cluster's objects as the adoption created them, without the services.
    /// Empty until the cluster is complete.
    pub(super) baseline: BTreeMap<String, String>,
    /// The groups that have services in our cluster, in the order of their moves.
    pub(super) groups: Vec<GroupRecord>,
    pub(super) pauses: BTreeMap<Side, Pause>,
    /// The notes that `finish` repeats.
    pub(super) file_changes: BTreeSet<String>,
}

/// The paused nodes of one swarm.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Pause {
    /// The availabilities before the pause.
    pub(super) availabilities: BTreeMap<NodeId, Availability>,
    /// A task of these services may start away from its data as soon as a node is active.
    pub(super) unsettled_services: BTreeSet<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) enum Phase {
    #[default]
    NotStarted,
    Moving,
    /// All groups run in our cluster.
    Moved,
    /// All groups are back in Docker, and the hosts leave our cluster.
    Dissolving,
    /// The hosts leave Docker's swarm.
    Finishing(FinishRecord),
}

#[derive(Serialize, Deserialize)]
pub(super) struct GroupRecord {
    pub(super) name: String,
    pub(super) state: GroupState,
    pub(super) services: Vec<ServiceRecord>,
    pub(super) docker_ids: BTreeSet<ServiceId>,
    pub(super) networks: Vec<String>,
    pub(super) containers: Vec<ContainerRecord>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum GroupState {
    /// The other swarm runs no task of the group. While the group is in Docker, some of our
    /// services may be missing.
    In(Side),
    MovingTo(Side),
}

impl Adoption {
    /// Reads the journal without its lock.
    pub(super) fn read() -> CliResult<Self> {
        read(&directory().join(FILE_NAME))
    }

    pub(super) fn mark_unsettled(
        &mut self,
        side: Side,
        services: impl IntoIterator<Item = String>,
    ) {
        self.pauses.entry(side).or_default().unsettled_services.extend(services);
    }

    /// Accepts that the operator has removed the other hosts from Docker's swarm.
    pub(super) fn set_hosts(&mut self, hosts: Vec<HostRecord>) {
        let known = self.hosts.iter().map(|host| host.docker_node_id);
        for lost in known.filter(|id| hosts.iter().all(|host| host.docker_node_id != *id)) {
            for service in self.groups.iter_mut().flat_map(|group| &mut group.services) {
                service.lose_node(lost);
            }
        }

        self.hosts = hosts;
    }

    pub(super) fn moved_services(&self) -> BTreeSet<ServiceId> {
        let moved = self.groups.iter().filter(|group| group.state != GroupState::In(Side::Docker));
        moved.flat_map(|group| group.docker_ids.iter().copied()).collect()
    }
}

/// Excludes other commands on this host while it exists.
pub(super) struct Journal {
    pub(super) adoption: Adoption,
    path: PathBuf,
    _lock: File,
}

impl Journal {
    pub(super) fn open() -> CliResult<Self> {
        Self::open_in(&directory())
    }

    fn open_in(directory: &Path) -> CliResult<Self> {
        let failed = |error| describe(directory, error);
        let lock = Directory::ensure(directory, LinkPolicy::Protected, 0o700)
            .and_then(|opened| opened.open_handle())
            .map_err(failed)?;

        let metadata = lock.metadata().map_err(failed)?;
        let has_other_owner = metadata.uid() != nix::unistd::geteuid().as_raw();
        let is_writable_by_others = metadata.mode() & 0o022 != 0;
        if has_other_owner || is_writable_by_others {
            return Err(describe(directory, "another user can write to this directory"));
        }

        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                "another `swarm adopt` runs on this host: wait until it has ended".into()
            }
            TryLockError::Error(error) => describe(directory, error),
        })?;

        let path = directory.join(FILE_NAME);
        Ok(Self { adoption: read(&path)?, path, _lock: lock })
    }

    /// Applies `change`, and returns when it is on the disk.
    pub(super) fn commit(&mut self, change: impl FnOnce(&mut Adoption)) -> CliResult {
        change(&mut self.adoption);
        JOURNAL.save(&self.path, &self.adoption).map_err(|error| describe(&self.path, error))
    }

    pub(super) fn delete(&mut self) -> CliResult {
        self.adoption = Adoption::default();
        remove_file(&self.path).map_err(|error| describe(&self.path, error))
    }
}

fn directory() -> PathBuf {
    std::env::var_os("SWARM_ADOPT_DIR")
        .filter(|path| !path.is_empty())
        .map_or_else(|| DEFAULT_DIRECTORY.into(), PathBuf::from)
}

fn read(path: &Path) -> CliResult<Adoption> {
    JOURNAL.load(path).map(Option::unwrap_or_default).map_err(|error| describe(path, error))
}

fn describe(path: &Path, error: impl std::fmt::Display) -> CliError {
    CliError::new(format!("cannot use the journal of the adoption at {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_is_private_exclusive_and_never_replaced_if_damaged() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("adopt");
        let mut journal = Journal::open_in(&directory).unwrap();
        journal.commit(|adoption| adoption.phase = Phase::Moved).unwrap();
        assert_eq!(journal.path.metadata().unwrap().mode() & 0o777, 0o600);
        assert!(
            Journal::open_in(&directory)
                .is_err_and(|error| error.to_string().starts_with("another `swarm adopt`"))
        );
        assert!(matches!(read(&journal.path).unwrap().phase, Phase::Moved));
        std::fs::write(&journal.path, "{").unwrap();
        assert!(read(&journal.path).is_err());
    }
}
