//! Lists the paths of this node, and turns the results of their probes into findings. Does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};
use swarm_dataplane::Reachability;
use swarm_network::{AvoidedPeers, transit_peers, vxlan_port};
use swarm_protocol::{DataPathNode, NetworkTable, NetworkView};
use swarm_types::{Finding, NodeId, OPTION_MTU, Severity};

/// A message counts further nodes without naming them.
const NAMED_NODES_MAX: usize = 5;
/// The networks adapt to no narrower path, because one node could otherwise slow down all. Every
/// path that carries IPv6 has this MTU.
pub(super) const PATH_MTU_MIN: u16 = 1280;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Transport {
    Vxlan,
    Wireguard,
}

impl Transport {
    pub(super) const ALL: [Self; 2] = [Self::Vxlan, Self::Wireguard];

    /// The transports that the networks of the swarm may use.
    pub(super) fn available(view: &NetworkView) -> impl Iterator<Item = Self> {
        Self::ALL
            .into_iter()
            .filter(|transport| *transport == Self::Wireguard || !view.encrypts_all())
    }

    pub(super) fn of(view: &NetworkView, table: &NetworkTable) -> Self {
        if view.encrypts_all() || table.network.encrypted { Self::Wireguard } else { Self::Vxlan }
    }

    pub(super) fn endpoint(self, view: &NetworkView, node: &DataPathNode) -> Option<SocketAddr> {
        let port = match self {
            Self::Vxlan => vxlan_port(view),
            Self::Wireguard => node.tunnel?.port,
        };
        Some((node.vtep, port).into())
    }

    /// Returns the size of the largest packet that the networks of this node send to other hosts.
    pub(super) fn packet_bytes_max(self, view: &NetworkView, interface_mtu: u32) -> u16 {
        let mtu = |table: &NetworkTable| table.network.mtu.unwrap_or(interface_mtu);
        let largest = self
            .tables(view)
            .map(mtu)
            .max()
            .or_else(|| view.tables.values().map(|table| mtu(table)).max());
        u16::try_from(largest.unwrap_or(interface_mtu).min(interface_mtu)).unwrap_or(u16::MAX)
    }

    fn tables(self, view: &NetworkView) -> impl Iterator<Item = &NetworkTable> {
        view.tables
            .values()
            .map(|table| &**table)
            .filter(move |table| Self::of(view, table) == self)
    }

