//! Derives the phase of a slot from its tasks.
//!
//! | Order | Phases of a replacement |
//! |---|---|
//! | stop-first | `Steady`, `Preparing`, `Starting`, `Steady` |
//! | start-first | `Steady`, `Overlapping`, `Monitoring`, `Steady` |

use std::sync::Arc;
use swarm_specs::predicates::{is_desired, task_to_replace};
use swarm_state::Task;
use swarm_types::TaskState;

#[derive(Debug, Clone, Copy)]
pub(crate) enum SlotPhase<'t> {
    /// No task is desired. The slot is free, or its restart policy has given up.
    Empty,
    /// The only desired task does not run. It may wait for a node, for its restart delay, or for
    /// the end of the old task.
    Starting,
    /// The only desired task runs, or has run and restarts in place.
    Steady(&'t Arc<Task>),
    /// The old task serves while the agent of the new one pulls its image.
    Preparing { old: &'t Arc<Task>, new: &'t Arc<Task> },
    /// The new task starts beside the old one.
    Overlapping { old: &'t Arc<Task>, new: &'t Arc<Task> },
    /// The new task runs, and the old one has not been stopped yet.
    Monitoring { old: &'t Arc<Task>, new: &'t Arc<Task> },
    /// The old task still has the mark of a replacement, and no successor.
    Abandoned(&'t Arc<Task>),
}

impl<'t> SlotPhase<'t> {
    /// `tasks` must be ordered oldest first.
    pub(crate) fn of(tasks: &'t [Arc<Task>]) -> Self {
        let mut desired = tasks.iter().filter(|task| is_desired(task));
        let has_run = |task: &Task| task.status.state == TaskState::Running;
        match (desired.next(), desired.next_back()) {
            (None, _) => Self::Empty,
            (Some(only), None) if only.is_being_replaced() => Self::Abandoned(only),
            (Some(only), None) if has_run(only) => Self::Steady(only),
            (Some(_), None) => Self::Starting,
            (Some(old), Some(new)) if new.is_running() => Self::Monitoring { old, new },
            (Some(old), Some(new)) if task_to_replace(tasks, new).is_some() => {
                Self::Preparing { old, new }
            }
            (Some(old), Some(new)) => Self::Overlapping { old, new },
        }
    }

    /// Returns the task that is being replaced, and its successor.
    pub(crate) fn pair(self) -> Option<(&'t Arc<Task>, Option<&'t Arc<Task>>)> {
        match self {
            Self::Preparing { old, new }
            | Self::Overlapping { old, new }
            | Self::Monitoring { old, new } => Some((old, Some(new))),
            Self::Abandoned(old) => Some((old, None)),
            Self::Empty | Self::Starting | Self::Steady(_) => None,
        }
    }
}
