//! Chooses the address that a new node advertises.

use crate::facts::HostFacts;
use ipnet::IpNet;
use std::net::IpAddr;
use swarm_types::may_be_anchor_address;

/// Devices of container engines and hypervisors, which other hosts cannot reach.
const LOCAL_DEVICE_PREFIXES: [&str; 7] =
    ["docker", "br-", "virbr", "lxcbr", "lxdbr", "cni", "podman"];

/// `selector` is an interface, a subnet or an address. `new_hosts` are all hosts that join, and
/// `managers` run already.
///
/// Without a selector the rules prefer, in this order: an address that no other host has, the
/// family of the managers or else IPv4, a private address if all hosts have one and a public one
/// otherwise, one that is no anchor address, and a subnet that all hosts share. A remaining tie is
/// an error.
pub fn choose_address(
    facts: &HostFacts,
    selector: Option<&str>,
    new_hosts: &[&HostFacts],
    managers: &[IpAddr],
) -> Result<IpAddr, String> {
    if let Some(address) = selector.and_then(|text| text.parse::<IpAddr>().ok()) {
        // It may belong to a 1:1 NAT. The check of the ports shows whether it leads to the host.
        return Ok(address);
    }

    let mut choices: Vec<IpNet> = match selector {
        None => usable_addresses(facts).collect(),
        Some(text) => {
            let is_in_subnet = |net: &IpNet| {
                text.parse::<IpNet>().is_ok_and(|subnet| subnet.contains(&net.addr()))
            };
            facts
                .addresses
                .iter()
                .filter(|(interface, net)| interface == text || is_in_subnet(net))
                .map(|(_, net)| *net)
                .collect()
        }
    };

    let others = new_hosts.iter().filter(|other| other.identity != facts.identity);
    let others = others.map(|other| usable_addresses(other).map(|net| net.addr()).collect());
    let peers: Vec<Vec<IpAddr>> =
        others.chain(managers.iter().map(|address| vec![*address])).collect();
    let all_have_private = peers.iter().all(|peer| peer.iter().any(is_private));

    // The subnet of a manager is a real network, whatever else its interface has.
    let is_no_anchor = |net: &IpNet| {
        managers.iter().any(|manager| net.contains(manager)) || !may_be_anchor(facts, net)
    };

    let wants_ipv4 = managers.first().is_none_or(IpAddr::is_ipv4);
    prefer(&mut choices, |net| !peers.iter().any(|peer| peer.contains(&net.addr())));
    prefer(&mut choices, |net| net.addr().is_ipv4() == wants_ipv4);
    // An operator who names the public interface means its public address.
    if facts.addresses.iter().any(|(interface, _)| selector == Some(interface.as_str())) {
        prefer(&mut choices, is_no_anchor);
    }
    prefer(&mut choices, |net| is_private(&net.addr()) == all_have_private);
    prefer(&mut choices, is_no_anchor);
    prefer(&mut choices, |net| {
        peers.iter().all(|peer| peer.iter().any(|address| net.contains(address)))
    });

    match (choices.as_slice(), selector) {
        ([only], _) => Ok(only.addr()),
        ([], Some(text)) => Err(format!("none of its addresses matches --advertise-addr {text}")),
        ([], None) => {
            Err("`ip address` shows no address; name one with --advertise-addr HOST=ADDRESS".into())
        }
        _ => {
            let tied = facts.addresses.iter().filter(|(_, net)| choices.contains(net));
            let names: Vec<String> =
                tied.map(|(interface, net)| format!("{net} on {interface}")).collect();
            Err(format!(
                "it has several addresses ({}); choose one with --advertise-addr",
                names.join(", ")
            ))
        }
    }
}

fn usable_addresses(facts: &HostFacts) -> impl Iterator<Item = IpNet> {
    let is_local =
        |interface: &str| LOCAL_DEVICE_PREFIXES.iter().any(|prefix| interface.starts_with(prefix));
    facts.addresses.iter().filter(move |(interface, _)| !is_local(interface)).map(|(_, net)| *net)
}

