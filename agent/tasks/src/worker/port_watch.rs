//! Holds the stream of a task's listening sockets, for `actor/ports.rs`.

use crate::executor::{ListeningSockets, WatchedProcess};
use futures_util::{StreamExt as _, stream::BoxStream};
use std::sync::Arc;
use swarm_types::readiness::PortRule;

/// What the actor remembers of the process that it has last judged.
pub(super) struct PortWatch {
    pub(super) pid: i64,
    pub(super) assigned: Arc<PortRule>,
    /// The assigned rule, or none for a task that keeps its verdict.
    pub(super) applied: Arc<PortRule>,
    /// `None` once no further read can change the report.
    pub(super) reads: Option<BoxStream<'static, ListeningSockets>>,
    pub(super) purpose: WatchPurpose,
}

pub(super) enum WatchPurpose {
    /// The service names its ports, so the watch ends when they are open.
    NamedPorts,
    /// The service names none, and the process has yet to open one.
    FirstPort(WatchedProcess),
    /// The process has opened a port. It is a server only if that port stays.
    Steadiness,
}

impl PortWatch {
    /// Returns `None` if the sockets cannot be read. It never returns without a reason to read
    /// them, and is cancel-safe.
    pub(super) async fn read_next(watch: &mut Option<Self>) -> Option<ListeningSockets> {
        match watch.as_mut().and_then(|watch| watch.reads.as_mut()) {
            Some(reads) => reads.next().await,
            None => std::future::pending().await,
        }
    }
}
