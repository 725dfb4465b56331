//! Tracks the tasks, reservations and host ports on each node incrementally.
//!
//! A task is *staying* if it is desired and has no successor.

use super::{affinities::Affinities, resources::GenericUsage};
use std::{
    collections::{BTreeSet, HashMap},
    ops::Bound,
    sync::Arc,
};
use swarm_specs::{
    predicates::is_on_node,
    template::{HostPort, Template, Templates},
};
use swarm_state::{IdMap, Node, Task};
use swarm_types::{GenericResource, NodeId, ServiceId, SpecId};

#[derive(Debug, Default)]
pub(crate) struct Loads {
    /// Says whose tasks attract or exclude those of a service.
    pub(crate) affinities: Affinities,
    nodes: IdMap<NodeId, NodeLoad>,
    /// The existing nodes, ordered by their staying tasks as of the last [`Loads::sort`].
    by_staying: BTreeSet<LoadKey>,
    /// The nodes whose position in `by_staying` may be stale.
    unsorted: Vec<NodeId>,
    /// The tasks per service and node, without zero entries.
    by_service: IdMap<ServiceId, IdMap<NodeId, TaskCounts>>,
    /// Whether anything changed since [`Loads::take_changed`].
    changed: bool,
}

/// A node id with a faster comparison. The order is the same, but one integer usually decides it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OrderedNode {
    head: u64,
    pub(crate) id: NodeId,
}

impl From<NodeId> for OrderedNode {
    fn from(id: NodeId) -> Self {
        let head = id.as_str().as_bytes().first_chunk().map_or(0, |head| u64::from_be_bytes(*head));
        Self { head, id }
    }
}

/// The number of staying tasks on a node, and the node.
pub(crate) type LoadKey = (u32, OrderedNode);

/// The number of tasks that a service has on a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct TaskCounts {
    /// Includes the tasks that are being stopped. The limit of replicas per node counts these.
    pub(crate) all: u32,
    /// Spreading counts only these.
    pub(crate) staying: u32,
}

/// The resources that tasks have reserved on one node.
#[derive(Debug, Default)]
pub(crate) struct NodeLoad {
    /// `None` if the node is deleted but still has tasks.
    pub(crate) node: Option<Arc<Node>>,
    pub(crate) nano_cpus: i64,
    pub(crate) memory_bytes: i64,
    pub(crate) generic: GenericUsage,
    /// The number of tasks that use each fixed host-mode port.
    pub(crate) ports: HashMap<HostPort, u32>,
    pub(crate) staying: u32,
    /// The task count under which [`Loads::by_staying`] lists the node.
    sorted_as: Option<u32>,
    is_unsorted: bool,
}

/// The attributes of a task that affect the load of its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Footprint {
    node: NodeId,
    spec: SpecId,
    service: Option<ServiceId>,
    staying: bool,
}

impl Footprint {
    /// Returns `None` if the task has no node or has ended. A stopping task still holds its
    /// resources.
    fn of(task: &Task) -> Option<Self> {
        let node = task.node_id?;
        if !is_on_node(task) {
            return None;
        }

        Some(Self { node, spec: task.spec, service: task.service_id, staying: task.is_staying() })
    }
}

impl Loads {
    pub(crate) fn node(&self, id: NodeId) -> Option<&NodeLoad> {
        self.nodes.get(&id)
    }

