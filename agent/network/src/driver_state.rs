//! Persists the networks and endpoints that dockerd created through the driver.
//!
//! dockerd does not repeat its calls after the agent restarts, so every change is written to a
//! file. Networks survive a reboot, like dockerd's own records. The garbage collector compares the
//! endpoints with dockerd's containers. If a power failure destroys their file, standalone
//! containers start only when a manager is reachable.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use crate::{link_repair::LinkSpec, options::AttachRequest};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    net::{Ipv4Addr, Ipv6Addr},
    path::{Path, PathBuf},
};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_types::{NetworkId, TaskId};

/// dockerd keeps this many past events. The gateway shows dockerd's own id for a network that was
/// removed earlier.
const REMOVED_NETWORKS_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    pub network: NetworkId,
    pub address: Ipv4Addr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Addr>,
    pub(crate) mac: [u8; 6],
    /// The requested name of the interface in the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
    /// The container's network namespace, from `Join` on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sandbox: Option<PathBuf>,
    /// Sequence number of the endpoint's `Join`; `None` without a link. Among endpoints with one
    /// address, the highest owns the link.
    #[serde(default)]
    pub joined: Option<u64>,
    /// Set for standalone containers.
    #[serde(default)]
    pub attachment: Option<Attachment>,
}

impl Endpoint {
    /// `id` is dockerd's id of this endpoint.
    pub(crate) fn link_spec(&self, id: &str) -> LinkSpec {
        let Self { network, address, ipv6, mac, interface, sandbox, .. } = self.clone();
        LinkSpec { network, address, ipv6, mac, endpoint: id.to_owned(), interface, sandbox }
    }
}

/// The addresses that the managers allocated to a standalone container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attachment {
    /// The task that represents the container in the cluster state.
    pub task: TaskId,
    pub addresses: Vec<IpNet>,
    pub request: AttachRequest,
}

