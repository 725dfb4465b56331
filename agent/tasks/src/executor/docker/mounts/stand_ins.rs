//! Gives a task's container the contents of its secrets and configs, and everything else their
//! stand-ins. `files` explains the layout.

use super::service_account::label_socket;
use crate::{
    executor::{
        Container, ContainerId, ExecutorError, Health, Phase,
        docker::{DockerExecutor, TaskFiles, container_state::task_of},
    },
    selinux::ContainerLabels,
};
use swarm_engine::models::ContainerInspectResponse;
use swarm_types::TaskId;

impl DockerExecutor {
    pub fn task_files(&self) -> Option<TaskFiles> {
        self.files.clone()
    }

    /// The files and the socket get their labels here, because the engine chooses those after it
    /// has checked that the sources exist.
    pub(in crate::executor::docker) async fn start_with_files<T>(
        &self,
        task: TaskId,
        id: &ContainerId,
        start: impl Future<Output = T>,
    ) -> Result<T, ExecutorError> {
        let files = self.files.as_ref().filter(|files| files.is_used());
        let has_socket = self.task_sockets.as_ref().is_some_and(|sockets| sockets.has(task));
        if files.is_none() && !has_socket {
            return Ok(start.await);
        }

        let inspected = self.engine.inspect_container(id.as_str()).optional().await?;
        let Some(inspected) = inspected.filter(|found| task_of(found) == Some(task)) else {
            return Ok(start.await);
        };

        let labels = ContainerLabels::of(&inspected);
        label_socket(self, task, &labels)?;
        match files {
            Some(files) => files.reveal_during(task, labels, start).await,
            None => Ok(start.await),
        }
    }

    /// Conceals the contents after a start that the agent did not see to its end. A container that
    /// runs with the stand-ins is unhealthy.
    pub(crate) fn check_files(
        &self,
        inspected: &ContainerInspectResponse,
        mut container: Container,
    ) -> Result<Container, ExecutorError> {
        let Some(files) = &self.files else { return Ok(container) };
        let Some(task) = task_of(inspected) else { return Ok(container) };

        if !matches!(container.phase, Phase::Created) {
            files.conceal(task)?;
        }

        if let Phase::Running(running) = &mut container.phase
            && files.has_stand_ins(task, running.pid)
        {
            tracing::warn!(
                %task,
                "the container was started on dockerd's socket and lacks its secrets and configs; \
                 use the agent's socket"
            );
            running.health = Health::MissingFiles;
        }
        Ok(container)
    }
}
