//! Records recent changes of cluster networks in the form that nodes receive.
//!
//! Every manager builds the journal from committed entries. Each change and each full network table
//! is encoded once and shared by all sessions, so the cost of a change does not depend on the size
//! of the network. The journal also records which entry last affected each node. A session scans
//! its node's tasks only after such an entry.

use super::{
    ChangedRows, changes_stack,
    host_table::{build_hosts, update_hosts},
    proxy_table::{PROXY_NETWORK, ProxyTable, list_rerouted_services},
};
use crate::{claim_table::ClaimTable, networks};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};
use swarm_access::footprint;
use swarm_planner::orchestrator::{changes_restart_permits, confirmed_exit};
use swarm_protocol::{
    NetworkDelta, SharedNetworkDelta,
    proxy::{ProxyConfig, ProxyDelta, diff_maps},
    restriction::HostTable,
};
use swarm_routes::changes_restriction;
use swarm_state::{Event, IdMap, Key, Object, State, Task};
use swarm_store::Committed;
use swarm_types::{NetworkId, NodeId, TaskState, claims::ClaimedCopy};

/// A session that lags by more entries sends a complete assignment.
const ENTRIES_MAX: usize = 4096;
/// Limits the changes in all entries, at a few hundred bytes each. The newest entry is always kept.
const CHANGES_MAX: usize = 1 << 16;
/// A row counts as one more change for each such part of the names, ports and labels that a client
/// has chosen.
const CHANGE_BYTES: u64 = 512;

/// The network changes of one committed log entry.
#[derive(Debug)]
struct Entry {
    index: u64,
    /// The incremental update of each changed network.
    networks: BTreeMap<NetworkId, SharedNetworkDelta>,
    /// The nodes whose data path address changed or was removed.
    moved: BTreeSet<NodeId>,
    /// The update for `moved`, which all nodes with networks receive.
    data_paths: Option<SharedNetworkDelta>,
    changes: usize,
}

/// The effect of a committed log entry on the nodes.
#[derive(Debug)]
pub(crate) struct EntryEffect {
    /// The nodes whose tasks or configuration changed, with duplicates; `None` means all.
    pub(crate) nodes: Option<Vec<NodeId>>,
    pub(crate) networks: BTreeSet<NetworkId>,
    entry: Entry,
    /// `None` if the table is unchanged.
    proxy: Option<ProxyTable>,
    /// `None` if the table is unchanged.
    hosts: Option<HostTable>,
    /// `None` if the table is unchanged.
    claims: Option<ClaimTable>,
}

/// The tables that a session compares with its last version. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClusterTables {
    proxy: ProxyTable,
    hosts: HostTable,
    claims: ClaimTable,
}

impl EntryEffect {
    /// `committed` must not be a snapshot. The caller starts a new journal for that.
    pub(crate) fn of(committed: &Committed, tables: &ClusterTables) -> Self {
        let rows = ChangedRows::of(committed);
        let mut networks = rows.network_ids();
        let state = &committed.state;
        let proxy = tables.proxy.after(state, &committed.events);
        if proxy.is_some() {
            networks.insert(*PROXY_NETWORK);
        }

        let deltas = networks::deltas(state, &rows);
        let changes = rows.count() + deltas.values().map(count_extra_changes).sum::<usize>();
        let on_networks = deltas.into_iter().map(|(id, delta)| (id, delta.into())).collect();
        let data_paths = if rows.nodes.is_empty() {
            None
        } else {
            Some(networks::data_paths(state, &rows.nodes).into())
        };
        let entry = Entry {
            index: committed.index,
            networks: on_networks,
            moved: rows.nodes,
            data_paths,
            changes,
        };

        let claims = tables.claims.after(state, &committed.events);
        let mut nodes = affected_nodes(committed);
        if let Some(nodes) = &mut nodes
            && let Some(claims) = &claims
        {
            nodes.extend(claims.changed_nodes(&tables.claims));
        }

        // The labels of one service may lead a route to another, whose tasks then need that port.
        if let Some(nodes) = &mut nodes
            && let Some(proxy) = &proxy
        {
            for service in list_rerouted_services(&tables.proxy.ports, &proxy.ports) {
                nodes.extend(state.tasks_of_service(service).filter_map(|task| task.node_id));
            }
        }

        Self {
            nodes,
            networks,
            entry,
            proxy,
            claims,
            hosts: update_hosts(&tables.hosts, state, &committed.events),
        }
    }

    /// Whether a node's data path address or the table of hosts changed.
    pub(crate) fn changes_data_path(&self) -> bool {
        !self.entry.moved.is_empty() || self.hosts.is_some()
    }
}

