//! Keeps the tasks of restricted stacks from the hosts, from cloud metadata and from the engine's
//! bridges.
//!
//! A task reaches the host through the ingress network or through a bridge of the engine. The rules
//! know the former by its address, and the latter by the index of its bridge port, which a
//! container cannot forge and the kernel does not reuse. A table of the family `bridge` marks the
//! packets of those ports. A table of the family `inet` decides before any DNAT, and clears the
//! marks.
//!
//! The engine creates a port without telling the agent, and starts the container at once. So during
//! such a start the rules also cover every port that did not exist before it ([`PendingStart`]).

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;
use std::path::Path;

use netlink_packet_route::link::{LinkAttribute, LinkMessage};

use crate::desired::Protocol;
use crate::devices::{kernel::Kernel, netns::Netns};
use crate::error::Error;
use crate::names::{HOST_UPLINK_GROUP, Prefix};
use crate::netfilter::ipv6_egress::EgressBridge;
use crate::netfilter::isolation::Bridges;
use crate::netfilter::load_balancer::{block, with_elements};
use crate::netfilter::{nf_tables, nft};

/// The link-local range, and the addresses of Alibaba, Azure and Oracle outside of it.
const METADATA_IPV4: &str = "169.254.0.0/16, 100.100.100.200, 168.63.129.16, 192.0.0.192";
/// The link-local range, and the addresses of AWS, Google, Oracle, Akamai and Scaleway.
const METADATA_IPV6: &str =
    "fe80::/10, fd00:ec2::/32, fd20:ce::254, fd00:c1::a9fe:a9fe, fd00:a9fe:a9fe::1, fd00:42::42";

const GATEWAY_BRIDGE: &str = "docker_gwbridge";
const DEFAULT_BRIDGE: &str = "docker0";
const FAMILIES: [&str; 2] = ["bridge", "inet"];

const RESTRICTED_MARK: u32 = 0x0100_0000;
const HOST_ACCESS_MARK: u32 = 0x0200_0000;
/// Counts as [`RESTRICTED_MARK`] on the gateway bridge. Not every kernel can match the name of a
/// bridge in the family `bridge`.
const NEW_PORT_MARK: u32 = 0x0400_0000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskFilterConfig {
    pub tasks: Vec<FilteredTask>,
    pub starts: Vec<PendingStart>,
    /// This node's data path address. A bridge with it leads to other machines.
    pub vtep: Option<IpAddr>,
    /// The addresses of the cluster's hosts. The rules know the local addresses without it.
    pub hosts: BTreeSet<IpAddr>,
    /// The ports that are open on every host.
    pub mesh_ports: BTreeSet<(Protocol, u16)>,
    /// The ports that are open on every address of this host.
    pub local_ports: BTreeSet<(Protocol, u16)>,
    /// The ports that are open on one of `hosts`.
    pub host_ports: BTreeSet<(IpAddr, Protocol, u16)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilteredTask {
    /// Opens the hosts and the metadata.
    pub has_host_access: bool,
    pub ingress_addresses: Vec<IpAddr>,
    pub ports: Vec<BridgePort>,
}

/// A start of a restricted container whose ports are not known yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingStart {
    /// The ports of the host before the start.
    pub earlier_ports: Vec<BridgePort>,
    /// False if the container has only overlay networks, and so joins no bridge but the gateway
    /// bridge.
    pub joins_any_bridge: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BridgePort {
    index: u32,
    /// The index of the other end of a veth pair, in its own namespace.
    peer: Option<u32>,
    bridge: String,
}

impl BridgePort {
    /// Whether the engine connects unrelated containers to the bridge.
    fn is_on_shared_bridge(&self) -> bool {
        [GATEWAY_BRIDGE, DEFAULT_BRIDGE, EgressBridge::DEFAULT.device]
            .contains(&self.bridge.as_str())
    }
}

/// The rules of one agent. All methods block.
#[derive(Debug, Clone)]
pub struct TaskFilter {
    table: String,
    host: Netns,
    loaded: Option<LoadedRules>,
}

#[derive(Debug, Clone)]
struct LoadedRules {
    script: String,
    generation: u32,
    /// `None` for the short-lived rules during a start, because listing is slow.
    listing: Option<Vec<Option<String>>>,
}

impl TaskFilter {
    #[must_use]
    pub fn new(prefix: Prefix, host: Netns) -> Self {
        Self { table: format!("{prefix}-restricted"), host, loaded: None }
    }

    /// Lists the ports of all bridges of the host.
    pub fn observe_ports(&self) -> Result<Vec<BridgePort>, Error> {
        let links = observe_links(&self.host)?;
        let describe = |link: &LinkMessage| {
            let bridge_index = link.attributes.iter().find_map(|attribute| match attribute {
                LinkAttribute::Controller(index) => Some(*index),
                _ => None,
            })?;
            let bridge_link = links.iter().find(|link| link.header.index == bridge_index)?;
            let bridge = bridge_link.attributes.iter().find_map(|attribute| match attribute {
                LinkAttribute::IfName(name) => Some(name.clone()),
                _ => None,
            })?;
            Some(BridgePort { index: link.header.index, peer: peer_of(link), bridge })
        };
        Ok(links.iter().filter_map(describe).collect())
    }

    /// Lists the ports that lead to the network namespace at `path`.
    pub fn observe_container_ports(&self, path: &Path) -> Result<Vec<BridgePort>, Error> {
        let links = observe_links(&Netns::open(path)?)?;
        let mut ports = self.observe_ports()?;
        ports.retain(|port| {
            links.iter().any(|link| {
                peer_of(link) == Some(port.index) && port.peer == Some(link.header.index)
            })
        });
        Ok(ports)
    }

    /// Replaces the rules atomically, unless they are current. A config without tasks and starts
    /// removes them.
    pub fn ensure(&mut self, config: &TaskFilterConfig) -> Result<(), Error> {
        let Self { table, host, loaded } = self;
        host.enter(|| {
            let script = script(table, config, &Bridges::observe(config.vtep)?);
            let read_generation = || {
                nf_tables::generation()
                    .map_err(|source| Error::Run { program: "nftables over netlink", source })
            };
            let list = || {
                FAMILIES
                    .iter()
                    .map(|family| nft::list(family, table))
                    .collect::<Result<Vec<_>, _>>()
            };

            let generation = read_generation()?;
            if let Some(before) = loaded.take()
                && before.script == script
            {
                // A new generation may come from a change of another table.
                let is_intact = before.generation == generation
                    || (before.listing.is_some() && before.listing == Some(list()?));
                if is_intact {
                    *loaded = Some(LoadedRules { generation, ..before });
                    return Ok(());
                }
            }

            nft::apply(&script)?;
            let listing = if config.starts.is_empty() { Some(list()?) } else { None };

            // Any further transaction may have changed the tables before the listing.
            let generation = generation.wrapping_add(1);
            if read_generation()? == generation {
                *loaded = Some(LoadedRules { script, generation, listing });
            }
            Ok(())
        })
    }
}

fn observe_links(namespace: &Netns) -> Result<Vec<LinkMessage>, Error> {
    namespace.enter(|| Kernel::with_connection(async |kernel| kernel.dump_links().await))
}

fn peer_of(link: &LinkMessage) -> Option<u32> {
    link.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::Link(index) => Some(*index),
        _ => None,
    })
}

