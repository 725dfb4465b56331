//! The host's side of the routing mesh: the uplink to the ingress network on this node, the entry to it on others, reserved ports.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use netlink_packet_route::route::RouteType;

use crate::desired::{DesiredState, Family, Network};
use crate::desired_entries;
use crate::error::Error;
use crate::kernel::{Kernel, VethEnd, ensure_setting, has_ipv6};
use crate::names::{HOST_UPLINK_GROUP, Prefix, UPLINK, UPLINK_GROUP, uplink_bits};
use crate::netns::Netns;
use crate::nft;
use crate::report::Report;
use crate::routes::{Devices, Key, MAIN, Value, ensure_entries, route};

/// The kernel's table of its own addresses.
const LOCAL: u32 = 255;

/// Links the ingress network's namespace with the host. Runs in the host's namespace.
pub(crate) fn ensure_uplink(prefix: Prefix, ingress: &Network, namespace: &Netns, report: &mut Report) -> Result<(), Error> {
    let name = prefix.uplink();
    let (host_end, network_end) = prefix.uplink_addresses(Family::V4);
    Kernel::with_connection(async |kernel| {
        let mut links = kernel.links().await?;
        // Two agents would lead the same addresses two ways. Of two that come at once, one stays.
        let other =
            links.keys().find(|link| Prefix::is_uplink(link) && **link < name || !links.contains_key(&name) && Prefix::is_uplink(link));
        if let Some(other) = other {
            return Err(Error::MeshTaken(other.clone()));
        }
        if !links.contains_key(&name) {
            let (near, far) = (VethEnd { name: &name, mac: None }, VethEnd { name: UPLINK, mac: None });
            kernel.add_veth_pair(near, far, namespace.fd(), ingress.mtu).await?;
            report.added += 1;
            links = kernel.links().await?;
        }
        let (index, group) = links.get(&name).map(|link| (link.index, link.group)).ok_or_else(|| Error::NoNetwork(name.clone()))?;
        if group != HOST_UPLINK_GROUP {
            kernel.set_group(index, HOST_UPLINK_GROUP).await?;
        }
        kernel.add_address(index, host_end, uplink_bits(Family::V4)).await?;
        namespace.enter(|| ensure_far_end(network_end))?;
        kernel.set_up(index).await?;
        route_ingress(kernel, ingress, network_end, index).await
    })?;
    // So that connections to 127.0.0.1 may leave by the uplink.
    ensure_setting(&format!("ipv4/conf/{name}/route_localnet"), "1")?;
    ensure_setting("ipv4/ip_forward", "1")?;
    report.added += nft::ensure_forwarded(Family::V4, &accept_rules(&[name, prefix.mesh_device()]))?;
    Ok(())
}

/// Leads IPv6 over the uplink, which is there. Runs in the host's namespace.
pub(crate) fn ensure_uplink_ipv6(prefix: Prefix, ingress: &Network, namespace: &Netns, report: &mut Report) -> Result<(), Error> {
    let name = prefix.uplink();
    let (host_end, network_end) = prefix.uplink_addresses(Family::V6);
    if !has_ipv6() {
        return Err(Error::NoIpv6);
    }
    Kernel::with_connection(async |kernel| {
        let index = kernel.links().await?.get(&name).map(|link| link.index).ok_or_else(|| Error::NoNetwork(name.clone()))?;
        kernel.add_address(index, host_end, uplink_bits(Family::V6)).await?;
        namespace.enter(|| ensure_far_end(network_end))?;
        route_ingress(kernel, ingress, network_end, index).await?;
        add_loopback_route(kernel, index).await
    })?;
    ensure_ipv6_forwarding()?;
    report.added += nft::ensure_forwarded(Family::V6, &accept_rules(&[name, prefix.mesh_device()]))?;
    Ok(())
}

/// Lets answers to connections from ::1, which left by this device, in again.
async fn add_loopback_route(kernel: &Kernel, device: u32) -> Result<(), Error> {
    let own = rtnetlink::RouteMessageBuilder::<Ipv6Addr>::new()
        .destination_prefix(Ipv6Addr::LOCALHOST, 128)
        .output_interface(device)
        .table_id(LOCAL)
        .kind(RouteType::Local)
        // Of two with the same one the later would take the place of the other.
        .priority(device)
        .build();
    kernel.handle.route().add(own).replace().execute().await.map_err(Error::netlink("route ::1"))
}

