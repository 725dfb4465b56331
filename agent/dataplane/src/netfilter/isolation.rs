//! Keeps the containers of a host out of the networks that they are not attached to. The functions
//! run in the host namespace.
//!
//! VXLAN has no authentication, and masquerading gives a container's packets the address of its
//! node. So each node drops what its containers send to the VXLAN port, on this host and on any
//! other. The rules ignore the VNI, because one segmented (GSO) packet can carry several. The same
//! table keeps the tasks of the ingress network off the engine's bridges, and other machines off
//! `docker_gwbridge`.
//!
//! The rules know the engine's default names for bridges, so they cover a new bridge at once. A
//! full pass adds the other names.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::desired::{DesiredState, Family};
use crate::devices::kernel::{Kernel, has_ipv6};
use crate::devices::link_kinds::{LinkSummary, observe_link_summaries};
use crate::error::Error;
use crate::names::{HOST_UPLINK_GROUP, MESH_GROUP, Prefix};
use crate::netfilter::data_path_filter::DataPathFilter;
use crate::netfilter::ipv6_egress::{self, EgressBridge, HostEgress};
use crate::netfilter::load_balancer::{Table, block};
use crate::netfilter::table_loader::{LoadedTable, load};
use crate::netfilter::{lost_masquerade, nft, peer_usage};
use crate::report::Report;

/// The engine's default names for bridges, as nftables patterns.
const ENGINE_BRIDGES: [&str; 3] = ["docker0", "docker_gwbridge", "br-*"];

/// The loaded tables, one per address family.
#[derive(Debug, Default)]
pub(crate) struct Isolation {
    tables: Vec<LoadedTable>,
    /// The input of `tables`. `None` after a failure.
    settings: Option<Settings>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Settings {
    vtep: IpAddr,
    data_port: u16,
    families: BTreeSet<Family>,
    filter: DataPathFilter,
}

impl Settings {
    fn of(desired: &DesiredState) -> Self {
        let ingress = desired.mesh.as_ref().and_then(|mesh| desired.networks.get(&mesh.network));
        let families = ingress
            .into_iter()
            .flat_map(|ingress| ingress.families())
            .chain([Family::of(desired.vtep)]);
        let families = families.filter(|family| *family == Family::V4 || has_ipv6()).collect();

        Self {
            vtep: desired.vtep,
            data_port: desired.data_port,
            families,
            filter: DataPathFilter::of(desired),
        }
    }
}

impl Isolation {
    pub(crate) fn is_current(&self, desired: &DesiredState) -> bool {
        self.settings == Some(Settings::of(desired))
    }

    pub(crate) fn ensure(
        &mut self,
        prefix: Prefix,
        desired: &DesiredState,
        report: &mut Report,
    ) -> Result<(), Error> {
        self.settings = None;
        let mut previous = std::mem::take(&mut self.tables);

        let settings = Settings::of(desired);
        let bridges = Bridges::observe(Some(settings.vtep))?;
        let has_egress = HostEgress::observe()?.needs_rules();
        let mut families = settings.families.clone();
        if has_egress {
            families.insert(Family::V6);
        }
        let masquerade = lost_masquerade::plan_chain(prefix)?;

        let mut tables: Vec<(Table, Option<LoadedTable>)> = Vec::new();
        for family in families {
            let position = previous.iter().position(|loaded| loaded.table.family == family);
            let before = position.map(|position| previous.swap_remove(position));
            let planned = table(prefix, family, &settings, &bridges, has_egress, &masquerade);
            tables.push((planned, before));
        }
        let is_unchanged = tables
            .iter()
            .all(|(table, before)| before.as_ref().is_some_and(|before| before.table == *table));

        self.tables = load(tables, true, report)?;
        report.end_step("isolation of containers", is_unchanged);
        self.settings = Some(settings);
        Ok(())
    }

