//! Connects the host namespace to the ingress network for the routing mesh. The public functions
//! run in the host namespace.
//!
//! The host DNATs a connection to a published port to a task on any node, and preserves the
//! client's address and port. It uses two devices:
//! - The *uplink* is a veth pair into the local ingress namespace. It reaches the tasks on this
//!   node.
//! - The *mesh device* is a VXLAN device in the host namespace. It reaches the ingress namespaces
//!   of other nodes directly.
//!
//! Only the node that received a connection can reverse its DNAT. The ingress namespace on the
//! task's node therefore marks each connection with that node (`rules`) and routes the replies back
//! by the mark (`fwmark_rules`).
//!
//! The VNI and the MAC addresses are not secret, so the mesh device drops everything except replies
//! from tasks (`tests/it/forged.rs`).

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use netlink_packet_route::route::RouteType;

use crate::desired::{DesiredState, Family, Mesh, Network};
use crate::devices::kernel::{Kernel, Link, VethEnd, ensure_setting, has_ipv6};
use crate::devices::netns::Netns;
use crate::devices::routes::{Devices, Key, Value, ensure_entries, route};
use crate::devices::{desired_entries, mesh_routes};
use crate::error::Error;
use crate::names::{HOST_UPLINK_GROUP, Prefix, UPLINK, UPLINK_GROUP, uplink_bits};
use crate::netfilter::{firewall, nft};
use crate::report::Report;

/// The kernel's `local` routing table.
const LOCAL: u32 = 255;

pub(crate) fn ensure_uplink(
    prefix: Prefix,
    ingress: &Network,
    namespace: &Netns,
    report: &mut Report,
) -> Result<(), Error> {
    let name = prefix.uplink();
    let (host_end, network_end) = prefix.uplink_addresses(Family::V4);

    Kernel::with_connection(async |kernel| {
        let mut links = kernel.links().await?;

        // Two agents on one host would install conflicting routes. If both create an uplink at
        // once, the lower name wins.
        let has_own_uplink = links.contains_key(&name);
        let other =
            links.keys().find(|link| Prefix::is_uplink(link) && (!has_own_uplink || **link < name));
        if let Some(other) = other {
            return Err(Error::MeshTaken(other.clone()));
        }

        if !has_own_uplink {
            let near = VethEnd { name: &name, mac: None };
            let far = VethEnd { name: UPLINK, mac: None };
            kernel.add_veth_pair(near, far, namespace.fd(), ingress.mtu).await?;
            report.record_addition(format_args!("device {name}"));
            links = kernel.links().await?;
        }

        let link = links.get(&name).ok_or_else(|| Error::NoNetwork(name.clone()))?;
        kernel.ensure_group(&name, link, HOST_UPLINK_GROUP, report).await?;
        kernel.ensure_address(link.index, host_end, uplink_bits(Family::V4), report).await?;
        raise_mtu(kernel, link, ingress.mtu).await?;

        namespace.enter(|| ensure_far_end(network_end, ingress.mtu, report))?;
        kernel.ensure_up(&name, link, report).await?;
        route_ingress(kernel, prefix, ingress, network_end, link.index, report).await
    })?;

    ensure_device_settings(&name, report)
}

fn ensure_device_settings(name: &str, report: &mut Report) -> Result<(), Error> {
    const GLOBAL_FILTER: &str = "/proc/sys/net/ipv4/conf/all/rp_filter";

    // Lets DNATed connections to 127.0.0.1 leave through the device.
    ensure_setting(&format!("ipv4/conf/{name}/route_localnet"), "1", report)?;

    // The main table has no reverse path to a task, so nftables checks the sources. The higher of
    // the two modes applies, and 2 is loose.
    let global = fs::read_to_string(GLOBAL_FILTER)
        .map_err(|source| Error::Setting { path: GLOBAL_FILTER.into(), source })?;
    let mode = if global.trim() == "0" { "0" } else { "2" };
    ensure_setting(&format!("ipv4/conf/{name}/rp_filter"), mode, report)
}

/// Adds IPv6 to the existing uplink.
pub(crate) fn ensure_uplink_ipv6(
    prefix: Prefix,
    ingress: &Network,
    namespace: &Netns,
    report: &mut Report,
) -> Result<(), Error> {
    let name = prefix.uplink();
    let (host_end, network_end) = prefix.uplink_addresses(Family::V6);
    if !has_ipv6() {
        return Err(Error::NoIpv6);
    }

    Kernel::with_connection(async |kernel| {
        let links = kernel.links().await?;
        let index = links.get(&name).ok_or_else(|| Error::NoNetwork(name.clone()))?.index;

        kernel.ensure_address(index, host_end, uplink_bits(Family::V6), report).await?;
        namespace.enter(|| ensure_far_end(network_end, ingress.mtu, report))?;
        route_ingress(kernel, prefix, ingress, network_end, index, report).await?;
        add_loopback_route(kernel, index).await
    })
}

/// Accepts replies to ::1 on this device.
async fn add_loopback_route(kernel: &Kernel, device: u32) -> Result<(), Error> {
    let own = rtnetlink::RouteMessageBuilder::<Ipv6Addr>::new_static()
        .destination_prefix(Ipv6Addr::LOCALHOST, 128)
        .output_interface(device)
        .table_id(LOCAL)
        .kind(RouteType::Local)
        // Routes with equal metrics would replace each other.
        .priority(device)
        .build();
    kernel.handle.route().replace(own).execute().await.map_err(Error::netlink("route ::1"))
}

