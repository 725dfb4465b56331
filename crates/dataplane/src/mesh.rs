//! The host's side of the routing mesh: the uplink to the ingress network on this node, the entry to it on others, reserved ports.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};
use std::fs;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::OwnedFd;
use std::path::Path;

use netlink_packet_route::route::RouteType;

use crate::dataplane::Report;
use crate::desired::{Desired, Family, Mesh, Network, Protocol};
use crate::desired_entries;
use crate::error::Error;
use crate::kernel::{End, Kernel, ensure_setting, has_ipv6};
use crate::names::{HOST_UPLINK_GROUP, Prefix, UPLINK, UPLINK_GROUP, uplink_bits};
use crate::netns::Netns;
use crate::nft;
use crate::port_reservation::{Holder, hold, holder, unspecified};
use crate::routes::{Devices, Key, MAIN, Value, ensure_entries, route};

/// The published ports of this host that are held, each by a socket that keeps others from taking it. SCTP ports are not
/// guarded: few kernels have it, and hosts hardly use it.
#[derive(Debug, Default)]
pub(crate) struct Ports(BTreeMap<(Family, Protocol, u16), Option<OwnedFd>>);

/// The published ports that could be had on the host's addresses of one kind.
#[derive(Debug, Default)]
pub(crate) struct Opened {
    pub(crate) ports: BTreeSet<(Protocol, u16)>,
    /// Those of them that somebody else has on loopback addresses.
    pub(crate) not_on_loopback: BTreeSet<(Protocol, u16)>,
}

impl Ports {
    /// Holds exactly the ports that are published, on the host's addresses of one kind, and returns those that could be had.
    /// Runs in the host's namespace, one of whose addresses is `uplink`. A port somebody else has is named in the report; the
    /// others work.
    pub(crate) fn ensure(&mut self, family: Family, uplink: IpAddr, mesh: &Mesh, report: &mut Report) -> Opened {
        let mut opened = Opened::default();
        self.0.retain(|(of, protocol, port), _| *of != family || mesh.ports.contains_key(&(*protocol, *port)));
        for &(protocol, port) in mesh.ports.keys() {
            let other = match self.0.entry((family, protocol, port)) {
                Entry::Occupied(_) => None,
                Entry::Vacant(free) => match hold(protocol, unspecified(family), port) {
                    Ok(held) => {
                        free.insert(held);
                        None
                    }
                    Err(error) => Some((holder(protocol, uplink, port), error)),
                },
            };
            let how = if family == Family::V6 { " over IPv6" } else { "" };
            match other {
                // What connections have is held as soon as that can be.
                None | Some((Holder::Connections, _)) => {}
                Some((Holder::Loopback, error)) => {
                    report.limits.push(format!("published port {port}/{protocol} is not open on loopback addresses{how}: {error}"));
                    opened.not_on_loopback.insert((protocol, port));
                }
                // Without rules for it nothing comes in there.
                Some((Holder::Listener, error)) => {
                    report.limits.push(format!("published port {port}/{protocol} cannot be opened{how}: {error}"));
                    continue;
                }
            }
            opened.ports.insert((protocol, port));
        }
        opened
    }

    /// Gives the ports on addresses of one kind back.
    pub(crate) fn close(&mut self, family: Family) {
        self.0.retain(|(of, ..), _| *of != family);
    }

