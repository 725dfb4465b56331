//! Observes and reconciles the *entries* of a namespace: addresses, neighbours, FDB entries, policy
//! rules and routes.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::AddressMessage;
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use nix::libc;
use rtnetlink::{AddressMessageBuilder, Handle, NeighbourMessageBuilder, RouteMessageBuilder};

use crate::desired::Family;
use crate::devices::entry_text::{DeviceContext, describe_entry};
use crate::devices::fwmark_rules::MarkRule;
use crate::devices::kernel::{Kernel, Link, address_family, ignore, local_address};
use crate::error::Error;
use crate::names::{UPLINK, VXLAN, task_of};
use crate::report::Report;

/// The kernel's main routing table.
pub(crate) const MAIN: u32 = 254;

/// Identifies an entry. Entries are added in variant order, because a route needs its neighbour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    /// An address of the loopback device.
    Address(IpAddr),
    /// The router's IPv6 address on the task link with this index. A device answers neighbour
    /// discovery only for its own addresses.
    Router(u32, IpAddr),
    /// A neighbour on the VXLAN device.
    Neighbour(IpAddr),
    /// An FDB entry of the VXLAN device.
    Forwarding([u8; 6]),
    Rule(MarkRule),
    /// Table, destination and prefix length.
    Route(u32, IpAddr, u8),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Value {
    Present,
    Mac([u8; 6]),
    /// The remote VTEP, and the VNI if it differs from the device's.
    Vtep(IpAddr, Option<u32>),
    Unreachable,
    /// A connected route on the device with this index.
    Link(u32),
    /// Next hop and device index.
    Via(IpAddr, u32),
}

pub(crate) type Entries = BTreeMap<Key, Value>;

/// Reconciles the entries of these devices and address families, and records the changes.
pub(crate) async fn ensure_entries(
    kernel: &Kernel,
    devices: Devices,
    context: DeviceContext<'_>,
    families: &[Family],
    desired: &Entries,
    report: &mut Report,
) -> Result<(), Error> {
    let actual = observe_entries(kernel, devices, families).await?;

    // Reverse order removes routes before their neighbours. The route of a moved task is replaced
    // below, without a gap.
    for (key, value) in actual.iter().rev().filter(|(key, _)| !desired.contains_key(key)) {
        remove(kernel, devices, *key, *value).await?;
        report.record_removal(describe_entry(context, *key, *value));
    }

    for (key, value) in desired {
        let before = actual.get(key);
        if before == Some(value) {
            continue;
        }

        // IPv6 does not replace a route of another type; it would keep both.
        if let (Key::Route(_, IpAddr::V6(_), _), Some(before)) = (key, before) {
            remove(kernel, devices, *key, *before).await?;
        }
        add(kernel, devices, *key, *value).await?;

        let entry = describe_entry(context, *key, *value);
        if before.is_some() {
            report.record_replacement(entry)
        } else {
            report.record_addition(entry)
        }
    }
    Ok(())
}

/// The indexes of the devices whose entries are managed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Devices {
    vxlan: u32,
    /// The loopback device and the optional uplink. Set only if the whole namespace is managed.
    own: Option<(u32, Option<u32>)>,
}

impl Devices {
    /// Manages a network's whole namespace.
    pub(crate) fn of_network(links: &BTreeMap<String, Link>) -> Self {
        let index = |name: &str| links.get(name).map(|link| link.index);
        Self {
            vxlan: index(VXLAN).unwrap_or_default(),
            own: Some((index("lo").unwrap_or_default(), index(UPLINK))),
        }
    }

    /// Manages one VXLAN device in a shared namespace, without the main table.
    pub(crate) fn only(vxlan: u32) -> Self {
        Self { vxlan, own: None }
    }

    fn manages_route(&self, key: &Key, value: &Value) -> bool {
        if self.own.is_some() {
            return true;
        }

        match (key, value) {
            (Key::Route(table, ..), Value::Via(_, device)) => {
                *device == self.vxlan && *table != MAIN
            }
            _ => false,
        }
    }
}

pub(crate) fn task_links(
    links: &BTreeMap<String, Link>,
) -> impl Iterator<Item = (Ipv4Addr, &Link)> {
    links.iter().filter_map(|(name, link)| Some((task_of(name)?, link)))
}

