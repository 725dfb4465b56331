//! Describes the logs that a client requests.

use swarm_types::{ServiceId, TaskId, Timestamp};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogSource {
    /// All tasks of a service, including finished ones whose containers still exist.
    Service(ServiceId),
    Task(TaskId),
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
