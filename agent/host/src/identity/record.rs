//! Stores this host's membership in `node.json`, and recovers it after a restart.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record, sync_dir};
use swarm_protocol::Generation;
use swarm_types::{ClusterId, NodeId, RemoteManager};

pub(crate) const RECORD_FILE: &str = "node.json";

declare_record! {
    /// Without the file, the agent would delete the state of a member.
    const NODE: Record<NodeRecord> = Record {
        format: Format::pretty_json(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Fail,
    };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    /// `swarm init` has not responded to its client yet.
    Initializing,
    /// The first certificate is being requested or saved.
    Joining,
    Active,
    /// `swarm leave` has started and cannot be undone.
    Leaving,
}

/// The content of `node.json`. The role is in the certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeRecord {
    pub phase: Phase,
    /// `None` until the certificate is issued, like `cluster_id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<NodeId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<ClusterId>,
    /// The `IP:PORT` on which the local manager listens.
    pub listen_addr: String,
    /// `IP:PORT`. May be empty until a joining host has connected to a manager.
    #[serde(default)]
    pub advertise_addr: String,
    /// The host name that the manager advertises in place of the IP address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise_name: Option<String>,
    /// An entry for each IP address of this record that has been local.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub address_origins: BTreeMap<IpAddr, AddressOrigin>,
    /// The source address of VXLAN traffic. Empty stands for the advertise address.
    #[serde(default)]
    pub data_path_addr: String,
    #[serde(default)]
    pub managers: Vec<RemoteManager>,
    /// The addresses at which this host reaches managers that advertise other ones, as behind a
    /// NAT. They come from `swarm join` and `swarm reconnect`. An entry outlives its manager,
    /// because the address may lead to a successor.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alternate_addrs: Vec<RemoteManager>,
    /// See [`NodeConfig::fallback_addrs`](swarm_protocol::NodeConfig::fallback_addrs).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fallback_addrs: Vec<String>,
    /// Why the leader refused this host as a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_refusal: Option<String>,
    /// The generation of the newest node configuration.
    #[serde(default)]
    pub config_generation: Generation,
}

impl NodeRecord {
    /// Returns a record without an identity and without addresses.
    #[must_use]
    pub fn new(phase: Phase) -> Self {
        Self {
            phase,
            node_id: None,
            cluster_id: None,
            listen_addr: String::new(),
            advertise_addr: String::new(),
            advertise_name: None,
            address_origins: BTreeMap::new(),
            data_path_addr: String::new(),
            managers: vec![],
            alternate_addrs: vec![],
            fallback_addrs: vec![],
            copy_refusal: None,
            config_generation: Generation::default(),
        }
    }

    /// Returns the alternate addresses, and then the advertised ones.
    pub fn manager_addrs(&self) -> Vec<RemoteManager> {
        [&self.alternate_addrs[..], &self.managers].concat()
    }

    pub fn other_manager_addrs(&self, local_id: Option<NodeId>) -> Vec<String> {
        self.manager_addrs()
            .into_iter()
            .filter(|manager| Some(manager.node_id) != local_id)
            .map(|manager| manager.addr)
            .collect()
    }

    /// Replaces the alternate address of a manager. The advertised address removes it.
    pub fn set_alternate_addr(&mut self, manager: RemoteManager) {
        self.alternate_addrs
            .retain(|other| other.node_id != manager.node_id && other.addr != manager.addr);
        self.alternate_addrs.push(manager);
        self.prune_alternate_addrs();
    }

    /// Removes the alternate addresses that a manager advertises.
    pub fn prune_alternate_addrs(&mut self) {
        self.alternate_addrs
            .retain(|alternate| self.managers.iter().all(|manager| manager.addr != alternate.addr));
    }

    pub fn advertised_socket(&self) -> Option<SocketAddr> {
        self.advertise_addr.parse().ok()
    }
}

/// Tells where to find the replacement of an address that disappears.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressOrigin {
    pub interface: String,
    /// The address before any automatic replacement. The node returns to it when it reappears.
    pub configured: IpAddr,
}

#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("could not {verb} {path}")]
    Io {
        verb: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// A crash cannot cause this, so the operator must investigate.
    #[error("{path} is damaged")]
    Damaged {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// `node.json` in the state directory. Every write is atomic, and durable when it returns.
#[derive(Debug, Clone)]
pub struct RecordFile {
    dir: PathBuf,
    path: PathBuf,
}

impl RecordFile {
    /// `dir` must exist.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), path: dir.join(RECORD_FILE) }
    }

    /// Returns `None` if the host is not in a swarm.
    pub fn load(&self) -> Result<Option<NodeRecord>, RecordError> {
        NODE.load(&self.path).map_err(|source| match source.kind() {
            io::ErrorKind::InvalidData => RecordError::Damaged { path: self.path.clone(), source },
            _ => self.io_error("read", source),
        })
    }

    pub fn save(&self, record: &NodeRecord) -> Result<(), RecordError> {
        NODE.save(&self.path, record).map_err(|source| self.io_error("write", source))
    }

    pub fn remove(&self) -> Result<(), RecordError> {
        swarm_files::remove_file(&self.path)
            .and_then(|()| sync_dir(&self.dir))
            .map_err(|source| self.io_error("remove", source))
    }

    fn io_error(&self, verb: &'static str, source: io::Error) -> RecordError {
        RecordError::Io { verb, path: self.path.clone(), source }
    }
}

/// The membership that a starting agent recovers from disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredMembership {
    /// The host is not in a swarm. The agent deletes the files of an unfinished attempt.
    NotMember,
    Member(NodeRecord),
    /// The agent must finish an interrupted leave.
    Leaving(NodeRecord),
    /// The certificate of a member is missing. The node can only leave.
    CertificateMissing(NodeRecord),
}

