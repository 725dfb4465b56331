//! Tells the leader whether the host of another node still runs at its address.
//!
//! For example, the agent of `n2` is stopped, and a clone asks for its node. The kernel of `n2`
//! still replies on the ingress network, which every node has.

use super::{Networks, plan::data_path_identity};
use crate::{blocking::run_blocking, chain};
use std::net::IpAddr;
use swarm_dataplane::probe_node;
use swarm_types::NodeId;

impl Networks {
    /// Returns `None` if this node cannot probe `peer` at `address`.
    pub(crate) async fn probe_peer(self, peer: NodeId, address: IpAddr) -> Option<bool> {
        let own = self.config.borrow().member()?.node;
        let view = self.view();
        let (from, _) = data_path_identity(own, &view).ok()?;
        let (to, known_address) = data_path_identity(peer, &view).ok()?;
        if known_address != address {
            return None;
        }

        // WireGuard follows a peer to its new address, so a host that has moved would reply too.
        let ingress = &view.tables.values().find(|table| table.network.ingress)?.network;
        if ingress.encrypted || view.encrypts_all() {
            return None;
        }

        let prefix = self.prefix;
        let network = ingress.id;
        let gateway = ingress.subnets.iter().find_map(|subnet| match subnet.gateway {
            IpAddr::V4(gateway) => Some(gateway),
            IpAddr::V6(_) => None,
        })?;

        match run_blocking(move || probe_node(prefix, network.as_str(), gateway, from, to)).await {
            Ok(has_replied) => Some(has_replied),
            Err(error) => {
                tracing::warn!(%peer, error = %chain(&error), "could not probe the host of a node");
                None
            }
        }
    }
}
