//! Removes nodes that joined and never registered: the cluster gave them a certificate, and their
//! agents never opened a session.
//!
//! Such a node is of no use to tasks, and a rotation of the root certificate waits for every node.

use crate::commands::remove_node;
use std::{collections::BTreeSet, time::Duration};
use swarm_state::{Change, State};
use swarm_types::{NodeId, NodeState, Timestamp};

/// Applies if the cluster spec sets no join timeout.
const JOIN_TIMEOUT_DEFAULT: Duration = Duration::from_secs(24 * 3600);

/// Removes the first of these nodes whose join timeout has expired, and returns the time of the
/// next check.
///
/// A pass removes at most one node, because each removal changes the list of removed nodes in the
/// cluster object.
pub(crate) fn remove_overdue(
    state: &State,
    unregistered: &BTreeSet<NodeId>,
    now: Timestamp,
    changes: &mut Vec<Change>,
) -> Option<Timestamp> {
    let configured = state.cluster().and_then(|cluster| cluster.api.spec.dispatcher.join_timeout);
    let timeout = match configured {
        Some(0) => return None,
        Some(nanos) => Duration::from_nanos(u64::try_from(nanos).unwrap_or_default()),
        None => JOIN_TIMEOUT_DEFAULT,
    };

    // The dispatcher declares a new node down after two grace periods. So a jump of the clock does
    // not remove a node that is joining.
    let down = unregistered
        .iter()
        .filter_map(|id| state.node(*id))
        .filter(|node| node.api.status.state == NodeState::Down);
    let (due, id) = down.map(|node| (node.state_since.after(timeout), node.id())).min()?;

    if due <= now {
        // Not `now`: a clock that is far ahead would expire every entry in the list of removed
        // nodes.
        changes.extend(remove_node(state, id, due));
    }
    Some(due.max(now))
}