/// Leads to tasks on other nodes by the host's entry, if there is one. The rules that guard it are to be there already. Runs in the
/// host's namespace.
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
        ensure_setting(&format!("ipv4/conf/{name}/route_localnet"), "1")?;
        // The kernel gives none to devices whose packets are too small for IPv6.
        let ipv6 = format!("ipv6/conf/{name}");
        if Path::new("/proc/sys/net").join(&ipv6).exists() {
            ensure_setting(&format!("{ipv6}/disable_ipv6"), if families.contains(&Family::V6) { "0" } else { "1" })?;
            // No router is behind it, whoever says to be one.
            ensure_setting(&format!("{ipv6}/accept_ra"), "0")?;
        }
        if !link.up {
            kernel.set_up(link.index).await?;
            report.added += 1;
        }
        for family in families {
            // Whom the host stands for is known by the same address as on the uplink.
            kernel.add_address(link.index, prefix.uplink_addresses(*family).0, family.bits()).await?;
            if *family == Family::V6 {
                add_loopback_route(kernel, link.index).await?;
            }
        }
        let entries = desired_entries::in_host(desired, ingress, families, link.index);
        let families: Vec<_> = families.iter().copied().collect();
        ensure_entries(kernel, Devices::only(link.index), &families, &entries, report).await
    })
}

/// The rules of iptables that let these devices' packets pass.
fn accept_rules(devices: &[String]) -> Vec<[&str; 4]> {
    devices.iter().flat_map(|device| ["-i", "-o"].map(|direction| [direction, device.as_str(), "-j", "ACCEPT"])).collect()
}

/// Lets the host pass on packets of IPv6. The kernel stops listening to routers then, which may be how the host knows its own
/// way out: devices that did listen go on.
fn ensure_ipv6_forwarding() -> Result<(), Error> {
    const ALL: &str = "/proc/sys/net/ipv6/conf";
    let failed = |source| Error::Setting { path: ALL.into(), source };
    let read = |device: &str, name: &str| fs::read_to_string(format!("{ALL}/{device}/{name}")).map(|text| text.trim().to_owned());
    if read("all", "forwarding").map_err(failed)? == "1" {
        return Ok(());
    }
    for device in fs::read_dir(ALL).map_err(failed)? {
        let device = device.map_err(failed)?.file_name();
        // One that is gone meanwhile has no setting any more.
        if let Some(device) = device.to_str().filter(|device| read(device, "accept_ra").is_ok_and(|value| value == "1")) {
            ensure_setting(&format!("ipv6/conf/{device}/accept_ra"), "2")?;
        }
    }
    ensure_setting("ipv6/conf/all/forwarding", "1").map(drop)
}

/// Leads to the ingress network's subnets that are of the same kind as `hop`.
async fn route_ingress(kernel: &Kernel, ingress: &Network, hop: IpAddr, device: u32) -> Result<(), Error> {
    for subnet in ingress.subnets(Family::of(hop)) {
        let to_subnet = route(Key::Route(MAIN, subnet.range.network(), subnet.range.prefix_len()), Value::Via(hop, device));
        kernel.handle.route().add(to_subnet).replace().execute().await.map_err(Error::netlink("route the ingress network"))?;
    }
    Ok(())
}

fn ensure_far_end(address: IpAddr) -> Result<(), Error> {
    Kernel::with_connection(async |kernel| {
        let links = kernel.links().await?;
        let (index, group) = links.get(UPLINK).map(|link| (link.index, link.group)).ok_or_else(|| Error::NoNetwork(UPLINK.into()))?;
        if group != UPLINK_GROUP {
            kernel.set_group(index, UPLINK_GROUP).await?;
        }
        kernel.add_address(index, address, uplink_bits(Family::of(address))).await?;
        kernel.set_up(index).await
    })
}

/// Takes the uplink, the entry and their rules away, each whatever became of the others, since an earlier agent may have been killed
/// anywhere in between. Runs in the host's namespace.
///
/// # Errors
/// What could not be done.
pub(crate) fn remove_uplink(prefix: Prefix) -> Result<(), Vec<Error>> {
    let names = [prefix.uplink(), prefix.mesh_device()];
    // The devices first: they are not to be open without the rules that guard them.
    let delete = |name| Kernel::with_connection(async |kernel| kernel.delete_link_named(name).await);
    let mut results: Vec<_> = names.iter().map(|name| delete(name)).collect();
    let families = [Some(Family::V4), has_ipv6().then_some(Family::V6)];
    for family in families.into_iter().flatten() {
        results.push(nft::delete(family, &prefix.to_string()));
        results.extend(accept_rules(&names).iter().map(|rule| nft::remove_forwarded(family, rule)));
    }
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}
