//! Describes the logs that a client requests.

use super::KeptLogScope;
use std::sync::Arc;
use swarm_state::{Key, State, Task};
use swarm_types::{ServiceId, TaskId, Timestamp};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogSource {
    /// All tasks of a service, including finished ones whose containers still exist.
    Service(ServiceId),
    /// Has only kept logs.
    RemovedService(String),
    Task(TaskId),
    /// All tasks of the current and the future services of a stack.
    Stack(String),
}

impl LogSource {
    pub(super) fn tasks<'a>(&self, state: &'a State) -> Vec<&'a Arc<Task>> {
        match self {
            Self::Service(id) => state.tasks_of_service(*id).collect(),
            Self::RemovedService(_) => Vec::new(),
            Self::Task(id) => Vec::from_iter(state.task(*id)),
            Self::Stack(name) => {
                let services = state.stack_objects(name).filter_map(|object| {
                    if let Key::Service(id) = object.key() { Some(id) } else { None }
                });
                services.flat_map(|id| state.tasks_of_service(id)).collect()
            }
        }
    }
}

#[derive(Debug, Clone)]
pub struct LogQuery {
    pub source: LogSource,
    /// Adds the logs that the nodes have kept. Each node of the cluster then connects to this
    /// manager.
    pub kept: Option<KeptLogScope>,
    /// Keep streaming, including new tasks, until the service is removed or the task finishes.
    pub follow: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub timestamps: bool,
    /// Prefix each entry with its origin and its log driver's attributes.
    pub details: bool,
    /// Omit the log driver's attributes, which may hold the values of environment variables.
    pub hides_attributes: bool,
    /// Add the service's name and the slot to the origin, because a client cannot look up a removed
    /// task.
    pub names_slots: bool,
    /// Add Docker's frame header to each entry. Services with a TTY have none.
    pub framed: bool,
    /// Zero selects all entries.
    pub since: Timestamp,
    /// Zero selects all entries. It excludes `follow`.
    pub until: Timestamp,
    /// A valid [`swarm_protocol::logs::LogPattern`]. Empty selects all entries.
    pub grep: String,
    /// The number of selected entries from the end of each existing log; `None` for all.
    pub tail: Option<u64>,
}

impl LogQuery {
    /// Selects both outputs of all existing entries, without any of Docker's formatting.
    #[must_use]
    pub fn new(source: LogSource) -> Self {
        Self {
            source,
            kept: None,
            follow: false,
            stdout: true,
            stderr: true,
            timestamps: false,
            details: false,
            hides_attributes: true,
            names_slots: false,
            framed: false,
            since: Timestamp::default(),
            until: Timestamp::default(),
            grep: String::new(),
            tail: None,
        }
    }
}
