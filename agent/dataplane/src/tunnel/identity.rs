//! The settings that cannot change while a tunnel exists.

use std::net::{IpAddr, SocketAddr};

use crate::desired::{DesiredState, TunnelConfig};
use crate::private_key::PrivateKey;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct TunnelIdentity {
    pub(super) node: u16,
    pub(super) vtep: IpAddr,
    pub(super) key: PrivateKey,
    pub(super) port: u16,
}

impl TunnelIdentity {
    pub(super) fn of(desired: &DesiredState, config: &TunnelConfig) -> Self {
        Self { node: desired.node, vtep: desired.vtep, key: config.key.clone(), port: config.port }
    }

    pub(super) fn listen_address(&self) -> SocketAddr {
        SocketAddr::from((self.vtep, self.port))
    }
}