/// Derives the membership from the record and from the node id of the stored certificate.
///
/// An interrupted `init` is rolled back, because no client has seen it succeed. An interrupted
/// `join` counts if its certificate was saved.
#[must_use]
pub fn recover_membership(
    record: Option<NodeRecord>,
    certificate_node_id: Option<NodeId>,
) -> StoredMembership {
    let Some(mut record) = record else {
        return StoredMembership::NotMember;
    };

    let has_certificate = certificate_node_id.is_some() && certificate_node_id == record.node_id;
    match record.phase {
        Phase::Initializing => StoredMembership::NotMember,
        Phase::Joining if has_certificate => {
            record.phase = Phase::Active;
            StoredMembership::Member(record)
        }
        Phase::Joining => StoredMembership::NotMember,
        Phase::Active if has_certificate => StoredMembership::Member(record),
        Phase::Active => StoredMembership::CertificateMissing(record),
        Phase::Leaving => StoredMembership::Leaving(record),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(phase: Phase, node: Option<u8>) -> NodeRecord {
        NodeRecord {
            node_id: node.map(|n| NodeId::from_random([n; 16])),
            listen_addr: "0.0.0.0:2377".into(),
            ..NodeRecord::new(phase)
        }
    }

    #[test]
    fn a_crash_at_any_step_leaves_a_member_or_nothing() {
        let id = |n| NodeId::from_random([n; 16]);
        let found = |phase, node, certificate: Option<u8>| match recover_membership(
            Some(record(phase, node)),
            certificate.map(id),
        ) {
            StoredMembership::NotMember => "nothing",
            StoredMembership::Member(record) => {
                assert_eq!(record.phase, Phase::Active);
                "member"
            }
            StoredMembership::Leaving(_) => "leaving",
            StoredMembership::CertificateMissing(_) => "broken",
        };
        assert_eq!(recover_membership(None, None), StoredMembership::NotMember);
        assert_eq!(recover_membership(None, Some(id(1))), StoredMembership::NotMember);
        // Order of init: record, certificates, `Active`.
        assert_eq!(found(Phase::Initializing, Some(1), None), "nothing");
        assert_eq!(found(Phase::Initializing, Some(1), Some(1)), "nothing");
        // Order of join: record, node id, certificate, `Active`.
        assert_eq!(found(Phase::Joining, None, None), "nothing");
        assert_eq!(found(Phase::Joining, Some(1), None), "nothing");
        assert_eq!(found(Phase::Joining, Some(1), Some(1)), "member");
        assert_eq!(found(Phase::Joining, Some(1), Some(2)), "nothing");
        assert_eq!(found(Phase::Active, Some(1), Some(1)), "member");
        assert_eq!(found(Phase::Active, Some(1), None), "broken");
        // Order of leave: `Leaving`, all other files, the record.
        assert_eq!(found(Phase::Leaving, Some(1), Some(1)), "leaving");
        assert_eq!(found(Phase::Leaving, Some(1), None), "leaving");
    }

    #[test]
    fn a_manager_has_at_most_one_alternate_address() {
        let at = |addr: &str| RemoteManager {
            node_id: NodeId::from_random([1; 16]),
            addr: addr.to_owned(),
        };
        let mut record =
            NodeRecord { managers: vec![at("inner:1")], ..NodeRecord::new(Phase::Active) };
        for (addr, expected) in
            [("nat:1", "nat:1 inner:1"), ("vpn:1", "vpn:1 inner:1"), ("inner:1", "inner:1")]
        {
            record.set_alternate_addr(at(addr));
            assert_eq!(record.other_manager_addrs(None).join(" "), expected);
        }
    }

    #[test]
    fn a_record_is_saved_loaded_and_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = RecordFile::new(dir.path());
        assert!(file.load().expect("loads").is_none());
        let saved = record(Phase::Active, Some(3));
        file.save(&saved).expect("saves");
        assert_eq!(file.load().expect("loads"), Some(saved));
        std::fs::write(dir.path().join(RECORD_FILE), "{").expect("writes");
        assert!(matches!(file.load(), Err(RecordError::Damaged { .. })));
        file.remove().expect("removes");
        file.remove().expect("removes nothing");
        assert!(file.load().expect("loads").is_none());
    }

    #[test]
    fn golden_records_and_certificates_give_a_member() {
        for golden in swarm_testkit::GoldenSet::all().expect("golden sets") {
            let dir = tempfile::tempdir().expect("a directory");
            golden.unpack("agent", dir.path()).expect("unpacks");
            // Loading does not check the expiry of the certificate.
            let stored = swarm_pki::CertStore::new(dir.path())
                .load()
                .expect("loads")
                .expect("a certificate");
            let node_id = NodeId::parse(&stored.credentials.identity().node_id).ok();
            let record = RecordFile::new(dir.path()).load().expect("loads");
            let StoredMembership::Member(record) = recover_membership(record, node_id) else {
                panic!("{golden:?} is not a member")
            };
            assert_eq!(
                golden.objects("swarm").expect("reads")[0]["ID"],
                record.cluster_id.expect("a cluster").as_str()
            );
            assert_eq!(record.managers.len(), 1);
            assert!(!record.advertise_addr.is_empty() && record.config_generation.index > 0);
        }
    }

    #[test]
    fn golden_records_keep_their_fields() {
        let reencode = |text: &str| serde_json::to_value(serde_json::from_str::<NodeRecord>(text)?);
        swarm_testkit::GoldenSet::expect_agent_file(RECORD_FILE, reencode).expect("loads");
    }
}