    /// Returns the existing nodes in no particular order.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeLoad)> {
        self.nodes.iter().filter(|(_, load)| load.node.is_some()).map(|(id, load)| (*id, load))
    }

    /// Updates the order of the nodes. Sorting is lazy, because a pass reverts its changes and its
    /// batch then repeats them.
    pub(crate) fn sort(&mut self) {
        for id in std::mem::take(&mut self.unsorted) {
            let Some(load) = self.nodes.get_mut(&id) else { continue };
            load.is_unsorted = false;

            let position = load.node.is_some().then_some(load.staying);
            let before = std::mem::replace(&mut load.sorted_as, position);
            if before == position {
                continue;
            }

            if let Some(staying) = before {
                self.by_staying.remove(&(staying, id.into()));
            }
            if let Some(staying) = position {
                self.by_staying.insert((staying, id.into()));
            }
        }
    }

    /// Returns the number of nodes that existed at the last [`Self::sort`].
    pub(crate) fn sorted_count(&self) -> usize {
        self.by_staying.len()
    }

    /// Returns the node after `cursor` in the order of the last [`Self::sort`].
    pub(crate) fn next_by_staying(&self, cursor: Option<LoadKey>) -> Option<LoadKey> {
        let from = cursor.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_staying.range((from, Bound::Unbounded)).next().copied()
    }

    /// Returns the service's task counts per node, in no particular order.
    pub(crate) fn of_service(
        &self,
        service: ServiceId,
    ) -> impl Iterator<Item = (NodeId, TaskCounts)> {
        self.by_service.get(&service).into_iter().flatten().map(|(node, tasks)| (*node, *tasks))
    }

    pub(crate) fn of_service_on(&self, service: ServiceId, node: NodeId) -> TaskCounts {
        self.by_service
            .get(&service)
            .and_then(|nodes| nodes.get(&node))
            .copied()
            .unwrap_or_default()
    }

    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    pub(crate) fn is_changed(&self) -> bool {
        self.changed
    }

    /// Causes the next pass to retry all unplaced tasks.
    pub(crate) fn set_changed(&mut self) {
        self.changed = true;
    }

    pub(crate) fn set_node(&mut self, id: NodeId, node: Option<Arc<Node>>) {
        self.changed = true;
        let load = self.nodes.entry(id).or_default();
        load.node = node;
        self.set_unsorted(id);
        self.remove_if_empty(id);
    }

    /// Subtracts the load of `old` and adds that of `new`.
    pub(crate) fn replace(
        &mut self,
        old: Option<&Task>,
        new: Option<&Task>,
        templates: &Templates,
    ) {
        let before = old.and_then(Footprint::of);
        let after = new.and_then(Footprint::of);
        if before == after {
            return;
        }

        self.changed = true;
        if let (Some(footprint), Some(task)) = (before, old) {
            self.account(footprint, &task.generic_resources, -1, templates);
        }
        if let (Some(footprint), Some(task)) = (after, new) {
            self.account(footprint, &task.generic_resources, 1, templates);
        }
    }

    /// Adds the load of a standalone container. The amounts come from a node, and may be absurd.
    pub(crate) fn add_container(
        &mut self,
        node: NodeId,
        container: &swarm_types::standalone::ContainerReservation,
    ) {
        let load = self.nodes.entry(node).or_default();
        load.staying += 1;
        load.memory_bytes = load.memory_bytes.saturating_add(container.memory_bytes.max(0));
        container.ports.iter().for_each(|port| count(&mut load.ports, *port, 1));
        self.set_unsorted(node);
    }

    /// Runs `query` on the loads as they would be without `tasks`.
    pub(crate) fn without<'t, T>(
        &mut self,
        tasks: impl Iterator<Item = &'t Task> + Clone,
        templates: &Templates,
        query: impl FnOnce(&Self) -> T,
    ) -> T {
        let changed = self.changed;
        tasks.clone().for_each(|task| self.replace(Some(task), None, templates));
        let result = query(self);

        tasks.for_each(|task| self.replace(None, Some(task), templates));
        self.changed = changed;
        result
    }

    fn account(
        &mut self,
        task: Footprint,
        generic: &[GenericResource],
        sign: i64,
        templates: &Templates,
    ) {
        let load = self.nodes.entry(task.node).or_default();
        if let Some(template) = templates.get(task.spec) {
            load.nano_cpus += sign * template.nano_cpus;
            load.memory_bytes += sign * template.memory_bytes;
            for port in &template.host_ports {
                count(&mut load.ports, *port, sign);
            }
        }
        load.generic.account(generic, sign);

        if task.staying {
            load.staying = add(load.staying, sign);
            self.set_unsorted(task.node);
        }

        if let Some(service) = task.service {
            let nodes = self.by_service.entry(service).or_default();
            let tasks = nodes.entry(task.node).or_default();
            tasks.all = add(tasks.all, sign);
            if task.staying {
                tasks.staying = add(tasks.staying, sign);
            }
            if tasks.all == 0 {
                nodes.remove(&task.node);
            }
            if nodes.is_empty() {
                self.by_service.remove(&service);
            }
        }

        if sign < 0 {
            self.remove_if_empty(task.node);
        }
    }

    fn set_unsorted(&mut self, id: NodeId) {
        if let Some(load) = self.nodes.get_mut(&id).filter(|load| !load.is_unsorted) {
            load.is_unsorted = true;
            self.unsorted.push(id);
        }
    }

    fn remove_if_empty(&mut self, id: NodeId) {
        if let Some(load) = self.nodes.get(&id).filter(|load| load.is_empty()) {
            if let Some(staying) = load.sorted_as {
                self.by_staying.remove(&(staying, id.into()));
            }
            self.nodes.remove(&id);
        }
    }
}

impl NodeLoad {
    /// Returns the reservations with one more task.
    pub(crate) fn with_reservation(
        &self,
        template: &Template,
        claimed: &[GenericResource],
    ) -> Self {
        let mut generic = self.generic.clone();
        generic.account(claimed, 1);
        Self {
            nano_cpus: self.nano_cpus + template.nano_cpus,
            memory_bytes: self.memory_bytes + template.memory_bytes,
            generic,
            ..Self::default()
        }
    }

    fn is_empty(&self) -> bool {
        self.node.is_none()
            && self.staying == 0
            && self.nano_cpus == 0
            && self.memory_bytes == 0
            && self.ports.is_empty()
            && self.generic.is_empty()
    }

    pub(crate) fn is_overcommitted(&self) -> bool {
        let Some(node) = &self.node else { return false };
        let total = &node.api.description.resources;

        let lacks_cpus = self.nano_cpus > 0 && self.nano_cpus > total.nano_cpus;
        let lacks_memory = self.memory_bytes > 0 && self.memory_bytes > total.memory_bytes;
        lacks_cpus || lacks_memory || !self.generic.is_within(&total.generic_resources)
    }
}

fn count(ports: &mut HashMap<HostPort, u32>, port: HostPort, sign: i64) {
    let tasks = ports.entry(port).or_default();
    *tasks = add(*tasks, sign);
    if *tasks == 0 {
        ports.remove(&port);
    }
}

fn add(number: u32, sign: i64) -> u32 {
    if sign < 0 {
        number.checked_sub(1).expect("a task is subtracted only after it was added")
    } else {
        number + 1
    }
}
