//! Waits until the slots that a drain or a move has stopped run again, with their sidecars.

use super::{
    clean_exit::may_exit,
    failures::SlotKey,
    obstacles::{START_TIMEOUT, read_obstacles, wait_for_dependencies},
    slots::is_healthy,
    tracker::MONITOR,
};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::query::Filters;
use crate::wait::poll;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use swarm_types::{Service, Task, TaskId, TaskState, sidecar::primary_name};

/// The numbers of slots by the name of their service.
pub(crate) type Slots = BTreeMap<String, BTreeSet<u64>>;
/// Like [`Slots`], but tells the tasks of a global service apart by their nodes.
pub(super) type SlotKeys = BTreeMap<String, BTreeSet<SlotKey>>;

/// Succeeds when each task is healthy or has run for its monitor period, of which it awaits at most
/// the default. A sidecar needs that period even if it is healthy. A slot may lack a task or a node
/// for `placement_timeout`.
pub(crate) async fn wait_for_slots(
    slots: &Slots,
    placement_timeout: Duration,
    cli: &Cli,
) -> CliResult {
    let keys =
        SlotKeys::from_iter(slots.iter().map(|(name, numbers)| {
            (name.clone(), numbers.iter().map(|slot| (*slot, None)).collect())
        }));
    confirm_slots(&keys, placement_timeout, cli).await?;

    wait_for_dependencies(&Vec::from_iter(slots.keys().map(String::as_str)), cli).await
}

/// Like [`wait_for_slots`], but ignores the dependencies.
pub(super) async fn confirm_slots(
    slots: &SlotKeys,
    placement_timeout: Duration,
    cli: &Cli,
) -> CliResult {
    if slots.is_empty() {
        return Ok(());
    }

    let mut wait = SlotWait {
        placed_by: Instant::now() + placement_timeout,
        awaited: BTreeMap::new(),
        running_since: BTreeMap::new(),
    };
    poll(START_TIMEOUT, async || wait.check_services(slots, cli).await).await?
}

struct SlotWait {
    placed_by: Instant,
    /// The tasks that have been the newest of their slot, with the restart attempts that they had
    /// used in place by then. A failure from before the wait does not count.
    awaited: BTreeMap<TaskId, u64>,
    running_since: BTreeMap<TaskId, Instant>,
}

enum SlotState {
    Works,
    Starting(String),
    Failed(String),
}

impl SlotWait {
    /// The inner error is final, and names each slot that has failed.
    async fn check_services(&mut self, slots: &SlotKeys, cli: &Cli) -> CliResult<CliResult> {
        let services: Vec<Service> = cli.api.get("/services").await?;

        // One time for all slots, so that the error names each that has no node.
        let is_late = Instant::now() > self.placed_by;
        let mut starting = None;
        let mut failures = Vec::new();
        for service in services.iter().filter(|service| !service.spec.mode.is_job()) {
            let name = &service.spec.name;
            // A sidecar has the slots of its primary, unless the caller names its own.
            let primary = primary_name(&service.spec.labels).unwrap_or_else(|| name.clone());
            let Some(keys) = slots.get(&primary).or_else(|| slots.get(name)) else { continue };

            let filters = Filters::from_flags(&[format!("service={}", service.id)]);
            let tasks: Vec<Task> = cli.api.get(&filters.url("/tasks", &[])).await?;
            let has_exit = tasks.iter().any(has_completed_a_run);
            let has_failing_check = tasks.iter().any(|task| task.status.is_failing_check());
            let obstacles = if has_exit || has_failing_check {
                read_obstacles(service.id.as_str(), cli).await?
            } else {
                None
            };
            let is_exit_intended = has_exit && may_exit(service, obstacles.as_ref());
            let unhealthy = obstacles.unwrap_or_default().unhealthy_tasks;

            for &(number, node) in keys {
                let slot = node.map_or_else(|| number.to_string(), |node| node.to_string());
                let slot_tasks = Vec::from_iter(tasks.iter().filter(|task| {
                    task.slot == number && (node.is_none() || task.node_id == node)
                }));
                if stays_unhealthy(&slot_tasks, &unhealthy) {
                    failures.push(CliError::new(format!("{name}.{slot} runs, but is unhealthy")));
                    continue;
                }

                match self.check_slot(service, &slot_tasks, is_exit_intended, is_late) {
                    SlotState::Works => {}
                    SlotState::Starting(state) => {
                        starting = Some(CliError::new(format!("{name}.{slot} {state}")))
                    }
                    SlotState::Failed(reason) => failures
                        .push(CliError::new(format!("{name}.{slot} does not run: {reason}"))),
                }
            }
        }

        match starting {
            // The outer error makes the caller poll again.
            Some(state) if failures.is_empty() => Err(state),
            _ => Ok(CliError::join(failures)),
        }
    }

