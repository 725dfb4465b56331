//! The DNS server's data: the names in each network, and the clients that may query them.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The names on one network. They are case-insensitive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    name: String,
    subnets: Vec<IpNet>,
    /// Keyed by lower-case name. A name without addresses still exists and is not forwarded.
    addresses: HashMap<Box<str>, Vec<IpAddr>>,
    /// The names for reverse lookups, in their original case.
    owners: HashMap<IpAddr, Box<str>>,
    /// The keys of `addresses` that yield to the same name in another zone.
    guest_names: HashSet<Box<str>>,
    /// The keys of `addresses` that are host names of tasks from another stack than the network's.
    #[serde(default)]
    foreign_host_names: HashSet<Box<str>>,
}

/// Orders the zones of a client that have the same name. The least wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NameRank {
    Regular,
    ForeignHost,
    Guest,
}

impl Zone {
    /// Creates an empty zone that is authoritative for reverse lookups in `subnets`.
    #[must_use]
    pub fn new(name: &str, subnets: Vec<IpNet>) -> Self {
        Self { name: name.to_ascii_lowercase(), subnets, ..Self::default() }
    }

    /// Adds a service. Its names resolve to `vips`, or to `tasks` if it has no VIP. `tasks.NAME`
    /// always resolves to `tasks`, the addresses of the tasks in service.
    pub fn add_service<'a>(
        &mut self,
        names: impl IntoIterator<Item = &'a str>,
        vips: &[IpAddr],
        tasks: &[IpAddr],
    ) {
        for (position, name) in names.into_iter().enumerate() {
            self.add(name, if vips.is_empty() { tasks } else { vips });
            self.add(&format!("tasks.{name}"), tasks);
            if position == 0 {
                self.add_reverse(name, vips);
            }
        }
    }

    /// Completes a service whose only task in service is its primary. `tasks.NAME` also resolves to
    /// `members`, and `replicas.NAME` to `replicas`.
    pub fn add_members<'a>(
        &mut self,
        names: impl IntoIterator<Item = &'a str>,
        members: &[IpAddr],
        replicas: &[IpAddr],
    ) {
        for name in names {
            self.add(&format!("tasks.{name}"), members);
            self.add(&format!("replicas.{name}"), replicas);
        }
    }

    /// Adds a task or standalone container. Its names resolve only while it is in service. Reverse
    /// lookups always return the first name.
    pub fn add_task<'a>(
        &mut self,
        names: impl IntoIterator<Item = &'a str>,
        addresses: &[IpAddr],
        in_service: bool,
    ) {
        for (position, name) in names.into_iter().enumerate() {
            self.add(name, if in_service { addresses } else { &[] });
            if position == 0 {
                self.add_reverse(name, addresses);
            }
        }
    }

    /// Adds a host name, unless the zone resolves it already, so it must follow the services. A
    /// foreign one also yields to the regular names of other zones.
    pub fn add_host_name(&mut self, name: &str, addresses: &[IpAddr], is_foreign: bool) {
        let name = name.to_ascii_lowercase();
        let is_taken = self.find(&name).is_some()
            || self.strip_zone(&name).is_some_and(|short| self.find(short).is_some());
        if is_taken {
            return;
        }

        self.add(&name, addresses);
        if is_foreign {
            self.foreign_host_names.insert(name.into());
        }
    }

    /// Adds those names of `guests` that this zone lacks. They resolve only for a client that finds
    /// them in no other zone.
    pub fn add_guests(&mut self, guests: Self) {
        self.owners.extend(guests.owners);
        for (name, addresses) in guests.addresses {
            if !self.addresses.contains_key(&name) {
                self.guest_names.insert(name.clone());
                self.addresses.insert(name, addresses);
            }
        }
    }

    pub(crate) fn rank(&self, name: &str) -> NameRank {
        if self.guest_names.contains(name) {
            NameRank::Guest
        } else if self.foreign_host_names.contains(name) {
            NameRank::ForeignHost
        } else {
            NameRank::Regular
        }
    }

    /// A shared name resolves to the addresses of all its owners.
    fn add(&mut self, name: &str, addresses: &[IpAddr]) {
        let known = self.addresses.entry(name.to_ascii_lowercase().into()).or_default();
        if known.is_empty() {
            known.extend_from_slice(addresses);
            return;
        }

        let new: Vec<_> =
            addresses.iter().filter(|address| !known.contains(address)).copied().collect();
        known.extend(new);
    }

    fn add_reverse(&mut self, name: &str, addresses: &[IpAddr]) {
        self.owners.extend(addresses.iter().map(|address| (*address, name.into())));
    }

    pub fn names(&self) -> impl Iterator<Item = (&str, &[IpAddr])> {
        self.addresses.iter().map(|(name, addresses)| (&**name, addresses.as_slice()))
    }

    /// Looks up a lower-case name.
    pub(crate) fn find(&self, name: &str) -> Option<&[IpAddr]> {
        self.addresses.get(name).map(Vec::as_slice)
    }

    /// Returns the fully qualified name of an address.
    pub(crate) fn owner(&self, address: IpAddr) -> Option<String> {
        self.owners.get(&address).map(|name| format!("{name}.{}", self.name))
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.subnets.iter().any(|subnet| subnet.contains(&address))
    }

    /// Removes the network's name from the end of a lower-case name.
    pub(crate) fn strip_zone<'a>(&self, name: &'a str) -> Option<&'a str> {
        name.strip_suffix(self.name.as_str())?.strip_suffix('.').filter(|rest| !rest.is_empty())
    }

    /// Returns the names and their addresses, sorted.
    #[must_use]
    pub fn entries(&self) -> Vec<(String, Vec<IpAddr>)> {
        let mut entries: Vec<_> = self
            .addresses
            .iter()
            .map(|(name, addresses)| (name.to_string(), addresses.clone()))
            .collect();
        entries.sort();
        entries
    }
}

/// Where to forward queries for names outside the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Forward {
    /// To the servers that the host uses.
    #[default]
    Host,
    /// To these servers, in order. Only the container can reach a server inside its networks. If no
    /// other server remains, the query fails and the container's resolver queries them itself.
    Servers(Vec<SocketAddr>),
    /// The client has only internal networks. `true` means that it has other servers, so it gets
    /// SERVFAIL instead of NXDOMAIN.
    Disabled(bool),
}

/// A container that may send queries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Client {
    /// Network ids in lookup order.
    pub networks: Vec<String>,
    pub forward: Forward,
    /// Lower-case names that only this client resolves in this way. They hide those of the zones.
    #[serde(default)]
    pub own_names: HashMap<String, Vec<IpAddr>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tables {
    /// The networks of this node by id.
    pub zones: HashMap<String, Arc<Zone>>,
    /// Keyed by network id and source address. Queries from other sources are refused.
    pub clients: HashMap<String, HashMap<IpAddr, Arc<Client>>>,
}

impl Tables {
    pub(crate) fn client(&self, network: &str, source: IpAddr) -> Option<&Client> {
        self.clients.get(network)?.get(&source).map(Arc::as_ref)
    }

    pub(crate) fn zones_of<'a>(
        &'a self,
        client: &'a Client,
    ) -> impl Iterator<Item = &'a Zone> + Clone {
        client.networks.iter().filter_map(|id| self.zones.get(id)).map(Arc::as_ref)
    }
}
