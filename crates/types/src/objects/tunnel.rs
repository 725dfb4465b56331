//! Defines a node's WireGuard endpoint, which carries the traffic of encrypted networks.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TunnelEndpoint {
    /// The Curve25519 public key. The private key never leaves the node.
    pub public_key: [u8; 32],
    /// The UDP port on the node's data path address.
    pub port: u16,
}