/// Reads the managed entries. FDB entries are read regardless of `families`.
pub(crate) async fn observe_entries(
    kernel: &Kernel,
    devices: Devices,
    families: &[Family],
) -> Result<Entries, Error> {
    let mut entries = Entries::new();
    if let Some((loopback, uplink)) = devices.own {
        for message in kernel.dump_addresses().await? {
            if let Some(key) = read_address(&message, loopback, uplink) {
                entries.insert(key, Value::Present);
            }
        }
    }

    let mut neighbour_families = vec![AddressFamily::Bridge];
    for family in families {
        neighbour_families.push(address_family(*family));

        if devices.own.is_some() {
            for message in kernel.dump_rules(*family).await? {
                if let Some(rule) = MarkRule::read(*family, &message) {
                    entries.insert(Key::Rule(rule), Value::Present);
                }
            }
        }

        for message in list_routes(kernel, *family).await? {
            if message.header.protocol != RouteProtocol::Kernel
                && let Some((key, value)) = read_route(*family, &message)
                && devices.manages_route(&key, &value)
            {
                entries.insert(key, value);
            }
        }
    }

    for family in neighbour_families {
        let request = |handle: Handle| handle.neighbour().dump().match_family(family).execute();
        for message in kernel.dump("list neighbours", request).await? {
            if message.header.ifindex == devices.vxlan {
                entries.extend(read_neighbour(&message));
            }
        }
    }

    Ok(entries)
}

/// Lists the routes of all tables.
async fn list_routes(kernel: &Kernel, family: Family) -> Result<Vec<RouteMessage>, Error> {
    let family = address_family(family);
    kernel.dump("list routes", |handle| handle.route().dump().match_family(family).execute()).await
}

pub(crate) struct MainRoute {
    pub(crate) destination: IpNet,
    pub(crate) value: Value,
}

pub(crate) async fn observe_main_routes(kernel: &Kernel) -> Result<Vec<MainRoute>, Error> {
    let mut routes = Vec::new();
    for family in [Family::V4, Family::V6] {
        for message in list_routes(kernel, family).await? {
            if let Some((Key::Route(MAIN, address, bits), value)) = read_route(family, &message)
                && let Ok(destination) = IpNet::new(address, bits)
            {
                routes.push(MainRoute { destination, value });
            }
        }
    }
    Ok(routes)
}

/// Parses an address of the loopback device or of a task link. Ignores the uplink's addresses.
fn read_address(message: &AddressMessage, loopback: u32, uplink: Option<u32>) -> Option<Key> {
    let index = message.header.index;
    let address = local_address(message)?;
    if index == loopback {
        return (!address.is_loopback()).then_some(Key::Address(address));
    }

    // The kernel manages link-local addresses.
    let is_ours = matches!(address, IpAddr::V6(v6) if !v6.is_unicast_link_local());
    (is_ours && uplink != Some(index)).then_some(Key::Router(index, address))
}

fn read_neighbour(message: &NeighbourMessage) -> Option<(Key, Value)> {
    let mut mac = None;
    let mut destination = None;
    let mut vni = None;
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::LinkLayerAddress(bytes) => {
                mac = <[u8; 6]>::try_from(bytes.as_slice()).ok()
            }
            NeighbourAttribute::Destination(NeighbourAddress::Inet(address)) => {
                destination = Some(IpAddr::from(*address))
            }
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(address)) => {
                destination = Some(IpAddr::from(*address))
            }
            NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
                let v4 = <[u8; 4]>::try_from(bytes.as_slice()).map(IpAddr::from);
                destination =
                    v4.or_else(|_| <[u8; 16]>::try_from(bytes.as_slice()).map(IpAddr::from)).ok();
            }
            NeighbourAttribute::Vni(other) => vni = Some(*other),
            _ => {}
        }
    }

    if message.header.family == AddressFamily::Bridge {
        return Some((Key::Forwarding(mac?), Value::Vtep(destination?, vni)));
    }

    // Dynamic entries belong to the kernel and expire.
    if message.header.state != NeighbourState::Permanent {
        return None;
    }
    Some((Key::Neighbour(destination?), Value::Mac(mac?)))
}

fn read_route(family: Family, message: &RouteMessage) -> Option<(Key, Value)> {
    if message.header.address_family != address_family(family) {
        return None;
    }

    let read = |address: &RouteAddress| match address {
        RouteAddress::Inet(address) => Some(IpAddr::from(*address)),
        RouteAddress::Inet6(address) => Some(IpAddr::from(*address)),
        _ => None,
    };
    let mut table = u32::from(message.header.table);
    let mut destination = unspecified(family);
    let mut device = 0;
    let mut gateway = None;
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
        (RouteType::Unreachable | RouteType::BlackHole | RouteType::Prohibit, _) => {
            Value::Unreachable
        }
        (_, Some(gateway)) => Value::Via(gateway, device),
        (_, None) => Value::Link(device),
    };
    Some((Key::Route(table, destination, message.header.destination_prefix_length), value))
}

pub(crate) fn unspecified(family: Family) -> IpAddr {
    match family {
        Family::V4 => Ipv4Addr::UNSPECIFIED.into(),
        Family::V6 => Ipv6Addr::UNSPECIFIED.into(),
    }
}

