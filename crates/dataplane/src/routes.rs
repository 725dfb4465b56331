//! Addresses, neighbours, forwarding entries, rules and routes of a network's namespace: what is wanted,
//! what is there, and the difference.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use futures_util::TryStreamExt as _;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::{AddressAttribute, AddressMessage};
use netlink_packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType};
use nix::libc;
use rtnetlink::{AddressMessageBuilder, IpVersion, RouteMessageBuilder};

use crate::desired::Family;
use crate::error::Error;
use crate::fwmark_rules::MarkRule;
use crate::kernel::{Kernel, Link, ignore};
use crate::names::{UPLINK, VXLAN, task_of};
use crate::report::Report;

/// The kernel's main routing table.
pub(crate) const MAIN: u32 = 254;

/// What an entry is about. The order is the one in which they are made: a route needs its neighbour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    /// An address of the loopback device.
    Address(IpAddr),
    /// The router's address on the task's link of this index. With IPv6 a device is asked for its own addresses only.
    Router(u32, IpAddr),
    /// A neighbour on the VXLAN device.
    Neighbour(IpAddr),
    /// A forwarding entry of the VXLAN device.
    Forwarding([u8; 6]),
    /// A rule for marked packets.
    Rule(MarkRule),
    /// A route: table, destination, leading bits.
    Route(u32, IpAddr, u8),
}

/// What an entry says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Value {
    /// That it is there.
    Present,
    /// The MAC of a neighbour.
    Mac([u8; 6]),
    /// The node that has a MAC, and the VXLAN network id that it has it in, if that is not the device's own.
    Vtep(IpAddr, Option<u32>),
    /// No way leads there.
    Unreachable,
    /// Straight out of the device of this index.
    Link(u32),
    /// By this hop, out of the device of this index.
    Via(IpAddr, u32),
}

/// Entries by what they are about.
pub(crate) type Entries = BTreeMap<Key, Value>;

/// Makes the entries of these devices and kinds of addresses what is wanted and counts what had to change.
pub(crate) async fn ensure_entries(
    kernel: &Kernel,
    devices: Devices,
    families: &[Family],
    desired: &Entries,
    report: &mut Report,
) -> Result<(), Error> {
    let actual = observe_entries(kernel, devices, families).await?;
    // Routes go before what they use, and a moved task's route is replaced below, not taken away.
    for (key, value) in actual.iter().rev().filter(|(key, _)| !desired.contains_key(key)) {
        remove(kernel, devices, *key, *value).await?;
        report.removed += 1;
    }
    for (key, value) in desired {
        let before = actual.get(key);
        if before != Some(value) {
            // Of ways of different kinds to one place IPv6 keeps both.
            if let (Key::Route(_, IpAddr::V6(_), _), Some(before)) = (key, before) {
                remove(kernel, devices, *key, *before).await?;
            }
            add(kernel, devices, *key, *value).await?;
            report.added += 1;
        }
    }
    Ok(())
}

/// The devices of a namespace whose entries are kept, by index.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Devices {
    vxlan: u32,
    /// Where everything is ours: the loopback device and the uplink, if there is one.
    own: Option<(u32, Option<u32>)>,
}

impl Devices {
    /// Those of a network's namespace, where everything is ours.
    pub(crate) fn of_network(links: &BTreeMap<String, Link>) -> Self {
        let index = |name: &str| links.get(name).map(|link| link.index);
        Self { vxlan: index(VXLAN).unwrap_or_default(), own: Some((index("lo").unwrap_or_default(), index(UPLINK))) }
    }

    /// One VXLAN device among others' things.
    pub(crate) fn only(vxlan: u32) -> Self {
        Self { vxlan, own: None }
    }

    /// Whether a route is one that is kept.
    fn manages_route(&self, (key, value): &(Key, Value)) -> bool {
        self.own.is_some()
            || matches!((key, value), (Key::Route(MAIN, ..), Value::Link(device) | Value::Via(_, device)) if *device == self.vxlan)
    }
}

/// The tasks that are plugged in, with their device.
pub(crate) fn task_links(links: &BTreeMap<String, Link>) -> impl Iterator<Item = (Ipv4Addr, &Link)> {
    links.iter().filter_map(|(name, link)| Some((task_of(name)?, link)))
}

