//! Lists the causes for which the managers may end a task. `stop.rs` decides on each.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopCause {
    // A client has asked for these, with a command or with a spec.
    /// The service was removed, or its canary has ended. The slot of a global service goes with its
    /// node, and that of a sidecar with its primary.
    SlotRemoved,
    ScaledDown,
    /// An update, a rollback or the next iteration of a job has outdated the task.
    Outdated,
    /// The job was cancelled, or its run has timed out or makes way for the next one.
    RunEnded,
    /// Other tasks of the job have taken all the places that its concurrency allows.
    Concurrency,
    Drain,
    /// The node was removed, or has left the swarm.
    NodeRemoved,
    /// The node breaks a constraint, or a rule about another service.
    Placement,
    /// The policy of the stack forbids the node.
    Policy,
    /// The task's data is moved, restored, adopted by another node, or given up.
    DataReplaced,

    // No client has asked for these, so the slot must gain by the stop.
    /// The task has no container to lose: it has ended, or has no node.
    NoContainer,
    /// Another task of the slot takes or keeps its place.
    Superseded,
    /// The primary of this sidecar is no longer live.
    PrimaryStopped,
    /// The node is down, drained or removed.
    NodeUnavailable,
    /// The node is down, and the managers no longer wait for its report of the task's end.
    NodeLost,
    /// The node reports less than its tasks have reserved.
    NodeShrunk,
}

impl StopCause {
    /// Whether the stop of a healthy member waits until its service can spare it.
    pub(crate) fn keeps_quorum(self) -> bool {
        match self {
            Self::ScaledDown
            | Self::Outdated
            | Self::Drain
            | Self::Placement
            | Self::Superseded
            | Self::NodeUnavailable
            | Self::NodeShrunk => true,

            // A removal stays possible, and no label keeps a restricted task on a manager.
            Self::SlotRemoved | Self::NodeRemoved | Self::Policy => false,
            // A restore stays possible. A move has asked for all its tasks together.
            Self::DataReplaced => false,
            // The task belongs to a job, or is lost in any case.
            Self::RunEnded
            | Self::Concurrency
            | Self::NoContainer
            | Self::PrimaryStopped
            | Self::NodeLost => false,
        }
    }
}
