//! Summarizes the tasks of a service's current spec, slot by slot.

use super::global_nodes::GlobalNodes;
use crate::{CleanExit, awaited_conditions, is_recycled, is_stopped_by_client, probation};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_planner::canary::canary_count;
use swarm_specs::{
    defaults::UPDATE_MONITOR,
    has_current_spec, is_up_to_date,
    predicates::{ended_by_itself, is_desired, is_unschedulable, last_end},
    service_status::{job_size, replicas},
};
use swarm_state::{Service, State, Task, has_probed_primary};
use swarm_types::{NodeId, TaskState, Timestamp, restart::RestartRules};

/// A slot with this many failures is in a crash loop.
pub(super) const CRASH_LOOP_FAILURES: u64 = 3;
/// A program that has run this long is a server, whatever its spec says.
const SERVER_UPTIME_MIN: Duration = Duration::from_secs(600);

/// The tasks of a service that give the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection<'s> {
    /// The replicas with the current spec.
    CurrentSpec,
    /// The extra tasks of a canary.
    Canary,
    /// The replicas beside a canary, whatever their spec.
    Stable,
    /// The slots that a drain or a move has stopped, whatever their spec.
    Slots(&'s BTreeSet<u64>),
    /// The task of a global service that a restore has stopped on this node, whatever its spec.
    Node(NodeId),
}

impl Selection<'_> {
    fn includes(self, state: &State, task: &Task) -> bool {
        match self {
            Self::CurrentSpec => is_up_to_date(state, task),
            Self::Canary => task.is_canary() && has_current_spec(state, task),
            Self::Stable => !task.is_canary(),
            Self::Slots(numbers) => numbers.contains(&task.slot),
            Self::Node(id) => task.node_id == Some(id),
        }
    }
}

/// The tasks of each slot, oldest first. The node identifies the slot of a global service.
type Slots<'a> = BTreeMap<(u64, Option<NodeId>), Vec<&'a Task>>;

pub struct Observation<'a> {
    pub service: &'a Service,
    /// The replicas get the current spec only after the promotion of a canary.
    awaits_promotion: bool,
    pub desired: u64,
    /// The slots whose task runs and is healthy, or has completed for good or for this period.
    pub ready: u64,
    /// The ready slots without a running task. They need no sidecar.
    completed: u64,
    /// The tasks of the other ready slots.
    pub(super) running: Vec<&'a Task>,
    /// The slots whose container has started.
    pub started: u64,
    /// The desired tasks of the slots that are not ready.
    pub unready: Vec<&'a Task>,
    /// The tasks that have failed or lost their node, and that the restart policy does not replace.
    pub exhausted: Vec<&'a Task>,
    /// The tasks that have exited with 0 for good, and that probably were servers. They count as
    /// ready, and a step starts them again.
    pub stopped: Vec<&'a Task>,
    pub last_failure: Option<Cow<'a, Task>>,
    /// The time of the last failure in a crash loop.
    pub crashed_at: Option<Timestamp>,
    /// The time since which all running tasks have run.
    pub running_since: Timestamp,
    /// The longest time that a ready slot must run because it has failed. Zero if none has.
    pub probation: Duration,
    /// The time at which all those slots will have run for long enough.
    pub probation_end: Timestamp,
    /// The last time at which a slot became ready. A restart does not count.
    pub progressed_at: Timestamp,
    /// The service has `swarm.primary`, and its name leads to none of its running tasks.
    pub lacks_primary: bool,
    /// The service is global, and its current spec runs nowhere, because no node that matches it
    /// accepts a new task.
    pub lacks_node: bool,
}

impl<'a> Observation<'a> {
    /// Ignores the failures up to `since`, except for a probation that has not ended by then.
    #[must_use]
    pub fn of(state: &'a State, service: &'a Service, since: Timestamp) -> Self {
        Self::of_selection(state, service, Selection::CurrentSpec, since)
    }