/// What there is of these devices, of the kinds that are kept here. Forwarding entries are of no kind of address.
pub(crate) async fn observe_entries(kernel: &Kernel, devices: Devices, families: &[Family]) -> Result<Entries, Error> {
    let mut entries = Entries::new();
    if let Some((loopback, uplink)) = devices.own {
        let mut addresses = kernel.handle.address().get().execute();
        while let Some(message) = addresses.try_next().await.map_err(Error::netlink("list addresses"))? {
            entries.extend(read_address(&message, loopback, uplink).map(|key| (key, Value::Present)));
        }
    }
    let mut neighbour_families = vec![AddressFamily::Bridge];
    for family in families {
        let (neighbours, version) = match family {
            Family::V4 => (AddressFamily::Inet, IpVersion::V4),
            Family::V6 => (AddressFamily::Inet6, IpVersion::V6),
        };
        neighbour_families.push(neighbours);
        if devices.own.is_some() {
            let mut rules = kernel.handle.rule().get(version).execute();
            while let Some(message) = rules.try_next().await.map_err(Error::netlink("list rules"))? {
                entries.extend(MarkRule::read(*family, &message).map(|rule| (Key::Rule(rule), Value::Present)));
            }
        }
        let everything = match family {
            Family::V4 => RouteMessageBuilder::<Ipv4Addr>::new().table_id(0).build(),
            Family::V6 => RouteMessageBuilder::<Ipv6Addr>::new().table_id(0).build(),
        };
        let mut routes = kernel.handle.route().get(everything).execute();
        while let Some(message) = routes.try_next().await.map_err(Error::netlink("list routes"))? {
            entries.extend(read_route(*family, &message).filter(|route| devices.manages_route(route)));
        }
    }
    for family in neighbour_families {
        let mut found = kernel.handle.neighbours().get().set_address_family(family).execute();
        while let Some(message) = found.try_next().await.map_err(Error::netlink("list neighbours"))? {
            if message.header.ifindex == devices.vxlan {
                entries.extend(read_neighbour(&message));
            }
        }
    }
    Ok(entries)
}

/// An address of the loopback device, or the router's on a task's link. Those of the uplink are no entries.
fn read_address(message: &AddressMessage, loopback: u32, uplink: Option<u32>) -> Option<Key> {
    let index = message.header.index;
    // With IPv6 the kernel names an address once unless there is one of the other end.
    let address = message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Local(address) => Some(*address),
        AddressAttribute::Address(address @ IpAddr::V6(_)) => Some(*address),
        _ => None,
    })?;
    if index == loopback {
        return (!address.is_loopback()).then_some(Key::Address(address));
    }
    // Those of the link alone are the kernel's own.
    let is_ours = matches!(address, IpAddr::V6(v6) if !v6.is_unicast_link_local());
    (is_ours && uplink != Some(index)).then_some(Key::Router(index, address))
}

fn read_neighbour(message: &NeighbourMessage) -> Option<(Key, Value)> {
    let (mut mac, mut destination, mut vni) = (None, None, None);
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = <[u8; 6]>::try_from(bytes.as_slice()).ok(),
            NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) => destination = Some(IpAddr::from(*address)),
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(address)) => destination = Some(IpAddr::from(*address)),
            NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
                let v4 = <[u8; 4]>::try_from(bytes.as_slice()).map(IpAddr::from);
                destination = v4.or_else(|_| <[u8; 16]>::try_from(bytes.as_slice()).map(IpAddr::from)).ok();
            }
            NeighbourAttribute::Vni(other) => vni = Some(*other),
            _ => {}
        }
    }
    if message.header.family == AddressFamily::Bridge {
        return Some((Key::Forwarding(mac?), Value::Vtep(destination?, vni)));
    }
    // What the kernel learned by asking is no entry of ours, and goes by itself.
    let permanent = message.header.state == NeighbourState::Permanent;
    permanent.then_some((Key::Neighbour(destination?), Value::Mac(mac?)))
}

fn read_route(family: Family, message: &RouteMessage) -> Option<(Key, Value)> {
    let is_of_family = message.header.address_family == if family == Family::V4 { AddressFamily::Inet } else { AddressFamily::Inet6 };
    if message.header.protocol == RouteProtocol::Kernel || !is_of_family {
        return None;
    }
    let read = |address: &RouteAddress| match address {
        RouteAddress::Inet(address) => Some(IpAddr::from(*address)),
        RouteAddress::Inet6(address) => Some(IpAddr::from(*address)),
        _ => None,
    };
    let mut table = u32::from(message.header.table);
    let (mut destination, mut device, mut gateway) = (unspecified(family), 0, None);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Table(id) => table = *id,
            RouteAttribute::Destination(address) => destination = read(address)?,
            RouteAttribute::Oif(index) => device = *index,
            RouteAttribute::Gateway(address) => gateway = Some(read(address)?),
            _ => {}
        }
    }
    let value = match (message.header.kind, gateway) {
        (RouteType::Unreachable, _) => Value::Unreachable,
        (_, Some(gateway)) => Value::Via(gateway, device),
        (_, None) => Value::Link(device),
    };
    Some((Key::Route(table, destination, message.header.destination_prefix_length), value))
}

