//! Ranks nodes by recent failures, then by the tasks of the service, then by all tasks.

use super::filters::{FilterFailures, PlacementRequest};
use crate::accounting::loads::{LoadKey, Loads, OrderedNode};
use std::{
    cmp::Reverse,
    collections::{BTreeSet, BinaryHeap},
};
use swarm_types::{GenericResource, NodeId};

/// Lower is better. The node id breaks ties, so that the same state always gives the same plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) failing: bool,
    pub(crate) of_service: u32,
    pub(crate) staying: u32,
    pub(crate) node: OrderedNode,
}

/// The node for the next task, and the generic resources that the task gets there.
pub(crate) type NodeChoice = (NodeId, Vec<GenericResource>);

/// Yields the nodes for a group of identical tasks, best first. Requires a preceding
/// [`Loads::sort`].
///
/// Nodes without a task of the service come lazily from the order in [`Loads`]. The other nodes are
/// in a heap. Placing a task therefore takes logarithmic time, and an unsuitable node is checked
/// once per group.
#[derive(Debug)]
pub(crate) struct NodeQueue {
    heap: BinaryHeap<Reverse<Rank>>,
    /// The position in the order of [`Loads`], or `None` when that order is exhausted.
    cursor: Option<Option<LoadKey>>,
    failing: BTreeSet<NodeId>,
}

impl NodeQueue {
    /// `failing` are the nodes to try last.
    pub(crate) fn new(
        request: &PlacementRequest<'_>,
        loads: &Loads,
        failing: BTreeSet<NodeId>,
    ) -> Self {
        let with_tasks = loads
            .of_service(request.service)
            .map(|(node, tasks)| (node, tasks.staying))
            .filter(|(_, count)| *count > 0);
        let others = failing
            .iter()
            .filter(|node| loads.of_service_on(request.service, **node).staying == 0)
            .map(|node| (*node, 0));

        let ranked = with_tasks.chain(others).filter_map(|(node, of_service)| {
            let load = loads.node(node).filter(|load| load.node.is_some())?;
            Some(Reverse(Rank {
                failing: failing.contains(&node),
                of_service,
                staying: load.staying,
                node: node.into(),
            }))
        });
        let heap: BinaryHeap<_> = ranked.collect();

        // If the heap has all nodes, the order of the loads adds none.
        let cursor = if heap.len() < loads.sorted_count() { Some(None) } else { None };
        Self { heap, cursor, failing }
    }

    /// Returns the best node that fits. The caller must assign the task before the next call.
    pub(crate) fn next(
        &mut self,
        request: &PlacementRequest<'_>,
        loads: &Loads,
        filter_failures: &mut FilterFailures,
    ) -> Option<NodeChoice> {
        while let Some((staying, node)) = self.next_unused(request, loads) {
            match request.check(node.id, loads) {
                Ok(generic) => {
                    self.heap.push(Reverse(Rank {
                        failing: false,
                        of_service: 1,
                        staying: staying + 1,
                        node,
                    }));
                    return Some((node.id, generic));
                }
                Err(filter) => filter_failures.record(filter),
            }
        }

        next_in_heap(&mut self.heap, request, loads, filter_failures)
    }

    /// Returns the next node without a task of the service and without failures. The order may be
    /// stale, but only for nodes that got a task of this group, and those are in the heap.
    fn next_unused(&mut self, request: &PlacementRequest<'_>, loads: &Loads) -> Option<LoadKey> {
        loop {
            let position = loads.next_by_staying(self.cursor?);
            self.cursor = position.map(Some);

            let (staying, node) = position?;
            if loads.of_service_on(request.service, node.id).staying == 0
                && !self.failing.contains(&node.id)
            {
                return Some((staying, node));
            }
        }
    }
}

/// Returns the best node of the heap that fits, and reinserts it with one more task. Drops the
/// nodes that do not fit.
pub(crate) fn next_in_heap(
    heap: &mut BinaryHeap<Reverse<Rank>>,
    request: &PlacementRequest<'_>,
    loads: &Loads,
    filter_failures: &mut FilterFailures,
) -> Option<NodeChoice> {
    while let Some(Reverse(rank)) = heap.pop() {
        match request.check(rank.node.id, loads) {
            Ok(generic) => {
                heap.push(Reverse(Rank {
                    of_service: rank.of_service + 1,
                    staying: rank.staying + 1,
                    ..rank
                }));
                return Some((rank.node.id, generic));
            }
            Err(filter) => filter_failures.record(filter),
        }
    }

    None
}