/// The attachment of a stopped container, kept until the managers confirm its release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PendingDetach {
    pub network: NetworkId,
    pub attachment: Attachment,
    /// The managers may already have released it.
    pub may_have_applied: bool,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct NetworksFile {
    /// Maps dockerd's network ids to cluster networks.
    networks: BTreeMap<String, NetworkId>,
    /// The latest removed networks, oldest first. Exited containers and past events still name
    /// them.
    #[serde(default)]
    removed: VecDeque<(String, NetworkId)>,
    /// The standalone containers that also have a network of the engine, whose endpoints the driver
    /// never sees. Maps [`AttachRequest::container`] to dockerd's id of the container.
    #[serde(default)]
    mixed_containers: BTreeMap<String, String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct EndpointsFile {
    /// Keyed by dockerd's endpoint id.
    endpoints: BTreeMap<String, Endpoint>,
    joins: u64,
    #[serde(default)]
    pending_detaches: Vec<PendingDetach>,
}

pub(crate) const STATE_FILE: &str = "network-driver.json";
const DAMAGE_WARNING: &str =
    "could not read the network driver's state; starting with an empty one";

declare_record! {
    /// Must survive a reboot, and changes rarely.
    const NETWORKS: Record<NetworksFile> = Record {
        format: Format::json(),
        mode: FileMode::Umask,
        durability: Durability::Synced,
        on_damage: OnDamage::DiscardAndWarn(DAMAGE_WARNING),
    };

    /// Changes at each container start. It is a separate file so that a power failure cannot
    /// corrupt the networks.
    const ENDPOINTS: Record<EndpointsFile> = Record {
        format: Format::json(),
        mode: FileMode::Umask,
        durability: Durability::Unsynced,
        on_damage: OnDamage::DiscardAndWarn(DAMAGE_WARNING),
    };
}

#[derive(Debug)]
pub(crate) struct DriverState {
    path: PathBuf,
    durable: NetworksFile,
    volatile: EndpointsFile,
}

impl DriverState {
    /// Loads both files. An unreadable file counts as empty; the garbage collector restores the
    /// networks from dockerd.
    pub(crate) fn open(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            durable: NETWORKS.load_or_discard(path).unwrap_or_default(),
            volatile: ENDPOINTS.load_or_discard(&endpoints_path(path)).unwrap_or_default(),
        }
    }

    pub(crate) fn network(&self, id: &str) -> Option<NetworkId> {
        self.durable.networks.get(id).copied()
    }

    pub(crate) fn network_ids(&self) -> impl Iterator<Item = &String> {
        self.durable.networks.keys()
    }

    pub(crate) fn standby_journal(&self) -> PathBuf {
        self.path.with_extension("journal")
    }

    /// Records a network. The record is durable when this returns.
    pub(crate) fn add_network(&mut self, id: &str, network: NetworkId) -> io::Result<()> {
        let before = self.durable.networks.insert(id.to_owned(), network);
        if before == Some(network) {
            return Ok(());
        }

        let saved = NETWORKS.save(&self.path, &self.durable);
        if saved.is_err() {
            // Roll back, so that a retry writes the file again.
            match before {
                Some(before) => self.durable.networks.insert(id.to_owned(), before),
                None => self.durable.networks.remove(id),
            };
        }
        saved
    }

    pub(crate) fn remove_network(&mut self, id: &str) -> io::Result<()> {
        let Some(entry) = self.durable.networks.remove_entry(id) else { return Ok(()) };

        if self.durable.removed.len() >= REMOVED_NETWORKS_MAX {
            self.durable.removed.pop_front();
        }
        self.durable.removed.push_back(entry);
        NETWORKS.save(&self.path, &self.durable)
    }

    pub(crate) fn present_or_removed_network(&self, id: &str) -> Option<NetworkId> {
        self.network(id).or_else(|| {
            self.durable
                .removed
                .iter()
                .find(|(removed, _)| removed == id)
                .map(|(_, network)| *network)
        })
    }

    pub(crate) fn mixed_containers(&self) -> &BTreeMap<String, String> {
        &self.durable.mixed_containers
    }

    /// The change is durable when this returns.
    pub(crate) fn change_mixed_containers(
        &mut self,
        change: impl FnOnce(&mut BTreeMap<String, String>),
    ) -> io::Result<()> {
        change(&mut self.durable.mixed_containers);
        NETWORKS.save(&self.path, &self.durable)
    }

    pub(crate) fn endpoints(&self) -> &BTreeMap<String, Endpoint> {
        &self.volatile.endpoints
    }

    pub(crate) fn add_endpoint(&mut self, id: &str, endpoint: Endpoint) -> io::Result<()> {
        if let Some(attachment) = &endpoint.attachment {
            self.volatile
                .pending_detaches
                .retain(|detach| detach.attachment.task != attachment.task);
        }

        self.volatile.endpoints.insert(id.to_owned(), endpoint);
        self.save()
    }

    /// Makes the endpoint the owner of the link for its address. `sandbox` is the container's
    /// namespace.
    pub(crate) fn join(&mut self, id: &str, sandbox: Option<PathBuf>) -> io::Result<()> {
        self.volatile.joins += 1;
        let joins = self.volatile.joins;
        if let Some(endpoint) = self.volatile.endpoints.get_mut(id) {
            endpoint.joined = Some(joins);
            endpoint.sandbox = sandbox;
        }
        self.save()
    }

    pub(crate) fn leave(&mut self, id: &str) -> io::Result<()> {
        match self.volatile.endpoints.get_mut(id).and_then(|endpoint| endpoint.joined.take()) {
            Some(_) => self.save(),
            None => Ok(()),
        }
    }

    /// Returns whether the removal detached a standalone container.
    pub(crate) fn remove_endpoint(&mut self, id: &str) -> io::Result<bool> {
        let Some(endpoint) = self.volatile.endpoints.remove(id) else { return Ok(false) };

        // After dockerd was killed, the restarted container may be using the same attachment.
        let is_taken = |attachment: &Attachment| {
            self.attachments().iter().any(|(_, other)| other.task == attachment.task)
        };
        let detach = endpoint.attachment.filter(|attachment| !is_taken(attachment));
        let is_detached = detach.is_some();
        if let Some(attachment) = detach {
            self.volatile.pending_detaches.push(PendingDetach {
                network: endpoint.network,
                attachment,
                may_have_applied: false,
            });
        }

        self.save().map(|()| is_detached)
    }

    pub(crate) fn attachments(&self) -> Vec<(NetworkId, Attachment)> {
        let endpoints = self.volatile.endpoints.values();
        endpoints
            .filter_map(|endpoint| Some((endpoint.network, endpoint.attachment.clone()?)))
            .collect()
    }

    pub(crate) fn pending_detaches(&self) -> &[PendingDetach] {
        &self.volatile.pending_detaches
    }

    /// Returns the attachments of endpoints and of pending detaches.
    pub(crate) fn held_attachments(&self) -> Vec<(NetworkId, Attachment)> {
        let pending = self
            .pending_detaches()
            .iter()
            .map(|detach| (detach.network, detach.attachment.clone()));
        self.attachments().into_iter().chain(pending).collect()
    }

    /// Records that the managers may have applied the pending detaches.
    pub(crate) fn mark_detaches_sent(&mut self) -> io::Result<()> {
        let mut changed = false;
        for detach in &mut self.volatile.pending_detaches {
            if !detach.may_have_applied {
                detach.may_have_applied = true;
                changed = true;
            }
        }

        if changed { self.save() } else { Ok(()) }
    }

    pub(crate) fn remove_pending_detaches(&mut self, tasks: &BTreeSet<TaskId>) -> io::Result<()> {
        self.volatile.pending_detaches.retain(|detach| !tasks.contains(&detach.attachment.task));
        if tasks.is_empty() { Ok(()) } else { self.save() }
    }

    pub(crate) fn replace_task(&mut self, old: TaskId, new: TaskId) -> io::Result<()> {
        for attachment in
            self.volatile.endpoints.values_mut().filter_map(|endpoint| endpoint.attachment.as_mut())
        {
            if attachment.task == old {
                attachment.task = new;
            }
        }
        self.save()
    }

    /// Returns the endpoint if it owns its link, that is, if no endpoint with the same address
    /// joined later.
    pub(crate) fn link_of(&self, id: &str) -> Option<&Endpoint> {
        let endpoint = self.volatile.endpoints.get(id)?;
        let joined = endpoint.joined?;

        let mut same_address =
            self.volatile.endpoints.values().filter(|other| {
                other.network == endpoint.network && other.address == endpoint.address
            });
        let has_joined_last = same_address.all(|other| other.joined.is_none_or(|at| at <= joined));
        has_joined_last.then_some(endpoint)
    }

    /// Returns the links of the joined endpoints, oldest first.
    pub(crate) fn links(&self) -> Vec<LinkSpec> {
        let mut joined =
            Vec::from_iter(self.endpoints().iter().filter(|(id, _)| self.link_of(id).is_some()));
        joined.sort_by_key(|(_, endpoint)| endpoint.joined);
        joined.iter().map(|(id, endpoint)| endpoint.link_spec(id)).collect()
    }

    /// Deletes the state and its files after the host has left the cluster.
    pub(crate) fn clear(&mut self) -> io::Result<()> {
        self.durable = NetworksFile::default();
        self.volatile = EndpointsFile::default();

        swarm_files::remove_file(&self.path)?;
        swarm_files::remove_file(&endpoints_path(&self.path))
    }

    fn save(&self) -> io::Result<()> {
        ENDPOINTS.save(&endpoints_path(&self.path), &self.volatile)
    }
}

