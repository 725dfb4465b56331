//! What changed on cluster networks lately, as nodes are told of it.
//!
//! Every manager keeps it of the committed entries. What an entry changed is put into words once, and so is a whole network: a
//! session adds what its node has not heard yet, so that a change costs it the same however large the network is. It also knows
//! when an entry last concerned a node by itself, so that a session looks through its node's tasks for nothing else.

use super::assignments::is_news;
use super::networks::{self, Touched};
use crate::store::Committed;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use swarm_protocol::{NetworkDelta, SharedNetworkDelta};
use swarm_state::{Key, Object, State};
use swarm_types::{NetworkId, NodeId};

/// Entries that the journal holds. A session that is further behind is told everything again.
const ENTRIES_MAX: usize = 4096;
/// Things that the entries tell of at most, of some hundred bytes each; the newest entry is held whatever it has.
const CHANGES_MAX: usize = 1 << 16;

/// What one committed entry changed.
#[derive(Debug)]
struct Entry {
    index: u64,
    /// On each network, for nodes that were told of it before.
    networks: BTreeMap<NetworkId, SharedNetworkDelta>,
    /// The nodes that have another place in the data path, or none any more.
    moved: BTreeSet<NodeId>,
    /// The same for nodes that have networks.
    places: Option<SharedNetworkDelta>,
    changes: usize,
}

/// What a committed entry means to nodes.
#[derive(Debug)]
pub(super) struct Effect {
    /// The nodes whose tasks or orders it changed; `None` for all.
    pub(super) nodes: Option<BTreeSet<NodeId>>,
    /// The networks on which it changed something.
    pub(super) networks: BTreeSet<NetworkId>,
    entry: Entry,
}

impl Effect {
    /// Puts into words what an entry changed. For one that replaced everything that is nothing: it begins a new journal.
    pub(super) fn of(committed: &Committed) -> Self {
        let touched = Touched::of(committed);
        let (changes, networks, state) = (touched.count(), touched.on(), &committed.state);
        let on_networks = networks::changed(state, &touched).into_iter().map(|(id, orders)| (id, orders.into())).collect();
        let places = (!touched.nodes.is_empty()).then(|| networks::places(state, &touched.nodes).into());
        let entry = Entry { index: committed.index, networks: on_networks, moved: touched.nodes, places, changes };
        Self { nodes: concerned(committed), networks, entry }
    }

    /// Whether a node has another place in the data path.
    pub(super) fn moves(&self) -> bool {
        !self.entry.moved.is_empty()
    }
}

/// The nodes that an entry concerns by themselves; `None` for all.
fn concerned(committed: &Committed) -> Option<BTreeSet<NodeId>> {
    if committed.replaced {
        return None;
    }
    let mut nodes = BTreeSet::new();
    for event in &committed.events {
        match event.key {
            Key::Cluster => return None,
            Key::Node(id) => {
                let addr = |o: &Option<Object>| match o {
                    Some(Object::Node(n)) => n.manager_addr.clone(),
                    _ => None,
                };
                // The list of managers goes to everybody.
                if addr(&event.old) != addr(&event.new) {
                    return None;
                }
                nodes.insert(id);
            }
            Key::Task(_) => match (&event.old, &event.new) {
                (Some(Object::Task(old)), Some(Object::Task(new))) if !is_news(old, new) => {}
                (old, new) => {
                    for object in old.iter().chain(new) {
                        if let Object::Task(task) = object {
                            nodes.extend(task.node_id);
                        }
                    }
                }
            },
            Key::Network(_) => {
                let is_ingress = |o: &Option<Object>| matches!(o, Some(Object::Network(n)) if n.spec.ingress && !n.is_removed());
                // Every node needs it, and none is woken by what happens on a network that it does not have yet.
                if is_ingress(&event.old) != is_ingress(&event.new) {
                    return None;
                }
            }
            // Their bytes never change, and they come and go with the tasks that use them.
            Key::Secret(_) | Key::Config(_) => {}
            Key::Service(_) | Key::Spec(_) => {}
        }
    }
    Some(nodes)
}

/// A network with everything on it, as it was at an index.
#[derive(Debug)]
struct Whole {
    at: u64,
    orders: SharedNetworkDelta,
}

/// What changed lately, by log index.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// Everything after this index is in the entries.
    since: u64,
    /// Everything up to this index is in the entries.
    until: u64,
    /// The state after that.
    state: State,
    entries: VecDeque<Entry>,
    /// Things that the entries tell of.
    changes: usize,
    /// Networks as some node was told of them first.
    wholes: BTreeMap<NetworkId, Whole>,
    /// The last index that concerned each node by itself, if that is later than the one that concerned all.
    nodes: HashMap<NodeId, u64>,
    all_nodes: u64,
}

/// What a node was told of networks.
#[derive(Debug, Clone, Default)]
pub(super) struct Heard {
    /// The networks that it needs, each with the index up to which it knows what is on it.
    pub(super) networks: BTreeMap<NetworkId, u64>,
    /// The same for places in the data path.
    places: u64,
    /// The journal's index up to which changes were looked at.
    pub(super) until: u64,
}

/// What a session has to tell of networks.
#[derive(Debug)]
pub(super) struct NetworkNews {
    pub(super) orders: NetworkDelta,
    /// Nothing but networks can have changed for the node.
    pub(super) only_networks: bool,
    /// The orders are all there is, and everything else has to be told again as well.
    pub(super) complete: bool,
    /// What the node has heard then.
    pub(super) heard: Heard,
}

