//! The interface between the session and the worker. Tests substitute the worker.

use std::{collections::BTreeMap, future::Future};
use swarm_protocol::{Assignment, Generation, StatusReport};
use swarm_types::claims::CopyReport;
use tokio::sync::watch;

pub trait TaskWorker: Send + Sync + 'static {
    /// Returns the generation of the newest accepted assignment.
    fn generation(&self) -> Generation;
    /// Applies an assignment. After an error the manager must send a complete one.
    fn assign(&self, assign: Assignment) -> impl Future<Output = Result<(), String>> + Send;
    /// The value changes whenever there may be new statuses.
    fn reports_changed(&self) -> watch::Receiver<u64>;
    /// The value changes whenever the session must send these reports. The key is the name of the
    /// copy.
    fn copy_reports(&self) -> watch::Receiver<BTreeMap<String, CopyReport>> {
        watch::channel(BTreeMap::new()).1
    }
    /// Returns the newest status of each task, unless a manager has acknowledged it.
    fn unreported(&self) -> impl Future<Output = Vec<StatusReport>> + Send;
    /// Marks these statuses as acknowledged.
    fn acknowledge(&self, reports: &[StatusReport]) -> impl Future<Output = ()> + Send;
    /// Stops all tasks and leaves the cluster networks, because another host has this node.
    fn stand_down(&self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
    /// Follows each start of a session, each end, and each failed attempt.
    fn set_session_open(&self, _is_open: bool) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }
    /// Marks all statuses as unacknowledged.
    fn report_all_again(&self) -> impl Future<Output = ()> + Send;
}