fn may_be_anchor(facts: &HostFacts, net: &IpNet) -> bool {
    let Some((interface, _)) = facts.addresses.iter().find(|(_, own)| own == net) else {
        return false;
    };

    let of_interface = facts.addresses.iter().filter(|(name, _)| name == interface);
    may_be_anchor_address(net.addr(), of_interface.map(|(_, other)| other.addr()))
}

fn prefer(choices: &mut Vec<IpNet>, is_better: impl Fn(&IpNet) -> bool) {
    if choices.iter().any(&is_better) {
        choices.retain(is_better);
    }
}

fn is_private(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_private(),
        IpAddr::V6(address) => address.is_unique_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::parse_facts;

    /// Chooses for the first of two hosts. `N` stands for the number of the host.
    fn choose(addresses: &str, selector: Option<&str>, managers: &[IpAddr]) -> String {
        let text = format!("identity=N, {addresses}").replace(", ", "\naddress=");
        let [first, second] =
            ["1", "2"].map(|number| parse_facts(&text.replace('N', number), 0..=0));
        choose_address(&first, selector, &[&first, &second], managers)
            .map_or_else(|problem| problem, |address| address.to_string())
    }

    #[test]
    fn the_network_that_all_hosts_share_wins() {
        assert_eq!(
            choose("eth0 192.0.2.N/32, eth0 2001:db8::N/64, docker0 172.17.N.1/16", None, &[]),
            "192.0.2.1"
        );
        assert_eq!(choose("eth0 192.0.2.N/24, eth1 10.0.0.N/32", None, &[]), "10.0.0.1");
        assert_eq!(choose("eth0 10.0.2.15/24, eth1 192.168.56.N/24", None, &[]), "192.168.56.1");
        assert_eq!(choose("eth0 10.N.0.1/24, eth1 10.9.0.N/24", None, &[]), "10.9.0.1");
        assert_eq!(
            choose("eth0 192.0.2.N/32, eth1 10.0.0.N/24", None, &[[192, 0, 2, 9].into()]),
            "192.0.2.1"
        );
    }

    #[test]
    fn a_private_address_beside_a_public_one_comes_last() {
        let droplet = "eth0 192.0.2.N/20, eth0 10.19.0.N/16, eth1 10.114.0.N/20";
        let peered = "eth0 192.0.2.N/20, eth0 10.19.0.N/16, eth1 10.11N.0.1/20";
        let dual_stack = "eth0 10.9.0.N/24, eth0 2001:db8::N/64, eth1 10.N.0.1/24";
        for (addresses, selector, manager, expected) in [
            (droplet, None, None, "10.114.0.1"),
            (peered, None, None, "10.111.0.1"),
            (droplet, None, Some([10, 114, 0, 9]), "10.114.0.1"),
            (droplet, None, Some([192, 0, 2, 9]), "192.0.2.1"),
            (droplet, None, Some([10, 19, 0, 9]), "10.19.0.1"),
            (droplet, Some("eth0"), None, "192.0.2.1"),
            (droplet, Some("10.19.0.0/16"), None, "10.19.0.1"),
            ("eth0 192.0.2.N/24, eth0 192.168.128.N/17", None, None, "192.168.128.1"),
            (dual_stack, None, None, "10.9.0.1"),
        ] {
            let managers = Vec::from_iter(manager.map(IpAddr::from));

            let chosen = choose(addresses, selector, &managers);

            assert_eq!(chosen, expected, "{addresses}, {selector:?}, {managers:?}");
        }
    }

    #[test]
    fn a_tie_needs_a_selector() {
        let addresses = "eth0 10.1.0.N/16, eth1 10.2.0.N/16";
        assert!(
            choose(addresses, None, &[])
                .starts_with("it has several addresses (10.1.0.1/16 on eth0, 10.2.0.1/16 on eth1)")
        );
        assert_eq!(choose(addresses, Some("eth1"), &[]), "10.2.0.1");
        assert_eq!(choose(addresses, Some("10.1.0.0/24"), &[]), "10.1.0.1");
        assert_eq!(choose(addresses, Some("10.2.0.1"), &[]), "10.2.0.1");
        assert_eq!(choose(addresses, Some("192.0.2.7"), &[]), "192.0.2.7");
        assert!(choose(addresses, Some("wg0"), &[]).starts_with("none of its addresses"));
    }
}
