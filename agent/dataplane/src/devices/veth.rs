//! Creates and removes the veth pair between a container and its network. The functions run in the
//! network's namespace.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use nix::libc;

use crate::devices::kernel::{Kernel, VethEnd, ensure_setting, has_ipv6, ignore};
use crate::devices::netns::Netns;
use crate::devices::routes::{Key, MAIN, Value, match_any, neighbour_message, route};
use crate::error::Error;
use crate::names::{ROUTER_MAC, task_link};
use crate::report::Report;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskAddresses {
    /// Also determines the name of the link.
    pub ipv4: Ipv4Addr,
    /// The task's IPv6 address and the router's address in the same subnet.
    pub ipv6: Option<(Ipv6Addr, Ipv6Addr)>,
}

impl From<Ipv4Addr> for TaskAddresses {
    fn from(ipv4: Ipv4Addr) -> Self {
        Self { ipv4, ipv6: None }
    }
}

/// The container's end of a link, as dockerd configures it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerInterface {
    /// The path of the container's namespace.
    pub namespace: PathBuf,
    /// `None` selects the first free `ethN`.
    pub name: Option<String>,
    pub mac: [u8; 6],
    pub mtu: u32,
    pub addresses: Vec<IpNet>,
    /// Destinations with their next hops, in the order in which they must be added.
    pub routes: Vec<(IpNet, Option<IpAddr>)>,
}

/// Creates the pair for a running container, and configures the container's end in place of
/// dockerd.
pub(crate) fn restore_link(
    task: TaskAddresses,
    interface: &ContainerInterface,
) -> Result<(), Error> {
    let container = Netns::open(&interface.namespace)?;
    let name = container.enter(|| {
        Kernel::with_connection(async |kernel| free_interface_name(kernel, interface).await)
    })?;

    let restored =
        create_link(&container, task, interface.mac, &name, interface.mtu).and_then(|()| {
            container.enter(|| {
                Kernel::with_connection(async |kernel| {
                    configure_interface(kernel, &name, interface).await
                })
            })
        });

    // An existing link counts as complete, so the next attempt must not find this one.
    restored.or_else(|error| remove_link(task.ipv4).and(Err(error)))
}

/// Removes the previous interface, which exists as long as a process holds the deleted namespace of
/// its peer.
async fn free_interface_name(
    kernel: &Kernel,
    interface: &ContainerInterface,
) -> Result<String, Error> {
    let links = kernel.links().await?;
    if let Some((name, previous)) = links.iter().find(|(_, link)| link.mac == interface.mac) {
        kernel.delete_link(previous.index).await?;
        return Ok(name.clone());
    }

    let mut names =
        interface.name.clone().into_iter().chain((0..).map(|number| format!("eth{number}")));
    Ok(names
        .find(|name| !links.contains_key(name))
        .expect("a namespace has a finite number of devices"))
}

async fn configure_interface(
    kernel: &Kernel,
    name: &str,
    interface: &ContainerInterface,
) -> Result<(), Error> {
    let links = kernel.links().await?;
    let index = links.get(name).ok_or_else(|| Error::NoNetwork(name.into()))?.index;

    if has_ipv6() {
        let uses_ipv6 = interface.addresses.iter().any(|address| address.addr().is_ipv6());
        let disabled = if uses_ipv6 { "0" } else { "1" };
        let setting = format!("ipv6/conf/{name}/disable_ipv6");
        ensure_setting(&setting, disabled, &mut Report::default())?;
    }

    kernel.set_up(index).await?;
    for address in &interface.addresses {
        kernel.add_address(index, address.addr(), address.prefix_len()).await?;
    }

    for (destination, next_hop) in &interface.routes {
        let value = next_hop.map_or(Value::Link(index), |hop| Value::Via(hop, index));
        let key = Key::Route(MAIN, destination.network(), destination.prefix_len());
        let added = kernel.handle.route().add(route(key, value));
        // Another network may provide the default route.
        ignore(added.execute().await, libc::EEXIST)
            .map_err(Error::netlink(format!("route {destination} in the container")))?;
    }
    Ok(())
}

