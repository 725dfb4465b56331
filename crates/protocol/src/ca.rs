//! Requests to the cluster's certificate authority. Certificates and signing requests are PEM.

use serde::{Deserialize, Serialize};
use swarm_types::{Availability, ClusterId, NodeId, RemoteManager, Role, Timestamp};

/// Requests the first certificate of a joining node. Not `Debug`, because the token is secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct IssueRequest {
    /// PKCS#10. The CA uses only its public key.
    pub csr: String,
    /// The join token, which decides the role.
    pub token: String,
    #[serde(default)]
    pub availability: Availability,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct IssueResponse {
    pub node_id: NodeId,
    pub cluster_id: ClusterId,
    pub role: Role,
    /// The chain, leaf first.
    pub certificate: String,
    pub root_ca: String,
    #[serde(default)]
    pub managers: Vec<RemoteManager>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RenewRequest {
    /// PKCS#10. The CA uses only its public key.
    pub csr: String,
}

/// Requests a certificate for the key of an expired one.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RenewExpiredRequest {
    pub node_id: NodeId,
    /// PKCS#10, signed with the key that the state lists for the node.
    pub csr: String,
}

/// What the state keeps of a renewed certificate.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CertificateRecord {
    pub node_id: NodeId,
    /// The SHA-256 of the public key, in hexadecimal.
    pub key_digest: String,
    pub until: Timestamp,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RenewResponse {
    pub role: Role,
    /// The chain, leaf first.
    pub certificate: String,
    pub root_ca: String,
}