    pub(super) fn of_selection(
        state: &'a State,
        service: &'a Service,
        selection: Selection<'_>,
        since: Timestamp,
    ) -> Self {
        let primary =
            state.primary_of(&service.current.spec).map(|primary| Self::of(state, primary, since));
        let counted = primary.as_ref().map_or(service, |primary| primary.service);
        let mode = &counted.current.spec.mode;
        let is_global = mode.is_global();

        let mut slots = Slots::new();
        for task in
            state.tasks_of_service(service.id).filter(|task| task.desired_state < TaskState::Remove)
        {
            let node = if is_global { task.node_id } else { None };
            slots.entry((task.slot, node)).or_default().push(task);
        }

        let mut awaits_node = false;
        let desired = match &mode.replicated_job {
            // A deployment neither awaits nor judges the runs of a schedule.
            _ if service.schedule.is_some() => {
                slots.clear();
                0
            }
            Some(job) => job_size(job).1,
            None if is_global => {
                let nodes = match selection {
                    Selection::Node(id) => GlobalNodes::of_one(state, counted, id),
                    _ => GlobalNodes::of(state, counted),
                };
                slots.retain(|(_, node), _| node.is_some_and(|id| nodes.judged.contains(&id)));
                awaits_node = nodes.are_all_unavailable;
                nodes.count_desired_tasks(counted)
            }
            None => replicas(counted),
        };

        let desired = match selection {
            Selection::Slots(numbers) => {
                slots.retain(|(number, _), _| numbers.contains(number));
                slots.len() as u64
            }
            Selection::Node(_) => desired,
            Selection::Canary => canary_count(service),
            Selection::CurrentSpec | Selection::Stable => {
                desired.saturating_sub(primary.map_or(0, |primary| primary.completed))
            }
        };

        let mut observation = Self {
            service,
            awaits_promotion: selection == Selection::CurrentSpec && service.canary.is_some(),
            desired,
            running: Vec::new(),
            completed: 0,
            ready: 0,
            started: 0,
            unready: Vec::new(),
            exhausted: Vec::new(),
            stopped: Vec::new(),
            last_failure: None,
            crashed_at: None,
            running_since: Timestamp::default(),
            probation: Duration::ZERO,
            probation_end: Timestamp::default(),
            progressed_at: Timestamp::default(),
            lacks_primary: false,
            lacks_node: false,
        };

        for mut tasks in slots.into_values() {
            tasks.sort_by_key(|task| (task.created_at, task.id));
            // After the return to an earlier spec, the updater runs it again. The end of its
            // earlier task is no verdict on that run.
            let awaits_update = service.job.is_none()
                && tasks.last().is_some_and(|task| !selection.includes(state, task));
            tasks.retain(|task| selection.includes(state, task));
            if !awaits_update || tasks.iter().any(|task| is_desired(task)) {
                observation.add_slot(state, &tasks, since);
            }
        }

        let has_running_task = observation.ready > observation.completed;
        observation.lacks_primary = has_running_task
            && service.primary_probe().is_some()
            && !has_probed_primary(state, service);
        observation.lacks_node = awaits_node && observation.started == 0;
        observation
    }