fn script(table: &str, config: &TaskFilterConfig, bridges: &Bridges) -> String {
    let removal = FAMILIES
        .map(|family| format!("table {family} {table}\ndelete table {family} {table}\n"))
        .concat();
    if config.tasks.is_empty() && config.starts.is_empty() {
        return removal;
    }

    let inet = [host_chains(config), task_chains(config, bridges)].concat();
    format!(
        "{removal}table bridge {table} {{\n{}}}\ntable inet {table} {{\n{inet}}}\n",
        port_chains(config)
    )
}

fn port_chains(config: &TaskFilterConfig) -> String {
    let set_mark = |mark: u32| format!("meta mark set meta mark | {mark:#x}");
    let mut marking = vec!["type filter hook prerouting priority -300; policy accept;".to_owned()];
    let mut bridged = vec!["type filter hook forward priority -200; policy accept;".to_owned()];

    for (has_host_access, mark) in [(false, RESTRICTED_MARK), (true, HOST_ACCESS_MARK)] {
        let ports = config
            .tasks
            .iter()
            .filter(|task| task.has_host_access == has_host_access)
            .flat_map(|task| &task.ports);
        if let Some(ports) = port_set(ports.clone()) {
            marking.push(format!("iif {ports} {} accept", set_mark(mark)));
        }
        // The other ports of a shared bridge lead to unrelated containers.
        if let Some(ports) = port_set(ports.filter(|port| port.is_on_shared_bridge())) {
            bridged.push(format!("iif {ports} drop"));
        }
    }

    // The port of a starting container is unknown, so the rules cover all new ports.
    for PendingStart { earlier_ports, joins_any_bridge } in &config.starts {
        let is_new =
            port_set(earlier_ports).map(|ports| format!("iif != {ports}")).unwrap_or_default();
        let mark = if *joins_any_bridge { RESTRICTED_MARK } else { NEW_PORT_MARK };
        marking.push(format!("{is_new} {}", set_mark(mark)));

        let neighbours = earlier_ports.iter().filter(|port| {
            port.bridge == GATEWAY_BRIDGE || (*joins_any_bridge && port.is_on_shared_bridge())
        });
        if let Some(ports) = port_set(neighbours) {
            bridged.push(format!("{is_new} oif {ports} drop"));
        }
    }

    let mut text = String::new();
    block(&mut text, "chain marking", &marking);
    block(&mut text, "chain bridged", &bridged);
    text
}

