//! Reads the addresses with which a host has joined Docker's swarm.

use crate::hosts::SwarmHost;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use swarm_console::error::CliResult;

const DEFAULT_LISTEN_ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 2377);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeAddresses {
    pub(crate) listen: SocketAddr,
    pub(crate) advertise: SocketAddr,
    /// Empty means the advertised address.
    pub(super) data_path: String,
}

/// dockerd's file `swarm/docker-state.json`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct DockerNodeState {
    local_addr: String,
    listen_addr: String,
    advertise_addr: String,
    data_path_addr: String,
}

impl NodeAddresses {
    pub(crate) async fn observe(host: &SwarmHost) -> CliResult<Self> {
        let state = host.read_engine_file("swarm/docker-state.json").await?;
        Self::parse(state, &host.docker_info().await?.swarm.node_addr)
            .ok_or_else(|| "Docker's node advertises no IP address".into())
    }

    fn parse(state: DockerNodeState, node_addr: &str) -> Option<Self> {
        let listen = state.listen_addr.parse().unwrap_or(DEFAULT_LISTEN_ADDR);
        let detected = [node_addr, &state.local_addr]
            .iter()
            .find_map(|ip| Some(SocketAddr::new(ip.parse().ok()?, listen.port())));
        Some(Self {
            listen,
            advertise: state.advertise_addr.parse().ok().or(detected)?,
            data_path: state.data_path_addr,
        })
    }

    pub(super) fn with_port(mut self, port: u16) -> Self {
        self.listen.set_port(port);
        self.advertise.set_port(port);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_an_advertise_address_keeps_the_detected_one() {
        let parse = |advertise: &str, detected| {
            let state = DockerNodeState {
                listen_addr: "10.0.0.5:99".into(),
                advertise_addr: advertise.into(),
                ..DockerNodeState::default()
            };
            NodeAddresses::parse(state, detected)
                .map(|addresses| format!("{} {}", addresses.listen, addresses.advertise))
        };
        assert_eq!(parse("192.0.2.1:7", "10.0.0.5").unwrap(), "10.0.0.5:99 192.0.2.1:7");
        assert_eq!(parse("", "10.0.0.5").unwrap(), "10.0.0.5:99 10.0.0.5:99");
        assert_eq!(parse("", ""), None);
    }
}
