//! Reserves the published ports on the host, and decides what happens when a port is already in
//! use.
//!
//! The first holder of a port keeps it. If another process listens there, this node reports a
//! warning and publishes the port when it is free. A listener on loopback blocks only the loopback
//! addresses, and an outgoing connection blocks nothing.
//!
//! The reservations end with the agent's process, so a file records the ports that this node has. A
//! process that binds one of them in the meantime receives no traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddrV6};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::PathBuf;

use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrIn, SockaddrIn6, bind, setsockopt, socket, sockopt,
};
use serde::{Deserialize, Serialize};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_types::{PortProtocol, causes::TakenPort};

use crate::desired::{Family, Mesh, Protocol};
use crate::devices::routes::unspecified;
use crate::names::Prefix;
use crate::port_holders::observe_taken_ports;
use crate::report::Report;
use crate::socket_table::{OWN_THREAD, list_listeners};

type PortKey = (Family, Protocol, u16);

declare_record! {
    /// A lost update matters only if another process binds that port at the next boot before the
    /// agent does.
    const OWNED_PORTS: Record<Vec<(PortKey, PortScope)>> = Record {
        format: Format::json(),
        mode: FileMode::Umask,
        durability: Durability::Unsynced,
        on_damage: OnDamage::DiscardAndWarn(
            "could not read the list of this node's published ports",
        ),
    };
}

#[derive(Debug, Default)]
pub(crate) struct PortReservations {
    reservations: BTreeMap<PortKey, Reservation>,
    /// The ports that this node has.
    owned: BTreeMap<PortKey, PortScope>,
    /// The file, and the value of `owned` that it contains.
    record: Option<(PathBuf, BTreeMap<PortKey, PortScope>)>,
    /// The programs that were last seen on the blocked ports. Finding them reads all processes.
    holders: Vec<TakenPort>,
}

#[derive(Debug)]
enum Reservation {
    /// A bound socket keeps other processes from taking the port. An SCTP port has none, because
    /// SCTP is rare.
    Held {
        _socket: Option<OwnedFd>,
    },
    Blocked(PortOwner, io::Error),
}

/// The addresses on which this node publishes a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum PortScope {
    ExceptLoopback,
    AllAddresses,
}

/// The ports that can be published in one address family.
#[derive(Debug, Default)]
pub(crate) struct OpenPorts {
    pub(crate) ports: BTreeSet<(Protocol, u16)>,
    /// The subset that another process uses on loopback addresses.
    pub(crate) not_on_loopback: BTreeSet<(Protocol, u16)>,
}

impl PortReservations {
    /// Adopts the ports of the previous agent. An unreadable file counts as empty.
    pub(crate) fn with_record(path: PathBuf) -> Self {
        let owned = BTreeMap::from_iter(OWNED_PORTS.load_or_discard(&path).unwrap_or_default());

        Self { record: Some((path, owned.clone())), owned, ..Self::default() }
    }

    /// Reserves exactly the published ports and returns the usable ones. Runs in the host
    /// namespace.
    pub(crate) fn ensure(
        &mut self,
        prefix: Prefix,
        family: Family,
        mesh: &Mesh,
        report: &mut Report,
    ) -> OpenPorts {
        let mut opened = OpenPorts::default();
        self.reservations
            .retain(|(_, protocol, port), _| mesh.ports.contains_key(&(*protocol, *port)));
        self.owned.retain(|(_, protocol, port), _| mesh.ports.contains_key(&(*protocol, *port)));

        for (&(protocol, port), published) in &mesh.ports {
            let key = (family, protocol, port);
            if published.overrides_docker {
                self.reservations.remove(&key);
                // The port stays open when the override ends, even if dockerd still holds it.
                self.owned.insert(key, PortScope::AllAddresses);
                opened.ports.insert((protocol, port));
                continue;
            }

            let reservation = match self.reservations.remove(&key) {
                Some(held @ Reservation::Held { .. }) => held,
                Some(Reservation::Blocked(..)) | None => Reservation::attempt(prefix, key),
            };
            let scope = decide_scope(self.owned.get(&key).copied(), reservation.other_owner());
            report.warnings.extend(reservation.warning(key, scope));
            self.reservations.insert(key, reservation);

            // A port without a scope gets no rules, so its traffic reaches the other process.
            if let Some(scope) = scope {
                self.owned.insert(key, scope);
                opened.ports.insert((protocol, port));
                if scope == PortScope::ExceptLoopback {
                    opened.not_on_loopback.insert((protocol, port));
                }
            }
        }

        let blocked = self.list_blocked();
        self.holders = self.taken_ports();
        if self.holders.len() < blocked.len() {
            self.holders = observe_taken_ports(&blocked);
        }

        report.warnings.extend(self.save().err());
        opened
    }

