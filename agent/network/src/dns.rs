//! Builds the DNS server's tables from the [`NetworkConfig`].
//!
//! The tables are updated before the kernel and do not wait for it. A task that goes out of service
//! leaves the names of its service immediately. The server answers a task as soon as the config
//! contains it, so a container can resolve names from its first instruction.

mod host_names;
pub(super) mod redirects;
pub(super) mod standby;

use super::{
    avoidance::AvoidedPeers,
    config::{MemberConfig, NetworkConfig},
    standalone::attachments::NameServers,
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};
use swarm_dataplane::{
    EntryDiff, Netns, Prefix,
    dns::{Client, Forward, Server, Tables, Zone},
    most_reachable,
};
use swarm_host::watch_ext::send_if_changed;
use swarm_protocol::{MemberStanding, NetworkEndpoint, NetworkTable, NetworkView};
use swarm_types::{NetworkId, NodeId, ServiceId, TaskId, error_chain::chain};
use tokio::sync::watch;

const DNS_PORT: u16 = 53;

pub(super) struct DnsService {
    pub(super) server: Server,
    prefix: Prefix,
    zones: Mutex<Zones>,
    /// Changes only under the lock of `zones`.
    avoided: watch::Sender<AvoidedPeers>,
    servers: NameServers,
    engine_servers: EngineServers,
}

/// Returns the current name servers of dockerd, which change with its restart.
type EngineServers = Box<dyn Fn() -> Vec<IpAddr> + Send + Sync>;

impl std::fmt::Debug for DnsService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DnsService").field("server", &self.server).finish_non_exhaustive()
    }
}

/// Caches each zone with the table that it was built from.
type Zones = HashMap<NetworkId, (Arc<NetworkTable>, Arc<Zone>)>;

impl DnsService {
    pub(super) fn new(prefix: Prefix, resolv_conf: PathBuf, servers: NameServers) -> Self {
        Self {
            server: Server::new(resolv_conf),
            prefix,
            zones: Mutex::default(),
            avoided: watch::Sender::default(),
            servers,
            engine_servers: Box::new(Vec::new),
        }
    }

    /// Makes the name servers of dockerd the default, in place of those of the host.
    pub(super) fn with_engine_servers(self, engine_servers: EngineServers) -> Self {
        Self { engine_servers, ..self }
    }

    /// Takes effect with the next [`Self::publish`].
    pub(super) fn avoid(&self, avoided: AvoidedPeers) {
        let mut zones = self.zones.lock().unwrap_or_else(PoisonError::into_inner);
        if send_if_changed(&self.avoided, avoided) {
            zones.clear();
        }
    }

    /// Rebuilds the server's tables from the current config.
    pub(super) fn publish(&self, config: &watch::Receiver<NetworkConfig>) {
        let mut zones = self.zones.lock().unwrap_or_else(PoisonError::into_inner);
        // Read under the lock, so that the later of two callers publishes the newer config.
        let config = config.borrow().clone();

        let tables = match &config {
            // The server's tables are still empty.
            NetworkConfig::Unknown => return,
            NetworkConfig::NoCluster => {
                zones.clear();
                Tables::default()
            }
            NetworkConfig::Member(member) => {
                refresh_zones(&mut zones, &member.view, &self.avoided.borrow());

                let of_engine = (self.engine_servers)();
                let of_containers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
                tables(member, &zones, &of_containers, &of_engine)
            }
        };

        self.server.publish(tables);
    }

    /// Listens on the gateways of exactly those networks that have a namespace, and returns the
    /// errors. Needs a tokio runtime and blocks briefly.
    pub(super) fn listen(&self, view: &NetworkView) -> Vec<String> {
        let mut errors = Vec::new();
        let desired: BTreeSet<String> = view.tables.keys().map(ToString::to_string).collect();
        for id in self.server.listening().into_iter().filter(|id| !desired.contains(id)) {
            self.server.close(&id);
        }

        for (id, table) in &view.tables {
            let id = id.to_string();
            let listened =
                Netns::of_network(self.prefix, &id).and_then(|namespace| match namespace {
                    Some(namespace) => self.server.listen(&id, &namespace, &gateways(table)),
                    None => {
                        self.server.close(&id);
                        Ok(())
                    }
                });
            if let Err(error) = listened {
                errors.push(format!("DNS of network {}: {}", table.network.name, chain(&error)));
            }
        }
        errors
    }

