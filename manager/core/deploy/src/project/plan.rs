//! Collects what the steps of the planning tell the operator and the state.

use swarm_state::Change;

#[derive(Debug, Default)]
pub struct ProjectPlan {
    /// Records the volumes that the nodes have reported, because a later search skips a node that
    /// has failed meanwhile.
    pub changes: Vec<Change>,
    /// Says what each bind becomes.
    pub notes: Vec<String>,
    pub errors: Vec<String>,
    /// An error that leaves the rest of the plan valid, so the operator can read that before the
    /// downtime.
    pub running_writer: Option<String>,
}