fn count_extra_changes(delta: &NetworkDelta) -> usize {
    let endpoints = delta.endpoints.iter().map(|row| footprint(&(&row.aliases, &row.host_ports)));
    let services = delta.services.iter().map(|row| footprint(&(&row.aliases, &row.ports)));
    let networks = delta
        .networks
        .iter()
        .map(|row| footprint(&(&row.options, row.api.as_ref().map(|api| &api.labels))));

    endpoints
        .chain(services)
        .chain(networks)
        .map(|bytes| usize::try_from(bytes / CHANGE_BYTES).unwrap_or(CHANGES_MAX))
        .sum()
}

/// The nodes whose tasks or configuration an entry changed; `None` means all.
fn affected_nodes(committed: &Committed) -> Option<Vec<NodeId>> {
    let mut nodes = Vec::new();
    for event in &committed.events {
        match event.key {
            // A bind that one stack may write to concerns the tasks of all restricted stacks.
            Key::StackPolicy(_) if changes_restriction(event) => return None,
            Key::Cluster | Key::RegistryLogin(_) => return None,
            Key::Service(id) if changes_stack(event) || changes_permits(event) => {
                nodes.extend(committed.state.tasks_of_service(id).filter_map(|task| task.node_id))
            }
            Key::Node(id) => {
                let addr =
                    |o: &Option<Object>| o.as_ref()?.as_node().and_then(|n| n.manager_addr.clone());
                // Every node receives the list of managers.
                if addr(&event.old) != addr(&event.new) {
                    return None;
                }
                nodes.push(id);
            }
            Key::Task(_) => match (&event.old, &event.new) {
                (Some(Object::Task(old)), Some(Object::Task(new))) if !affects_node(old, new) => {}
                (old, new) => nodes
                    .extend(old.iter().chain(new).filter_map(|object| object.as_task()?.node_id)),
            },
            Key::Network(_) => {
                let is_ingress = |object: &Option<Object>| match object {
                    Some(Object::Network(network)) => network.spec.ingress && !network.is_removed(),
                    _ => false,
                };
                // Every node needs the ingress network, and a session is not woken for a network
                // that it lacks.
                if is_ingress(&event.old) != is_ingress(&event.new) {
                    return None;
                }
            }
            // A version of a secret or config is immutable. It is sent and withdrawn with the tasks
            // that use it.
            Key::Secret(_)
            | Key::Config(_)
            | Key::PayloadVersion(_)
            | Key::Certificate(_)
            | Key::AlertSettings
            | Key::AlertLog
            | Key::BackupSettings
            | Key::BackupSource(_)
            | Key::BackupRun(_)
            | Key::ServiceHistory(_)
            | Key::User(_)
            | Key::SsoProvider(_)
            | Key::SpentToken(_)
            | Key::BrowserSession(_)
            | Key::Stack(_)
            | Key::StackRevision(_)
            | Key::Volume(_)
            | Key::VolumeMove(_)
            | Key::AuditRecord => {}
            Key::Service(_) | Key::Spec(_) | Key::StackPolicy(_) => {}
        }
    }

    nodes.dedup();
    Some(nodes)
}

fn changes_permits(event: &Event) -> bool {
    match (&event.old, &event.new) {
        (Some(Object::Service(old)), Some(Object::Service(new))) => {
            // That covers all labels. A probe also depends on the rights of their author.
            changes_restart_permits(old, new)
                || old.current.limited_author != new.current.limited_author
        }
        _ => false,
    }
}

/// Whether a task change must reach the task's node. A status change counts only if it assigns or
/// ends the task, or reports an exit, a role or a first port.
fn affects_node(old: &Task, new: &Task) -> bool {
    let key = |t: &Task| {
        (
            t.node_id,
            t.desired_state,
            t.spec,
            t.slot,
            t.status.state >= TaskState::Assigned,
            t.status.state.is_terminal(),
            t.status.claimed_role,
            t.has_listened(),
        )
    };
    let confirms_exit = confirmed_exit(new).is_some_and(|exit| confirmed_exit(old) != Some(exit));

    key(old) != key(new)
        || confirms_exit
        || old.attachments != new.attachments
        || old.deferred_stop() != new.deferred_stop()
}

/// The full table of a network, or the data path addresses of all nodes, at a log index.
#[derive(Debug)]
struct NetworkSnapshot {
    at: u64,
    delta: SharedNetworkDelta,
}

#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// `entries` has all changes after `since`, up to and including `until`.
    since: u64,
    until: u64,
    /// The state at `until`.
    state: State,
    /// The tables at `until`.
    pub(crate) tables: ClusterTables,
    entries: VecDeque<Entry>,
    /// The number of changes in `entries`.
    changes: usize,
    /// Cached full tables, for nodes that are new to a network.
    snapshots: BTreeMap<NetworkId, NetworkSnapshot>,
    /// Cached addresses of all nodes, for nodes that get their first network.
    data_paths: Option<NetworkSnapshot>,
    /// The last log index that affected each node, if it is later than `all_nodes`.
    nodes: IdMap<NodeId, u64>,
    all_nodes: u64,
}