/// Brings the mesh device up, if it exists, and routes remote tasks through it. Its nftables rules
/// must already be loaded.
pub(crate) fn ensure_mesh_device(
    prefix: Prefix,
    desired: &DesiredState,
    ingress: &Network,
    families: &BTreeSet<Family>,
    report: &mut Report,
) -> Result<(), Error> {
    let name = prefix.mesh_device();
    Kernel::with_connection(async |kernel| {
        let links = kernel.links().await?;
        let Some(link) = links.get(&name) else { return Ok(()) };
        ensure_device_settings(&name, report)?;

        // A device whose MTU is too small for IPv6 has no IPv6 sysctls.
        let ipv6 = format!("ipv6/conf/{name}");
        if Path::new("/proc/sys/net").join(&ipv6).exists() {
            let disabled = if families.contains(&Family::V6) { "0" } else { "1" };
            ensure_setting(&format!("{ipv6}/disable_ipv6"), disabled, report)?;
            // Any router advertisement on this device is forged.
            ensure_setting(&format!("{ipv6}/accept_ra"), "0", report)?;
        }

        kernel.ensure_up(&name, link, report).await?;
        for family in families {
            // Masquerading uses the same source address as on the uplink.
            let (host_end, _) = prefix.uplink_addresses(*family);
            kernel.ensure_address(link.index, host_end, family.bits(), report).await?;
            if *family == Family::V6 {
                add_loopback_route(kernel, link.index).await?;
            }
        }

        let entries = desired_entries::in_host(prefix, desired, ingress, families, link.index);
        let families: Vec<_> = families.iter().copied().collect();
        let devices = Devices::only(link.index);
        ensure_entries(kernel, devices, (&links, &name), &families, &entries, report).await
    })
}

/// Routes the ingress subnets in the address family of `hop`.
async fn route_ingress(
    kernel: &Kernel,
    prefix: Prefix,
    ingress: &Network,
    hop: IpAddr,
    device: u32,
    report: &mut Report,
) -> Result<(), Error> {
    for subnet in ingress.subnets(Family::of(hop)) {
        let to_subnet = route(
            Key::Route(prefix.mesh_table(), subnet.range.network(), subnet.range.prefix_len()),
            Value::Via(hop, device),
        );

        // Only an exclusive addition shows whether the route was missing. The second call corrects
        // a changed route.
        match kernel.handle.route().add(to_subnet.clone()).execute().await {
            Ok(()) => report.record_addition(format_args!("the route to {}", subnet.range)),
            Err(_) => kernel
                .handle
                .route()
                .replace(to_subnet)
                .execute()
                .await
                .map_err(Error::netlink("route the ingress network"))?,
        }
    }

    mesh_routes::ensure_rules(kernel, prefix, ingress, Family::of(hop), report).await
}

/// The uplink never shrinks, because open connections keep their segment size.
async fn raise_mtu(kernel: &Kernel, link: &Link, mtu: u32) -> Result<(), Error> {
    if link.mtu < mtu { kernel.set_mtu(link.index, mtu).await } else { Ok(()) }
}

fn ensure_far_end(address: IpAddr, mtu: u32, report: &mut Report) -> Result<(), Error> {
    Kernel::with_connection(async |kernel| {
        let links = kernel.links().await?;
        let link = links.get(UPLINK).ok_or_else(|| Error::NoNetwork(UPLINK.into()))?;

        kernel.ensure_group(UPLINK, link, UPLINK_GROUP, report).await?;
        kernel
            .ensure_address(link.index, address, uplink_bits(Family::of(address)), report)
            .await?;
        raise_mtu(kernel, link, mtu).await?;
        kernel.ensure_up(UPLINK, link, report).await
    })
}

/// Drops the backends that have an address of this host, because the host itself would receive
/// their connections.
pub(crate) fn without_host_addresses(mesh: &Mesh) -> Result<Mesh, Error> {
    let addresses = Kernel::with_connection(Kernel::addresses)?;
    Ok(mesh.filter_backends(|task| !addresses.iter().any(|(_, address)| address.addr() == *task)))
}

/// Removes the uplink, the mesh device and their rules. Every step runs regardless of the others,
/// because a killed agent may have left any subset.
pub(crate) fn remove_uplink(prefix: Prefix) -> Result<(), Vec<Error>> {
    let names = [prefix.uplink(), prefix.mesh_device()];

    // Remove the devices first: they must never be up without their rules.
    let delete =
        |name| Kernel::with_connection(async |kernel| kernel.delete_link_named(name).await);
    let mut results = Vec::from_iter(names.iter().map(|name| delete(name)));

    let families = [Some(Family::V4), has_ipv6().then_some(Family::V6)];
    for family in families.into_iter().flatten() {
        results.push(nft::delete(family, &prefix.to_string()));
        results.push(Kernel::with_connection(async |kernel| {
            mesh_routes::remove_rules(kernel, prefix, family).await
        }));
        results.push(firewall::remove_rules(prefix, family));
    }
    results.push(firewall::remove_from_zone(prefix));

    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}
