//! Implements spread preferences. Tasks are distributed evenly over the values of the first label,
//! then of the next. The node ranking applies only within a leaf. The share of a full branch goes
//! to the other branches.

use super::{
    filters::{FilterFailures, PlacementRequest},
    rank::{NodeChoice, Rank, next_in_heap},
};
use crate::accounting::loads::Loads;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};
use swarm_specs::constraint::SpreadKey;
use swarm_types::NodeId;

/// Nodes grouped by the values of labels.
#[derive(Debug)]
pub(crate) enum SpreadTree {
    Leaf(BinaryHeap<Reverse<Rank>>),
    Branch {
        children: Vec<SpreadTree>,
        /// The service's task count and the index of each child that may have capacity.
        order: BinaryHeap<Reverse<(u64, usize)>>,
    },
}

impl SpreadTree {
    pub(crate) fn new(
        request: &PlacementRequest<'_>,
        loads: &Loads,
        failing: &BTreeSet<NodeId>,
    ) -> Self {
        let all = loads.nodes().map(|(node, load)| Rank {
            failing: failing.contains(&node),
            of_service: loads.of_service_on(request.service, node).staying,
            staying: load.staying,
            node: node.into(),
        });
        Self::build(all.collect(), &request.template.spread, loads)
    }

    fn build(nodes: Vec<Rank>, keys: &[SpreadKey], loads: &Loads) -> Self {
        let Some((key, deeper)) = keys.split_first() else {
            return Self::Leaf(nodes.into_iter().map(Reverse).collect());
        };

        let mut by_value: BTreeMap<&str, Vec<Rank>> = BTreeMap::new();
        for rank in nodes {
            let value = loads
                .node(rank.node.id)
                .and_then(|load| load.node.as_deref())
                .map_or("", |node| key.value(node));
            by_value.entry(value).or_default().push(rank);
        }

        let mut children = Vec::new();
        let mut order = BinaryHeap::new();
        for nodes in by_value.into_values() {
            let tasks: u64 = nodes.iter().map(|rank| u64::from(rank.of_service)).sum();
            order.push(Reverse((tasks, children.len())));
            children.push(Self::build(nodes, deeper, loads));
        }

        Self::Branch { children, order }
    }

    /// Returns the best fitting node of the branch with the fewest tasks of the service. The caller
    /// must assign the task before the next call.
    pub(crate) fn next(
        &mut self,
        request: &PlacementRequest<'_>,
        loads: &Loads,
        filter_failures: &mut FilterFailures,
    ) -> Option<NodeChoice> {
        match self {
            Self::Leaf(heap) => next_in_heap(heap, request, loads, filter_failures),
            Self::Branch { children, order } => {
                while let Some(Reverse((tasks, child))) = order.pop() {
                    if let Some(choice) = children[child].next(request, loads, filter_failures) {
                        order.push(Reverse((tasks + 1, child)));
                        return Some(choice);
                    }
                }
                None
            }
        }
    }
}
