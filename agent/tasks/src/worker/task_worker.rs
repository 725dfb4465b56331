//! Lets the session drive the worker.

use super::{WorkerHandle, copies::PendingReports};
use swarm_host::session::TaskWorker;
use swarm_protocol::{Assignment, Generation, StatusReport};
use tokio::sync::watch;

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

    fn copy_reports(&self) -> watch::Receiver<PendingReports> {
        self.copy_reports_rx.clone()
    }

    async fn unreported(&self) -> Vec<StatusReport> {
        Self::unreported(self).await
    }

    async fn acknowledge(&self, reports: &[StatusReport]) {
        Self::acknowledge(self, reports).await;
    }

    async fn stand_down(&self) {
        Self::stand_down(self).await;
    }

    async fn set_session_open(&self, is_open: bool) {
        Self::set_session_open(self, is_open).await;
    }

    async fn report_all_again(&self) {
        Self::report_all_again(self).await;
    }
}
