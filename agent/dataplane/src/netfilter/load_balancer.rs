//! Builds the nftables tables that load-balance VIPs and published ports, and computes the changes
//! between two versions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::desired::{
    DesiredState, Family, Mesh, Network, Protocol, PublishedPort, TransitRole, TransitTarget,
};
use crate::devices::fwmark_rules::NODE_MARKS;
use crate::names::{
    FOREIGN_CLIENT_MARK, HOST_UPLINK_GROUP, INJECTED_WINDOW, MESH_GROUP, Prefix, TRANSIT_GROUP,
    TRANSIT_RANGE, UPLINK_GROUP, VXLAN_GROUP, mesh_mac, node_address, node_mac, uplinks,
};
use crate::netfilter::firewall::FILTERED_MARK;
use crate::netfilter::mesh_marks;
use crate::netfilter::nf_tables::{LoadBalancer, Transaction};
use crate::netlink::octets;
use crate::port_reservation::OpenPorts;

/// The name of the table in a network's namespace.
pub(crate) const TABLE: &str = "swarm";

/// A destination that has a load balancer chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Frontend {
    Vip(IpAddr),
    Port(Protocol, u16),
}

impl Frontend {
    /// Also names the counter of a port.
    pub(crate) fn chain(self) -> String {
        match self {
            Self::Vip(IpAddr::V4(vip)) => format!("vip_{:08x}", u32::from(vip)),
            Self::Vip(IpAddr::V6(vip)) => format!("vip_{:032x}", u128::from(vip)),
            Self::Port(protocol, port) => format!("{protocol}_{port}"),
        }
    }

    /// A named counter survives the replacement of its rule, and older kernels have no counters in
    /// maps.
    fn counter(self) -> Option<String> {
        match self {
            Self::Port(..) => Some(self.chain()),
            Self::Vip(_) => None,
        }
    }