    fn add_slot(&mut self, state: &State, tasks: &[&'a Task], since: Timestamp) {
        let is_job = self.service.job.is_some();
        let policy = self.service.current.spec.task_template.restart_policy.as_ref();

        let has_exit = tasks.iter().any(|task| task.status.has_exited_cleanly());
        // The rule walks the dependencies of the whole stack, and few slots need it.
        let clean_exit =
            if has_exit { Some(CleanExit::of_service(state, self.service)) } else { None };
        let may_exit = clean_exit.is_some_and(|exit| !exit.is_fault());
        let is_periodic = clean_exit == Some(CleanExit::EndOfPeriod);

        let is_complete = |task: &Task| task.status.has_exited_cleanly() && may_exit;
        let runs = |task: &Task| {
            !is_job
                && is_desired(task)
                && task.is_observed_running()
                && task.is_in_service()
                && !task.status.has_failed_reload()
        };

        let desired = tasks.iter().filter(|task| is_desired(task)).max_by_key(|task| runs(task));
        let Some(&task) = desired.or(tasks.last().filter(|task| !task.has_given_up_slot())) else {
            return;
        };

        // While a periodic task waits for its next start, its last run stands for the slot.
        let last_run = tasks.iter().copied().rfind(|task| ended_by_itself(task));
        let awaits_next_run = is_periodic && task.effective_desired_state() == TaskState::Ready;
        let task = match last_run {
            Some(run) if awaits_next_run && is_complete(run) => run,
            _ => task,
        };

        let is_recycled_in_place = task.last_crash().is_some_and(|end| is_recycled(state, &end));
        let failed = || {
            let ended = tasks.iter().copied().filter_map(last_end);
            ended.filter(|task| {
                !is_complete(task) && task.updated_at > since && !is_recycled(state, task)
            })
        };
        // The limit of the task history may have deleted the failed tasks.
        let inherited = || task.failures.iter().map(|failure| failure.at).filter(|at| *at > since);

        if runs(task) || is_complete(task) {
            let ready_at = match task.available_since() {
                Some(running_since) if runs(task) => running_since,
                _ => task.updated_at,
            };
            let is_recovery = runs(task) && task.available_since() > task.first_available_at();

            self.ready += 1;
            self.completed += u64::from(!runs(task));
            self.started += 1;
            if runs(task) {
                self.running.push(task);
                self.running_since = self.running_since.max(ready_at);

                let has_failed = failed().next().is_some() || inherited().next().is_some();
                if has_failed
                    || is_recovery && !is_periodic && !is_recycled_in_place && ready_at > since
                {
                    let longest_run = failed().map(|ended| run_time(&ended, since)).max();
                    self.add_probation(ready_at, longest_run.unwrap_or_default());
                }
                if !is_periodic && let Some(last_run) = self.find_suspect_run(task, tasks, since) {
                    self.add_probation(ready_at, last_run);
                }
            } else if !is_job && !is_periodic && !is_desired(task) && self.was_server(state, task) {
                self.stopped.push(task);
            }

            let is_complete_for_good = is_complete(task) && !is_periodic;
            let is_first_attempt =
                task.failures.is_empty() && !task.has_restart_delay() && !task.has_crashed();
            // A check that flaps would otherwise postpone the timeout for ever.
            if is_complete_for_good || is_first_attempt && !is_recovery {
                self.progressed_at = self.progressed_at.max(ready_at);
            }
            return;
        }

        self.last_failure =
            failed().chain(self.last_failure.take()).max_by_key(|task| task.updated_at);
        if !is_desired(task) {
            self.exhausted.push(task);
            return;
        }

        self.unready.push(task);
        self.started += u64::from(has_started(task));

        let has_own_limit = is_job
            && policy.is_some_and(|policy| {
                policy.max_attempts.unwrap_or(0) > 0 && policy.window.unwrap_or(0) == 0
            });
        let failures = if task.has_crashed() && !is_recycled_in_place {
            self.count_failures_in_place(task, since)
        } else {
            failed().count().max(inherited().count()) as u64
        };
        if !has_own_limit && failures >= CRASH_LOOP_FAILURES {
            self.crashed_at = failed()
                .map(|task| task.updated_at)
                .chain(inherited())
                .chain(self.crashed_at)
                .max();
        }
    }

    /// Returns the length of the slot's last run, if its failure counts even from before `since`. A
    /// deployment that is repeated after its failure would otherwise succeed between two crashes.
    /// `task` holds the slot of `tasks`.
    fn find_suspect_run(&self, task: &Task, tasks: &[&Task], since: Timestamp) -> Option<Duration> {
        let (last, earlier) = task.failures.split_last()?;
        let ends = tasks.iter().copied().filter_map(last_end);
        let ended = ends.max_by_key(|ended| ended.updated_at);
        let last_run = ended.map(|ended| run_time(&ended, Timestamp::default()));

        // One failure suffices to pause an update.
        if self.service.is_paused() {
            return Some(last_run.unwrap_or_default());
        }

        // Otherwise only a crash loop counts. Its interval includes the restart delay.
        let interval = last.at.since(earlier.last()?.at);
        let has_loop_ended = last.at.after(probation(interval)) <= since;
        if has_loop_ended { None } else { Some(last_run.unwrap_or(interval).min(interval)) }
    }

    /// A database that exits after 7 s would pass a monitor period of 5 s at each attempt.
    fn add_probation(&mut self, ready_at: Timestamp, failed_run: Duration) {
        let period = probation(failed_run).max(self.monitor().saturating_mul(2));

        self.probation = self.probation.max(period);
        self.probation_end = self.probation_end.max(ready_at.after(period));
    }

    /// Returns the task that has failed its health check for the longest time. The exit code alone
    /// decides about a job.
    #[must_use]
    pub fn unhealthy_task(&self) -> Option<&'a Task> {
        if self.service.job.is_some() {
            return None;
        }

        let failing = self.unready.iter().copied().filter(|task| task.is_failing_check());
        failing.min_by_key(|task| task.unhealthy_deadline(task.created_at))
    }