    fn check(self) -> &'static str {
        match self {
            Self::Vxlan => "vxlan-path",
            Self::Wireguard => Finding::WIREGUARD_PATH,
        }
    }

    fn networks(self) -> &'static str {
        match self {
            Self::Vxlan => "overlay networks",
            Self::Wireguard => "encrypted networks",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct PeerPath {
    pub(super) transport: Transport,
    pub(super) node: NodeId,
    pub(super) local: SocketAddr,
    pub(super) remote: SocketAddr,
    /// Whether the two nodes share a network with this transport.
    pub(super) is_used: bool,
    /// From 0 to 2.
    pub(super) ends_behind_nat: usize,
    /// The data path index of the other node, if the probes pass through the tunnel.
    pub(super) tunnel_peer: Option<u16>,
}

#[cfg(test)]
impl PeerPath {
    pub(super) fn sample(remote_port: u16) -> Self {
        let local = ([192, 0, 2, 1], 0).into();
        let remote = ([192, 0, 2, 1], remote_port).into();
        let node = NodeId::from_random([1; 16]);

        Self {
            transport: Transport::Vxlan,
            node,
            local,
            remote,
            is_used: true,
            ends_behind_nat: 0,
            tunnel_peer: None,
        }
    }
}

/// Paths with the host name of the other node.
pub(super) type NamedPaths = BTreeMap<PeerPath, String>;
/// The size of the largest probe that got a reply. Paths without any reply are absent.
pub(super) type ReplySizes = BTreeMap<PeerPath, u16>;

/// Returns the paths in ascending order. Omits nodes on this host or of another address family,
/// which the data plane reports.
pub(super) fn list_paths(node: NodeId, view: &NetworkView) -> Vec<PeerPath> {
    let Some(own) = view.nodes.get(&node) else { return Vec::new() };

    let mut paths = Vec::new();
    for transport in Transport::available(view) {
        let has_ingress = transport.tables(view).any(|table| table.network.ingress);
        let mut sharing = transit_peers(node, view, transport == Transport::Wireguard);
        // All nodes share the ingress network, so with it the endpoints do not matter.
        if !has_ingress {
            let endpoints = transport.tables(view).flat_map(|table| table.endpoints.values());
            sharing.extend(endpoints.map(|endpoint| endpoint.node));
        }

        let peers = view
            .nodes
            .values()
            .filter(|peer| peer.vtep != own.vtep && peer.vtep.is_ipv4() == own.vtep.is_ipv4());
        paths.extend(peers.filter_map(|peer| {
            let local = transport.endpoint(view, own)?;
            let remote = transport.endpoint(view, peer)?;
            Some(PeerPath {
                transport,
                node: peer.node,
                local,
                remote,
                is_used: own.encrypts_all || has_ingress || sharing.contains(&peer.node),
                ends_behind_nat: usize::from(own.is_behind_nat) + usize::from(peer.is_behind_nat),
                tunnel_peer: if own.encrypts_all { u16::try_from(peer.index).ok() } else { None },
            })
        }));
    }
    paths
}

/// Returns one finding for the `failed` paths of a transport with the same likely cause.
pub(super) fn describe_failed(transport: Transport, failed: &NamedPaths) -> Vec<Finding> {
    (0..=2)
        .filter_map(|ends_behind_nat| describe_group(transport, ends_behind_nat, failed))
        .collect()
}

fn describe_group(
    transport: Transport,
    ends_behind_nat: usize,
    failed: &NamedPaths,
) -> Option<Finding> {
    let paths = Vec::from_iter(failed.iter().filter(|(path, _)| {
        path.transport == transport && path.ends_behind_nat == ends_behind_nat
    }));
    let ports: BTreeSet<_> = paths
        .iter()
        .flat_map(|(path, _)| [path.local.port().to_string(), path.remote.port().to_string()])
        .collect();
    let ports = Vec::from_iter(ports).join(" and ");

    let cause = match ends_behind_nat {
        0 => "",
        1 => ", and one side is behind a NAT",
        _ => ", because both sides are behind a NAT",
    };
    let message = format!(
        "{} cannot reach {} on UDP {ports}{cause}",
        transport.networks(),
        name_nodes(&paths)
    );

    let forward = format!(
        "forward UDP {ports} to a host and run `swarm reconnect --data-path-addr PUBLIC_IP` there"
    );
    let advice = match (ends_behind_nat, transport) {
        (1.., Transport::Vxlan) => format!(
            "Run `swarm update --encrypt=on`, which crosses the NAT of one side, or {forward}"
        ),
        (2, Transport::Wireguard) if paths.first()?.0.tunnel_peer.is_some() => {
            let advice = format!(
                "Nodes do not relay. Place tasks that need each other elsewhere, or {forward}"
            );
            return Some(Finding::warning(transport.check(), message, advice));
        }
        _ => format!(
            "Open UDP {ports} between these hosts, in both directions. Behind a NAT, {forward}"
        ),
    };

    finding_of(&paths, message, advice)
}

/// Drops the WireGuard paths whose failure says nothing: only a running tunnel crosses a NAT that
/// also stops VXLAN.
pub(super) fn drop_untestable(incomplete: &mut NamedPaths, sizes: &ReplySizes) {
    let is_cut = |path: &&PeerPath| {
        path.transport == Transport::Vxlan && path.ends_behind_nat > 0 && !sizes.contains_key(path)
    };
    let beyond_nat = BTreeSet::from_iter(incomplete.keys().filter(is_cut).map(|path| path.node));
    incomplete
        .retain(|path, _| path.transport == Transport::Vxlan || !beyond_nat.contains(&path.node));
}

/// `incomplete` has the paths to connected nodes that did not carry a packet of `packet_bytes`.
pub(super) fn check_transport(
    transport: Transport,
    packet_bytes: u16,
    incomplete: &NamedPaths,
    sizes: &ReplySizes,
) -> Vec<Finding> {
    let of_transport =
        incomplete.clone().into_iter().filter(|(path, _)| path.transport == transport);
    let (narrow, failed): (NamedPaths, NamedPaths) =
        of_transport.partition(|(path, _)| sizes.contains_key(path));

    let mut findings = describe_failed(transport, &failed);
    if let Some(passed) = narrow.keys().filter_map(|path| sizes.get(path)).min() {
        let paths = Vec::from_iter(&narrow);
        let message = format!(
            "packets of {passed} bytes reach {}, but packets of {packet_bytes} bytes do not",
            name_nodes(&paths)
        );
        if *passed >= PATH_MTU_MIN {
            findings.push(Finding::ok(
                transport.check(),
                format!("{message}; the networks adapt to that"),
            ));
        } else {
            let advice = format!(
                "Lower the MTU of the interface, or create the networks with --opt \
                 {OPTION_MTU}={passed}"
            );
            findings.extend(finding_of(&paths, message, advice));
        }
    }

    if findings.is_empty() {
        let count = sizes.keys().filter(|path| path.transport == transport).count();
        findings.push(Finding::ok(
            transport.check(),
            format!("packets of {packet_bytes} bytes reach all connected peers ({count})"),
        ));
    }
    findings
}

/// `names` has the host names that are known. `probe_error` is that of the data plane's monitor.
pub(super) fn check_avoidance(
    avoided: &AvoidedPeers,
    names: &BTreeMap<NodeId, String>,
    probe_error: Option<&str>,
) -> Vec<Finding> {
    const CHECK: &str = "avoided-nodes";

    let mut groups = BTreeMap::<_, Vec<_>>::new();
    // The managers report a node that is down.
    for avoided in avoided.iter().filter(|avoided| !avoided.peer.is_down) {
        let DataPathNode { node, vtep, .. } = avoided.peer;
        let transport = if avoided.is_encrypted { Transport::Wireguard } else { Transport::Vxlan };
        let name =
            names.get(&node).map_or_else(|| vtep.to_string(), |name| format!("{name} ({vtep})"));
        groups.entry((transport, avoided.reachability)).or_default().push(name);
    }

    let mut findings = Vec::new();
    for ((transport, reachability), names) in groups {
        let (reason, advice) = if reachability == Reachability::Recovering {
            (
                "the path failed recently",
                "This ends within a minute. If it lasts, look for packet loss between these hosts",
            )
        } else {
            (
                "probes get no reply",
                "Check the other host, and the network and the firewalls between the two",
            )
        };
        let message = format!(
            "new connections on {} avoid the tasks on {}: {reason}",
            transport.networks(),
            join_names(names)
        );
        findings.push(Finding::warning(CHECK, message, advice));
    }
    if let Some(error) = probe_error {
        let advice = "Until the cause is gone, traffic avoids no failed node";
        findings.push(Finding::warning("networks", error, advice));
    }

    if findings.is_empty() {
        vec![Finding::ok(CHECK, "this node avoids no other")]
    } else {
        findings
    }
}

/// A path that no network uses is only a warning.
fn finding_of(paths: &[(&PeerPath, &String)], message: String, advice: String) -> Option<Finding> {
    let severity = if paths.iter().any(|(path, _)| path.is_used) {
        Severity::Error
    } else {
        Severity::Warning
    };
    Some(Finding {
        severity,
        ..Finding::error(paths.first()?.0.transport.check(), message, advice)
    })
}

fn name_nodes(paths: &[(&PeerPath, &String)]) -> String {
    join_names(paths.iter().map(|(path, name)| format!("{name} ({})", path.remote.ip())).collect())
}

fn join_names(mut names: Vec<String>) -> String {
    names.sort();
    match names.split_at_checked(NAMED_NODES_MAX) {
        Some((named, others)) if !others.is_empty() => {
            format!("{} and {} more", named.join(", "), others.len())
        }
        _ => names.join(", "),
    }
}
