//! Halts the actors when the worker shuts down, and removes all containers when the node leaves.
//! Stops all tasks when this host turns out to be a copy.

use super::Reconciler;
use crate::executor::stop_and_remove_all;
use crate::worker::{WorkerError, copies::NodeClaims, step::Observation, task_entry::Reporting};
use std::{sync::Arc, time::Duration};
use swarm_network::NetworkConfig;
use swarm_protocol::{AgentView, AssignedTask, Assignment, Generation, PayloadCache, SharedSpec};
use swarm_types::{TaskId, TaskState};
use tokio::time::Instant;

/// After this time an actor is aborted, even during a create or a start.
const HALT_TIMEOUT: Duration = Duration::from_secs(10);

/// Further rounds catch containers whose creation was still in progress.
const CLEARING_ROUNDS_MAX: usize = 5;

impl Reconciler {
    /// Stops all actors between two actions, and applies their last reports.
    async fn halt_actors(&mut self) {
        self.halting = true;
        for entry in self.tasks.values() {
            entry.directives.send_modify(|directive| directive.halt = true);
        }

        let deadline = Instant::now() + HALT_TIMEOUT;
        loop {
            tokio::select! {
                ended = self.actors.join_next() => if ended.is_none() { break },
                Some(report) = self.reports.recv() => self.on_actor_report(report),
                () = tokio::time::sleep_until(deadline) => {
                    self.actors.shutdown().await;
                    break;
                }
            }
        }

        while let Ok(report) = self.reports.try_recv() {
            self.on_actor_report(report);
        }
        self.actor_tasks.clear();
        self.tasks.values_mut().for_each(|entry| entry.actor = None);
    }

    /// Replaces the stored assignment with one that runs nothing and has no networks, so that the
    /// next agent resumes nothing either.
    pub(super) fn stand_down(&mut self) {
        let tasks = self.view.tasks.values().map(|task| AssignedTask {
            desired_state: task.desired_state.max(TaskState::Shutdown),
            // A copy must not hand over in the name of the original.
            pre_stop: None,
            ..task.clone()
        });
        let stopped = Assignment {
            tasks: tasks.collect(),
            specs: self.view.specs.values().map(|spec| SharedSpec::clone(spec)).collect(),
            claims: Some(Arc::clone(&self.view.claims)),
            ..Assignment::empty(None, self.view.generation)
        };

        if let Err(error) = self.assign(stopped) {
            tracing::error!(%error, "could not stop the tasks of this copy");
        }
        self.has_stood_down = true;
        self.networks.send_replace(NetworkConfig::NoCluster);
    }

    /// Returns the tasks that the managers will take out of service.
    pub(super) fn withdraw_tasks(&mut self) -> Vec<TaskId> {
        if !self.has_manager() {
            return Vec::new();
        }

        self.set_leaving(true);
        self.tasks.keys().copied().collect()
    }

    fn set_leaving(&mut self, is_leaving: bool) {
        for (id, entry) in &mut self.tasks {
            entry.is_leaving = is_leaving;
            entry.update_probe(self.view.tasks.get(id), &self.context);
            entry.reporting = Reporting::Due;
        }
        self.notify_reports_changed();
    }

    pub(super) async fn clear(&mut self) -> Result<(), WorkerError> {
        self.halt_actors().await;
        let removed = match self.remove_all().await {
            Ok(()) => self.context.executor.remove_all_files().await.map_err(WorkerError::from),
            failed => failed,
        };
        self.halting = false;

        if let Err(error) = removed {
            self.set_leaving(false);
            for id in self.tasks.keys().copied().collect::<Vec<_>>() {
                self.start_actor(id, Observation::Unknown);
            }
            return Err(error);
        }

        self.tasks.clear();
        self.view = AgentView::default();
        self.context.copies.publish(NodeClaims::default());
        self.payloads.send_replace(PayloadCache::default());
        self.has_full_assignment = false;
        self.generation.send_replace(Generation::default());
        self.networks.send_replace(NetworkConfig::NoCluster);
        self.schedule_flush(self.records.clear(self.context.node_id));
        Ok(())
    }

    async fn remove_all(&self) -> Result<(), WorkerError> {
        let executor = &self.context.executor;
        for _ in 0..CLEARING_ROUNDS_MAX {
            let mut list = executor.list_containers(self.context.node_id).await?;
            list.extend(executor.list_former_containers(Some(self.context.node_id)).await?);
            if list.is_empty() {
                return Ok(());
            }
            stop_and_remove_all(&**executor, &list).await?;
        }
        Ok(())
    }

    pub(super) async fn shutdown(&mut self) {
        self.halt_actors().await;
        self.await_disk_jobs().await;

        if self.records.is_persistent() {
            self.start_disk_job();
            self.await_disk_jobs().await;
        }
    }
}