    pub(crate) fn taken_ports(&self) -> Vec<TakenPort> {
        let blocked = self.list_blocked();
        let mut taken = self.holders.clone();
        taken.retain(|holder| blocked.contains(&(holder.protocol, holder.port)));
        taken
    }

    /// Returns the ports whose traffic reaches another process in at least one family.
    fn list_blocked(&self) -> Vec<(PortProtocol, u16)> {
        let mut blocked = BTreeSet::new();
        for (key, reservation) in &self.reservations {
            if reservation.other_owner().is_none() || self.owned.contains_key(key) {
                continue;
            }

            let (_, protocol, port) = *key;
            let protocol = match protocol {
                Protocol::Tcp => PortProtocol::Tcp,
                Protocol::Udp => PortProtocol::Udp,
                Protocol::Sctp => PortProtocol::Sctp,
            };
            blocked.insert((protocol, port));
        }
        blocked.into_iter().collect()
    }

    /// Tries to reserve the blocked ports, and returns whether any has another owner now. Runs in
    /// the host namespace.
    pub(crate) fn retry_blocked(&mut self, prefix: Prefix) -> bool {
        let mut has_changed = false;
        for (key, reservation) in &mut self.reservations {
            if let Some(before) = reservation.other_owner() {
                *reservation = Reservation::attempt(prefix, *key);
                has_changed |= reservation.other_owner() != Some(before);
            }
        }
        has_changed
    }

    /// Closes the sockets of a family whose uplink is unavailable. The ports still belong to this
    /// node.
    pub(crate) fn close(&mut self, family: Family) {
        self.reservations.retain(|(of, ..), _| *of != family);
    }

    /// Gives up all ports.
    pub(crate) fn clear(&mut self) -> Result<(), String> {
        self.reservations.clear();
        self.owned.clear();
        self.save()
    }

    fn save(&mut self) -> Result<(), String> {
        let Some((path, saved)) = self.record.as_mut() else { return Ok(()) };
        if *saved == self.owned {
            return Ok(());
        }

        let write = || {
            OWNED_PORTS.save(path, &Vec::from_iter(self.owned.clone()))?;
            if self.owned.is_empty() { fs::remove_file(&*path) } else { Ok(()) }
        };
        write().map_err(|error: io::Error| {
            format!("could not record the published ports in {}: {error}", path.display())
        })?;

        saved.clone_from(&self.owned);
        Ok(())
    }
}

/// Returns where this node publishes a port. It never gives up what it had `before`.
fn decide_scope(before: Option<PortScope>, other_owner: Option<PortOwner>) -> Option<PortScope> {
    let free = match other_owner {
        None | Some(PortOwner::Connections) => Some(PortScope::AllAddresses),
        Some(PortOwner::Loopback) => Some(PortScope::ExceptLoopback),
        Some(PortOwner::Listener) => None,
    };
    before.max(free)
}

impl Reservation {
    fn attempt(prefix: Prefix, (family, protocol, port): PortKey) -> Self {
        match reserve(protocol, unspecified(family), port) {
            Ok(socket) => Self::Held { _socket: socket },
            Err(error) => {
                let (uplink_address, _) = prefix.uplink_addresses(family);
                Self::Blocked(find_owner(protocol, uplink_address, port), error)
            }
        }
    }

