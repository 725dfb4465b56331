//! Takes this host out of its swarm, from any state.

use super::node_loop::{NodeLoop, PendingRequest, State};
use crate::{host_context::HostContext, member::open_worker, paths::wipe};
use std::time::Duration;
use swarm_host::{
    identity::record::{NodeRecord, Phase, RecordFile},
    membership::{InitError, JoinError, LeaveError, ManagerView},
    supervisor::{self, ManagerCounts, StopMode},
};
use swarm_types::error_chain::chain;
use tokio::time::{Instant, timeout};

const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(5);
const LEAVE_RETRY_INTERVAL: Duration = Duration::from_secs(5);

const LEAVE_REQUESTED: &str = "this node is leaving the swarm";

const MANAGER_WARNING: &str =
    "You are attempting to leave the swarm on a node that is participating as a manager. ";
const LAST_MANAGER_WARNING: &str = "Removing the last manager erases all current state of the \
    swarm. Use `--force` to ignore this message. ";
const CONSENSUS_WARNING: &str = "Doing so may lose the consensus of your cluster. ";
const RECOVERY_HINT: &str = "The only way to restore a swarm that has lost consensus is to \
    reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.";

impl NodeLoop {
    pub(crate) async fn leave(&mut self, force: bool) -> Result<(), LeaveError> {
        match &mut self.state {
            State::Inactive { error } if error.is_empty() => Err(LeaveError::NoSwarm),
            State::Inactive { error } => {
                error.clear();
                Ok(())
            }
            State::Initializing(_) => {
                self.roll_back_init(InitError::Interrupted(LEAVE_REQUESTED)).await;
                Ok(())
            }
            State::Joining(task) => {
                task.abort();
                if let PendingRequest::Join { reply, .. } =
                    std::mem::replace(&mut self.pending, PendingRequest::None)
                {
                    self.reply(reply, Err(JoinError::Interrupted(LEAVE_REQUESTED)));
                }

                self.state = State::Inactive { error: String::new() };
                wipe(&self.host.paths).map_err(LeaveError::State)
            }
            State::Member(_) => self.leave_swarm(force).await,
            State::Locked(_) => self.leave_locked(force).await,
            State::Failed { .. } => self.leave_failed(force).await,
        }
    }

    async fn leave_swarm(&mut self, force: bool) -> Result<(), LeaveError> {
        let State::Member(member) = &mut self.state else {
            return Err(LeaveError::NoSwarm);
        };

        let view = member.view();
        if view.manager == ManagerView::Locked && !force {
            return Err(LeaveError::Locked);
        }
        // A copy runs no manager, but the leave would erase the state of one.
        let has_stopped_manager =
            member.record().copy_refusal.is_some() && self.host.paths.manager.epoch().is_some();
        let is_manager = view.manager != ManagerView::None || has_stopped_manager;
        if is_manager && !force {
            let counts = match view.node_id {
                Some(local_id) => {
                    supervisor::count_managers(&self.host.paths.manager_socket, local_id).await
                }
                None => None,
            };
            return Err(LeaveError::Manager(leave_warning(counts)));
        }

        let cleared = match member.clear().await {
            Err(error) if !force => return Err(LeaveError::Containers(error)),
            cleared => cleared,
        };

        // The saved record commits the leave. The agent resumes it after a crash.
        let record = NodeRecord { phase: Phase::Leaving, ..member.record().clone() };
        let saved = RecordFile::new(&self.host.paths.state_dir).save(&record);
        saved.map_err(|error| LeaveError::State(chain(&error)))?;

        // The announcement needs a leader, which may be the local manager, so it precedes the
        // manager's stop.
        if timeout(ANNOUNCE_TIMEOUT, member.announce_leave()).await.is_err() {
            tracing::info!("timed out notifying the managers that this node leaves");
        }
        if view.manager != ManagerView::None {
            supervisor::leave_raft(&self.host.paths.manager_socket).await;
        }

        let failed = State::Failed {
            record: Box::new(record),
            error: "this node is leaving its swarm".to_owned(),
            retry_at: None,
        };
        if let State::Member(member) = std::mem::replace(&mut self.state, failed) {
            member.stop(StopMode::StopManager).await;
        }
        self.finish_leaving(cleared).await
    }

    async fn leave_locked(&mut self, force: bool) -> Result<(), LeaveError> {
        if !force {
            return Err(LeaveError::Locked);
        }

        if let State::Locked(locked) =
            std::mem::replace(&mut self.state, State::Inactive { error: String::new() })
        {
            let record = locked.stop(StopMode::StopManager).await;
            self.state = State::Failed {
                record: Box::new(record),
                error: "this node is leaving its swarm".to_owned(),
                retry_at: None,
            };
        }

        self.leave_failed(force).await
    }