    pub(crate) fn remove(&mut self, prefix: Prefix) -> Result<(), Error> {
        *self = Self::default();
        lost_masquerade::remove_record(prefix)?;
        nft::delete(Family::V4, &prefix.isolation_table())?;
        if has_ipv6() { nft::delete(Family::V6, &prefix.isolation_table()) } else { Ok(()) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostDevice {
    pub(crate) name: String,
    pub(crate) is_bridge: bool,
    /// The device is a bridge, and all its ports are veth devices.
    pub(crate) has_only_containers: bool,
    pub(crate) has_vtep: bool,
}

impl HostDevice {
    /// Returns whether the name matches [`ENGINE_BRIDGES`].
    pub(crate) fn has_engine_name(&self) -> bool {
        self.name.starts_with("br-") || ENGINE_BRIDGES.contains(&self.name.as_str())
    }

    pub(crate) fn is_container_bridge(&self) -> bool {
        self.has_only_containers && !self.has_vtep
    }
}

/// Returns whether a rule can name the device. Other characters would need escaping.
pub(crate) fn is_plain_name(device: &str) -> bool {
    device.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// The exceptions to [`ENGINE_BRIDGES`].
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Bridges {
    /// Devices that match a pattern but lead to other machines, such as `br-lan`.
    external: Vec<String>,
    /// Bridges of containers that match no pattern.
    renamed: Vec<String>,
    /// The device with the data path address.
    underlay: Option<String>,
}

impl Bridges {
    pub(super) fn observe(vtep: Option<IpAddr>) -> Result<Self, Error> {
        let devices = Kernel::with_connection(async |kernel| observe_devices(kernel, vtep).await)?;
        Ok(Self::classify(&devices))
    }

    /// Returns the last rules of a chain. They drop a packet if the expression `device` names a
    /// bridge of containers.
    pub(super) fn drop_rules(&self, device: &str) -> Vec<String> {
        let external = self.external.iter().map(|name| format!("{device} \"{name}\" return"));
        let containers = ENGINE_BRIDGES.into_iter().chain(self.renamed.iter().map(String::as_str));
        external.chain(containers.map(|name| format!("{device} \"{name}\" drop"))).collect()
    }

    fn classify(devices: &[HostDevice]) -> Self {
        let mut bridges = Self::default();
        for device in devices.iter().filter(|device| is_plain_name(&device.name)) {
            if device.has_vtep {
                bridges.underlay = Some(device.name.clone());
            }
            match (device.has_engine_name(), device.is_container_bridge()) {
                (true, false) => bridges.external.push(device.name.clone()),
                (false, true) => bridges.renamed.push(device.name.clone()),
                (true, true) | (false, false) => {}
            }
        }
        bridges
    }
}

pub(crate) async fn observe_devices(
    kernel: &Kernel,
    vtep: Option<IpAddr>,
) -> Result<Vec<HostDevice>, Error> {
    let links =
        observe_link_summaries().map_err(|source| Error::Run { program: "netlink", source })?;
    let underlay = if let Some(vtep) = vtep { kernel.device_with(vtep).await? } else { None };

    let describe = |link: &LinkSummary| {
        let mut ports = links.iter().filter(|port| port.controller == Some(link.index));
        let is_bridge = link.kind.as_deref() == Some("bridge");
        Some(HostDevice {
            name: link.name.clone()?,
            is_bridge,
            has_only_containers: is_bridge
                && ports.all(|port| port.kind.as_deref() == Some("veth")),
            has_vtep: underlay == Some(link.index),
        })
    };
    Ok(links.iter().filter_map(describe).collect())
}

fn table(
    prefix: Prefix,
    family: Family,
    settings: &Settings,
    bridges: &Bridges,
    has_egress: bool,
    masquerade: &str,
) -> Table {
    let data_port = settings.data_port;
    let rules = |side: &str, names: &[String], verdict: &str| -> Vec<String> {
        names.iter().map(|name| format!("{side} \"{name}\" {verdict}")).collect()
    };
    let engine = ENGINE_BRIDGES.map(str::to_owned);
    let containers = [&engine[..], &bridges.renamed].concat();

    let mut base = peer_usage::declarations(family, data_port);
    settings.filter.add_chains(&mut base, family, data_port, bridges.underlay.as_deref());

    let senders = [
        vec![format!("iifgroup {HOST_UPLINK_GROUP}-{MESH_GROUP} drop")],
        bridges.drop_rules("iifname"),
    ];
    block(&mut base, "chain senders", &senders.concat());

    // The containers of one bridge may have their own VXLAN. With br_netfilter those packets pass
    // the forward hook.
    let receivers = [
        rules("oifname", &bridges.external, "goto senders"),
        rules("oifname", &containers, "return"),
        vec!["goto senders".into()],
    ];
    block(&mut base, "chain receivers", &receivers.concat());

    let from_ingress =
        [rules("oifname", &bridges.external, "return"), rules("oifname", &engine, "drop")];
    block(&mut base, "chain from_ingress", &from_ingress.concat());

    let hook = |hook: &str| format!("type filter hook {hook} priority -1; policy accept;");
    let to_host = [hook("input"), format!("udp dport {data_port} jump senders")];
    block(&mut base, "chain to_host", &to_host);

    let unpublished = format!(
        "iifgroup {HOST_UPLINK_GROUP} ct state new ct status & dnat == 0 jump from_ingress"
    );
    // Engines before 28 leave this to the policy of `FORWARD`.
    let to_tasks = "oifname \"docker_gwbridge\" iifname != \"docker_gwbridge\" \
                    ct state new ct status & dnat == 0 drop"
        .to_owned();
    let routed =
        [hook("forward"), format!("udp dport {data_port} jump receivers"), unpublished, to_tasks];
    block(&mut base, "chain routed", &routed);

    // The engine gives the bridges of tasks an MTU of 1500. A cloud with a lower one may send no
    // ICMP error about a larger packet.
    let clamp = |bridge| {
        ["iifname", "oifname"].map(|side| {
            format!("tcp flags & syn == syn {side} \"{bridge}\" tcp option maxseg size set rt mtu")
        })
    };
    let clamped =
        ["docker0", EgressBridge::GATEWAY.device, EgressBridge::DEFAULT.device].map(clamp).concat();
    block(&mut base, "chain clamped", &[vec![hook("forward")], clamped].concat());

    if has_egress && family == Family::V6 {
        ipv6_egress::add_chains(&mut base);
    }
    if family == Family::V4 {
        base.push_str(masquerade);
    }
    Table::of_chains(family, prefix.isolation_table(), base)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ports_and_the_node_address_of_a_bridge_outweigh_its_name() {
        let devices = [
            ("docker0", true, false),
            ("br-0123456789ab", true, false),
            ("br-lan", false, false),
            ("br-nested", true, true),
            ("shop0", true, false),
            ("vmbr0", false, false),
            ("br0", true, true),
            ("a\"b", true, false),
        ];
        let devices = devices.map(|(name, has_only_containers, has_vtep)| HostDevice {
            name: name.into(),
            is_bridge: true,
            has_only_containers,
            has_vtep,
        });
        let expected = Bridges {
            external: vec!["br-lan".into(), "br-nested".into()],
            renamed: vec!["shop0".into()],
            underlay: Some("br0".into()),
        };
        assert_eq!(Bridges::classify(&devices), expected);
    }
}
