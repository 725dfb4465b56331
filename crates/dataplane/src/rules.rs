//! The nftables rules of virtual addresses and published ports, as text for `nft`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::net::IpAddr;

use crate::desired::{DesiredState, Family, Mesh, Network, Protocol, PublishedPort};
use crate::fwmark_rules::NODE_MARKS;
use crate::names::{HOST_UPLINK_GROUP, MESH_GROUP, Prefix, VXLAN_GROUP, mesh_mac, node_address, uplinks};
use crate::netlink::octets;
use crate::nf_tables::{LoadBalancer, Transaction};
use crate::port_reservation::OpenPorts;

/// Name of the one table in a network's namespace, which holds nothing of anybody else.
pub(crate) const TABLE: &str = "swarm";

/// What leads to a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Frontend {
    /// A virtual address.
    Vip(IpAddr),
    /// A published port.
    Port(Protocol, u16),
}

impl Frontend {
    fn chain(self) -> String {
        match self {
            Self::Vip(IpAddr::V4(vip)) => format!("vip_{:08x}", u32::from(vip)),
            Self::Vip(IpAddr::V6(vip)) => format!("vip_{:032x}", u128::from(vip)),
            Self::Port(protocol, port) => format!("{protocol}_{port}"),
        }
    }

    /// As a key of the map, the way that the kernel has it: each part on a boundary of four bytes.
    fn key(self) -> Vec<u8> {
        match self {
            Self::Vip(address) => octets(address),
            Self::Port(protocol, port) => [&[protocol.number(), 0, 0, 0], &port.to_be_bytes()[..], &[0, 0]].concat(),
        }
    }
}

impl fmt::Display for Frontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vip(address) => address.fmt(f),
            Self::Port(protocol, port) => write!(f, "{protocol} . {port}"),
        }
    }
}

impl fmt::Display for LoadBalancer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let choice: Vec<_> = self.backends.iter().enumerate().map(|(index, backend)| format!("{index} : {backend}")).collect();
        if let Some((protocol, _)) = self.target {
            write!(f, "meta l4proto {protocol} ")?;
        }
        write!(f, "dnat to numgen inc mod {} map {{ {} }}", choice.len(), choice.join(", "))?;
        self.target.map_or(Ok(()), |(_, port)| write!(f, " : {port}"))
    }
}

/// A table: one chain per entry of a map, and base chains that look the map up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) family: Family,
    pub(crate) name: String,
    /// Name and type of the map, such as `vips` and `ipv4_addr`.
    map: (&'static str, &'static str),
    /// For each key of the map the chain it leads to, whose one rule spreads connections.
    entries: BTreeMap<Frontend, LoadBalancer>,
    /// The tasks of this node, which may come to be their own backend.
    hairpin: BTreeSet<IpAddr>,
    /// The base chains, which only a full load changes.
    base: String,
}

impl Table {
    /// How many chains it has, for virtual addresses or ports, and at the kernel's hooks.
    pub(crate) fn chains(&self) -> usize {
        self.entries.len() + self.base.matches("chain ").count()
    }

    /// The script that makes the table from nothing, whatever was there before.
    pub(crate) fn script(&self) -> String {
        let Self { family, name, map: (map, kind), .. } = self;
        let mut text = format!("table {family} {name}\ndelete table {family} {name}\ntable {family} {name} {{\n");
        for (frontend, balancer) in &self.entries {
            block(&mut text, &format!("chain {}", frontend.chain()), &[balancer.to_string()]);
        }
        let hairpin: Vec<_> = self.hairpin.iter().map(|task| format!("{task} . {task}")).collect();
        let address = type_of(*family);
        block(&mut text, "set hair", &with_elements(&format!("type {address} . {address}"), &hairpin));
        let jumps: Vec<_> = self.entries.keys().map(|frontend| format!("{frontend} : jump {}", frontend.chain())).collect();
        block(&mut text, &format!("map {map}"), &with_elements(&format!("type {kind} : verdict"), &jumps));
        text + &self.base + "}\n"
    }