impl Journal {
    /// A journal that begins with this state.
    pub(super) fn new(state: State) -> Self {
        let applied = state.applied();
        Self { since: applied, until: applied, all_nodes: applied, state, ..Self::default() }
    }

    /// Adds what an entry changed; `state` is the one after it.
    pub(super) fn push(&mut self, state: &State, Effect { nodes, entry, .. }: Effect) {
        let index = entry.index;
        // One that was missed when the journal began anew may come late.
        if index > self.until {
            (self.until, self.state) = (index, state.clone());
        }
        match nodes {
            None => {
                self.all_nodes = self.all_nodes.max(index);
                self.nodes.clear();
            }
            Some(nodes) => {
                for id in nodes {
                    if state.node(id).is_some() {
                        self.nodes.insert(id, index);
                    } else {
                        self.nodes.remove(&id);
                    }
                }
            }
        }
        if entry.changes == 0 {
            return;
        }
        self.wholes.retain(|id, _| state.network(*id).is_some());
        self.changes += entry.changes;
        self.entries.push_back(entry);
        while self.entries.len() > ENTRIES_MAX || self.changes > CHANGES_MAX && self.entries.len() > 1 {
            let Some(oldest) = self.entries.pop_front() else { break };
            self.changes -= oldest.changes;
            self.since = oldest.index;
        }
    }

    /// Up to where the journal knows.
    pub(super) fn until(&self) -> u64 {
        self.until
    }

    /// The newest state of which the journal has every change, `newest` if that is one: what a node is told with an index is then
    /// all that there is up to it.
    pub(super) fn state(&self, newest: State) -> State {
        if newest.last_change() <= self.until { newest } else { self.state.clone() }
    }

    /// What `node` has to be told besides what it heard. `heard` is `None` if it is to be told everything. `state` is
    /// [`state`](Self::state).
    pub(super) fn news(&mut self, state: &State, node: NodeId, heard: Option<&Heard>) -> NetworkNews {
        let concerned = self.nodes.get(&node).copied().unwrap_or(0).max(self.all_nodes);
        let has_same_networks = |heard: &&Heard| concerned <= heard.until && heard.networks.keys().all(|id| state.network(*id).is_some());
        let same = heard.filter(has_same_networks);
        let needed = same.map_or_else(|| networks::needed(state, node), |heard| heard.networks.keys().copied().collect());
        // What changed too long ago to be known is told by telling everything. So is the first network of a node, which is told of
        // no other nodes while it has none.
        let known = heard.filter(|heard| heard.until >= self.since && (needed.is_empty() || !heard.networks.is_empty()));
        let mut orders = match known {
            Some(heard) => {
                let gone = heard.networks.keys().filter(|id| !needed.contains(id));
                NetworkDelta { networks_removed: gone.copied().collect(), ..NetworkDelta::default() }
            }
            None => networks::everybody(state, node, !needed.is_empty()),
        };
        let complete = known.is_none();
        let mut heard = known.cloned().unwrap_or_else(|| Heard { places: state.applied(), ..Heard::default() });
        heard.networks.retain(|id, _| needed.contains(id));
        for id in needed {
            heard.networks.entry(id).or_insert_with(|| {
                let whole = self.whole(state, id);
                orders.shared.push(whole.orders.clone());
                whole.at
            });
        }
        self.add_changes(state, node, &heard, &mut orders);
        for index in heard.networks.values_mut().chain([&mut heard.places]) {
            *index = self.until.max(*index);
        }
        heard.until = self.until;
        NetworkNews { orders, only_networks: same.is_some() && !complete, complete, heard }
    }

    /// Adds everything that is newer than what was heard.
    fn add_changes(&self, state: &State, node: NodeId, heard: &Heard, orders: &mut NetworkDelta) {
        let oldest = heard.networks.values().fold(heard.places, |oldest, index| oldest.min(*index));
        let first = self.entries.partition_point(|entry| entry.index <= oldest);
        for entry in self.entries.range(first..) {
            let is_new = |id: &NetworkId| heard.networks.get(id).is_some_and(|known| entry.index > *known);
            orders.shared.extend(entry.networks.iter().filter(|(id, _)| is_new(id)).map(|(_, news)| news.clone()));
            if entry.index <= heard.places {
                continue;
            }
            if !heard.networks.is_empty() {
                orders.shared.extend(entry.places.clone());
            } else if entry.moved.contains(&node) {
                orders.shared.push(networks::places(state, &[node].into()).into());
            }
        }
    }

    /// A network with everything on it, of this state or of an earlier one since which the journal has all changes.
    fn whole(&mut self, state: &State, id: NetworkId) -> &Whole {
        let changes_after = |whole: &Whole| -> usize {
            let newer = self.entries.iter().rev().take_while(|entry| entry.index > whole.at);
            newer.filter(|entry| entry.networks.contains_key(&id)).map(|entry| entry.changes).sum()
        };
        // Once there is more to tell of what changed than of what is there, it is put into words anew.
        let is_good = |whole: &Whole| whole.at >= self.since && changes_after(whole) <= whole.orders.delta().endpoints.len();
        if !self.wholes.get(&id).is_some_and(is_good) {
            self.wholes.insert(id, Whole { at: state.applied(), orders: networks::whole(state, id).into() });
        }
        &self.wholes[&id]
    }
}

#[cfg(test)]
#[path = "journal/tests.rs"]
mod tests;