    /// Compares the served names of a network with the desired ones.
    pub(super) fn compare(&self, table: &NetworkTable) -> EntryDiff {
        let id = table.network.id.to_string();
        let desired = zone(table, &self.avoided.borrow());
        let tables = self.server.tables();
        let known = |zone: &Zone| -> BTreeSet<String> {
            zone.names().map(|(name, addresses)| format!("{name} {addresses:?}")).collect()
        };
        let desired = known(&desired);
        let actual = tables.zones.get(&id).map(|zone| known(zone)).unwrap_or_default();

        let mut compared = EntryDiff {
            desired: desired.len(),
            actual: actual.len(),
            missing: desired.difference(&actual).cloned().collect(),
            unexpected: actual.difference(&desired).cloned().collect(),
        };

        // Without a listener the server answers none of its names.
        if !self.server.listening().contains(&id) {
            compared.actual = 0;
            compared
                .missing
                .extend(gateways(table).iter().map(|gateway| format!("listener on {gateway}")));
        }
        compared
    }

    pub(super) fn close(&self) {
        self.listen(&NetworkView::default());
    }
}

/// Publishes every config change until the channel closes.
pub(super) async fn publish_changes(
    dns: Arc<DnsService>,
    mut config: watch::Receiver<NetworkConfig>,
) {
    loop {
        config.borrow_and_update();
        dns.publish(&config);
        if config.changed().await.is_err() {
            return;
        }
    }
}

fn gateways(table: &NetworkTable) -> Vec<IpAddr> {
    table.network.subnets.iter().map(|subnet| subnet.gateway).filter(IpAddr::is_ipv4).collect()
}

/// Rebuilds only the zones whose tables changed.
fn refresh_zones(zones: &mut Zones, view: &NetworkView, avoided: &AvoidedPeers) {
    zones.retain(|id, _| view.tables.contains_key(id));

    for (id, table) in &view.tables {
        let is_current = zones.get(id).is_some_and(|(source, _)| Arc::ptr_eq(source, table));
        if !is_current {
            zones.insert(*id, (Arc::clone(table), Arc::new(zone(table, avoided))));
        }
    }
}

/// An avoided task leaves the names of its service, and keeps its own.
fn zone(table: &NetworkTable, avoided: &AvoidedPeers) -> Zone {
    let subnets = table.network.subnets.iter().map(|subnet| subnet.subnet).collect();
    let mut zone = Zone::new(&table.network.name, subnets);
    let mut guests = Zone::default();
    let mut in_service = HashMap::<ServiceId, Vec<&NetworkEndpoint>>::new();
    let members = group_members(table);

    for endpoint in table.endpoints.values() {
        match endpoint.service {
            Some(service) => {
                let is_guest = table.services.get(&service).is_some_and(|service| service.is_guest);
                let zone = if is_guest { &mut guests } else { &mut zone };
                let names = [endpoint.name.as_str()];
                zone.add_task(names, &endpoint.addresses, endpoint.is_listed());
                if endpoint.in_service {
                    in_service.entry(service).or_default().push(endpoint);
                }
            }
            None => {
                let names =
                    std::iter::once(&endpoint.name).chain(&endpoint.aliases).map(String::as_str);
                zone.add_task(names, &endpoint.addresses, endpoint.is_listed());
            }
        }
    }

    for service in table.services.values() {
        let names = std::iter::once(&service.name).chain(&service.aliases).map(String::as_str);
        let zone = if service.is_guest { &mut guests } else { &mut zone };
        let tasks = in_service.get(&service.service).into_iter().flatten().copied();
        zone.add_service(names.clone(), &service.vips, &reachable_addresses(tasks, table, avoided));

        if let Some(members) = members.get(&service.service) {
            let listed = members.iter().copied().filter(|task| task.is_listed());
            let replicas = listed
                .clone()
                .filter(|task| task.lifecycle.member == Some(MemberStanding::Replica));
            zone.add_members(
                names,
                &reachable_addresses(listed, table, avoided),
                &reachable_addresses(replicas, table, avoided),
            );
        }
    }

    host_names::add_host_names(table, &mut zone, &mut guests);
    zone.add_guests(guests);
    zone
}