/// Creates the pair with the container's end, `name`, in the namespace `peer`.
pub(crate) fn create_link(
    peer: &Netns,
    task: TaskAddresses,
    mac: [u8; 6],
    name: &str,
    mtu: u32,
) -> Result<(), Error> {
    let TaskAddresses { ipv4: address, ipv6 } = task;
    let near = task_link(address);

    Kernel::with_connection(async |kernel| {
        // A previous endpoint with this address may have left its link.
        kernel.delete_link_named(&near).await?;

        let near = VethEnd { name: &near, mac: Some(ROUTER_MAC) };
        let far = VethEnd { name, mac: Some(mac) };
        kernel.add_veth_pair(near, far, peer.fd(), mtu).await?;
        ensure_link_settings(near.name, &mut Report::default())?;

        let links = kernel.links().await?;
        let index = links
            .get(near.name)
            .map(|link| link.index)
            .ok_or_else(|| Error::NoNetwork(near.name.into()))?;
        let to_task = route(Key::Route(MAIN, address.into(), 32), Value::Link(index));
        let what = format!("route {address}");
        kernel.handle.route().replace(to_task).execute().await.map_err(Error::netlink(what))?;

        match ipv6 {
            Some((address, router)) => configure_ipv6(kernel, index, address, router, mac).await,
            None => Ok(()),
        }
    })
}

/// Adds the router's address, a route and a static neighbour entry. Neighbour discovery would take
/// a second if it started before the container's end is up.
async fn configure_ipv6(
    kernel: &Kernel,
    index: u32,
    address: Ipv6Addr,
    router: Ipv6Addr,
    mac: [u8; 6],
) -> Result<(), Error> {
    kernel.set_ipv6(index, address).await?;
    kernel.add_address(index, router.into(), 128).await?;

    let neighbour = neighbour_message(index, IpAddr::V6(address), &mac);
    kernel
        .handle
        .neighbour()
        .replace(neighbour)
        .execute()
        .await
        .map_err(Error::netlink(format!("add a neighbour entry for {address}")))?;

    let what = || format!("route {address}");
    let to_task = route(Key::Route(MAIN, address.into(), 128), Value::Link(index));
    // IPv6 would keep an old route to this address in addition to the new one.
    let mut old = rtnetlink::RouteMessageBuilder::<Ipv6Addr>::new_static()
        .destination_prefix(address, 128)
        .build();
    match_any(&mut old);
    ignore(kernel.handle.route().del(old).execute().await, libc::ESRCH)
        .map_err(Error::netlink(what()))?;

    kernel.handle.route().replace(to_task).execute().await.map_err(Error::netlink(what()))
}

/// Enables proxy ARP, so that the network appears to the task as one segment. Disables the default
/// proxy delay of up to 0.8 s.
pub(crate) fn ensure_link_settings(name: &str, report: &mut Report) -> Result<(), Error> {
    ensure_setting(&format!("ipv4/conf/{name}/proxy_arp"), "1", report)?;
    ensure_setting(&format!("ipv4/neigh/{name}/proxy_delay"), "0", report)
}

pub(crate) fn remove_link(address: Ipv4Addr) -> Result<(), Error> {
    Kernel::with_connection(async |kernel| kernel.delete_link_named(&task_link(address)).await)
}

/// Enters the container's namespace and renames the device with `mac`, if it is there. Blocks.
/// Linux renames an active device since 6.2.
pub fn rename_container_link(namespace: &Path, mac: [u8; 6], name: &str) -> Result<(), Error> {
    Netns::open(namespace)?.enter(|| {
        Kernel::with_connection(async |kernel| {
            let links = kernel.links().await?;
            let Some((old, link)) =
                links.iter().find(|(old, link)| link.mac == mac && *old != name)
            else {
                return Ok(());
            };

            let message = rtnetlink::LinkUnspec::new_with_ifindex(link.index).name(name).build();
            kernel
                .handle
                .link()
                .set(message)
                .execute()
                .await
                .map_err(Error::netlink(format!("rename {old} to {name}")))
        })
    })
}
