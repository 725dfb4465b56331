//! The chain of iptables that keeps the host from routing between other machines. The functions run
//! in the host namespace.
//!
//! For example, a neighbour sends a packet for the LAN behind this host. No rule of `FORWARD`
//! accepts it, so it reaches the last rule, which jumps to the chain, and the chain drops it.
//!
//! Two simpler ways fail. A drop in a table of our own would be final, also for the packets that
//! libvirt, a VPN or `DOCKER-USER` accepts. The policy `DROP` would cut off the containers of an
//! engine without rules in iptables: with `--iptables=false`, with its nftables backend, and for
//! IPv6 before Docker 27. The chain accepts nothing, so it opens nothing that a rule or the policy
//! closes.

use std::path::Path;

use crate::desired::Family;
use crate::error::Error;
use crate::netfilter::firewall::{self, rules_of};
use crate::netfilter::isolation::{HostDevice, is_plain_name};
use crate::report::Report;

/// It lacks the agent's prefix, because it belongs to the host: all agents share it, and it
/// outlasts them.
pub(crate) const DROP_CHAIN: &str = "SWARM-NO-ROUTING";
const DROP_RULE: &str = "-j DROP";
/// The default names of the bridges of dockerd and libvirt. A pattern also covers a bridge that is
/// created after the agent's removal.
const GUEST_BRIDGES: [&str; 4] = ["docker0", "docker_gwbridge", "br-+", "virbr+"];
/// The global unicast addresses of IPv6.
const GLOBAL_ADDRESSES: &str = "2000::/3";

/// The `filter` table of one address family.
pub(super) struct FilterTable {
    family: Family,
    /// The output of `iptables -S`. It is empty on a host without iptables.
    listing: String,
}

impl FilterTable {
    pub(super) fn observe(family: Family) -> Result<Self, Error> {
        Ok(Self { family, listing: firewall::list(family, "filter")?.unwrap_or_default() })
    }

    pub(super) fn has_drop_chain(&self) -> bool {
        self.listing.lines().any(|line| line.strip_prefix("-N ") == Some(DROP_CHAIN))
    }

    pub(super) fn has_drop_policy(&self) -> bool {
        firewall::has_drop_policy(&self.listing)
    }

    pub(super) fn has_engine_rules(&self) -> bool {
        firewall::has_engine_rules(&self.listing)
    }

    /// Gives the chain these rules, and makes its jump the last rule of `FORWARD`, in one
    /// transaction.
    pub(super) fn ensure_drop_chain(
        &self,
        rules: &[String],
        report: &mut Report,
    ) -> Result<(), Error> {
        let jump = format!("-j {DROP_CHAIN}");
        let forward_rules = rules_of(&self.listing, "FORWARD");
        let chain_rules = rules_of(&self.listing, DROP_CHAIN);

        let mut commands = Vec::new();
        if chain_rules != rules {
            commands.push(format!(":{DROP_CHAIN} - [0:0]"));
            commands.extend(rules.iter().map(|rule| format!("-A {DROP_CHAIN} {rule}")));
        }
        // The jump moves behind the rules that other programs append, so they apply as they would
        // under a policy.
        if forward_rules.last() != Some(&jump.as_str()) {
            commands.extend(self.plan_removal_of_jumps());
            commands.push(format!("-A FORWARD {jump}"));
        }
        if commands.is_empty() {
            return Ok(());
        }

        firewall::restore(self.family, "filter", &commands)?;

        // A moved jump or a new bridge is no repair.
        let was_dropping =
            forward_rules.contains(&jump.as_str()) && chain_rules.last() == Some(&DROP_RULE);
        if !was_dropping {
            report.record_addition(format_args!(
                "{} chain {DROP_CHAIN}",
                firewall::iptables(self.family)
            ));
        }
        Ok(())
    }

    pub(super) fn remove_drop_chain(&self) -> Result<(), Error> {
        if !self.has_drop_chain() {
            return Ok(());
        }

        let mut commands = self.plan_removal_of_jumps();
        commands.extend([format!("-F {DROP_CHAIN}"), format!("-X {DROP_CHAIN}")]);
        firewall::restore(self.family, "filter", &commands)
    }

    fn plan_removal_of_jumps(&self) -> Vec<String> {
        let jump = format!("-j {DROP_CHAIN}");
        let jumps = rules_of(&self.listing, "FORWARD").into_iter().filter(|rule| *rule == jump);
        jumps.map(|rule| format!("-D FORWARD {rule}")).collect()
    }
}

