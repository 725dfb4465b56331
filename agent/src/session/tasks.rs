//! The interface between the session and the worker. Tests substitute the worker.

use crate::worker::WorkerHandle;
use std::future::Future;
use swarm_protocol::{Assignment, Generation, StatusReport};
use tokio::sync::watch;

pub trait TaskWorker: Send + Sync + 'static {
    /// Returns the generation of the newest accepted assignment.
    fn generation(&self) -> Generation;
    /// Applies an assignment. After an error the manager must send a complete one.
    fn assign(&self, assign: Assignment) -> impl Future<Output = Result<(), String>> + Send;
    /// The value changes whenever there may be new statuses.
    fn reports_changed(&self) -> watch::Receiver<u64>;
    /// Returns the newest status of each task, unless a manager has acknowledged it.
    fn unreported(&self) -> impl Future<Output = Vec<StatusReport>> + Send;
    /// Marks these statuses as acknowledged.
    fn acknowledge(&self, reports: &[StatusReport]) -> impl Future<Output = ()> + Send;
    /// Marks all statuses as unacknowledged.
    fn report_all_again(&self) -> impl Future<Output = ()> + Send;
}

impl TaskWorker for WorkerHandle {
    fn generation(&self) -> Generation {
        Self::generation(self)
    }

    async fn assign(&self, assign: Assignment) -> Result<(), String> {
        Self::assign(self, assign).await.map_err(|error| error.to_string())
    }

    fn reports_changed(&self) -> watch::Receiver<u64> {
        Self::reports_changed(self)
    }

    async fn unreported(&self) -> Vec<StatusReport> {
        Self::unreported(self).await
    }

    async fn acknowledge(&self, reports: &[StatusReport]) {
        Self::acknowledge(self, reports).await;
    }

    async fn report_all_again(&self) {
        Self::report_all_again(self).await;
    }
}
