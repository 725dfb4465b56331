//! Removes nodes that joined and never registered: the cluster gave them a certificate, and their agents never opened a session.
//!
//! Such a node is of no use to tasks, and a rotation of the root certificate waits for every node.

use crate::commands::remove_node;
use std::{collections::BTreeSet, time::Duration};
use swarm_state::{Change, Node, State};
use swarm_types::{NodeDescription, NodeId, NodeState, Timestamp};

/// The join timeout where the cluster's spec names none.
const JOIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(24 * 3600);

/// Whether the node's agent has never registered. A Raft member does not count: the cluster needs it whatever its agent does.
pub(crate) fn is_unregistered(node: &Node) -> bool {
    node.raft_id.is_none() && node.api.description == NodeDescription::default()
}

/// Removes the first of these nodes whose join timeout has passed, and returns the time of the next look.
///
/// A pass removes one node at most, because each removal changes the cluster object: it lists the removed nodes.
pub(crate) fn remove_overdue(
    state: &State,
    unregistered: &BTreeSet<NodeId>,
    now: Timestamp,
    changes: &mut Vec<Change>,
) -> Option<Timestamp> {
    let timeout = match state.cluster().and_then(|cluster| cluster.api.spec.dispatcher.join_timeout) {
        Some(0) => return None,
        Some(nanos) => Duration::from_nanos(u64::try_from(nanos).unwrap_or_default()),
        None => JOIN_TIMEOUT_DEFAULT,
    };
    // The dispatcher declares a new node down after two grace periods. So a jump of the clock does not remove a node that is joining.
    let down = unregistered.iter().filter_map(|id| state.node(*id)).filter(|node| node.api.status.state == NodeState::Down);
    let (due, id) = down.map(|node| (node.state_since.after(timeout), node.id())).min()?;
    if due <= now {
        // Not `now`: by a clock that is far ahead, the certificates of all removed nodes have ended, and their list would be emptied.
        changes.extend(remove_node(state, id, due));
    }
    Some(due.max(now))
}
