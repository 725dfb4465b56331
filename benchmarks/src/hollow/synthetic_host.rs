//! Invents the usage, the volumes and the findings of a hollow node. The usage changes with each
//! report, as on a real node.

use futures_util::future::BoxFuture;
use std::{
    collections::BTreeSet,
    future::{pending, ready},
    sync::{Arc, Mutex},
};
use swarm_host::session::{HostProblems, NetworkInspector, TaskWorker, UsageSource};
use swarm_protocol::{
    Assignment, DiagnoseRequest, Generation, StatusReport,
    usage::{DiskUsage, NamedVolume, ResourceUsage, UsageReport, UsageSelection, VolumeList},
};
use swarm_types::{Finding, NodeDiagnosis, TaskId, TaskState};
use tokio::sync::watch;

const VOLUME_COUNT: usize = 10;
/// About the number of checks on a real node.
const FINDING_COUNT: usize = 16;

pub(super) struct SyntheticHost {
    running_tasks: Mutex<BTreeSet<TaskId>>,
    volumes: Arc<VolumeList>,
}

impl SyntheticHost {
    pub(super) fn new(hostname: &str) -> Self {
        let volume = |number| NamedVolume {
            name: format!("data-{number}-{hostname}"),
            driver: "local".into(),
            stack: String::new(),
        };
        let volumes = VolumeList {
            volumes: (0..VOLUME_COUNT).map(volume).collect(),
            ..VolumeList::default()
        };
        Self { running_tasks: Mutex::default(), volumes: Arc::new(volumes) }
    }

    fn record_assignment(&self, assignment: &Assignment) {
        let mut running = self.running_tasks.lock().expect("the lock is not poisoned");
        running.retain(|id| assignment.from.is_some() && !assignment.removed.contains(id));
        for task in &assignment.tasks {
            if task.desired_state == TaskState::Running {
                running.insert(task.id);
            } else {
                running.remove(&task.id);
            }
        }
    }
}

impl UsageSource for SyntheticHost {
    fn sample(&self) -> BoxFuture<'_, Option<UsageReport>> {
        let usage = |tasks: u64| ResourceUsage {
            nano_cpus: tasks * rand::random_range(10_000_000..100_000_000),
            memory_bytes: tasks * rand::random_range(100 << 20..200 << 20),
        };
        let tasks: Vec<_> = self
            .running_tasks
            .lock()
            .expect("the lock is not poisoned")
            .iter()
            .map(|id| (*id, usage(1)))
            .collect();
        let disk = Some(DiskUsage { total_bytes: 100 << 30, used_bytes: 30 << 30 });
        Box::pin(ready(Some(UsageReport {
            host: Some(usage(tasks.len() as u64 + 1)),
            disk,
            tasks,
            ..UsageReport::default()
        })))
    }

    /// Reports all tasks, as if each service were autoscaled.
    fn sample_selection(&self, _: UsageSelection) -> BoxFuture<'_, Option<UsageReport>> {
        self.sample()
    }

    fn volumes(&self) -> Option<Arc<VolumeList>> {
        Some(Arc::clone(&self.volumes))
    }
}

impl NetworkInspector for SyntheticHost {
    fn diagnose(&self, _: DiagnoseRequest) -> BoxFuture<'_, NodeDiagnosis> {
        let findings =
            vec![Finding::ok("networks", "the agent has configured all networks"); FINDING_COUNT];
        Box::pin(ready(NodeDiagnosis { findings, ..NodeDiagnosis::default() }))
    }

    fn next_problems<'a>(&'a self, _: &'a HostProblems) -> BoxFuture<'a, HostProblems> {
        Box::pin(pending())
    }
}

/// Passes the assignments of a worker to its host.
pub(super) struct ObservedWorker<T> {
    pub(super) worker: T,
    pub(super) host: Arc<SyntheticHost>,
}

impl<T: TaskWorker> TaskWorker for ObservedWorker<T> {
    fn generation(&self) -> Generation {
        self.worker.generation()
    }

    async fn assign(&self, assignment: Assignment) -> Result<(), String> {
        self.host.record_assignment(&assignment);
        self.worker.assign(assignment).await
    }

    fn reports_changed(&self) -> watch::Receiver<u64> {
        self.worker.reports_changed()
    }

    fn copy_reports(
        &self,
    ) -> watch::Receiver<std::collections::BTreeMap<String, swarm_types::claims::CopyReport>> {
        self.worker.copy_reports()
    }

    async fn unreported(&self) -> Vec<StatusReport> {
        self.worker.unreported().await
    }

    async fn acknowledge(&self, reports: &[StatusReport]) {
        self.worker.acknowledge(reports).await;
    }

    async fn set_session_open(&self, is_open: bool) {
        self.worker.set_session_open(is_open).await;
    }

    async fn report_all_again(&self) {
        self.worker.report_all_again().await;
    }
}