    /// What UDP may come by that leads to tasks here, and led to none in `old`.
    pub(crate) fn opened_since(&self, old: Option<&Self>) -> BTreeSet<Frontend> {
        let is_new = |frontend: &&Frontend| !old.is_some_and(|old| old.entries.contains_key(frontend));
        let may_be_udp = |frontend: &&Frontend| matches!(frontend, Frontend::Vip(_) | Frontend::Port(Protocol::Udp, _));
        self.entries.keys().filter(is_new).filter(may_be_udp).copied().collect()
    }

    /// What makes `self` from `old`: only what differs. `None` when that takes more than chains and elements.
    pub(crate) fn changes_since(&self, old: &Self) -> Option<Transaction> {
        if (self.family, &self.name, self.map, &self.base) != (old.family, &old.name, old.map, &old.base) {
            return None;
        }
        let map = self.map.0;
        let mut transaction = Transaction::new(self.family, &self.name);
        let hairpin = |task: &IpAddr| [octets(*task), octets(*task)].concat();
        old.hairpin.difference(&self.hairpin).for_each(|task| transaction.remove_element("hair", &hairpin(task)));
        self.hairpin.difference(&old.hairpin).for_each(|task| transaction.add_element("hair", &hairpin(task), None));
        for frontend in old.entries.keys().filter(|frontend| !self.entries.contains_key(frontend)) {
            transaction.remove_element(map, &frontend.key());
            transaction.remove_chain(&frontend.chain());
        }
        for (frontend, balancer) in &self.entries {
            let (before, chain) = (old.entries.get(frontend), frontend.chain());
            match before {
                Some(before) if before == balancer => continue,
                Some(_) => transaction.flush_chain(&chain),
                None => transaction.add_chain(&chain),
            }
            transaction.add_balancer(&chain, balancer);
            if before.is_none() {
                transaction.add_element(map, &frontend.key(), Some(&chain));
            }
        }
        Some(transaction)
    }
}

/// The table of a network's namespace for one kind of its addresses. `desired` says where the mesh's packets come in.
pub(crate) fn network_table(network: &Network, desired: &DesiredState, is_ingress: bool, family: Family) -> Table {
    let of_family = |address: &&IpAddr| Family::of(**address) == family;
    let entries = network.services.iter().filter(|(vip, backends)| of_family(vip) && !backends.is_empty());
    let entries =
        entries.map(|(vip, backends)| (Frontend::Vip(*vip), LoadBalancer { backends: backends.iter().copied().collect(), target: None }));
    let mut base = String::new();
    // Only the first packet of a connection comes here.
    let mut pre = vec!["type nat hook prerouting priority dstnat; policy accept;".to_owned()];
    pre.extend(is_ingress.then(|| format!("iifgroup {VXLAN_GROUP} ct mark set ether saddr map @nodes")));
    pre.push(format!("meta l4proto {{ tcp, udp, sctp }} {family} daddr vmap @vips"));
    block(&mut base, "chain pre", &pre);
    let post = "type nat hook postrouting priority srcnat; policy accept;".to_owned();
    let hairpin = |gateway: IpAddr| format!("ct status dnat {family} saddr . {family} daddr @hair snat to {gateway}");
    let hairpin = network.subnets(family).next().map(|subnet| hairpin(subnet.gateway));
    // Who asks a virtual address by way of this host is one to it, and nobody to other nodes.
    let own = (node_address(desired.node, family), uplinks(family));
    let own = is_ingress.then(|| format!("oifgroup {VXLAN_GROUP} {family} saddr {} snat to {}", own.1, own.0));
    block(&mut base, "chain post", &std::iter::once(post).chain(hairpin).chain(own).collect::<Vec<_>>());
    if is_ingress {
        reply_steering(&mut base, desired, network, family);
    }
    let hairpin = network.local.iter().filter(of_family).copied().collect();
    Table { family, name: TABLE.into(), map: ("vips", type_of(family)), entries: entries.collect(), hairpin, base }
}

