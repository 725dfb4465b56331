//! Names on cluster networks: what the managers told, for the server of names.
//!
//! What is told reaches the server before the kernel is changed by it, and does not wait for the kernel: a task that is no
//! longer in service loses its names at once. A task is answered from the moment that it is told of, so a container that
//! starts finds its names with its first instruction.

use super::{
    attachments::NameServers,
    config::{MemberConfig, NetworkConfig},
};
use crate::error_chain::chain;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};
use swarm_dataplane::{
    EntryDiff, Netns, Prefix,
    dns::{Client, Forward, Server, Tables, Zone},
};
use swarm_protocol::{NetworkTable, NetworkView};
use swarm_types::{NetworkId, NodeId, ServiceId, TaskId};
use tokio::sync::watch;

/// Where servers of names listen.
const DNS_PORT: u16 = 53;

/// The names of this host's networks.
#[derive(Debug)]
pub(super) struct DnsService {
    server: Server,
    prefix: Prefix,
    zones: Mutex<Zones>,
    /// Servers that containers which are no tasks were given.
    servers: NameServers,
}

/// Zones as they were made, with the tables that they were made of.
type Zones = HashMap<NetworkId, (Arc<NetworkTable>, Arc<Zone>)>;

impl DnsService {
    /// Nothing is known and nobody answered yet. `resolv_conf` is the host's, `servers` are those of containers that are no tasks.
    pub(super) fn new(prefix: Prefix, resolv_conf: PathBuf, servers: NameServers) -> Self {
        Self { server: Server::new(resolv_conf), prefix, zones: Mutex::default(), servers }
    }

    /// Answers by what was told last from now on.
    pub(super) fn publish(&self, config: &watch::Receiver<NetworkConfig>) {
        let mut zones = self.zones.lock().unwrap_or_else(PoisonError::into_inner);
        // Looked at under the lock, so that of two callers the later one has the newer.
        let config = config.borrow().clone();
        let tables = match &config {
            // What the server knew before is nothing, too.
            NetworkConfig::Unknown => return,
            NetworkConfig::NoCluster => {
                zones.clear();
                Tables::default()
            }
            NetworkConfig::Member(member) => {
                refresh_zones(&mut zones, &member.view);
                tables(member, &zones, &self.servers.lock().unwrap_or_else(PoisonError::into_inner))
            }
        };
        self.server.publish(tables);
    }

    /// Listens on the gateways of all networks that have a namespace by now, and on no others. Returns what could not be
    /// done. Must be called from within a runtime, and blocks shortly.
    pub(super) fn listen(&self, view: &NetworkView) -> Vec<String> {
        let mut errors = Vec::new();
        let desired: BTreeSet<String> = view.tables.keys().map(ToString::to_string).collect();
        for id in self.server.listening().into_iter().filter(|id| !desired.contains(id)) {
            self.server.close(&id);
        }
        for (id, table) in &view.tables {
            let id = id.to_string();
            let listened = Netns::of_network(self.prefix, &id).and_then(|namespace| match namespace {
                Some(namespace) => self.server.listen(&id, &namespace, &gateways(table)),
                None => {
                    self.server.close(&id);
                    Ok(())
                }
            });
            if let Err(error) = listened {
                errors.push(format!("names of network {}: {}", table.network.name, chain(&error)));
            }
        }
        errors
    }

    /// The names of a network as they are answered, beside those that it has.
    pub(super) fn compare(&self, table: &NetworkTable) -> EntryDiff {
        let id = table.network.id.to_string();
        let (desired, tables) = (zone(table), self.server.tables());
        let known = |zone: &Zone| -> BTreeSet<String> { zone.names().map(|(name, addresses)| format!("{name} {addresses:?}")).collect() };
        let (desired, actual) = (known(&desired), tables.zones.get(&id).map(|zone| known(zone)).unwrap_or_default());
        let mut compared = EntryDiff {
            desired: desired.len(),
            actual: actual.len(),
            missing: desired.difference(&actual).cloned().collect(),
            unexpected: actual.difference(&desired).cloned().collect(),
        };
        if !self.server.listening().contains(&id) {
            compared.actual = 0;
            compared.missing.extend(gateways(table).iter().map(|gateway| format!("answers on {gateway}")));
        }
        compared
    }

    /// Listens nowhere.
    pub(super) fn close(&self) {
        self.listen(&NetworkView::default());
    }
}

/// Publishes what is told as soon as it is, until nobody can tell any more.
pub(super) async fn publish_changes(dns: Arc<DnsService>, mut config: watch::Receiver<NetworkConfig>) {
    loop {
        config.borrow_and_update();
        dns.publish(&config);
        if config.changed().await.is_err() {
            return;
        }
    }
}

/// The addresses that names are asked at.
fn gateways(table: &NetworkTable) -> Vec<IpAddr> {
    table.network.subnets.iter().map(|subnet| subnet.gateway).filter(IpAddr::is_ipv4).collect()
}

