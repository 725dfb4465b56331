//! Decides whether a peer may call a route of the cluster port.

use rustls_pki_types::CertificateDer;

use crate::identity::{IdentityError, NodeIdentity, Role, peer_identity};

/// The other end of a connection, as verified by TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Peer {
    /// The peer presented no certificate.
    Anonymous,
    Worker(NodeIdentity),
    Manager(NodeIdentity),
}

impl Peer {
    /// Identifies the peer from the verified chain (`peer_certificates()` of the connection).
    ///
    /// # Errors
    /// The peer presented a certificate that is not a node certificate. The caller must reject it
    /// instead of treating it as anonymous.
    pub fn from_chain(chain: Option<&[CertificateDer<'_>]>) -> Result<Self, IdentityError> {
        match chain {
            None | Some([]) => Ok(Self::Anonymous),
            Some(chain) => peer_identity(chain).map(Self::from),
        }
    }

    /// Returns the node's identity. A node acts only for itself, so handlers compare node ids in a
    /// request with this one.
    pub fn identity(&self) -> Option<&NodeIdentity> {
        match self {
            Self::Anonymous => None,
            Self::Worker(identity) | Self::Manager(identity) => Some(identity),
        }
    }
}

impl From<NodeIdentity> for Peer {
    fn from(identity: NodeIdentity) -> Self {
        match identity.role {
            Role::Worker => Self::Worker(identity),
            Role::Manager => Self::Manager(identity),
        }
    }
}

/// The peers that may call a route of the cluster port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Permission {
    /// Any peer, with or without a certificate.
    Anyone,
    /// Workers and managers of the cluster.
    Node,
    /// Nodes with a manager certificate, including demoted ones. A manager uses these routes to
    /// join, to leave and to learn of its removal. The handler does any further checks.
    ManagerCertificate,
    /// Nodes that are managers of the cluster now.
    ManagerOnly,
}

/// A node's current role in the replicated state. The role in its certificate may be out of date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RoleInState {
    Removed,
    Worker,
    Manager,
}

/// The reason for rejecting a peer. The message is sent to the peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PermissionDenied {
    #[error("Permission denied: no client certificates in request")]
    NoCertificate,
    #[error("Permission denied: remote certificate not part of organization: {cluster_id}")]
    OtherCluster { cluster_id: String },
    #[error("Permission denied: node {node_id} was removed from swarm")]
    Removed { node_id: String },
    #[error("Permission denied: remote certificate not part of OUs: [swarm-manager]")]
    NotManager,
    #[error("Permission denied: node {node_id} is no longer a manager of this swarm")]
    Demoted { node_id: String },
}

/// Checks that `peer` may call a route with the permission `permission` in the cluster
/// `cluster_id`.
///
/// `role_in_state` looks the node up in the replicated state: a certificate is valid for months,
/// and the operator may demote or remove its node at any time. [`Permission::Anyone`] checks
/// nothing, so such a route must not trust the peer's certificate.
pub fn permits(
    permission: Permission,
    peer: &Peer,
    cluster_id: &str,
    role_in_state: impl FnOnce(&NodeIdentity) -> RoleInState,
) -> Result<(), PermissionDenied> {
    if permission == Permission::Anyone {
        return Ok(());
    }

    let identity = peer.identity().ok_or(PermissionDenied::NoCertificate)?;
    if identity.cluster_id != cluster_id {
        return Err(PermissionDenied::OtherCluster { cluster_id: cluster_id.to_owned() });
    }

    let node_id = || identity.node_id.clone();
    match (permission, identity.role, role_in_state(identity)) {
        (_, _, RoleInState::Removed) => Err(PermissionDenied::Removed { node_id: node_id() }),
        (Permission::ManagerCertificate | Permission::ManagerOnly, Role::Worker, _) => {
            Err(PermissionDenied::NotManager)
        }
        // The node was demoted, and its manager certificate is still valid.
        (Permission::ManagerOnly, Role::Manager, RoleInState::Worker) => {
            Err(PermissionDenied::Demoted { node_id: node_id() })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn peer(role: Role, cluster_id: &str) -> Peer {
        Peer::from(NodeIdentity {
            node_id: "n1".into(),
            role,
            cluster_id: cluster_id.into(),
            not_before: UNIX_EPOCH,
            not_after: UNIX_EPOCH,
            issuer: Vec::new(),
            issued_from: None,
        })
    }

    #[test]
    fn every_permission_is_checked_for_every_kind_of_peer() {
        use RoleInState::{Manager, Removed, Worker};
        let peers = [
            ("none", Peer::Anonymous, Worker),
            ("worker", peer(Role::Worker, "c1"), Worker),
            ("manager", peer(Role::Manager, "c1"), Manager),
            ("promoted worker", peer(Role::Worker, "c1"), Manager),
            ("demoted manager", peer(Role::Manager, "c1"), Worker),
            ("removed worker", peer(Role::Worker, "c1"), Removed),
            ("removed manager", peer(Role::Manager, "c1"), Removed),
            ("foreign worker", peer(Role::Worker, "c2"), Worker),
            ("foreign manager", peer(Role::Manager, "c2"), Manager),
        ];
        let mut table = String::new();
        for permission in [
            Permission::Anyone,
            Permission::Node,
            Permission::ManagerCertificate,
            Permission::ManagerOnly,
        ] {
            for (name, peer, role_in_state) in &peers {
                let decision = match permits(permission, peer, "c1", |_| *role_in_state) {
                    Ok(()) => "ok".to_owned(),
                    Err(denied) => denied.to_string().replace("Permission denied: ", ""),
                };
                table.push_str(&format!("{permission:?}, {name}: {decision}\n"));
            }
        }
        assert_eq!(table, TABLE);
    }

    const TABLE: &str = "\
Anyone, none: ok
Anyone, worker: ok
Anyone, manager: ok
Anyone, promoted worker: ok
Anyone, demoted manager: ok
Anyone, removed worker: ok
Anyone, removed manager: ok
Anyone, foreign worker: ok
Anyone, foreign manager: ok
Node, none: no client certificates in request
Node, worker: ok
Node, manager: ok
Node, promoted worker: ok
Node, demoted manager: ok
Node, removed worker: node n1 was removed from swarm
Node, removed manager: node n1 was removed from swarm
Node, foreign worker: remote certificate not part of organization: c1
Node, foreign manager: remote certificate not part of organization: c1
ManagerCertificate, none: no client certificates in request
ManagerCertificate, worker: remote certificate not part of OUs: [swarm-manager]
ManagerCertificate, manager: ok
ManagerCertificate, promoted worker: remote certificate not part of OUs: [swarm-manager]
ManagerCertificate, demoted manager: ok
ManagerCertificate, removed worker: node n1 was removed from swarm
ManagerCertificate, removed manager: node n1 was removed from swarm
ManagerCertificate, foreign worker: remote certificate not part of organization: c1
ManagerCertificate, foreign manager: remote certificate not part of organization: c1
ManagerOnly, none: no client certificates in request
ManagerOnly, worker: remote certificate not part of OUs: [swarm-manager]
ManagerOnly, manager: ok
ManagerOnly, promoted worker: remote certificate not part of OUs: [swarm-manager]
ManagerOnly, demoted manager: node n1 is no longer a manager of this swarm
ManagerOnly, removed worker: node n1 was removed from swarm
ManagerOnly, removed manager: node n1 was removed from swarm
ManagerOnly, foreign worker: remote certificate not part of organization: c1
ManagerOnly, foreign manager: remote certificate not part of organization: c1
";
}