/// Answers go back to the host that the question came in at, since only that one can undo its
/// translation: the mark of a connection is the node whose entry's MAC its first packet carried.
///
/// A client may use one port towards two nodes that pick the same task. Each node's questions are therefore tracked in a zone of
/// their own, so the kernel sees two connections; answers are tracked in one, so it gives the second one another port. Nobody
/// else's port is changed: a client's next connection from a port that a task still remembers is only taken if its sequence
/// numbers go on, and they do so per port.
fn reply_steering(base: &mut String, desired: &DesiredState, ingress: &Network, family: Family) {
    let mac = |node: u16| mesh_mac(node).map(|byte| format!("{byte:02x}")).join(":");
    let marks = desired.nodes.keys().map(|node| format!("{} : {:#x}", mac(*node), NODE_MARKS + u32::from(*node)));
    block(base, "map nodes", &with_elements("type ether_addr : mark", &marks.collect::<Vec<_>>()));
    // Zone 0 is where everything else is tracked. A map with a name would need `typeof`, which nft has since 0.9.4 alone.
    let zones: Vec<_> = desired.nodes.keys().map(|node| format!("{} : {node}", mac(*node))).collect();
    let zones =
        (!zones.is_empty()).then(|| format!("iifgroup {VXLAN_GROUP} ct original zone set ether saddr map {{ {} }}", zones.join(", ")));
    // The way out of here leads into the host, and nobody from elsewhere has business there.
    let here = (ranges(ingress, family), node_address(desired.node, family));
    let mut raw = vec![
        "type filter hook prerouting priority raw; policy accept;".into(),
        format!("iifgroup {VXLAN_GROUP} {family} daddr != {} {family} daddr != {} drop", here.0, here.1),
    ];
    raw.extend(zones);
    block(base, "chain part", &raw);
    block(
        base,
        "chain steer",
        &[
            "type filter hook prerouting priority mangle; policy accept;".into(),
            format!("ct mark != 0 iifgroup != {VXLAN_GROUP} meta mark set ct mark"),
        ],
    );
    // Of a marked packet the VXLAN device would look the way to the other node up again.
    block(base, "chain steered", &["type filter hook postrouting priority filter; policy accept;".into(), "meta mark set 0".into()]);
}

