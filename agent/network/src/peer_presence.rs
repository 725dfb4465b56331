//! Tells the leader whether the host of another node still runs at its address.
//!
//! For example, the agent of `n2` is stopped, and a clone asks for its node. The kernel of `n2`
//! still replies on the ingress network, which every node has. Without that network, any one that
//! both nodes have will do.

use super::{Networks, plan::data_path_identity};
use std::{net::IpAddr, sync::Arc};
use swarm_dataplane::{Error, observe_tunnel_peer, probe_node};
use swarm_host::blocking::run_blocking;
use swarm_types::{NodeId, error_chain::chain};

impl Networks {
    /// Returns `None` if this node cannot probe `peer` at `address`.
    pub async fn probe_peer(self, peer: NodeId, address: IpAddr) -> Option<bool> {
        let own = self.config.borrow().member()?.node;
        let view = self.view();
        let (from, _) = data_path_identity(own, &view).ok()?;
        let (to, known_address) = data_path_identity(peer, &view).ok()?;
        if known_address != address {
            return None;
        }

        let ingress = view.tables.values().find(|table| table.network.ingress);
        let table = ingress.or_else(|| {
            view.tables
                .values()
                .find(|table| table.endpoints.values().any(|endpoint| endpoint.node == peer))
        })?;

        let network = table.network.id;
        let is_encrypted = table.network.encrypted || view.encrypts_all();
        let gateway = table.network.subnets.iter().find_map(|subnet| match subnet.gateway {
            IpAddr::V4(gateway) => Some(gateway),
            IpAddr::V6(_) => None,
        })?;

        let prefix = self.prefix;
        let userspace_tunnel = Arc::clone(&self.userspace_tunnel);
        let probe = move || -> Result<Option<bool>, Error> {
            let has_replied = probe_node(prefix, network.as_str(), gateway, from, to)?;

            // WireGuard follows a peer, so the reply may come from the new address of a moved host.
            let has_probed_address = !is_encrypted
                || observe_tunnel_peer(prefix, &userspace_tunnel, to)? == Some(address);
            Ok(if has_probed_address { Some(has_replied) } else { None })
        };

        match run_blocking(probe).await {
            Ok(presence) => presence,
            Err(error) => {
                tracing::warn!(%peer, error = %chain(&error), "could not probe the host of a node");
                None
            }
        }
    }
}