/// Returns the tasks of each service that has `swarm.primary`.
fn group_members(table: &NetworkTable) -> HashMap<ServiceId, Vec<&NetworkEndpoint>> {
    let mut members = HashMap::<ServiceId, Vec<&NetworkEndpoint>>::new();
    for endpoint in table.endpoints.values().filter(|task| task.lifecycle.member.is_some()) {
        if let Some(service) = endpoint.service {
            members.entry(service).or_default().push(endpoint);
        }
    }
    members
}

fn reachable_addresses<'a>(
    tasks: impl Iterator<Item = &'a NetworkEndpoint> + Clone,
    table: &NetworkTable,
    avoided: &AvoidedPeers,
) -> Vec<IpAddr> {
    most_reachable(tasks, |task| avoided.reachability(task.node, table.network.encrypted))
        .flat_map(|task| &task.addresses)
        .copied()
        .collect()
}

fn tables(
    member: &MemberConfig,
    zones: &Zones,
    servers: &BTreeMap<String, Vec<IpAddr>>,
    engine_servers: &[IpAddr],
) -> Tables {
    let mut clients = HashMap::<String, HashMap<IpAddr, Arc<Client>>>::new();
    let mut served = ServedNames::new();
    for (client_id, endpoints) in local_clients(member.node, &member.view) {
        let servers = match client_id {
            ClientId::Task(task) => member.name_servers.get(&task),
            ClientId::Container(name) => servers.get(name),
        };
        let forward = forward(&endpoints, servers, engine_servers);

        // Tasks do not reach each other on the ingress network, so its names would only hide those
        // of the upstream servers.
        let named = endpoints.iter().filter(|endpoint| !endpoint.table.network.ingress);
        let networks =
            named.clone().map(|endpoint| endpoint.table.network.id.to_string()).collect();
        let is_of_compose =
            matches!(client_id, ClientId::Task(task) if member.compose_tasks.contains(&task));
        let own_names = own_names(&Vec::from_iter(named), is_of_compose, &mut served);
        let client = Arc::new(Client { networks, forward, own_names });

        for endpoint in endpoints {
            let clients = clients.entry(endpoint.table.network.id.to_string()).or_default();
            clients
                .extend(endpoint.addresses.iter().map(|address| (*address, Arc::clone(&client))));
        }
    }

    Tables {
        zones: zones.iter().map(|(id, (_, zone))| (id.to_string(), Arc::clone(zone))).collect(),
        clients,
    }
}

/// Caches, for each network, how many tasks in service each name leads to.
type ServedNames = HashMap<NetworkId, HashMap<String, usize>>;