    fn count_failures_in_place(&self, task: &Task, since: Timestamp) -> u64 {
        let history = task.failures.iter().map(|failure| failure.at).filter(|at| *at > since);
        let first_crash_at = task.first_crash_at().filter(|at| *at > since);

        // The history is short, and lacks the exits with 0.
        let mut crashes = history.clone().count() as u64;
        if first_crash_at.is_some() || task.status.has_exited_cleanly() {
            crashes = crashes.max(task.status.restart_count());
        }

        let first_at = history.chain(first_crash_at).min().unwrap_or(since);
        let span = task.last_crash_at().unwrap_or_default().since(first_at);
        RestartRules::of(&self.service.current.spec.task_template).count_as_failures(crashes, span)
    }

    /// No field tells a database from a program that is meant to run once, and that must not run
    /// again without a reason.
    fn was_server(&self, state: &State, task: &Task) -> bool {
        let container = self.service.current.spec.task_template.container_spec.as_ref();
        let health_test =
            container.and_then(|container| container.healthcheck.as_ref()?.test.first());
        let uptime =
            task.running_since.map(|since| task.updated_at.since(since)).unwrap_or_default();

        is_stopped_by_client(task)
            || health_test.is_some_and(|kind| kind != "NONE")
            || uptime >= SERVER_UPTIME_MIN
            || uptime > self.monitor() && awaited_conditions(state, self.service).next().is_some()
    }

    /// Whether a service that is no job counts as ready without a running task.
    #[must_use]
    pub fn has_exited(&self) -> bool {
        self.service.job.is_none() && self.completed > 0 && self.completed == self.ready
    }

    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.ready >= self.desired && !self.awaits_promotion
    }

    /// Whether tasks are on their way, and none has failed or lacks a node.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        let has_trouble =
            self.unready.iter().any(|task| is_unschedulable(task) || !task.failures.is_empty());

        self.ready < self.desired
            && self.last_failure.is_none()
            && self.exhausted.is_empty()
            && self.unhealthy_task().is_none()
            && !self.lacks_node
            && !has_trouble
    }

    /// Whether a container of the job runs or is about to run. A restart delay does not count.
    #[must_use]
    pub fn is_running_job(&self) -> bool {
        self.service.job.is_some()
            && (self.is_starting() || self.unready.iter().any(|task| may_execute(task)))
    }

    /// Returns how long a task must run before it counts as a success.
    #[must_use]
    pub fn monitor(&self) -> Duration {
        let nanos =
            self.service.current.spec.update_config.as_ref().and_then(|config| config.monitor);
        nanos
            .and_then(|nanos| u64::try_from(nanos).ok())
            .filter(|nanos| *nanos > 0)
            .map_or(UPDATE_MONITOR, Duration::from_nanos)
    }
}

/// Returns how long the last run of an ended task lasted after `since`.
fn run_time(ended: &Task, since: Timestamp) -> Duration {
    ended.up_since().map_or(Duration::ZERO, |start| ended.updated_at.since(start.max(since)))
}

/// Whether the agent may run the container of a job's task at this moment.
#[must_use]
pub fn may_execute(task: &Task) -> bool {
    task.effective_desired_state() == TaskState::Complete
        && !task.status.state.is_terminal()
        && !is_unschedulable(task)
}

/// A task with a health check stays `starting` while its container runs.
fn has_started(task: &Task) -> bool {
    let has_process =
        task.status.container_status.as_ref().is_some_and(|container| container.pid != 0);
    task.is_observed_running() || task.observed_state() == TaskState::Starting && has_process
}
