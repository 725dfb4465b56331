//! Describes the logs that a client requests.

use std::sync::Arc;
use swarm_state::{Key, State, Task};
use swarm_types::{ServiceId, TaskId, Timestamp};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogSource {
    /// All tasks of a service, including finished ones whose containers still exist.
    Service(ServiceId),
    Task(TaskId),
    /// All tasks of the current and the future services of a stack.
    Stack(String),
}

impl LogSource {
    pub(super) fn tasks<'a>(&self, state: &'a State) -> Vec<&'a Arc<Task>> {
        match self {
            Self::Service(id) => state.tasks_of_service(*id).collect(),
            Self::Task(id) => Vec::from_iter(state.task(*id)),
            Self::Stack(name) => {
                let services =
                    state.stack_objects(name).filter_map(|object| if let Key::Service(id) = object.key() { Some(id) } else { None });
                services.flat_map(|id| state.tasks_of_service(id)).collect()
            }
        }
    }
}

#[derive(Debug, Clone)]
pub struct LogQuery {
    pub source: LogSource,
    /// Keep streaming, including new tasks, until the service is removed or the task finishes.
    pub follow: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub timestamps: bool,
    /// Prefix each entry with its origin and its log driver's attributes.
    pub details: bool,
    /// Omit the log driver's attributes, which may hold the values of environment variables.
    pub hides_attributes: bool,
    /// Add Docker's frame header to each entry. Services with a TTY have none.
    pub framed: bool,
    /// Zero selects all entries.
    pub since: Timestamp,
    /// The number of entries from the end of each existing log; `None` for all.
    pub tail: Option<u64>,
}

impl LogQuery {
    /// Selects both outputs of all existing entries, without any of Docker's formatting.
    #[must_use]
    pub fn new(source: LogSource) -> Self {
        Self {
            source,
            follow: false,
            stdout: true,
            stderr: true,
            timestamps: false,
            details: false,
            hides_attributes: true,
            framed: false,
            since: Timestamp::default(),
            tail: None,
        }
    }
}