/// A session's position in the journal.
#[derive(Debug, Clone, Default)]
pub(crate) struct NetworkCursor {
    /// The node's networks, each with the log index up to which its changes were sent.
    pub(crate) networks: BTreeMap<NetworkId, u64>,
    /// The log index up to which data path addresses were sent.
    data_paths: u64,
    /// The log index up to which the journal was processed.
    pub(crate) until: u64,
    /// The part of the [`ProxyTable`] that the node has.
    pub(crate) proxy: ProxyConfig,
    pub(crate) routed_ports: super::proxy_table::RoutedPorts,
    hosts: HostTable,
    pub(crate) claims: Arc<[ClaimedCopy]>,
}

/// The network changes that a session has to send.
#[derive(Debug)]
pub(crate) struct NetworkUpdate {
    pub(crate) delta: NetworkDelta,
    /// Whether the node's tasks and configuration are certainly unchanged.
    pub(crate) only_networks: bool,
    /// Whether the update replaces all of the node's tables. The rest of the assignment must then
    /// be complete too.
    pub(crate) complete: bool,
    /// The session's position after this update.
    pub(crate) cursor: NetworkCursor,
}

impl Journal {
    pub(crate) fn new(state: State) -> Self {
        let applied = state.applied();
        let proxy = ProxyTable::default().after(&state, &[]).unwrap_or_default();
        let tables =
            ClusterTables { proxy, hosts: build_hosts(&state), claims: ClaimTable::build(&state) };

        Self {
            since: applied,
            until: applied,
            all_nodes: applied,
            state,
            tables,
            ..Self::default()
        }
    }

    /// Adds a committed entry. `state` is the state after that entry.
    pub(crate) fn push(
        &mut self,
        state: &State,
        EntryEffect { nodes, entry, proxy, hosts, claims, .. }: EntryEffect,
    ) {
        let index = entry.index;
        // After a reset of the journal, older entries may still arrive.
        if index > self.until {
            self.until = index;
            self.state = state.clone();
            if let Some(proxy) = proxy {
                self.tables.proxy = proxy;
            }
            if let Some(hosts) = hosts {
                self.tables.hosts = hosts;
            }
            if let Some(claims) = claims {
                self.tables.claims = claims;
            }
        }

        match nodes {
            None => {
                self.all_nodes = self.all_nodes.max(index);
                self.nodes.clear();
            }
            Some(nodes) => {
                for id in nodes {
                    self.nodes.insert(id, index);
                }
                // Removed nodes are dropped in bulk, which saves a lookup per changed task.
                if self.nodes.len() > 2 * state.node_count() {
                    self.nodes.retain(|id, _| state.node(*id).is_some());
                }
            }
        }

        if entry.changes == 0 {
            return;
        }
        self.snapshots.retain(|id, _| state.network(*id).is_some());
        self.changes += entry.changes;
        self.entries.push_back(entry);

        while self.entries.len() > ENTRIES_MAX
            || (self.changes > CHANGES_MAX && self.entries.len() > 1)
        {
            let Some(oldest) = self.entries.pop_front() else { break };
            self.changes -= oldest.changes;
            self.since = oldest.index;
        }
    }

    pub(crate) fn until(&self) -> u64 {
        self.until
    }

