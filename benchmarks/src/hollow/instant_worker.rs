//! A worker without actors and without an engine: each task is in its desired state at once.

use std::{collections::BTreeMap, sync::Mutex, time::SystemTime};
use swarm_host::session::TaskWorker;
use swarm_protocol::{AgentView, Assignment, Generation, StatusReport};
use swarm_types::{ContainerStatus, TaskId, TaskState, TaskStatus, Timestamp};
use tokio::sync::watch;

#[derive(Default)]
pub(super) struct InstantWorker {
    tasks: Mutex<Tasks>,
    changed: watch::Sender<u64>,
}

#[derive(Default)]
struct Tasks {
    view: AgentView,
    unreported: BTreeMap<TaskId, TaskStatus>,
}

impl InstantWorker {
    fn tasks(&self) -> std::sync::MutexGuard<'_, Tasks> {
        self.tasks.lock().expect("the lock is not poisoned")
    }
}

impl TaskWorker for InstantWorker {
    fn generation(&self) -> Generation {
        self.tasks().view.generation
    }

    async fn assign(&self, assign: Assignment) -> Result<(), String> {
        let Tasks { view, unreported } = &mut *self.tasks();
        let changed = view.apply(assign).map_err(|error| error.to_string())?.changed;
        for task in changed.iter().map(|id| &view.tasks[id]) {
            let state = task.desired_state.min(TaskState::Shutdown);
            if state > task.recorded_state {
                // The managers store this id, and a real one does not compress.
                let container_id =
                    format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>());
                let container =
                    ContainerStatus { container_id, pid: 1, ..ContainerStatus::default() };
                let timestamp = Timestamp::from_system(SystemTime::now());
                let message = state.to_string();
                unreported.insert(
                    task.id,
                    TaskStatus {
                        timestamp,
                        state,
                        message,
                        container_status: Some(container),
                        ..TaskStatus::default()
                    },
                );
                self.changed.send_modify(|count| *count += 1);
            }
        }
        Ok(())
    }

    fn reports_changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    async fn unreported(&self) -> Vec<StatusReport> {
        self.tasks()
            .unreported
            .iter()
            .map(|(id, status)| StatusReport { task_id: *id, status: status.clone() })
            .collect()
    }

    async fn acknowledge(&self, reports: &[StatusReport]) {
        let unreported = &mut self.tasks().unreported;
        for report in reports {
            if unreported.get(&report.task_id) == Some(&report.status) {
                unreported.remove(&report.task_id);
            }
        }
    }

    /// An acknowledged status is committed, and these managers never lose their state.
    async fn report_all_again(&self) {}
}