    /// Leaves when no member loops run.
    pub(crate) async fn leave_failed(&mut self, force: bool) -> Result<(), LeaveError> {
        let State::Failed { record, .. } = &self.state else {
            return Err(LeaveError::NoSwarm);
        };
        let mut record = record.clone();

        let mut cleared = Ok(());
        if let Some(node_id) = record.node_id {
            cleared = match open_worker(&self.host, node_id).await {
                Ok(worker) => {
                    let cleared = worker.clear().await.map_err(|error| chain(&error));
                    worker.shutdown().await;
                    cleared
                }
                Err(error) => Err(error),
            };

            if let Err(error) = &cleared
                && !force
            {
                // The loop retries only a leave that the record has already committed.
                let retry_at = if record.phase == Phase::Leaving {
                    Some(Instant::now() + LEAVE_RETRY_INTERVAL)
                } else {
                    None
                };
                self.state = State::Failed {
                    record,
                    error: format!("this node cannot leave its swarm yet: {error}"),
                    retry_at,
                };
                return Err(LeaveError::Containers(error.clone()));
            }
        }

        record.phase = Phase::Leaving;
        RecordFile::new(&self.host.paths.state_dir)
            .save(&record)
            .map_err(|error| LeaveError::State(chain(&error)))?;
        self.finish_leaving(cleared).await
    }

    /// `cleared` is the result of the removal of the task containers. The node leaves in any case.
    async fn finish_leaving(&mut self, cleared: Result<(), String>) -> Result<(), LeaveError> {
        if let Err(error) = &cleared {
            tracing::error!(
                %error,
                "could not remove this node's task containers; they stop when this host joins a \
                 swarm again"
            );
        }

        if let Err(error) = wipe(&self.host.paths) {
            if let State::Failed { error: reported_error, retry_at, .. } = &mut self.state {
                *reported_error = format!("the state of this node could not be removed: {error}");
                *retry_at = Some(Instant::now() + LEAVE_RETRY_INTERVAL);
            }
            return Err(LeaveError::State(error));
        }

        remove_task_files(&self.host).await;
        self.host.executor.local_data().protect_volumes(&[], &[]);
        self.host.networks.leave_cluster();
        if !self.host.networks.wait_until_cleared().await {
            tracing::warn!("the cluster networks are not removed yet; retrying in the background");
        }

        tracing::info!("this host left its swarm");
        self.state = State::Inactive { error: String::new() };
        cleared.map_err(LeaveError::LeftWithContainers)
    }
}

/// Removes secrets and configs from memory, even if their containers could not be removed.
pub(super) async fn remove_task_files(host: &HostContext) {
    if let Err(error) = host.executor.remove_all_files().await {
        tracing::error!(
            error = chain(&error),
            "could not remove the secret and config files of this node's tasks"
        );
    }
}

/// Returns Docker's text for a manager that leaves without `--force`. `counts` is `None` if the
/// manager does not respond.
fn leave_warning(counts: Option<ManagerCounts>) -> String {
    let Some(counts) = counts else {
        return format!("{MANAGER_WARNING}{CONSENSUS_WARNING}{RECOVERY_HINT}");
    };
    let ManagerCounts { is_active, reachable, unreachable } = counts;

    // The remaining managers must be a majority.
    let loses_quorum = reachable <= unreachable + 2;
    if !is_active || !loses_quorum {
        return format!("{MANAGER_WARNING}{RECOVERY_HINT}");
    }
    if reachable == 1 && unreachable == 0 {
        return format!("{MANAGER_WARNING}{LAST_MANAGER_WARNING}");
    }

    let left = reachable.saturating_sub(1);
    let all = reachable + unreachable;
    format!(
        "{MANAGER_WARNING}Removing this node leaves {left} managers out of {all}. Without a Raft \
         quorum your swarm will be inaccessible. {RECOVERY_HINT}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(reachable: u64, unreachable: u64) -> String {
        leave_warning(Some(ManagerCounts { is_active: true, reachable, unreachable }))
    }

    #[test]
    fn leave_warnings_match_docker() {
        assert_eq!(text(1, 0), format!("{MANAGER_WARNING}{LAST_MANAGER_WARNING}"));
        assert!(
            text(2, 0)
                .contains("Removing this node leaves 1 managers out of 2. Without a Raft quorum")
        );
        assert!(text(2, 1).contains("leaves 1 managers out of 3."));
        assert_eq!(text(3, 0), format!("{MANAGER_WARNING}{RECOVERY_HINT}"));
        assert_eq!(
            leave_warning(None),
            format!("{MANAGER_WARNING}{CONSENSUS_WARNING}{RECOVERY_HINT}")
        );
    }
}