    /// The log index of the last entry that may have changed the node's tasks or configuration.
    pub(crate) fn affected_at(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).copied().unwrap_or(0).max(self.all_nodes)
    }

    /// Returns `newest` if the journal has all its changes, and the journal's own state otherwise.
    /// So an assignment always contains every change up to its generation.
    pub(crate) fn state(&self, newest: State) -> State {
        if newest.last_change() <= self.until { newest } else { self.state.clone() }
    }

    /// Returns the update for `node` since `cursor`, or a complete update without a cursor. `state`
    /// must come from [`state`](Self::state).
    pub(crate) fn network_update(
        &mut self,
        state: &State,
        node: NodeId,
        cursor: Option<&NetworkCursor>,
    ) -> NetworkUpdate {
        let affected_at = self.affected_at(node);
        let has_same_networks = |cursor: &&NetworkCursor| {
            affected_at <= cursor.until
                && cursor.networks.keys().all(|id| networks::has_network(state, *id))
        };
        let same = cursor.filter(has_same_networks);
        let needed = match same {
            None => networks::needed_networks(state, node),
            Some(cursor) => cursor.networks.keys().copied().collect(),
        };

        // A cursor that is older than the journal needs a complete update. So does a node's first
        // network, because a node without networks has not received the addresses of other nodes.
        let known = cursor.filter(|cursor| {
            cursor.until >= self.since && (needed.is_empty() || !cursor.networks.is_empty())
        });
        let mut delta = match known {
            Some(cursor) => {
                let gone = cursor.networks.keys().filter(|id| !needed.contains(id));
                NetworkDelta {
                    networks_removed: gone.copied().collect(),
                    ..NetworkDelta::default()
                }
            }
            None => networks::own_data_path(state, node),
        };
        let complete = known.is_none();
        let mut cursor = known.cloned().unwrap_or_else(|| NetworkCursor {
            data_paths: state.applied(),
            ..NetworkCursor::default()
        });

        // Only a node with networks gets the addresses of the other nodes, because that list can be
        // large.
        if complete && !needed.is_empty() {
            let snapshot = self.data_path_snapshot(state);
            delta.shared.push(snapshot.delta.clone());
            cursor.data_paths = snapshot.at;
        }

        cursor.networks.retain(|id, _| needed.contains(id));
        for id in needed {
            cursor.networks.entry(id).or_insert_with(|| {
                let snapshot = self.network_snapshot(state, id);
                delta.shared.push(snapshot.delta.clone());
                snapshot.at
            });
        }

        self.add_changes(state, node, &cursor, &mut delta);
        cursor.routed_ports = Arc::clone(&self.tables.proxy.ports);
        for index in cursor.networks.values_mut().chain([&mut cursor.data_paths]) {
            *index = self.until.max(*index);
        }

        let sent = std::mem::replace(&mut cursor.proxy, self.tables.proxy.config_of(state, node));
        let proxy_changes = cursor.proxy.changes_since(&sent);
        delta.proxy = if proxy_changes == ProxyDelta::default() {
            None
        } else {
            Some(Box::new(proxy_changes))
        };

        delta.hosts = diff_maps(&cursor.hosts, &self.tables.hosts);
        cursor.hosts = self.tables.hosts.clone();

        cursor.claims = self.tables.claims.of_node(node);
        cursor.until = self.until;
        NetworkUpdate { delta, only_networks: same.is_some() && !complete, complete, cursor }
    }

    /// Adds all changes after `cursor`.
    fn add_changes(
        &self,
        state: &State,
        node: NodeId,
        cursor: &NetworkCursor,
        delta: &mut NetworkDelta,
    ) {
        let oldest =
            cursor.networks.values().fold(cursor.data_paths, |oldest, index| oldest.min(*index));
        let first = self.entries.partition_point(|entry| entry.index <= oldest);

        for entry in self.entries.range(first..) {
            let is_new =
                |id: &NetworkId| cursor.networks.get(id).is_some_and(|known| entry.index > *known);
            delta.shared.extend(
                entry
                    .networks
                    .iter()
                    .filter(|(id, _)| is_new(id))
                    .map(|(_, update)| update.clone()),
            );

            if entry.index <= cursor.data_paths {
                continue;
            }
            if !cursor.networks.is_empty() {
                delta.shared.extend(entry.data_paths.clone());
            } else if entry.moved.contains(&node) {
                delta.shared.push(networks::data_paths(state, &[node].into()).into());
            }
        }
    }

    /// Returns the addresses of all nodes. The list is rebuilt once the changes since exceed a
    /// tenth of it.
    fn data_path_snapshot(&mut self, state: &State) -> &NetworkSnapshot {
        let is_usable = |snapshot: &NetworkSnapshot| {
            let newer = self.entries.iter().rev().take_while(|entry| entry.index > snapshot.at);
            snapshot.at >= self.since
                && newer.map(|entry| entry.moved.len()).sum::<usize>()
                    <= snapshot.delta.delta().nodes.len() / 10
        };

        let cached = self.data_paths.take().filter(is_usable);
        self.data_paths.insert(cached.unwrap_or_else(|| NetworkSnapshot {
            at: state.applied(),
            delta: networks::all_data_paths(state).into(),
        }))
    }

    /// Returns the full table of a network. A cached table is usable if the journal has all changes
    /// since.
    fn network_snapshot(&mut self, state: &State, id: NetworkId) -> &NetworkSnapshot {
        let changes_after = |snapshot: &NetworkSnapshot| -> usize {
            let newer = self.entries.iter().rev().take_while(|entry| entry.index > snapshot.at);
            newer.filter(|entry| entry.networks.contains_key(&id)).map(|entry| entry.changes).sum()
        };
        // The table is rebuilt once the changes outnumber its endpoints.
        let is_usable = |snapshot: &NetworkSnapshot| {
            snapshot.at >= self.since
                && changes_after(snapshot) <= snapshot.delta.delta().endpoints.len()
        };

        if !self.snapshots.get(&id).is_some_and(is_usable) {
            self.snapshots.insert(
                id,
                NetworkSnapshot {
                    at: state.applied(),
                    delta: networks::network_snapshot(state, id).into(),
                },
            );
        }
        &self.snapshots[&id]
    }
}

#[cfg(test)]
mod tests;