    fn other_owner(&self) -> Option<PortOwner> {
        match self {
            Self::Held { .. } => None,
            Self::Blocked(owner, _) => Some(*owner),
        }
    }

    fn warning(
        &self,
        (family, protocol, port): PortKey,
        scope: Option<PortScope>,
    ) -> Option<String> {
        let Self::Blocked(owner, error) = self else { return None };

        let problem = match (owner, scope) {
            (PortOwner::Connections, _) => return None,
            (_, None) => "cannot be opened",
            (PortOwner::Loopback, Some(PortScope::ExceptLoopback)) => {
                "is not open on loopback addresses"
            }
            (_, Some(_)) => "is open, but another program has bound it too and receives no traffic",
        };

        let how = if family == Family::V6 { " over IPv6" } else { "" };
        Some(format!("published port {port}/{protocol} {problem}{how}: {error}"))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PortOwner {
    /// Only connections use it as their local port. They are in conntrack, so publishing the port
    /// does not affect them.
    Connections,
    /// A process listens on loopback addresses only.
    Loopback,
    /// A process listens on other addresses, or the owner is unknown.
    Listener,
}

/// Binds a port without listening, so that clients are refused and do not hang while the port has
/// no backend.
pub(crate) fn reserve(
    protocol: Protocol,
    address: IpAddr,
    port: u16,
) -> io::Result<Option<OwnedFd>> {
    let kind = match protocol {
        Protocol::Tcp => SockType::Stream,
        Protocol::Udp => SockType::Datagram,
        Protocol::Sctp => return Ok(None),
    };

    match address {
        IpAddr::V4(address) => {
            let reserved = socket(AddressFamily::Inet, kind, SockFlag::SOCK_CLOEXEC, None)?;
            let [a, b, c, d] = address.octets();
            bind(reserved.as_raw_fd(), &SockaddrIn::new(a, b, c, d, port))?;
            Ok(Some(reserved))
        }
        IpAddr::V6(address) => {
            let reserved = socket(AddressFamily::Inet6, kind, SockFlag::SOCK_CLOEXEC, None)?;
            // The IPv4 port has its own reservation.
            setsockopt(&reserved, sockopt::Ipv6V6Only, &true)?;
            bind(reserved.as_raw_fd(), &SockaddrIn6::from(SocketAddrV6::new(address, port, 0, 0)))?;
            Ok(Some(reserved))
        }
    }
}

/// Classifies the owner of a port that could not be reserved. `own` is a host address that only
/// wildcard listeners cover.
fn find_owner(protocol: Protocol, own: IpAddr, port: u16) -> PortOwner {
    if reserve(protocol, own, port).is_err() {
        return PortOwner::Listener;
    }

    let Ok(listeners) = list_listeners(OWN_THREAD.as_ref(), protocol) else {
        return PortOwner::Listener;
    };
    let on_port = listeners.iter().filter(|listener| listener.address.port() == port);
    let mut addresses = Vec::from_iter(on_port.map(|listener| listener.address.ip()));
    addresses.retain(|address| Family::of(*address) == Family::of(own));

    if addresses.is_empty() {
        PortOwner::Connections
    } else if addresses.iter().all(IpAddr::is_loopback) {
        PortOwner::Loopback
    } else {
        PortOwner::Listener
    }
}

#[cfg(test)]
mod tests {
    use super::{PortOwner::*, PortScope::*, decide_scope};

    #[test]
    fn the_scope_of_a_port_never_shrinks() {
        for (before, other_owner, scope) in [
            (None, None, Some(AllAddresses)),
            (None, Some(Connections), Some(AllAddresses)),
            (None, Some(Loopback), Some(ExceptLoopback)),
            (None, Some(Listener), None),
            (Some(ExceptLoopback), None, Some(AllAddresses)),
            (Some(ExceptLoopback), Some(Listener), Some(ExceptLoopback)),
            (Some(AllAddresses), Some(Loopback), Some(AllAddresses)),
            (Some(AllAddresses), Some(Listener), Some(AllAddresses)),
        ] {
            assert_eq!(decide_scope(before, other_owner), scope, "{before:?} {other_owner:?}");
        }
    }
}
