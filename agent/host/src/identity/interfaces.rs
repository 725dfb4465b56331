//! Lists the network interfaces of this host with their link kind.
//!
//! The kind comes from netlink, because `/sys` may belong to another network namespace than the
//! process.

use super::address::Interface;
use crate::membership::AddressError;
use nix::{
    ifaddrs::getifaddrs,
    net::if_::InterfaceFlags,
    sys::socket::{
        AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, socket,
    },
};
use std::{
    collections::HashMap,
    io,
    net::IpAddr,
    os::fd::{AsRawFd as _, OwnedFd},
};
use tokio::io::unix::AsyncFd;

/// Returns the interfaces in the kernel's order.
pub fn interfaces() -> Result<Vec<Interface>, AddressError> {
    let system = |error: io::Error| AddressError::System(error.to_string());
    let kinds = swarm_dataplane::observe_link_kinds().map_err(system)?;

    let mut order = Vec::new();
    let mut by_name: HashMap<String, Interface> = HashMap::new();
    for entry in getifaddrs().map_err(|errno| system(errno.into()))? {
        let interface = by_name.entry(entry.interface_name.clone()).or_insert_with(|| {
            order.push(entry.interface_name.clone());
            Interface {
                is_up: entry.flags.contains(InterfaceFlags::IFF_UP),
                is_loopback: entry.flags.contains(InterfaceFlags::IFF_LOOPBACK),
                kind: kinds.get(&entry.interface_name).cloned(),
                name: entry.interface_name,
                addresses: Vec::new(),
            }
        });
        if let Some(address) = entry.address {
            let v4 = address.as_sockaddr_in().map(|a| IpAddr::V4(a.ip()));
            let v6 = address.as_sockaddr_in6().map(|a| IpAddr::V6(a.ip()));
            interface.addresses.extend(v4.or(v6));
        }
    }

    Ok(order.into_iter().filter_map(|name| by_name.remove(&name)).collect())
}

/// Receives the kernel's notifications of added and removed IP addresses.
pub struct AddressEvents(AsyncFd<OwnedFd>);

impl AddressEvents {
    pub fn subscribe() -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket =
            socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
        let groups = (libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR).cast_unsigned();
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups))?;

        // SAFETY: an `OwnedFd` keeps its descriptor open and unchanged until it is dropped.
        Ok(Self(unsafe { AsyncFd::register(socket) }?))
    }

    /// Waits for a notification, and discards all that are queued. Cancel-safe.
    pub async fn next(&self) -> io::Result<()> {
        let mut ready = self.0.readable().await?;
        // `ENOBUFS` reports lost notifications, whose content does not matter either.
        while matches!(
            recv(self.0.as_raw_fd(), &mut [0], MsgFlags::empty()),
            Ok(_) | Err(nix::errno::Errno::ENOBUFS)
        ) {}
        ready.clear_ready();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loopback_is_listed_without_a_link_kind() {
        let interfaces = interfaces().expect("the kernel lists the interfaces");
        let lo = interfaces.iter().find(|i| i.is_loopback).expect("every host has a loopback");
        assert_eq!(lo.kind, None);
    }
}