    /// Encodes the map key. The kernel pads each field to four bytes.
    fn key(self) -> Vec<u8> {
        match self {
            Self::Vip(address) => octets(address),
            Self::Port(protocol, port) => {
                [&[protocol.number(), 0, 0, 0], &port.to_be_bytes()[..], &[0, 0]].concat()
            }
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

impl LoadBalancer {
    /// Returns the round-robin rule, and a fallback without a map.
    ///
    /// A packet that is in the chain during its replacement still runs the old rules, but finds
    /// their map empty. Untranslated, it would be refused; see
    /// tests/upstream/nft-replaced-rule-loses-its-map.sh.
    fn rules(&self) -> impl Iterator<Item = String> {
        let choice: Vec<_> = self
            .backends
            .iter()
            .enumerate()
            .map(|(index, backend)| format!("{index} : {backend}"))
            .collect();
        let port = self.target.map(|(_, port)| format!(" : {port}")).unwrap_or_default();
        let round_robin =
            format!("numgen inc mod {} map {{ {} }}{port}", choice.len(), choice.join(", "));

        let fallback = self.backends.first().map(|backend| match self.target {
            Some((_, port)) => SocketAddr::new(*backend, port).to_string(),
            None => backend.to_string(),
        });

        let protocol = self
            .target
            .map(|(protocol, _)| format!("meta l4proto {protocol} "))
            .unwrap_or_default();
        std::iter::once(round_robin)
            .chain(fallback)
            .map(move |to| format!("{protocol}dnat to {to}"))
    }
}

/// An nftables table: one chain per frontend, a verdict map of the frontends, and base chains that
/// use the map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) family: Family,
    pub(crate) name: String,
    kind: TableKind,
    entries: BTreeMap<Frontend, LoadBalancer>,
    /// The local tasks. They need SNAT when the load balancer sends them to themselves.
    hairpin: BTreeSet<IpAddr>,
    /// The ports that the host publishes, with or without a backend.
    published: BTreeSet<Frontend>,
    /// The base chains, which only a full load changes.
    base: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TableKind {
    /// Has the map `vips` and the set `hair`.
    Network,
    /// Has the map `ports` and the set `owned`.
    Mesh,
    ChainsOnly,
}

impl Table {
    /// Creates a table without load balancers.
    pub(crate) fn of_chains(family: Family, name: String, base: String) -> Self {
        let kind = TableKind::ChainsOnly;
        Self {
            family,
            name,
            kind,
            entries: BTreeMap::new(),
            hairpin: BTreeSet::new(),
            published: BTreeSet::new(),
            base,
        }
    }

    /// Counts the load balancer chains and the base chains.
    pub(crate) fn chains(&self) -> usize {
        self.entries.len() + self.base.matches("chain ").count()
    }

    /// Returns the `nft` script that replaces the whole table.
    pub(crate) fn script(&self) -> String {
        let Self { family, name, .. } = self;
        let mut text = format!(
            "table {family} {name}\ndelete table {family} {name}\ntable {family} {name} {{\n"
        );

        for (frontend, balancer) in &self.entries {
            let mut rules = Vec::new();
            if let Some(counter) = frontend.counter() {
                block(&mut text, &format!("counter {counter}"), &["packets 0 bytes 0".into()]);
                rules.push(format!("counter name {counter}"));
            }
            rules.extend(balancer.rules());
            block(&mut text, &format!("chain {}", frontend.chain()), &rules);
        }

        let jumps: Vec<_> = self
            .entries
            .keys()
            .map(|frontend| format!("{frontend} : jump {}", frontend.chain()))
            .collect();
        match self.kind {
            TableKind::Network => {
                let address = type_of(*family);
                let hairpin: Vec<_> =
                    self.hairpin.iter().map(|task| format!("{task} . {task}")).collect();
                let hair = with_elements(&format!("type {address} . {address}"), &hairpin);
                block(&mut text, "set hair", &hair);

                let vips = with_elements(&format!("type {address} : verdict"), &jumps);
                block(&mut text, "map vips", &vips);
            }
            TableKind::Mesh => {
                let published: Vec<_> = self.published.iter().map(Frontend::to_string).collect();
                let owned = with_elements("type inet_proto . inet_service", &published);
                block(&mut text, "set owned", &owned);

                let ports = with_elements("type inet_proto . inet_service : verdict", &jumps);
                block(&mut text, "map ports", &ports);
            }
            TableKind::ChainsOnly => {}
        }

        text + &self.base + "}\n"
    }

    /// Returns the frontends that accept UDP and had no backend in `old`.
    pub(crate) fn opened_since(&self, old: Option<&Self>) -> BTreeSet<Frontend> {
        let is_new =
            |frontend: &&Frontend| !old.is_some_and(|old| old.entries.contains_key(frontend));
        let may_be_udp = |frontend: &&Frontend| {
            matches!(frontend, Frontend::Vip(_) | Frontend::Port(Protocol::Udp, _))
        };
        self.entries.keys().filter(is_new).filter(may_be_udp).copied().collect()
    }

    /// Returns the transaction that turns `old` into `self`, or `None` if a full load is needed.
    pub(crate) fn changes_since(&self, old: &Self) -> Option<Transaction> {
        let is_same_table =
            self.family == old.family && self.name == old.name && self.kind == old.kind;
        if !is_same_table || self.base != old.base {
            return None;
        }

        let map = if self.kind == TableKind::Mesh { "ports" } else { "vips" };
        let mut transaction = Transaction::new(self.family, &self.name);

        let hairpin = |task: &IpAddr| [octets(*task), octets(*task)].concat();
        for task in old.hairpin.difference(&self.hairpin) {
            transaction.remove_element("hair", &hairpin(task));
        }
        for task in self.hairpin.difference(&old.hairpin) {
            transaction.add_element("hair", &hairpin(task), None);
        }

        for port in old.published.difference(&self.published) {
            transaction.remove_element("owned", &port.key());
        }
        for port in self.published.difference(&old.published) {
            transaction.add_element("owned", &port.key(), None);
        }

        for frontend in old.entries.keys().filter(|frontend| !self.entries.contains_key(frontend)) {
            transaction.remove_element(map, &frontend.key());
            transaction.remove_chain(&frontend.chain());
            if let Some(counter) = frontend.counter() {
                transaction.remove_counter(&counter);
            }
        }

        for (frontend, balancer) in &self.entries {
            let before = old.entries.get(frontend);
            let chain = frontend.chain();
            match before {
                Some(before) if before == balancer => continue,
                Some(_) => transaction.flush_chain(&chain),
                None => transaction.add_chain(&chain),
            }

            if let Some(counter) = frontend.counter() {
                transaction.add_counter_rule(&chain, &counter);
            }
            transaction.add_balancer(&chain, balancer);
            if before.is_none() {
                transaction.add_element(map, &frontend.key(), Some(&chain));
            }
        }

        Some(transaction)
    }
}

/// Builds the table of a network's namespace for one address family.
pub(crate) fn network_table(
    network: &Network,
    desired: &DesiredState,
    is_ingress: bool,
    family: Family,
) -> Table {
    if let TransitRole::Transit(tasks) = &network.transit {
        return transit_table(tasks);
    }

    let of_family = |address: &&IpAddr| Family::of(**address) == family;
    let entries =
        network.services.iter().filter(|(vip, backends)| of_family(vip) && !backends.is_empty());
    let entries = entries.map(|(vip, backends)| {
        let balancer = LoadBalancer { backends: backends.iter().copied().collect(), target: None };
        (Frontend::Vip(*vip), balancer)
    });

    let mut base = String::new();
    // A NAT chain sees only the first packet of a connection.
    let mut pre = vec!["type nat hook prerouting priority dstnat; policy accept;".to_owned()];
    if is_ingress {
        pre.push(format!("iifgroup {VXLAN_GROUP} ct mark set ether saddr map @nodes"));
    }
    pre.push(format!("meta l4proto {{ tcp, udp, sctp }} {family} daddr vmap @vips"));
    block(&mut base, "chain pre", &pre);

    let mut post = vec!["type nat hook postrouting priority srcnat; policy accept;".to_owned()];
    // A task that the load balancer sends to itself sees the gateway as its client.
    if let Some(subnet) = network.subnets(family).next() {
        let gateway = subnet.gateway;
        post.push(format!(
            "ct status dnat {family} saddr . {family} daddr @hair snat to {gateway}"
        ));
    }

    // Connections from the host to a VIP have the uplink's source address, to which other nodes
    // have no route.
    if is_ingress {
        let sources = uplinks(family);
        let own = node_address(desired.node, family);
        post.push(format!("oifgroup {VXLAN_GROUP} {family} saddr {sources} snat to {own}"));
    }

    if matches!(network.transit, TransitRole::Target(_)) && family == Family::V4 {
        // Before Linux 5.5 this hook does not know the input device, so the rule matches the source
        // range.
        post.extend(network.subnets(family).map(|to| {
            format!("ip saddr {TRANSIT_RANGE} ip daddr {} snat to {}", to.range, to.gateway)
        }));

        let forged = format!("iifgroup != {TRANSIT_GROUP} ip saddr {TRANSIT_RANGE} drop");
        let replies_only =
            format!("oifgroup {TRANSIT_GROUP} ct state != {{ established, related }} drop");
        let hook = "type filter hook forward priority filter; policy accept;".to_owned();
        block(&mut base, "chain proxied", &[hook, forged, replies_only]);
    }
    block(&mut base, "chain post", &post);

    if family == Family::V4 {
        // After a crash of the agent, a resolver repeats an unanswered query but fails on a refused
        // one. The offset is that of the port.
        let refusal =
            "icmp type destination-unreachable icmp code port-unreachable @th,240,16 53 drop"
                .into();
        let hook = "type filter hook output priority filter; policy accept;".to_owned();
        block(&mut base, "chain dns_refusals", &[hook, refusal]);
    }

    let hook = "type filter hook output priority raw; policy accept;".to_owned();
    block(&mut base, "chain injected", &[hook, untrack_injected()]);
    drop_former_owners(&mut base, network, family);

    if let Some(mtu) = network.tcp_mtu {
        // An ICMP error may not reach the client of a published port. The kernel never raises the
        // option.
        let header_bytes = if family == Family::V4 { 40 } else { 60 };
        let segment_bytes = mtu.saturating_sub(header_bytes);
        let clamp = format!("tcp flags & syn == syn tcp option maxseg size set {segment_bytes}");
        let hook = "type filter hook forward priority mangle; policy accept;".to_owned();
        block(&mut base, "chain clamped", &[hook, clamp]);
    }

    if is_ingress {
        reply_steering(&mut base, desired, network, family);

        // Unrelated services share this network, so a task opens connections only through the host.
        // Its link has the group 0.
        let replies_only = format!(
            "iifgroup 0 oifgroup != {UPLINK_GROUP} ct state != {{ established, related }} drop"
        );
        let hook = "type filter hook forward priority filter; policy accept;".to_owned();
        block(&mut base, "chain isolated", &[hook, replies_only]);
    }

    let hairpin = network.local.iter().filter(of_family).copied().collect();
    Table {
        kind: TableKind::Network,
        entries: entries.collect(),
        hairpin,
        ..Table::of_chains(family, TABLE.into(), base)
    }
}

/// A probe or a reset already has the addresses that its receiver sees, so no NAT may change it.
fn untrack_injected() -> String {
    format!("tcp ackseq 0 tcp window {INJECTED_WINDOW} notrack")
}

/// Admits the packets from a contested address only from the node of its new owner. A host that was
/// cut off sends from that address until its agent has stopped the former one.
fn drop_former_owners(base: &mut String, network: &Network, family: Family) {
    let mut rules = Vec::new();
    for address in network.contested.iter().filter(|address| Family::of(**address) == family) {
        let from_elsewhere = match network.remote.get(address) {
            Some(node) => format!("ether saddr != {}", format_mac(node_mac(*node))),
            None => format!("iifgroup {VXLAN_GROUP}"),
        };
        rules.push(format!("{family} saddr {address} {from_elsewhere} drop"));
    }

    if !rules.is_empty() {
        rules.insert(0, "type filter hook prerouting priority raw; policy accept;".to_owned());
        block(base, "chain contested", &rules);
    }
}

fn format_mac(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// Builds the table of a transit network. It is stateless, so the namespace tracks no connections.
fn transit_table(tasks: &BTreeMap<Ipv4Addr, TransitTarget>) -> Table {
    let ports: Vec<_> = tasks
        .iter()
        .flat_map(|(task, target)| target.ports.iter().map(move |port| format!("{task} . {port}")))
        .collect();
    let mut base = String::new();
    block(&mut base, "set routed", &with_elements("type ipv4_addr . inet_service", &ports));

    let relayed = [
        "type filter hook forward priority filter; policy drop;".into(),
        format!("iifgroup {VXLAN_GROUP} oifgroup {TRANSIT_GROUP} ip saddr {TRANSIT_RANGE} accept"),
        format!("iifgroup {TRANSIT_GROUP} ip daddr {TRANSIT_RANGE} accept"),
    ];
    block(&mut base, "chain relayed", &relayed);

    let to_tasks = [
        "type filter hook postrouting priority filter; policy drop;".into(),
        format!("oifgroup != {TRANSIT_GROUP} accept"),
        "ip daddr . tcp dport @routed accept".into(),
    ];
    block(&mut base, "chain to_tasks", &to_tasks);
    Table::of_chains(Family::V4, TABLE.into(), base)
}

/// Sends replies back to the node that received the connection, because only that node can reverse
/// the DNAT. The source MAC of the first packet determines the connection's mark.
///
/// A client may use one source port towards two nodes that pick the same task. Each node's original
/// direction therefore has its own conntrack zone, so the kernel sees two connections. The replies
/// share one zone, so the kernel rewrites the second connection's port. No other port is rewritten:
/// a task accepts a reused port in TIME_WAIT only if the sequence numbers increase, and they do so
/// per port.
fn reply_steering(base: &mut String, desired: &DesiredState, ingress: &Network, family: Family) {
    let mac = |node: u16| format_mac(mesh_mac(node));
    let marks = desired
        .nodes
        .keys()
        .map(|node| format!("{} : {:#x}", mac(*node), NODE_MARKS + u32::from(*node)));
    block(base, "map nodes", &with_elements("type ether_addr : mark", &marks.collect::<Vec<_>>()));

    // The default route points to the host, which packets from other nodes must not reach.
    let subnets = ranges(ingress, family);
    let own = node_address(desired.node, family);
    let mut raw = vec![
        "type filter hook prerouting priority raw; policy accept;".into(),
        format!("iifgroup {VXLAN_GROUP} {family} daddr != {subnets} {family} daddr != {own} drop"),
    ];

    // Zone 0 is the default zone. A named map would need `typeof`, which requires nft 0.9.4.
    let zones: Vec<_> =
        desired.nodes.keys().map(|node| format!("{} : {node}", mac(*node))).collect();
    if !zones.is_empty() {
        raw.push(format!(
            "iifgroup {VXLAN_GROUP} ct original zone set ether saddr map {{ {} }}",
            zones.join(", ")
        ));
    }

    if desired.checks_ingress_sources {
        let is_routed = if family == Family::V6 { "ip6 saddr != fe80::/10" } else { "" };
        raw.push(format!("iifgroup 0 {is_routed} fib saddr . iif oif 0 drop"));
    }
    block(base, "chain part", &raw);

    let steer = [
        "type filter hook prerouting priority mangle; policy accept;".to_owned(),
        format!("ct mark != 0 iifgroup != {VXLAN_GROUP} meta mark set ct mark"),
    ];
    block(base, "chain steer", &steer);

    // Clear the mark, because the VXLAN device would repeat its route lookup for each marked
    // packet.
    let hook = "type filter hook postrouting priority filter; policy accept;".to_owned();
    block(base, "chain steered", &[hook, "meta mark set 0".into()]);
}

/// Builds the host's table for one address family, which DNATs published ports to tasks.
/// `data_port` is the VXLAN port.
pub(crate) fn mesh_table(
    prefix: Prefix,
    data_port: u16,
    mesh: &Mesh,
    ingress: &Network,
    open: &OpenPorts,
    family: Family,
) -> Table {
    let mut entries = BTreeMap::new();
    for (&(protocol, port), PublishedPort { target, backends, .. }) in &mesh.ports {
        if !open.ports.contains(&(protocol, port)) {
            continue;
        }

        let backends: Vec<_> =
            backends.iter().filter(|address| Family::of(**address) == family).copied().collect();
        if !backends.is_empty() {
            let balancer = LoadBalancer { backends, target: Some((protocol, *target)) };
            entries.insert(Frontend::Port(protocol, port), balancer);
        }
    }

    // Matches the uplink and the mesh device.
    let to_tasks = format!("{HOST_UPLINK_GROUP}-{MESH_GROUP}");
    let subnet = ranges(ingress, family);
    // Replies to a link-local client cannot be routed, so that client is refused as if the port
    // were not published.
    let (loopback, lookup) = match family {
        Family::V4 => ("127.0.0.0/8", "fib daddr type local meta l4proto . th dport vmap @ports"),
        Family::V6 => (
            "::1",
            "ip6 saddr != fe80::/10 fib daddr type local meta l4proto . th dport vmap @ports",
        ),
    };

    // In the other address family, the source is the host's uplink address.
    let snat_address = mesh.snat_address.map(|address| match (address, family) {
        (IpAddr::V4(address), Family::V4) => format!("snat to {address}"),
        (IpAddr::V6(address), Family::V6) => format!("snat to {address}"),
        _ => "masquerade".to_owned(),
    });

    let mut base = String::new();
    let hook = "type nat hook prerouting priority dstnat - 5; policy accept;".to_owned();
    block(&mut base, "chain pre", &[hook, mesh_marks::first_packet_rule(), lookup.into()]);

    // Before Docker's own rules at -100.
    let mut out = vec!["type nat hook output priority -105; policy accept;".to_owned()];
    // Only the host sends to loopback addresses. Such ports are rare, so they get single rules
    // instead of a set lookup.
    let exempt = |(protocol, port): &(Protocol, u16)| {
        format!("{family} daddr {loopback} {protocol} dport {port} return")
    };
    out.extend(open.not_on_loopback.iter().map(exempt));
    out.extend([mesh_marks::first_packet_rule(), lookup.into()]);
    // The name `out` is a keyword in nft 0.9.8, which Debian 11 has; see
    // tests/upstream/nft-chain-named-out.sh.
    block(&mut base, "chain output", &out);

    refuse_untranslated(&mut base, open.not_on_loopback.iter().map(exempt));

    let mut post = vec![
        "type nat hook postrouting priority srcnat - 5; policy accept;".into(),
        format!("oifgroup {to_tasks} {family} saddr {loopback} masquerade"),
        format!("oifgroup {to_tasks} {family} saddr {subnet} ct status dnat masquerade"),
    ];
    if let Some(snat_address) = snat_address {
        post.push(format!("oifgroup {to_tasks} ct status dnat {snat_address}"));
    }
    // Masquerade the host's connections to a VIP, so that the replies return to the namespace that
    // translated them.
    post.push(format!("oifgroup {to_tasks} ct status & dnat == 0 masquerade"));
    post.push(format!(
        "oifgroup != {to_tasks} {family} saddr {subnet} \
         ct mark & {FOREIGN_CLIENT_MARK:#x} == 0 masquerade"
    ));
    block(&mut base, "chain post", &post);

    mesh_marks::add_chains(&mut base, family, &subnet);

    // Do not track VXLAN packets. Their payload is already tracked, and each flow would add two
    // one-way entries.
    let raw_hook = |hook: &str| format!("type filter hook {hook} priority raw; policy accept;");
    let drop_foreign = format!("iifgroup {MESH_GROUP} {family} saddr != {subnet} drop");
    // Forwarded VXLAN packets, such as those of virtual machines, stay tracked because they may
    // need NAT.
    let notrack_vxlan =
        format!("iifgroup != {MESH_GROUP} udp dport {data_port} fib daddr type local notrack");
    let mut carried_in = vec![raw_hook("prerouting"), drop_foreign, notrack_vxlan];
    // This rule takes the place of `rp_filter`, which IPv6 lacks.
    if family == Family::V4 {
        let (_, far_end) = prefix.uplink_addresses(family);
        carried_in.push(format!(
            "iifgroup {HOST_UPLINK_GROUP} ip saddr != {subnet} ip saddr != {far_end} drop"
        ));
    }
    block(&mut base, "chain carried_in", &carried_in);

    let carried_out =
        [raw_hook("output"), format!("udp dport {data_port} notrack"), untrack_injected()];
    block(&mut base, "chain carried_out", &carried_out);

    // The mesh device receives only replies from tasks. Any other packet is forged.
    let replies_only = format!("iifgroup {MESH_GROUP} ct state != {{ established, related }} drop");
    let hook = "type filter hook prerouting priority mangle; policy accept;".to_owned();
    block(&mut base, "chain answers", &[hook, replies_only]);

    // A neighbour or a container could route to a task directly, and so reach its unpublished and
    // its closed ports.
    let published_only = format!("oifgroup {to_tasks} ct state new ct status & dnat == 0 drop");
    let hook = "type filter hook forward priority -1; policy accept;".to_owned();
    block(&mut base, "chain published", &[hook, published_only]);

    let published =
        open.ports.iter().map(|(protocol, port)| Frontend::Port(*protocol, *port)).collect();
    Table {
        kind: TableKind::Mesh,
        entries,
        published,
        ..Table::of_chains(family, prefix.to_string(), base)
    }
}

/// Refuses the connections to a published port that has no backend. Another process may have bound
/// the port while the agent was stopped.
fn refuse_untranslated(base: &mut String, exemptions: impl Iterator<Item = String>) {
    let mut refusal: Vec<_> = exemptions.collect();
    refusal.extend(["meta l4proto tcp reject with tcp reset".into(), "reject".into()]);
    block(base, "chain refusal", &refusal);

    let untranslated =
        "ct state new meta l4proto . th dport @owned fib daddr type local jump refusal".into();
    let hook = "type filter hook input priority -1; policy accept;".to_owned();
    block(base, "chain untranslated", &[hook, untranslated]);
}

impl Table {
    /// Makes the host's table drop new connections to published ports while iptables is flushed;
    /// see `firewall`.
    pub(crate) fn require_filtered_mark(&mut self) {
        let to_tasks = format!("oifgroup {HOST_UPLINK_GROUP}-{MESH_GROUP}");
        let rules = [
            "type filter hook forward priority 0; policy accept;".into(),
            format!("{to_tasks} ct state new meta mark & {FILTERED_MARK:#x} == 0 drop"),
            format!("{to_tasks} meta mark set meta mark & {:#x}", !FILTERED_MARK),
        ];
        block(&mut self.base, "chain filtered", &rules);
    }
}

/// Formats the network's subnets as a prefix or an anonymous set.
fn ranges(network: &Network, family: Family) -> String {
    let subnets: Vec<_> = network.subnets(family).map(|subnet| subnet.range.to_string()).collect();
    if let [only] = subnets.as_slice() {
        only.clone()
    } else {
        format!("{{ {} }}", subnets.join(", "))
    }
}

pub(super) fn type_of(family: Family) -> &'static str {
    match family {
        Family::V4 => "ipv4_addr",
        Family::V6 => "ipv6_addr",
    }
}

pub(super) fn with_elements(kind: &str, elements: &[String]) -> Vec<String> {
    let mut lines = vec![format!("{kind};")];
    if !elements.is_empty() {
        lines.push(format!("elements = {{ {} }}", elements.join(", ")));
    }
    lines
}

/// Older versions of nft need each statement and each closing brace on a separate line.
pub(crate) fn block(text: &mut String, head: &str, lines: &[String]) {
    // Writing to a string cannot fail.
    let _ = writeln!(text, "\t{head} {{\n\t\t{}\n\t}}", lines.join("\n\t\t"));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netfilter::{nf_tables::generation, nft};
    use nix::sched::{CloneFlags, unshare};

    #[test]
    #[ignore = "needs root"]
    fn a_load_balancer_ends_with_a_rule_that_needs_no_map() {
        let test = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).expect("a namespace (this test needs root)");
            for (family, backend) in
                [(Family::V4, "192.0.2.1:81"), (Family::V6, "[2001:db8::1]:81")]
            {
                let backend: SocketAddr = backend.parse().unwrap();
                let balancer = LoadBalancer {
                    backends: vec![backend.ip()],
                    target: Some((Protocol::Tcp, backend.port())),
                };
                let empty = Table {
                    kind: TableKind::Mesh,
                    ..Table::of_chains(family, TABLE.into(), String::new())
                };
                let table = Table {
                    entries: [(Frontend::Port(Protocol::Tcp, 80), balancer)].into(),
                    ..empty.clone()
                };
                let has_fallback = || {
                    nft::list(family, TABLE)
                        .unwrap()
                        .unwrap()
                        .contains(&format!("dnat to {backend}"))
                };
                nft::apply(&empty.script()).unwrap();
                table.changes_since(&empty).unwrap().commit(generation().unwrap()).unwrap();
                assert!(has_fallback());
                nft::apply(&table.script()).unwrap();
                assert!(has_fallback());
            }
        });
        test.join().unwrap();
    }
}
