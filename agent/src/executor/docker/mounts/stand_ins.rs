//! Gives a task's container the contents of its secrets and configs, and everything else their
//! stand-ins. `files` explains the layout.

use crate::executor::{
    Container, ContainerId, ExecutorError, Health, Phase,
    docker::{DockerExecutor, TaskFiles, container_state::task_of},
};
use swarm_engine::models::ContainerInspectResponse;

impl DockerExecutor {
    pub(crate) fn task_files(&self) -> Option<TaskFiles> {
        self.files.clone()
    }

    pub(in crate::executor::docker) async fn start_with_files<T>(
        &self,
        id: &ContainerId,
        start: impl Future<Output = T>,
    ) -> Result<T, ExecutorError> {
        let Some(files) = self.files.as_ref().filter(|files| files.is_used()) else {
            return Ok(start.await);
        };

        let inspected = self.engine.inspect_container(id.as_str()).optional().await?;
        match inspected.as_ref().and_then(task_of) {
            Some(task) => files.reveal_during(task, start).await,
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