/// Builds the chain `to_hosts`, which drops the packets to closed ports and to metadata.
fn host_chains(config: &TaskFilterConfig) -> String {
    let mut text = String::new();
    for (name, ports) in
        [("set mesh_ports", &config.mesh_ports), ("set local_ports", &config.local_ports)]
    {
        let ports =
            Vec::from_iter(ports.iter().map(|(protocol, port)| format!("{protocol} . {port}")));
        block(&mut text, name, &with_elements("type inet_proto . inet_service", &ports));
    }

    let mut rules = vec![
        "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } return".to_owned(),
        // A task without an overlay network sends its queries to the host's DNS servers itself.
        format!(
            "iifgroup != {HOST_UPLINK_GROUP} iifname != \"{GATEWAY_BRIDGE}\" \
             meta l4proto {{ tcp, udp }} th dport 53 return"
        ),
        format!("ip daddr {{ {METADATA_IPV4} }} drop"),
        format!("ip6 daddr {{ {METADATA_IPV6} }} drop"),
        "fib daddr type { broadcast, multicast, anycast } drop".into(),
        "meta l4proto . th dport @mesh_ports return".into(),
        "fib daddr type local meta l4proto . th dport @local_ports return".into(),
        "fib daddr type local drop".into(),
    ];

    for (family, kind, is_ipv4) in [("ip", "ipv4_addr", true), ("ip6", "ipv6_addr", false)] {
        let hosts = Vec::from_iter(
            config.hosts.iter().filter(|host| host.is_ipv4() == is_ipv4).map(IpAddr::to_string),
        );
        block(
            &mut text,
            &format!("set hosts_{family}"),
            &with_elements(&format!("type {kind}"), &hosts),
        );

        let ports = config.host_ports.iter().filter(|(host, ..)| host.is_ipv4() == is_ipv4);
        let ports = Vec::from_iter(
            ports.map(|(host, protocol, port)| format!("{host} . {protocol} . {port}")),
        );
        block(
            &mut text,
            &format!("set ports_{family}"),
            &with_elements(&format!("type {kind} . inet_proto . inet_service"), &ports),
        );

        rules.push(format!("{family} daddr . meta l4proto . th dport @ports_{family} return"));
        rules.push(format!("{family} daddr @hosts_{family} drop"));
    }

    block(&mut text, "chain to_hosts", &rules);
    text
}

fn task_chains(config: &TaskFilterConfig, bridges: &Bridges) -> String {
    let mut text = String::new();
    let mut to_containers = vec![
        "ct direction reply return".to_owned(),
        "fib daddr type { local, multicast } return".into(),
        // Any other bridge is a network to which the task is attached.
        format!(
            "iifname != \"{GATEWAY_BRIDGE}\" iifname != \"{DEFAULT_BRIDGE}\" \
             fib daddr . iif oif != 0 return"
        ),
    ];
    to_containers.extend(bridges.drop_rules("fib daddr oifname"));
    block(&mut text, "chain to_containers", &to_containers);

    block(
        &mut text,
        "chain restricted",
        &["ct direction reply return", "jump to_hosts", "jump to_containers"].map(str::to_owned),
    );

    // The priority is after conntrack and before the operator's own marks.
    let mut senders = vec![
        "type filter hook prerouting priority -190; policy accept;".to_owned(),
        format!("meta mark & {NEW_PORT_MARK:#x} != 0 iifname \"{GATEWAY_BRIDGE}\" jump restricted"),
    ];
    for (has_host_access, mark, chain) in
        [(false, RESTRICTED_MARK, "restricted"), (true, HOST_ACCESS_MARK, "to_containers")]
    {
        senders.push(format!("meta mark & {mark:#x} != 0 jump {chain}"));

        let addresses = config
            .tasks
            .iter()
            .filter(|task| task.has_host_access == has_host_access)
            .flat_map(|task| &task.ingress_addresses);
        for (family, is_ipv4) in [("ip", true), ("ip6", false)] {
            let sources =
                anonymous_set(addresses.clone().filter(|address| address.is_ipv4() == is_ipv4));
            if let Some(sources) = sources {
                senders.push(format!(
                    "iifgroup {HOST_UPLINK_GROUP} {family} saddr {sources} jump {chain}"
                ));
            }
        }
    }

    let own_marks = RESTRICTED_MARK | HOST_ACCESS_MARK | NEW_PORT_MARK;
    senders.push(format!("meta mark set meta mark & {:#x}", !own_marks));
    block(&mut text, "chain senders", &senders);
    text
}

fn port_set<'a>(ports: impl IntoIterator<Item = &'a BridgePort>) -> Option<String> {
    anonymous_set(ports.into_iter().map(|port| port.index))
}

/// Returns `None` without elements, because nftables has no empty anonymous set.
fn anonymous_set<T: Ord + Display>(elements: impl Iterator<Item = T>) -> Option<String> {
    let elements = Vec::from_iter(BTreeSet::from_iter(elements).iter().map(T::to_string));
    if elements.is_empty() { None } else { Some(format!("{{ {} }}", elements.join(", "))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_drop_the_metadata_addresses_outside_the_link_local_ranges() {
        let rules = host_chains(&TaskFilterConfig::default());

        for (family, address) in [("ip", "100.100.100.200"), ("ip6", "fd00:ec2::/32")] {
            let is_drop = |rule: &str| {
                rule.starts_with(&format!("{family} daddr {{"))
                    && rule.contains(address)
                    && rule.ends_with("} drop")
            };
            assert!(rules.lines().map(str::trim).any(is_drop), "{address}: {rules}");
        }
    }
}
