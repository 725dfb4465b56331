//! The life cycle of the manager on a host that is in a swarm.
//!
//! The manager runs if and only if the node's certificate has the manager role. The agent persists
//! nothing else about a promotion or a demotion, so a crash may interrupt either at any step. A
//! manager that starts on the Raft state of a demoted one learns of its removal again.
//!
//! The one exception is a host that the leader has refused as a copy. It runs no manager.

use super::manager::RunningManager;
use swarm_host::supervisor::ManagerState;

pub(super) enum ManagerLifecycle {
    /// No manager runs. This is the only state in which one may start.
    Stopped,
    Running(RunningManager),
    /// The agent started with a worker certificate. A manager may still run, because a demotion
    /// replaces the certificate first.
    PossiblyOrphaned,
    /// The manager has stopped, and the agent has yet to delete its state or to set it aside.
    PendingWipe,
    /// The manager was removed from the Raft membership. The next certificate decides the node's
    /// role, and its epoch decides whether the state is deleted.
    AwaitingRole,
}

impl ManagerLifecycle {
    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Running(_))
    }

    /// Returns the state that the supervisor last published, if the manager runs.
    pub(super) fn state(&self) -> Option<ManagerState> {
        let Self::Running(manager) = self else { return None };
        Some(manager.state.borrow().clone())
    }

    /// Moves from `Running` to `next` and returns the manager, which the caller must stop. Leaves
    /// any other state unchanged.
    pub(super) fn take_running(&mut self, next: Self) -> Option<RunningManager> {
        match std::mem::replace(self, next) {
            Self::Running(manager) => Some(manager),
            other => {
                *self = other;
                None
            }
        }
    }

    pub(super) fn on_certificate_renewed(&mut self) {
        if matches!(self, Self::AwaitingRole) {
            *self = Self::PendingWipe;
        }
    }
}
