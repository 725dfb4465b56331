//! Holds what the proxy knows about one task in service: its requests, its idle connections and its
//! recent failures.

use super::{
    canary::{CountedAttempt, TaskGroup},
    connection::{TaskConnection, Transport},
};
use crate::locks::Mutex;
use aws_lc_rs::digest;
use std::{
    collections::BTreeMap,
    error::Error,
    net::{Ipv4Addr, SocketAddrV4},
    sync::Arc,
    time::{Duration, Instant},
};
use swarm_protocol::proxy::RoutedTask;
use swarm_types::{ServiceId, TaskId, error_chain::chain};
use tokio::sync::Notify;

/// Servers close idle connections after as little as two seconds. A request that meets that close
/// may not be repeatable.
pub(super) const POOL_IDLE_MAX: Duration = Duration::from_secs(1);
/// Further connections are closed after their response.
const POOLED_CONNECTIONS_MAX: usize = 1024;
/// A task without a health check is in service before it listens. Requests wait for it this long.
const STARTUP_GRACE: Duration = Duration::from_secs(10);
/// The task may have begun to listen without a further request, so the report of a refusal ends.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(600);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Task {
    pub id: TaskId,
    pub service: ServiceId,
    pub address: Ipv4Addr,
    pub is_encrypted: bool,
    /// The value of sticky cookies. It is equal on all nodes, and reveals neither id nor address.
    pub cookie: String,
    state: Mutex<TaskState>,
    drained: Notify,
}

#[derive(Default)]
struct TaskState {
    requests: usize,
    is_retired: bool,
    /// The connections with the times of their last response, the newest last.
    pool: Vec<(TaskConnection, Instant)>,
    starting_until: Option<Instant>,
    avoided_until: Option<Instant>,
    /// The verdict of the agent. Unlike `avoided_until`, it moves sessions and outlasts a
    /// successful connect.
    unreachable_until: Option<Instant>,
    warned_at: Option<Instant>,
    /// The ports that refused their last connect.
    refused_at: BTreeMap<u16, Instant>,
}

impl Task {
    pub(super) fn new(id: TaskId, routed: &RoutedTask, now: Instant) -> Self {
        let hash = digest::digest(&digest::SHA256, id.as_str().as_bytes());
        let cookie = format!("{:016x}", bytes::Buf::get_u64(&mut hash.as_ref()));
        let state = Mutex::new(TaskState {
            starting_until: Some(now + STARTUP_GRACE),
            ..TaskState::default()
        });

        Self {
            id,
            service: routed.service,
            address: routed.address,
            is_encrypted: routed.is_encrypted,
            cookie,
            state,
            drained: Notify::new(),
        }
    }

    pub(super) fn is_starting(&self, now: Instant) -> bool {
        self.state.lock().starting_until.is_some_and(|end| now < end)
    }

    pub(super) fn is_avoided(&self, now: Instant) -> bool {
        let state = self.state.lock();
        state.avoided_until.max(state.unreachable_until).is_some_and(|end| now < end)
    }

    pub(super) fn is_unreachable(&self, now: Instant) -> bool {
        self.state.lock().unreachable_until.is_some_and(|end| now < end)
    }

    pub(super) fn set_unreachable_until(&self, end: Option<Instant>) {
        self.state.lock().unreachable_until = end;
    }

    /// Makes the task the last choice for `duration`.
    pub(super) fn avoid(&self, duration: Duration) {
        self.state.lock().avoided_until = Some(Instant::now() + duration);
    }

    pub(super) fn record_refusal(&self, port: u16, now: Instant) {
        if !self.is_starting(now) {
            self.state.lock().refused_at.insert(port, now);
        }
    }

    pub(super) fn is_refusing(&self, port: u16, now: Instant) -> bool {
        self.state.lock().refused_at.get(&port).is_some_and(|time| now < *time + REFUSAL_AGE_MAX)
    }

    pub(super) fn record_connect(&self, port: u16) {
        let mut state = self.state.lock();
        state.refused_at.remove(&port);
        state.starting_until = None;
        state.avoided_until = None;
    }

    pub(super) fn close_connections_idle_for(&self, duration: Duration) {
        self.state.lock().pool.retain(|(_, used_at)| used_at.elapsed() < duration);
    }

    pub(super) fn retire(&self) {
        let mut state = self.state.lock();
        state.is_retired = true;
        state.pool.clear();
    }

    /// Returns when a retired task has no request.
    pub(super) async fn wait_until_drained(&self) {
        let drained = self.drained.notified();
        if self.state.lock().requests > 0 {
            drained.await;
        }
    }

    pub(super) fn lease(self: &Arc<Self>, port: u16, group: Option<Arc<TaskGroup>>) -> TaskLease {
        self.state.lock().requests += 1;
        TaskLease {
            task: Arc::clone(self),
            address: SocketAddrV4::new(self.address, port),
            reusable: None,
            group,
        }
    }
}

/// Counts one request of a task.
pub(super) struct TaskLease {
    pub task: Arc<Task>,
    pub address: SocketAddrV4,
    /// Enters the pool when the lease ends.
    pub reusable: Option<TaskConnection>,
    /// Present while a canary task of the service is in service.
    group: Option<Arc<TaskGroup>>,
}

impl TaskLease {
    pub(super) fn start_attempt(&self) -> Option<CountedAttempt> {
        self.group.as_ref().map(TaskGroup::start_attempt)
    }

    /// A task that may not listen yet has not failed.
    pub(super) fn start_connect_attempt(&self) -> Option<CountedAttempt> {
        let group = self.group.as_ref()?;
        if self.task.is_starting(Instant::now()) {
            return None;
        }

        Some(group.start_attempt())
    }

    pub(super) fn take_pooled(
        &self,
        transport: Transport<'_>,
        now: Instant,
    ) -> Option<TaskConnection> {
        let thread = std::thread::current().id();
        let pool = &mut self.task.state.lock().pool;
        let index = pool.iter().rposition(|(connection, _)| {
            connection.is_ready_for(thread, self.address.port(), transport)
        })?;

        let (connection, used_at) = pool.remove(index);
        (now < used_at + POOL_IDLE_MAX).then_some(connection)
    }

    /// Logs at most one failure per task and minute.
    pub(super) fn log_failure(&self, error: &dyn Error) {
        let mut state = self.task.state.lock();
        if state.warned_at.is_none_or(|time| time.elapsed() >= WARNING_INTERVAL) {
            state.warned_at = Some(Instant::now());
            drop(state);

            tracing::warn!(
                "could not reach task {} at {}: {}",
                self.task.id,
                self.address,
                chain(error)
            );
        }
    }
}

impl Drop for TaskLease {
    fn drop(&mut self) {
        let mut state = self.task.state.lock();
        state.requests -= 1;

        if state.is_retired && state.requests == 0 {
            self.task.drained.notify_waiters();
        } else if !state.is_retired && state.pool.len() < POOLED_CONNECTIONS_MAX {
            state.pool.extend(self.reusable.take().map(|connection| (connection, Instant::now())));
        }
    }
}