fn endpoints_path(path: &Path) -> PathBuf {
    path.with_extension("endpoints.json")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn endpoint(last: u8) -> Endpoint {
        Endpoint {
            network: NetworkId::from_random([1; 16]),
            address: Ipv4Addr::new(10, 0, 1, last),
            ipv6: None,
            mac: [2, 0x42, 10, 0, 1, last],
            interface: None,
            sandbox: None,
            joined: None,
            attachment: None,
        }
    }

    #[test]
    fn the_state_round_trips_and_tolerates_corrupt_files() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("driver.json");
        let mut state = DriverState::open(&path);
        state.add_network("n", endpoint(3).network).expect("writes");
        state.add_endpoint("e", endpoint(3)).expect("writes");
        state.join("e", None).expect("writes");
        let again = DriverState::open(&path);
        assert_eq!((&again.durable, &again.volatile), (&state.durable, &state.volatile));
        assert_eq!(again.network("n"), Some(endpoint(3).network));
        fs::write(endpoints_path(&path), "{").expect("writes");
        let torn = DriverState::open(&path);
        assert_eq!((torn.volatile, torn.durable), (EndpointsFile::default(), again.durable));
        fs::write(&path, "{").expect("writes");
        assert_eq!(DriverState::open(&path).durable, NetworksFile::default());
    }

    #[test]
    fn a_network_that_could_not_be_written_is_not_known() {
        let dir = tempfile::tempdir().expect("a directory");
        let parent = dir.path().join("later");
        let mut state = DriverState::open(&parent.join("driver.json"));
        let network = endpoint(3).network;
        state.add_network("n", network).expect_err("there is no directory");
        assert_eq!(state.network("n"), None);
        fs::create_dir(&parent).expect("a directory");
        state.add_network("n", network).expect("writes");
        assert_eq!(DriverState::open(&parent.join("driver.json")).network("n"), Some(network));
    }

    #[test]
    fn a_late_leave_keeps_the_link_of_the_current_owner() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut state = DriverState::open(&dir.path().join("driver.json"));
        for id in ["old", "new", "other"] {
            state.add_endpoint(id, endpoint(if id == "other" { 4 } else { 3 })).expect("writes");
        }
        state.join("old", None).expect("writes");
        assert!(state.link_of("old").is_some() && state.link_of("new").is_none());
        state.join("new", None).expect("writes");
        state.join("other", None).expect("writes");
        assert!(state.link_of("old").is_none() && state.link_of("new").is_some());
        state.leave("new").expect("writes");
        assert!(state.link_of("new").is_none());
    }

    #[test]
    fn golden_driver_states_load() {
        for golden in swarm_testkit::GoldenSet::all().expect("golden sets") {
            let dir = tempfile::tempdir().expect("a directory");
            golden.unpack("agent", dir.path()).expect("unpacks");
            let state = DriverState::open(&dir.path().join("network-driver.json"));
            let networks = golden.objects("networks").expect("reads");
            let front =
                networks.iter().find(|network| network["Name"] == "front").expect("a network");
            let front: NetworkId = front["Id"].as_str().expect("text").parse().expect("an id");
            assert!(state.durable.networks.values().any(|network| *network == front));
            // The worker had three tasks and one standalone container on this network.
            assert_eq!(
                state
                    .endpoints()
                    .values()
                    .filter(|endpoint| endpoint.network == front && endpoint.joined.is_some())
                    .count(),
                4
            );
            assert_eq!(state.attachments().len(), 1);
        }
    }

    #[test]
    fn golden_driver_states_keep_their_fields() {
        let networks =
            |text: &str| serde_json::to_value(serde_json::from_str::<NetworksFile>(text)?);
        swarm_testkit::GoldenSet::expect_agent_file(STATE_FILE, networks).expect("loads");
        let endpoints =
            |text: &str| serde_json::to_value(serde_json::from_str::<EndpointsFile>(text)?);
        swarm_testkit::GoldenSet::expect_agent_file("network-driver.endpoints.json", endpoints)
            .expect("loads");
    }
}
