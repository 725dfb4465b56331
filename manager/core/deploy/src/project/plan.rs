//! Collects what the steps of the planning tell the operator and the state.

use crate::Remarks;
use std::collections::BTreeMap;
use swarm_specs::has_current_spec;
use swarm_state::{Change, State};
use swarm_types::TaskId;

#[derive(Debug, Default)]
pub struct ProjectPlan {
    /// Records the volumes that the nodes have reported, because a later search skips a node that
    /// has failed meanwhile.
    pub changes: Vec<Change>,
    /// What becomes true with this deployment, such as the node of a bind. A note does not repeat
    /// what holds for the deployed stack.
    pub notes: Remarks,
    /// What may differ from the operator's intent, such as data that no task mounts. Each plan has
    /// a warning while its cause lasts.
    pub warnings: Remarks,
    pub errors: Vec<String>,
    /// The deployment stores them as [`swarm_state::Stack::offered_images`].
    pub offered_images: BTreeMap<String, String>,
    /// An error that leaves the rest of the plan valid, so the operator can read that before the
    /// downtime.
    pub running_writer: Option<String>,
    /// The tasks whose anonymous volumes no successor would get, each with a message. That is an
    /// error if the deployment replaces the task, and otherwise a warning.
    pub irreplaceable_tasks: BTreeMap<TaskId, String>,
}

/// Whether the specs in `outcome` replace the task, or the primary of a sidecar.
#[must_use]
pub fn replaces_task(outcome: &State, id: TaskId) -> bool {
    let Some(task) = outcome.task(id) else { return false };
    let primary = task.primary().and_then(|id| outcome.task(id)).unwrap_or(task);
    !has_current_spec(outcome, task) || !has_current_spec(outcome, primary)
}
