//! Lists the network interfaces of this host with their link kind.
//!
//! The kind comes from netlink, because `/sys` may belong to another network namespace than the
//! process.

use super::address::Interface;
use crate::membership::AddressError;
use nix::{
    ifaddrs::getifaddrs,
    net::if_::InterfaceFlags,
    sys::{
        socket::{
            AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv,
            sendto, socket,
        },
        time::TimeVal,
    },
};
use std::{
    collections::{BTreeMap, HashMap},
    io,
    net::IpAddr,
    os::fd::{AsRawFd as _, OwnedFd},
};
use tokio::io::unix::AsyncFd;

/// The kernel sends at most 32 KiB per datagram.
const DATAGRAM_BYTES_MAX: usize = 64 << 10;

/// The kernel responds immediately or never.
const RECEIVE_TIMEOUT_SECONDS: i64 = 5;

/// Returns the interfaces in the kernel's order.
pub fn interfaces() -> Result<Vec<Interface>, AddressError> {
    let system = |error: io::Error| AddressError::System(error.to_string());
    let kinds = kinds().map_err(system)?;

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
pub(crate) struct AddressEvents(AsyncFd<OwnedFd>);

impl AddressEvents {
    pub(crate) fn subscribe() -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket =
            socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)?;
        let groups = (libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR).cast_unsigned();
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups))?;

        // SAFETY: an `OwnedFd` keeps its descriptor open and unchanged until it is dropped.
        Ok(Self(unsafe { AsyncFd::register(socket) }?))
    }

    /// Waits for a notification, and discards all that are queued. Cancel-safe.
    pub(crate) async fn next(&self) -> io::Result<()> {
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

/// Returns the kind of each virtual interface, by name.
fn kinds() -> io::Result<BTreeMap<String, String>> {
    let socket = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::NetlinkRoute,
    )?;
    let wait = TimeVal::new(RECEIVE_TIMEOUT_SECONDS, 0);
    nix::sys::socket::setsockopt(&socket, nix::sys::socket::sockopt::ReceiveTimeout, &wait)?;

    sendto(socket.as_raw_fd(), &dump_links_request(), &NetlinkAddr::new(0, 0), MsgFlags::empty())?;

    let mut kinds = BTreeMap::new();
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let length = recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        if read_links(&buffer[..length], &mut kinds)? {
            return Ok(kinds);
        }
    }
}

/// The sizes of `nlmsghdr` and `ifinfomsg`.
const HEADER: usize = 16;
const LINK_HEADER: usize = 16;

/// Builds an `RTM_GETLINK` dump request.
fn dump_links_request() -> [u8; HEADER + LINK_HEADER] {
    const REQUEST_AND_DUMP: u16 = (libc::NLM_F_REQUEST | libc::NLM_F_DUMP) as u16;
    let mut message = [0; HEADER + LINK_HEADER];
    message[..4].copy_from_slice(&32u32.to_ne_bytes());
    message[4..6].copy_from_slice(&libc::RTM_GETLINK.to_ne_bytes());
    message[6..8].copy_from_slice(&REQUEST_AND_DUMP.to_ne_bytes());
    message
}

/// Adds the links of a datagram to `kinds`. Returns whether the dump is complete.
fn read_links(mut datagram: &[u8], kinds: &mut BTreeMap<String, String>) -> io::Result<bool> {
    const DONE: u16 = libc::NLMSG_DONE as u16;
    const ERROR: u16 = libc::NLMSG_ERROR as u16;

    while let Some((kind, message, rest)) = next_message(datagram) {
        match kind {
            DONE => return Ok(true),
            ERROR => return Err(io::Error::other("the kernel refused to list links")),
            libc::RTM_NEWLINK => {
                let attributes = message.get(LINK_HEADER..).unwrap_or_default();
                let name = attribute(attributes, libc::IFLA_IFNAME);
                let link_kind = attribute(attributes, libc::IFLA_LINKINFO)
                    .and_then(|info| attribute(info, libc::IFLA_INFO_KIND));
                if let (Some(name), Some(link_kind)) = (name, link_kind) {
                    kinds.insert(text(name), text(link_kind));
                }
            }
            _ => {}
        }
        datagram = rest;
    }
    Ok(false)
}

/// Returns the type and payload of the first message, and the remaining bytes.
fn next_message(datagram: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let length = u32::from_ne_bytes(*datagram.first_chunk::<4>()?) as usize;
    let kind = u16::from_ne_bytes(datagram.get(4..6)?.try_into().ok()?);
    let message = datagram.get(HEADER..length)?;
    Some((kind, message, datagram.get(length.next_multiple_of(4)..).unwrap_or_default()))
}

/// Returns the payload of the first attribute of this type.
fn attribute(mut attributes: &[u8], attribute_type: u16) -> Option<&[u8]> {
    const TYPE_MASK: u16 = 0x3fff;
    loop {
        let length = usize::from(u16::from_ne_bytes(*attributes.first_chunk::<2>()?));
        let kind = u16::from_ne_bytes(attributes.get(2..4)?.try_into().ok()?) & TYPE_MASK;
        let content = attributes.get(4..length)?;
        if kind == attribute_type {
            return Some(content);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

fn text(bytes: &[u8]) -> String {
    let end = bytes.iter().position(|b| *b == 0).unwrap_or(bytes.len());
    String::from_utf8_lossy(&bytes[..end]).into_owned()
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

    #[test]
    fn broken_messages_end_the_list() {
        let mut kinds = BTreeMap::new();
        for bytes in [&[][..], &[1], &[255; 16], &[0; 40], &[4, 0, 0, 0, 16, 0]] {
            assert!(!read_links(bytes, &mut kinds).expect("is not a netlink error"));
        }
        assert_eq!(attribute(&[0; 8], 3), None);
        assert_eq!(attribute(&[255, 255, 3, 0], 3), None);
        assert!(kinds.is_empty());
    }
}