/// Maps the names of a task's service to the task itself, as long as they lead to no task in
/// service. Otherwise a health check that uses such a name could never pass for the first task. A
/// sidecar has the addresses of its primary, and so gets the same answers.
///
/// A task of a Compose project keeps these answers while it is the only one in service. Its program
/// may listen on such a name, as Kafka does on `kafka:9092`, and cannot bind the VIP.
fn own_names(
    endpoints: &[&ClientEndpoint<'_>],
    is_of_compose: bool,
    served: &mut ServedNames,
) -> HashMap<String, Vec<IpAddr>> {
    let mut names = HashMap::new();

    // A replica that looks for the primary of its service must not find itself.
    let is_member = endpoints.iter().all(|endpoint| endpoint.is_member);
    let is_in_service = endpoints.iter().all(|endpoint| endpoint.in_service);
    if is_member || (is_in_service && !is_of_compose) {
        return names;
    }

    for ClientEndpoint { table, addresses, service, .. } in endpoints.iter().copied() {
        for name in service.iter().flat_map(|id| service_names(table, *id)) {
            names.entry(name).or_insert_with(|| addresses.to_vec());
        }
    }

    for &ClientEndpoint { table, service, in_service, .. } in endpoints.iter().copied() {
        let counts = served.entry(table.network.id).or_insert_with(|| count_served_names(table));
        let served_by_itself: HashSet<String> = match service {
            Some(id) if in_service && is_of_compose => service_names(table, id).collect(),
            _ => HashSet::new(),
        };

        names.retain(|name, _| {
            let count = counts.get(name).copied().unwrap_or_default();
            count == usize::from(served_by_itself.contains(name))
        });
    }
    names
}

fn count_served_names(table: &NetworkTable) -> HashMap<String, usize> {
    let in_service = table.endpoints.values().filter(|endpoint| endpoint.in_service);
    let mut task_counts = HashMap::<ServiceId, usize>::new();
    for service in in_service.filter_map(|endpoint| endpoint.service) {
        *task_counts.entry(service).or_default() += 1;
    }

    let mut counts = HashMap::<String, usize>::new();
    for (service, task_count) in task_counts {
        // An alias may repeat the name.
        for name in service_names(table, service).collect::<BTreeSet<_>>() {
            *counts.entry(name).or_default() += task_count;
        }
    }
    counts
}

/// Returns the name and the aliases in lower case, each also with the name of the network.
fn service_names(table: &NetworkTable, id: ServiceId) -> impl Iterator<Item = String> {
    let names = table
        .services
        .get(&id)
        .into_iter()
        .flat_map(|service| std::iter::once(&service.name).chain(&service.aliases));
    names
        .flat_map(|name| [name.clone(), format!("{name}.{}", table.network.name)])
        .map(|name| name.to_ascii_lowercase())
}

struct ClientEndpoint<'a> {
    table: &'a NetworkTable,
    addresses: &'a [IpAddr],
    service: Option<ServiceId>,
    in_service: bool,
    is_member: bool,
}

/// A DNS client. A standalone container has one task id per network, so its name identifies it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ClientId<'a> {
    Task(TaskId),
    Container(&'a str),
}

/// Returns this node's clients with their networks in lookup order, which is by name.
fn local_clients(
    node: NodeId,
    view: &NetworkView,
) -> BTreeMap<ClientId<'_>, Vec<ClientEndpoint<'_>>> {
    let mut tables: Vec<_> = view.tables.values().collect();
    tables.sort_by_key(|table| &table.network.name);

    let mut clients = BTreeMap::<ClientId<'_>, Vec<ClientEndpoint<'_>>>::new();
    for table in tables {
        for endpoint in table.endpoints.values().filter(|endpoint| endpoint.node == node) {
            let client_id = if endpoint.service.is_some() {
                ClientId::Task(endpoint.task)
            } else {
                ClientId::Container(&endpoint.name)
            };
            clients.entry(client_id).or_default().push(ClientEndpoint {
                table,
                addresses: &endpoint.addresses,
                service: endpoint.service,
                in_service: endpoint.in_service,
                is_member: endpoint.lifecycle.member.is_some(),
            });
        }
    }
    clients
}

/// Chooses the upstream servers of a client. A client that has only internal networks gets none.
fn forward(
    endpoints: &[ClientEndpoint<'_>],
    servers: Option<&Vec<IpAddr>>,
    engine_servers: &[IpAddr],
) -> Forward {
    let servers = servers.filter(|servers| !servers.is_empty());
    if endpoints.iter().all(|endpoint| endpoint.table.network.internal) {
        return Forward::Disabled(servers.is_some());
    }

    match servers.map_or(engine_servers, Vec::as_slice) {
        [] => Forward::Host,
        servers => Forward::Servers(
            servers.iter().map(|server| SocketAddr::new(*server, DNS_PORT)).collect(),
        ),
    }
}

#[cfg(test)]
mod tests;