async fn add(
    kernel: &Kernel,
    Devices { vxlan, own }: Devices,
    key: Key,
    value: Value,
) -> Result<(), Error> {
    let loopback = own.map_or(0, |(loopback, _)| loopback);
    let what = Error::netlink(format!("add {key:?} {value:?}"));
    let handle = &kernel.handle;

    match (key, value) {
        (Key::Address(address), _) => {
            kernel.add_address(loopback, address, Family::of(address).bits()).await?
        }
        (Key::Router(link, address), _) => {
            kernel.add_address(link, address, Family::of(address).bits()).await?
        }
        (Key::Neighbour(hop), Value::Mac(mac)) => {
            let message = neighbour_message(vxlan, hop, &mac);
            handle.neighbour().replace(message).execute().await.map_err(what)?;
        }
        (Key::Forwarding(mac), Value::Vtep(vtep, vni)) => {
            let mut message = forwarding_entry(vxlan, mac).destination(vtep).build();
            message.attributes.extend(vni.map(NeighbourAttribute::Vni));
            handle.neighbour().replace(message).execute().await.map_err(what)?;
        }
        (Key::Rule(rule), _) => {
            ignore(handle.rule().add(rule.message()).execute().await, libc::EEXIST)
                .map_err(what)?;
        }
        (key @ Key::Route(..), value) => {
            handle.route().replace(route(key, value)).execute().await.map_err(what)?;
        }
        (Key::Neighbour(_) | Key::Forwarding(_), _) => {
            unreachable!("{key:?} cannot have the value {value:?}")
        }
    }
    Ok(())
}

async fn remove(
    kernel: &Kernel,
    Devices { vxlan, own }: Devices,
    key: Key,
    value: Value,
) -> Result<(), Error> {
    let loopback = own.map_or(0, |(loopback, _)| loopback);
    let handle = &kernel.handle;

    let result = match (key, value) {
        (Key::Address(address), _) => {
            handle.address().del(address_message(loopback, address)).execute().await
        }
        (Key::Router(link, address), _) => {
            handle.address().del(address_message(link, address)).execute().await
        }
        (Key::Neighbour(hop), _) => handle.neighbour().del_neigh(vxlan, hop).execute().await,
        (Key::Forwarding(mac), _) => {
            handle.neighbour().del(forwarding_entry(vxlan, mac).build()).execute().await
        }
        (Key::Rule(rule), _) => handle.rule().del(rule.message()).execute().await,
        (key @ Key::Route(..), value) => {
            let mut message = route(key, value);
            match_any(&mut message);
            handle.route().del(message).execute().await
        }
    };

    // An entry that has disappeared since it was observed is not an error.
    let result = ignore(ignore(result, libc::ENOENT), libc::ESRCH);
    ignore(result, libc::EADDRNOTAVAIL).map_err(Error::netlink(format!("remove {key:?}")))
}

fn address_message(index: u32, address: IpAddr) -> AddressMessage {
    let bits = Family::of(address).bits();
    AddressMessageBuilder::<IpAddr>::new().ifindex(index).address(address, bits).build()
}

/// Builds the message for a permanent neighbour on the device with this index.
pub(crate) fn neighbour_message(index: u32, address: IpAddr, mac: &[u8]) -> NeighbourMessage {
    NeighbourMessageBuilder::new()
        .ifindex(index)
        .destination(address)
        .link_layer_address(mac)
        .build()
}

fn forwarding_entry(vxlan: u32, mac: [u8; 6]) -> NeighbourMessageBuilder {
    NeighbourMessageBuilder::new()
        .family(AddressFamily::Bridge)
        .ifindex(vxlan)
        .link_layer_address(&mac)
        .flags(NeighbourFlags::Own)
}

/// Lets a delete request match a route of any type, protocol and scope.
pub(crate) fn match_any(message: &mut RouteMessage) {
    message.header.kind = RouteType::Unspec;
    message.header.protocol = RouteProtocol::Unspec;
    message.header.scope = RouteScope::Nowhere;
}

/// Builds the message for a route. Panics if `key` is not a route.
pub(crate) fn route(key: Key, value: Value) -> RouteMessage {
    let Key::Route(table, destination, bits) = key else { unreachable!("{key:?} is not a route") };
    let builder = RouteMessageBuilder::<IpAddr>::new_static()
        .table_id(table)
        .destination_prefix(destination, bits);

    match value {
        // IPv6 next hops are link-local and need no `onlink`.
        Value::Via(hop @ IpAddr::V6(_), device) => {
            builder.gateway(hop).output_interface(device).build()
        }
        Value::Via(hop, device) => builder.gateway(hop).output_interface(device).onlink().build(),
        Value::Link(device) => builder.output_interface(device).scope(RouteScope::Link).build(),
        _ => builder.kind(RouteType::Unreachable).build(),
    }
}