/// The table of the host's namespace for one kind of addresses: what comes in at a published port goes to a task. VXLAN packets
/// come to `data_port`.
pub(crate) fn mesh_table(prefix: Prefix, data_port: u16, mesh: &Mesh, ingress: &Network, open: &OpenPorts, family: Family) -> Table {
    let backends = |to: &PublishedPort| to.backends.iter().filter(|address| Family::of(**address) == family).copied().collect::<Vec<_>>();
    let ports = mesh.ports.iter().filter(|(port, _)| open.ports.contains(port)).map(|(port, to)| (port, to.target, backends(to)));
    let ports = ports.filter(|(.., backends)| !backends.is_empty());
    let entries = ports.map(|((protocol, port), target, backends)| {
        (Frontend::Port(*protocol, *port), LoadBalancer { backends, target: Some((*protocol, target)) })
    });
    // Both ways to tasks: those of this node and those of others.
    let to_tasks = format!("{HOST_UPLINK_GROUP}-{MESH_GROUP}");
    let subnet = ranges(ingress, family);
    // Who is known on one link only cannot be answered from another: he is refused, as if nobody published the port.
    let (loopback, lookup) = match family {
        Family::V4 => ("127.0.0.0/8", "fib daddr type local meta l4proto . th dport vmap @ports"),
        Family::V6 => ("::1", "ip6 saddr != fe80::/10 fib daddr type local meta l4proto . th dport vmap @ports"),
    };
    // Of the other kind this host is known by its end of the uplink.
    let snat_address = mesh.snat_address.map(|address| match (address, family) {
        (IpAddr::V4(address), Family::V4) => format!("snat to {address}"),
        (IpAddr::V6(address), Family::V6) => format!("snat to {address}"),
        _ => "masquerade".to_owned(),
    });
    let mut base = String::new();
    block(&mut base, "chain pre", &["type nat hook prerouting priority dstnat - 5; policy accept;".into(), lookup.into()]);
    // Before Docker's own rules at -100.
    let mut out = vec!["type nat hook output priority -105; policy accept;".to_owned()];
    // Packets to these addresses come from this host alone. Nearly always there are no such ports, so they are no set to look up.
    out.extend(open.not_on_loopback.iter().map(|(protocol, port)| format!("{family} daddr {loopback} {protocol} dport {port} return")));
    out.push(lookup.into());
    block(&mut base, "chain out", &out);
    let mut post = vec![
        "type nat hook postrouting priority srcnat - 5; policy accept;".into(),
        format!("oifgroup {to_tasks} {family} saddr {loopback} masquerade"),
        format!("oifgroup {to_tasks} {family} saddr {subnet} ct status dnat masquerade"),
    ];
    post.extend(snat_address.map(|snat_address| format!("oifgroup {to_tasks} ct status dnat {snat_address}")));
    // Who asks a virtual address by way of this host is answered by the namespace that knows it, and only at an address of its own.
    post.push(format!("oifgroup {to_tasks} ct status & dnat == 0 masquerade"));
    post.push(format!("oifgroup != {to_tasks} {family} saddr {subnet} masquerade"));
    block(&mut base, "chain post", &post);
    // What is inside of them was tracked where it came from. The host would track it again, as two one-way connections each.
    let raw_hook = |hook: &str| format!("type filter hook {hook} priority raw; policy accept;");
    let drop_foreign = format!("iifgroup {MESH_GROUP} {family} saddr != {subnet} drop");
    // Those of others that this host passes on, as of virtual machines, may have to be translated.
    let notrack_vxlan = format!("iifgroup != {MESH_GROUP} udp dport {data_port} fib daddr type local notrack");
    block(&mut base, "chain carried_in", &[raw_hook("prerouting"), drop_foreign, notrack_vxlan]);
    block(&mut base, "chain carried_out", &[raw_hook("output"), format!("udp dport {data_port} notrack")]);
    // By the entry come answers of tasks alone. Anything else was made up by somebody who can send packets to this host.
    let replies_only = format!("iifgroup {MESH_GROUP} ct state != {{ established, related }} drop");
    block(&mut base, "chain answers", &["type filter hook prerouting priority mangle; policy accept;".into(), replies_only]);
    let map = ("ports", "inet_proto . inet_service");
    Table { family, name: prefix.to_string(), map, entries: entries.collect(), hairpin: BTreeSet::new(), base }
}

/// A network's subnets of one kind, to compare an address with.
fn ranges(network: &Network, family: Family) -> String {
    let subnets: Vec<_> = network.subnets(family).map(|subnet| subnet.range.to_string()).collect();
    if let [only] = subnets.as_slice() { only.clone() } else { format!("{{ {} }}", subnets.join(", ")) }
}

/// What nftables calls an address.
fn type_of(family: Family) -> &'static str {
    match family {
        Family::V4 => "ipv4_addr",
        Family::V6 => "ipv6_addr",
    }
}

fn with_elements(kind: &str, elements: &[String]) -> Vec<String> {
    let mut lines = vec![format!("{kind};")];
    if !elements.is_empty() {
        lines.push(format!("elements = {{ {} }}", elements.join(", ")));
    }
    lines
}

/// Older nft wants each statement and each closing brace on a line of its own.
fn block(text: &mut String, head: &str, lines: &[String]) {
    // Writing to a string cannot fail.
    let _ = writeln!(text, "\t{head} {{\n\t\t{}\n\t}}", lines.join("\n\t\t"));
}
