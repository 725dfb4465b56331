//! Brings the files of a task with `swarm.reload` to the versions of its template.
//!
//! The files themselves show whether a reload is needed, so a restarted agent compares them once
//! and needs no record. A failed reload never ends the task: its status shows the error.

use super::{Actor, LoopState, StepError, now};
use crate::executor::TaskError;
use crate::worker::{record::Transition, step::Observation};
use swarm_types::{CauseKind, Extensions, SpecId, TaskState, limits::truncate_status_text};

impl Actor {
    /// A task that is still starting may lack its signal handler, so its reload waits.
    pub(super) fn is_reload_due(&self, progress: &LoopState) -> bool {
        self.record.status.state == TaskState::Running
            && !self.record.is_between_runs()
            && self.record.status.check != Some(swarm_types::CheckState::Pending)
            && progress.reloaded != self.template_id()
            && self.reload_signal().is_some()
    }

    /// Makes one attempt, and waits if another one is needed.
    pub(super) async fn reload(&mut self, progress: &mut LoopState) {
        let files = match self.container_config().and_then(|config| self.files(&config)) {
            Ok(files) => files,
            // The data has not arrived.
            Err(StepError::Temporary { .. } | StepError::Delayed(_)) => {
                return self.wait_for_change(false, &mut None).await;
            }
            Err(StepError::Final { error, .. }) => {
                progress.reloaded = self.template_id();
                return self.report_reload(Some(error.text)).await;
            }
        };

        let signal = match (&self.record.container, self.reload_signal()) {
            (Some(container), Some(signal)) => Some((container, signal)),
            _ => None,
        };
        let result = self.context.executor.reload_files(self.id, &files, signal).await;
        self.report_reload(result.as_ref().err().map(ToString::to_string)).await;

        if result.is_ok() {
            progress.reloaded = self.template_id();
            progress.backoff.reset();
        } else {
            self.observed = Observation::Stale;
            self.wait_to_retry(progress.backoff.next_seeded_delay(progress.jitter_seed)).await;
        }
    }

    /// A start needs no manager. Without the new files the container starts with those it has, and
    /// [`Self::reload`] follows.
    pub(super) async fn reload_before_start(&mut self) -> Result<(), StepError> {
        if self.reload_signal().is_some()
            && let Ok(files) = self.container_config().and_then(|config| self.files(&config))
        {
            self.context
                .executor
                .reload_files(self.id, &files, None)
                .await
                .map_err(StepError::classify)?;
        }
        Ok(())
    }

    fn template_id(&self) -> Option<SpecId> {
        self.template.as_ref().map(|(_, spec)| spec.id)
    }

    fn reload_signal(&self) -> Option<&'static str> {
        if !self.needs_files() {
            return None;
        }

        let (_, spec) = self.template.as_ref()?;
        Extensions::parse(&spec.service_labels).0.reload_signal
    }

    async fn report_reload(&mut self, error: Option<String>) {
        let error = error.map(|error| {
            let mut text = format!("reload failed: {error}");
            truncate_status_text(&mut text);
            TaskError { kind: CauseKind::ReloadFailed, text }
        });

        if error.as_ref().map_or("", |error| &error.text) != self.record.status.err {
            let transition = Transition { state: TaskState::Running, message: None, error };
            self.record.apply(transition, self.observed.container(), now());
            self.report_record().await;
        }
    }
}