    fn check_slot(
        &mut self,
        service: &Service,
        tasks: &[&Task],
        is_exit_intended: bool,
        is_late: bool,
    ) -> SlotState {
        let newest =
            tasks.iter().max_by_key(|task| (task.desired_state.is_desired(), task.created_at));
        let Some(newest) = newest.filter(|task| task.desired_state != TaskState::Remove) else {
            return SlotState::Works;
        };

        let attempts = newest.status.restarts.as_ref().map_or(0, |restarts| restarts.attempts);
        let earlier_attempts = *self.awaited.entry(newest.id).or_insert(attempts);
        if is_exit_intended && newest.status.is_restarting() && newest.status.has_exited_cleanly() {
            return SlotState::Works;
        }
        if attempts > earlier_attempts
            && let Some(crash) = newest.status.last_crash()
        {
            return match crash.state {
                TaskState::Complete if is_exit_intended => SlotState::Works,
                TaskState::Complete => SlotState::Failed("its program exited with 0".to_owned()),
                _ => SlotState::Failed(crash.err),
            };
        }

        let last_end = tasks
            .iter()
            .filter(|task| task.status.state.is_terminal())
            .max_by_key(|task| task.created_at);
        let has_completed = is_exit_intended
            && last_end.is_some_and(|task| task.status.state == TaskState::Complete);
        let failed =
            tasks.iter().filter(|task| self.awaited.contains_key(&task.id)).find(|task| match task
                .status
                .state
            {
                TaskState::Failed | TaskState::Rejected => true,
                TaskState::Complete => !is_exit_intended,
                state => state < TaskState::Assigned && !task.status.err.is_empty() && is_late,
            });

        match (failed, newest.status.state) {
            (Some(task), _) if task.status.err.is_empty() => {
                SlotState::Failed(format!("its task is {}", task.status.state))
            }
            (Some(task), _) => SlotState::Failed(task.status.err.clone()),
            (None, TaskState::Running) => {
                let config = service.spec.update_config.as_ref();
                let nanos = config.and_then(|config| config.monitor).filter(|nanos| *nanos > 0);
                let monitor = nanos
                    .map_or(MONITOR, |nanos| Duration::from_nanos(nanos.unsigned_abs()))
                    .min(MONITOR);

                // The update of a primary does not observe its sidecars, so nothing else would
                // report one that passes its health check and then crashes.
                let is_sidecar = primary_name(&service.spec.labels).is_some();
                let is_stable = (is_healthy(newest) && !is_sidecar)
                    || self.running_since.entry(newest.id).or_insert_with(Instant::now).elapsed()
                        >= monitor;
                if is_stable {
                    SlotState::Works
                } else {
                    SlotState::Starting("has not run for its monitor period".to_owned())
                }
            }
            (None, _) if has_completed => SlotState::Works,
            (None, _) if is_late && newest.desired_state == TaskState::Shutdown => {
                // A sidecar that has stopped with its primary returns with the next one.
                let has_followed = newest.status.state == TaskState::Shutdown;
                SlotState::Failed(match primary_name(&service.spec.labels) {
                    Some(primary) if has_followed => format!("it waits for a task of {primary}"),
                    _ => "its restart policy allows no replacement".to_owned(),
                })
            }
            (None, state) => SlotState::Starting(format!("has the state {state}")),
        }
    }
}

/// Only the newest task of the slot counts, because its predecessor may have been unhealthy.
fn stays_unhealthy(tasks: &[&Task], unhealthy: &[TaskId]) -> bool {
    let newest = tasks.iter().max_by_key(|task| task.created_at);
    newest.is_some_and(|task| unhealthy.contains(&task.id))
}

/// Includes a task that runs again after a restart in place.
fn has_completed_a_run(task: &Task) -> bool {
    task.status.has_exited_cleanly()
        || task.status.last_crash().is_some_and(|end| end.state == TaskState::Complete)
}