/// The address of no place, as default routes have it.
pub(crate) fn unspecified(family: Family) -> IpAddr {
    match family {
        Family::V4 => Ipv4Addr::UNSPECIFIED.into(),
        Family::V6 => Ipv6Addr::UNSPECIFIED.into(),
    }
}

async fn add(kernel: &Kernel, Devices { vxlan, own }: Devices, key: Key, value: Value) -> Result<(), Error> {
    let loopback = own.map_or(0, |(loopback, _)| loopback);
    let what = Error::netlink(format!("add {key:?} {value:?}"));
    let handle = &kernel.handle;
    match (key, value) {
        (Key::Address(address), _) => kernel.add_address(loopback, address, Family::of(address).bits()).await?,
        (Key::Router(link, address), _) => kernel.add_address(link, address, Family::of(address).bits()).await?,
        (Key::Neighbour(hop), Value::Mac(mac)) => {
            let request = handle.neighbours().add(vxlan, hop).link_layer_address(&mac);
            request.replace().execute().await.map_err(what)?;
        }
        (Key::Forwarding(mac), Value::Vtep(vtep, vni)) => {
            let request = handle.neighbours().add_bridge(vxlan, &mac).flags(NeighbourFlags::Own);
            let mut request = request.destination(vtep).replace();
            request.message_mut().attributes.extend(vni.map(NeighbourAttribute::Vni));
            request.execute().await.map_err(what)?;
        }
        (Key::Rule(rule), _) => {
            let mut request = handle.rule().add();
            *request.message_mut() = rule.message();
            ignore(request.execute().await, libc::EEXIST).map_err(what)?;
        }
        (key @ Key::Route(..), value) => {
            handle.route().add(route(key, value)).replace().execute().await.map_err(what)?;
        }
        (Key::Neighbour(_) | Key::Forwarding(_), _) => unreachable!("{key:?} never says {value:?}"),
    }
    Ok(())
}

async fn remove(kernel: &Kernel, Devices { vxlan, own }: Devices, key: Key, value: Value) -> Result<(), Error> {
    let loopback = own.map_or(0, |(loopback, _)| loopback);
    let handle = &kernel.handle;
    let result = match (key, value) {
        (Key::Address(address), _) => handle.address().del(address_message(loopback, address)).execute().await,
        (Key::Router(link, address), _) => handle.address().del(address_message(link, address)).execute().await,
        (Key::Neighbour(hop), _) => {
            let mut request = handle.neighbours().add(vxlan, hop);
            handle.neighbours().del(request.message_mut().clone()).execute().await
        }
        (Key::Forwarding(mac), _) => {
            let mut request = handle.neighbours().add_bridge(vxlan, &mac).flags(NeighbourFlags::Own);
            handle.neighbours().del(request.message_mut().clone()).execute().await
        }
        (Key::Rule(rule), _) => handle.rule().del(rule.message()).execute().await,
        (key @ Key::Route(..), value) => {
            let mut message = route(key, value);
            match_any(&mut message);
            handle.route().del(message).execute().await
        }
    };
    // What vanished between looking and removing is as wanted.
    let result = ignore(ignore(result, libc::ENOENT), libc::ESRCH);
    ignore(result, libc::EADDRNOTAVAIL).map_err(Error::netlink(format!("remove {key:?}")))
}

fn address_message(index: u32, address: IpAddr) -> AddressMessage {
    match address {
        IpAddr::V4(address) => AddressMessageBuilder::<Ipv4Addr>::new().index(index).address(address, 32).build(),
        IpAddr::V6(address) => AddressMessageBuilder::<Ipv6Addr>::new().index(index).address(address, 128).build(),
    }
}

/// Makes the message match the route whoever made it, of whatever kind and reach.
pub(crate) fn match_any(message: &mut RouteMessage) {
    message.header.kind = RouteType::Unspec;
    message.header.protocol = RouteProtocol::Unspec;
    message.header.scope = RouteScope::NoWhere;
}

/// The message of a route. Keys of other kinds have none.
pub(crate) fn route(key: Key, value: Value) -> RouteMessage {
    let Key::Route(table, destination, bits) = key else { unreachable!("{key:?} is no route") };
    let builder = RouteMessageBuilder::<IpAddr>::new().table_id(table);
    let builder = builder.destination_prefix(destination, bits).expect("no address has more bits");
    match value {
        // The hops of IPv6 are neighbours by themselves.
        Value::Via(hop @ IpAddr::V6(_), device) => builder.gateway(hop).expect("of the same kind").output_interface(device).build(),
        Value::Via(hop, device) => builder.gateway(hop).expect("of the same kind").output_interface(device).onlink().build(),
        Value::Link(device) => builder.output_interface(device).scope(RouteScope::Link).build(),
        _ => builder.kind(RouteType::Unreachable).build(),
    }
}
