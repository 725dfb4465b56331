//! Defines the cluster object, with its keys and its epoch.

use crate::{AcmeAccount, Home, KeyedChain, Rehearsal};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{ClusterId, NodeId, Release, RemoteManager, Swarm, Timestamp, Version};

/// The single cluster object. `api.join_tokens` is always set here, even though some API responses
/// omit it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Cluster {
    pub api: Swarm,
    /// The log index of the last change that clients see. An operator's update is checked against
    /// it, so the managers' bookkeeping causes no conflict. A writer that changes `api` sets it to
    /// zero, and applying fills it in.
    #[serde(default)]
    pub spec_version: Version,
    /// Private key of the root CA, PEM. Never leaves the managers.
    pub ca_key: String,
    /// The removed nodes, each with the time until which its certificates may be valid.
    #[serde(default)]
    pub removed_nodes: BTreeMap<NodeId, Timestamp>,
    /// The latest expiry of any renewed certificate. It determines how long a removed node stays
    /// listed.
    #[serde(default)]
    pub certificates_until: Timestamp,
    #[serde(default)]
    pub autolock: Autolock,
    #[serde(default)]
    pub root_rotation: Option<RootRotation>,
    /// The replaced root CAs, newest last.
    #[serde(default)]
    pub former_roots: Vec<FormerRoot>,
    /// At least the Unix time in microseconds of the last `--force-new-cluster` or restore, or
    /// zero. Nodes may hold log indexes of an earlier epoch that exceed the current log.
    #[serde(default)]
    pub epoch: u64,
    /// The managers of earlier epochs, newest last. They may return with their disks at any time,
    /// even after their nodes were removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_managers: Vec<RemoteManager>,
    /// Set once a manager has proved a newer epoch. The cluster then accepts no writes of clients
    /// and plans nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded_by: Option<Successor>,
    /// The time of the last `swarm restore`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<Timestamp>,
    /// The nodes that a restore replaces. An entry ends when its node returns, or when no Compose
    /// project is tied to it any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_hosts: Vec<NodeId>,
    /// The ties that stand for other nodes than they name. A tie of a service has at most one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub homes: Vec<Home>,
    /// The nodes that the leader has yet to ask for their volumes after `--force-new-cluster`. The
    /// forced state may lack a move to one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsearched_nodes: Vec<NodeId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal: Option<Rehearsal>,
    /// The time at which a client last reported a saved backup. Only the metrics and a warning use
    /// it, so an older manager may drop it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backed_up_at: Option<Timestamp>,
    /// The newest release whose features the version gate has admitted. `None` stands for
    /// [`Release::FIRST`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_release: Option<Release>,
    /// The CA for the certificates of routes. It is apart from the root CA, so that no route can
    /// name a node's identity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route_ca: Option<KeyedChain>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acme_account: Option<AcmeAccount>,
    /// The zones for DNS-01, by name. Their credentials never leave the managers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dns_zones: BTreeMap<String, swarm_types::DnsZoneSpec>,
    /// The CA for users and for the API port. It is apart from the root CA, so that no user can
    /// pose as a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_ca: Option<KeyedChain>,
    /// `None` until the first login link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_certificate: Option<ApiCertificate>,
}

/// The certificate that all managers serve on the API port. It is stored because a browser asks its
/// user again about each new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiCertificate {
    pub names: BTreeSet<String>,
    pub keyed: KeyedChain,
    /// The SHA-256 of the certificate, in hexadecimal.
    pub fingerprint: String,
}

/// A manager of a newer epoch of the same cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    pub epoch: u64,
    pub manager: RemoteManager,
}

/// The key that protects the managers' data keys at rest. It leaves the managers only at an
/// operator's request.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Autolock {
    /// The unlock key in its text form. `None` while autolock is off.
    pub key: Option<String>,
    /// Increases with every change of the key, so that a manager never returns to an older one.
    pub version: u64,
}

/// A root CA rotation in progress. Nodes get certificates from the new key, which the current root
/// cross-signs. The new root takes over when every node has one. `api.tls_info` names the new root
/// as issuer from the start.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct RootRotation {
    /// The new root, PEM.
    pub root: String,
    /// The private key of the new root, PEM. Never leaves the managers.
    pub key: String,
    /// The new root's subject and public key, signed by the current root, PEM.
    pub cross_signed: String,
}

/// A replaced root CA. A node that missed the end of the rotation trusts only this root, and needs
/// the cross-signed certificate.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct FormerRoot {
    /// The next root's subject and public key, signed by this root, PEM.
    pub cross_signed: String,
    /// The latest expiry of the node certificates that existed when this root was replaced.
    pub until: Timestamp,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster")
            .field("api", &self.api)
            .field("removed_nodes", &self.removed_nodes)
            .finish_non_exhaustive()
    }
}

impl Cluster {
    #[must_use]
    pub fn new(api: Swarm, ca_key: String) -> Self {
        Self {
            min_release: api.spec.newest_setting().map(|(_, release)| release),
            api,
            spec_version: Version::default(),
            ca_key,
            removed_nodes: BTreeMap::new(),
            certificates_until: Timestamp::default(),
            autolock: Autolock::default(),
            root_rotation: None,
            former_roots: Vec::new(),
            epoch: 0,
            former_managers: Vec::new(),
            superseded_by: None,
            restored_at: None,
            lost_hosts: Vec::new(),
            homes: Vec::new(),
            unsearched_nodes: Vec::new(),
            rehearsal: None,
            backed_up_at: None,
            route_ca: None,
            acme_account: None,
            dns_zones: BTreeMap::new(),
            user_ca: None,
            api_certificate: None,
        }
    }

    #[must_use]
    pub fn id(&self) -> ClusterId {
        self.api.id
    }
}
