//! Holds the claimed copies of all nodes. Each manager computes them once for each entry that may
//! change them.

use std::{collections::BTreeMap, sync::Arc};
use swarm_state::{Event, Key, Object, State};
use swarm_types::{NodeId, claims::ClaimedCopy};

/// Keeps the list of a node below 8 MiB. The unprotected copies are omitted first.
const CLAIMS_PER_NODE_MAX: usize = 20_000;
/// No task claims a longer name.
pub(crate) const NAME_BYTES_MAX: usize = 255;

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClaimTable(Arc<BTreeMap<NodeId, Arc<[ClaimedCopy]>>>);

impl ClaimTable {
    pub(crate) fn build(state: &State) -> Self {
        let by_node = swarm_data::volumes::claimed_copies(state).into_iter();
        Self(Arc::new(by_node.map(|(node, claims)| (node, limit_claims(claims))).collect()))
    }

    /// Returns `None` if the events cannot have changed the table.
    pub(crate) fn after(&self, state: &State, events: &[Event]) -> Option<Self> {
        let has_records = !self.0.is_empty() || state.volumes().iter().next().is_some();
        if has_records && events.iter().any(may_change_claims) {
            Some(Self::build(state))
        } else {
            None
        }
    }

    pub(crate) fn changed_nodes(&self, old: &Self) -> Vec<NodeId> {
        self.0
            .keys()
            .chain(old.0.keys())
            .copied()
            .filter(|node| self.0.get(node) != old.0.get(node))
            .collect()
    }

    pub(crate) fn of_node(&self, node: NodeId) -> Arc<[ClaimedCopy]> {
        self.0.get(&node).cloned().unwrap_or_default()
    }
}

fn limit_claims(mut claims: Vec<ClaimedCopy>) -> Arc<[ClaimedCopy]> {
    claims.retain(|claim| claim.name.len() <= NAME_BYTES_MAX);
    claims.sort_by_key(|claim| !claim.is_protected);
    claims.truncate(CLAIMS_PER_NODE_MAX);
    claims.into()
}

fn may_change_claims(event: &Event) -> bool {
    match (&event.old, &event.new) {
        (Some(Object::Service(old)), Some(Object::Service(new))) => {
            !old.active_specs().eq(new.active_specs())
        }
        (Some(Object::Node(old)), Some(Object::Node(new))) => {
            old.api.description.hostname != new.api.description.hostname
        }
        _ => matches!(
            event.key,
            Key::Volume(_) | Key::VolumeMove(_) | Key::Service(_) | Key::Node(_) | Key::Cluster
        ),
    }
}