/// Makes the zones of tables that changed, and keeps the others.
fn refresh_zones(zones: &mut Zones, view: &NetworkView) {
    zones.retain(|id, _| view.tables.contains_key(id));
    for (id, table) in &view.tables {
        if !zones.get(id).is_some_and(|(of, _)| Arc::ptr_eq(of, table)) {
            zones.insert(*id, (Arc::clone(table), Arc::new(zone(table))));
        }
    }
}

fn zone(table: &NetworkTable) -> Zone {
    let subnets = table.network.subnets.iter().map(|subnet| subnet.subnet).collect();
    let mut zone = Zone::new(&table.network.name, subnets);
    let mut in_service = HashMap::<ServiceId, Vec<IpAddr>>::new();
    // A task may well have the host name `web` that its service is called.
    let of_services = table.services.values().flat_map(|service| std::iter::once(&service.name).chain(&service.aliases));
    let of_services: HashSet<_> = of_services.map(|name| name.to_ascii_lowercase()).collect();
    for endpoint in table.endpoints.values() {
        match endpoint.service {
            Some(service) => {
                let own = endpoint.task_aliases.iter().filter(|name| !of_services.contains(&name.to_ascii_lowercase()));
                let names = std::iter::once(&endpoint.name).chain(own).map(String::as_str);
                zone.add_task(names, &endpoint.addresses, endpoint.in_service);
                if endpoint.in_service {
                    in_service.entry(service).or_default().extend(&endpoint.addresses);
                }
            }
            None => {
                let names = std::iter::once(&endpoint.name).chain(&endpoint.aliases).map(String::as_str);
                zone.add_task(names, &endpoint.addresses, endpoint.in_service);
            }
        }
    }
    for service in table.services.values() {
        let names = std::iter::once(&service.name).chain(&service.aliases).map(String::as_str);
        zone.add_service(names, &service.vips, in_service.get(&service.service).map_or(&[][..], Vec::as_slice));
    }
    zone
}

fn tables(member: &MemberConfig, zones: &Zones, servers: &BTreeMap<String, Vec<IpAddr>>) -> Tables {
    let mut clients = HashMap::<String, HashMap<IpAddr, Arc<Client>>>::new();
    for (client_id, endpoints) in local_clients(member.node, &member.view) {
        let servers = match client_id {
            ClientId::Task(task) => member.name_servers.get(&task),
            ClientId::Container(name) => servers.get(name),
        };
        let forward = forward(&endpoints, servers);
        let networks = endpoints.iter().map(|endpoint| endpoint.table.network.id.to_string()).collect();
        let client = Arc::new(Client { networks, forward });
        for endpoint in endpoints {
            let clients = clients.entry(endpoint.table.network.id.to_string()).or_default();
            clients.extend(endpoint.addresses.iter().map(|address| (*address, Arc::clone(&client))));
        }
    }
    Tables { zones: zones.iter().map(|(id, (_, zone))| (id.to_string(), Arc::clone(zone))).collect(), clients }
}

/// A task's place on a network.
struct ClientEndpoint<'a> {
    table: &'a NetworkTable,
    addresses: &'a [IpAddr],
}

/// Who asks for names. A container that is no task is several to the managers, one on each of its networks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ClientId<'a> {
    Task(TaskId),
    Container(&'a str),
}

/// The clients on this node with their networks, in the order in which names are looked for: the ingress network last, the
/// others by name.
fn local_clients(node: NodeId, view: &NetworkView) -> BTreeMap<ClientId<'_>, Vec<ClientEndpoint<'_>>> {
    let mut tables: Vec<_> = view.tables.values().collect();
    tables.sort_by_key(|table| (table.network.ingress, &table.network.name));
    let mut clients = BTreeMap::<ClientId<'_>, Vec<ClientEndpoint<'_>>>::new();
    for table in tables {
        for endpoint in table.endpoints.values().filter(|endpoint| endpoint.node == node) {
            let client_id = if endpoint.service.is_some() { ClientId::Task(endpoint.task) } else { ClientId::Container(&endpoint.name) };
            clients.entry(client_id).or_default().push(ClientEndpoint { table, addresses: &endpoint.addresses });
        }
    }
    clients
}

/// Where a task's other questions go. On internal networks alone there is no way out of the cluster, for names neither.
fn forward(endpoints: &[ClientEndpoint<'_>], servers: Option<&Vec<IpAddr>>) -> Forward {
    let servers = servers.filter(|servers| !servers.is_empty());
    if endpoints.iter().all(|endpoint| endpoint.table.network.internal) {
        return Forward::Nowhere(servers.is_some());
    }
    match servers {
        Some(servers) => Forward::Servers(servers.iter().map(|server| SocketAddr::new(*server, DNS_PORT)).collect()),
        None => Forward::Host,
    }
}

#[cfg(test)]
mod tests;
