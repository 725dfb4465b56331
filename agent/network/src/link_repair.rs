//! Reconnects running containers whose links were deleted, for example together with the namespace
//! of their network.

use super::{config::MemberConfig, routes::container_routes};
use ipnet::IpNet;
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
};
use swarm_dataplane::{ContainerInterface, Dataplane, DesiredState, Error, Network, Report};
use swarm_types::{NetworkId, error_chain::chain};

/// The link between a container and a network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LinkSpec {
    pub(super) network: NetworkId,
    pub(super) address: Ipv4Addr,
    pub(super) ipv6: Option<Ipv6Addr>,
    pub(super) mac: [u8; 6],
    /// dockerd's endpoint id.
    pub(super) endpoint: String,
    /// The requested name of the interface in the container.
    pub(super) interface: Option<String>,
    /// The container's network namespace.
    pub(super) sandbox: Option<PathBuf>,
}

/// `links` are those that dockerd has joined and not left.
pub(super) fn restore_links(
    dataplane: &Dataplane,
    desired: &DesiredState,
    member: &MemberConfig,
    links: &[LinkSpec],
    report: &mut Report,
) {
    for id in BTreeSet::from_iter(links.iter().map(|link| link.network)) {
        let Some(network) = desired.networks.get(id.as_str()) else { continue };
        let Some(table) = member.view.tables.get(&id) else { continue };

        let failed = |error: Error| {
            format!("could not reconnect the containers of network {id}: {}", chain(&error))
        };
        let present = match dataplane.observe_links(id.as_str()) {
            Ok(present) => present,
            Err(error) => {
                report.warnings.push(failed(error));
                continue;
            }
        };

        let missing =
            links.iter().filter(|link| link.network == id && !present.contains(&link.address));
        for link in missing {
            match restore_link(dataplane, network, table.network.ingress, link) {
                Ok(true) => report.repairs.push(format!(
                    "network {id}: the link to {} was missing and is restored",
                    link.address
                )),
                Ok(false) => {}
                Err(error) => report.warnings.push(failed(error)),
            }
        }
    }
}

/// Returns `false` if the container no longer runs.
fn restore_link(
    dataplane: &Dataplane,
    network: &Network,
    is_ingress: bool,
    link: &LinkSpec,
) -> Result<bool, Error> {
    let Some(sandbox) = &link.sandbox else { return Ok(false) };
    let Ok(routes) = container_routes(network, link.address, link.ipv6) else { return Ok(false) };

    // Replies to routing mesh clients must leave through the ingress network.
    let mut gateways = Vec::new();
    if is_ingress {
        gateways.push(IpAddr::from(routes.gateway));
        gateways.extend(routes.gateway_ipv6.map(IpAddr::from));
    }
    let default_routes = gateways.into_iter().filter_map(|gateway| {
        let everywhere = IpNet::new(gateway, 0).ok()?.trunc();
        Some((everywhere, Some(gateway)))
    });

    let with_prefix =
        |address: IpAddr| IpNet::new(address, network.subnet_of(address)?.range.prefix_len()).ok();
    let interface = ContainerInterface {
        namespace: sandbox.clone(),
        name: link.interface.clone(),
        mac: link.mac,
        mtu: network.mtu,
        addresses: [Some(link.address.into()), link.ipv6.map(IpAddr::from)]
            .into_iter()
            .flatten()
            .filter_map(with_prefix)
            .collect(),
        routes: routes
            .routes
            .iter()
            .map(|route| (route.destination, route.next_hop))
            .chain(default_routes)
            .collect(),
    };

    dataplane.restore_link(
        link.network.as_str(),
        routes.addresses(link.address, link.ipv6),
        &interface,
    )
}