/// The parts of the host that shape the chain.
pub(super) struct HostLayout<'a> {
    pub(super) devices: &'a [HostDevice],
    /// The devices that forwarded on their own before the agent turned forwarding on for all.
    pub(super) routing_devices: &'a [String],
    /// The frames that a bridge switches also pass `FORWARD`.
    pub(super) has_bridge_netfilter: bool,
}

pub(super) fn observe_bridge_netfilter() -> bool {
    Path::new("/proc/sys/net/bridge").exists()
}

/// Returns the rules of the chain, in the form that `iptables -S` prints.
pub(super) fn plan_rules(family: Family, host: &HostLayout) -> Vec<String> {
    // Replies pass, and so does a connection that a rule of the host has redirected, such as one to
    // a published port.
    let mut rules = vec!["-m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j RETURN".to_owned()];

    // A bridge of virtual machines switches, and does not route. Other hosts do without this match,
    // because it loads br_netfilter.
    let has_other_bridge =
        host.devices.iter().any(|device| device.is_bridge && !device.is_container_bridge());
    if host.has_bridge_netfilter && has_other_bridge {
        rules.push("-m physdev --physdev-is-bridged -j RETURN".to_owned());
    }

    for device in host.routing_devices.iter().filter(|name| is_plain_name(name)) {
        rules.push(format!("-i {device} -j RETURN"));
    }

    for bridge in list_guest_bridges(host.devices) {
        rules.push(format!("-i {bridge} -j RETURN"));
        // Without ip6tables the engine translates nothing, and the operator routes a public prefix
        // to the containers instead.
        if family == Family::V6 {
            rules.push(format!("-d {GLOBAL_ADDRESSES} -o {bridge} -j RETURN"));
        }
    }

    rules.push(DROP_RULE.to_owned());
    rules
}

/// Returns the names and patterns of the bridges that lead only to this host's containers and
/// virtual machines.
fn list_guest_bridges(devices: &[HostDevice]) -> Vec<String> {
    let matches = |pattern: &str, device: &HostDevice| match pattern.strip_suffix('+') {
        Some(start) => device.name.starts_with(start),
        None => device.name == pattern,
    };

    // A device such as `br-lan` leads to other machines. The bridges of containers then appear by
    // their names.
    let external: Vec<_> = devices
        .iter()
        .filter(|device| device.has_engine_name() && !device.is_container_bridge())
        .collect();
    let mut patterns = GUEST_BRIDGES.to_vec();
    patterns.retain(|pattern| !external.iter().any(|device| matches(pattern, device)));

    let mut bridges: Vec<_> = patterns.iter().map(ToString::to_string).collect();
    for device in devices {
        let is_covered = patterns.iter().any(|pattern| matches(pattern, device));
        if device.is_container_bridge() && is_plain_name(&device.name) && !is_covered {
            bridges.push(device.name.clone());
        }
    }
    bridges
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bridge(name: &str, has_only_containers: bool) -> HostDevice {
        HostDevice { name: name.into(), is_bridge: true, has_only_containers, has_vtep: false }
    }

    #[test]
    fn a_bridge_to_other_machines_is_no_bridge_of_guests() {
        let mut devices =
            vec![bridge("br-0123456789ab", true), bridge("shop0", true), bridge("vmbr0", false)];
        assert_eq!(
            list_guest_bridges(&devices),
            ["docker0", "docker_gwbridge", "br-+", "virbr+", "shop0"]
        );

        devices.push(bridge("br-lan", false));
        assert_eq!(
            list_guest_bridges(&devices),
            ["docker0", "docker_gwbridge", "virbr+", "br-0123456789ab", "shop0"]
        );
    }

    #[test]
    fn only_a_host_that_filters_a_bridge_to_other_machines_matches_switched_frames() {
        let has_match = |devices: &[HostDevice], has_bridge_netfilter| {
            let rules = plan_rules(
                Family::V4,
                &HostLayout { devices, routing_devices: &[], has_bridge_netfilter },
            );
            rules.iter().any(|rule| rule.contains("physdev"))
        };

        assert!(has_match(&[bridge("vmbr0", false)], true));
        assert!(!has_match(&[bridge("vmbr0", false)], false));
        assert!(!has_match(&[bridge("docker0", true)], true));
    }
}