    /// Gives all ports back.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

/// The kernel's table of its own addresses.
const LOCAL: u32 = 255;

/// Links the ingress network's namespace with the host. Runs in the host's namespace.
pub(crate) fn ensure_uplink(prefix: Prefix, ingress: &Network, namespace: &Netns, report: &mut Report) -> Result<(), Error> {
    let name = prefix.uplink();
    let (here, there) = prefix.uplink_addresses(Family::V4);
    Kernel::within(async |kernel| {
        let mut links = kernel.links().await?;
        // Two agents would lead the same addresses two ways. Of two that come at once, one stays.
        let other =
            links.keys().find(|link| Prefix::is_uplink(link) && **link < name || !links.contains_key(&name) && Prefix::is_uplink(link));
        if let Some(other) = other {
            return Err(Error::MeshTaken(other.clone()));
        }
        if !links.contains_key(&name) {
            let (near, far) = (End { name: &name, mac: None }, End { name: UPLINK, mac: None });
            kernel.add_pair(near, far, namespace.fd(), ingress.mtu).await?;
            report.added += 1;
            links = kernel.links().await?;
        }
        let (index, group) = links.get(&name).map(|link| (link.index, link.group)).ok_or_else(|| Error::NoNetwork(name.clone()))?;
        if group != HOST_UPLINK_GROUP {
            kernel.set_group(index, HOST_UPLINK_GROUP).await?;
        }
        kernel.add_address(index, here, uplink_bits(Family::V4)).await?;
        namespace.enter(|| ensure_far_end(there))?;
        kernel.set_up(index).await?;
        route_ingress(kernel, ingress, there, index).await
    })?;
    // So that connections to 127.0.0.1 may leave by the uplink.
    ensure_setting(&format!("ipv4/conf/{name}/route_localnet"), "1")?;
    ensure_setting("ipv4/ip_forward", "1")?;
    report.added += nft::ensure_forwarded(Family::V4, &accepted(&[name, prefix.entry()]))?;
    Ok(())
}

/// Leads IPv6 over the uplink, which is there. Runs in the host's namespace.
pub(crate) fn ensure_uplink_ipv6(prefix: Prefix, ingress: &Network, namespace: &Netns, report: &mut Report) -> Result<(), Error> {
    let name = prefix.uplink();
    let (here, there) = prefix.uplink_addresses(Family::V6);
    if !has_ipv6() {
        return Err(Error::NoIpv6);
    }
    Kernel::within(async |kernel| {
        let index = kernel.links().await?.get(&name).map(|link| link.index).ok_or_else(|| Error::NoNetwork(name.clone()))?;
        kernel.add_address(index, here, uplink_bits(Family::V6)).await?;
        namespace.enter(|| ensure_far_end(there))?;
        route_ingress(kernel, ingress, there, index).await?;
        take_loopback(kernel, index).await
    })?;
    ensure_ipv6_forwarding()?;
    report.added += nft::ensure_forwarded(Family::V6, &accepted(&[name, prefix.entry()]))?;
    Ok(())
}

/// Lets answers to connections from ::1, which left by this device, in again.
async fn take_loopback(kernel: &Kernel, device: u32) -> Result<(), Error> {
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
pub(crate) fn ensure_entry(
    prefix: Prefix,
    desired: &Desired,
    ingress: &Network,
    families: &BTreeSet<Family>,
    report: &mut Report,
) -> Result<(), Error> {
    let name = prefix.entry();
    Kernel::within(async |kernel| {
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
                take_loopback(kernel, link.index).await?;
            }
        }
        let wanted = desired_entries::in_host(desired, ingress, families, link.index);
        let families: Vec<_> = families.iter().copied().collect();
        ensure_entries(kernel, Devices::only(link.index), &families, &wanted, report).await
    })
}

/// The rules of iptables that let these devices' packets pass.
fn accepted(devices: &[String]) -> Vec<[&str; 4]> {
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
    Kernel::within(async |kernel| {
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
    let names = [prefix.uplink(), prefix.entry()];
    // The devices first: they are not to be open without the rules that guard them.
    let delete = |name| Kernel::within(async |kernel| kernel.delete_link_named(name).await);
    let mut results: Vec<_> = names.iter().map(|name| delete(name)).collect();
    let families = [Some(Family::V4), has_ipv6().then_some(Family::V6)];
    for family in families.into_iter().flatten() {
        results.push(nft::delete(family, &prefix.to_string()));
        results.extend(accepted(&names).iter().map(|rule| nft::remove_forwarded(family, rule)));
    }
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}
