//! Decides whether a service has converged, and which progress messages to display.

use super::slots::{BARS_MAX, is_healthy, is_running, line, representatives};
use super::{failures::is_updating, job, message::ProgressMessage};
use crate::error::CliError;
use crate::service::update_message::describe_update;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use swarm_types::{FailureAction, RELOAD_LABEL, Service, Task, TaskState, Timestamp, UpdateState};

/// Default time for which all tasks must keep running before the service counts as converged.
pub(super) const MONITOR: Duration = Duration::from_secs(5);

/// The result of one poll.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PollOutcome {
    Pending,
    /// The service converged, or there is nothing to wait for.
    Finished,
    /// The service will not converge.
    Failed(CliError),
}

/// Tracks one service. Each poll calls [`Tracker::observe_service`], then
/// [`Tracker::observe_tasks`].
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    converged_at: Option<Duration>,
    /// The restarts in place of all tasks at the previous poll.
    restarts: u64,
    monitor: Option<Duration>,
    /// The leader's time of the change that the command waits for. It replaces the client's clock,
    /// which may be wrong.
    changed_at: Option<Timestamp>,
    rolling_back: bool,
    /// Printed at the end of a rollback.
    rollback_message: Option<String>,
    /// Whether the placeholder lines that fix the line order were emitted.
    laid_out: bool,
    /// While all tasks are running, their lines are not redrawn.
    all_running: bool,
    /// Maps slots to line numbers.
    line_by_slot: BTreeMap<u64, usize>,
}

impl Tracker {
    /// Whether all tasks were running at the last poll.
    pub(crate) fn has_converged(&self) -> bool {
        self.converged_at.is_some()
    }

    /// Checks whether the update has finished or the monitoring period has elapsed.
    pub(crate) fn observe_service(
        &mut self,
        name: &str,
        service: &Service,
        now: Duration,
        out: &mut Vec<ProgressMessage>,
    ) -> PollOutcome {
        self.changed_at.get_or_insert(service.updated_at);
        let given = service.spec.update_config.as_ref().and_then(|config| config.monitor);
        if let Some(nanos) =
            given.and_then(|nanos| u64::try_from(nanos).ok()).filter(|nanos| *nanos > 0)
        {
            self.monitor = Some(Duration::from_nanos(nanos));
        }

        if let Some(status) = &service.update_status {
            let message = describe_update(status);
            match status.state {
                UpdateState::Updating => self.rolling_back = false,
                // An update may complete although its tasks fail, so the tasks decide.
                UpdateState::Completed => {}
                UpdateState::Paused => {
                    return PollOutcome::Failed(CliError::new(format!(
                        "service update paused: {message}"
                    )));
                }
                UpdateState::RollbackStarted => {
                    if !self.rolling_back && !status.message.is_empty() {
                        out.push(ProgressMessage::line("rollback", message));
                    }
                    self.rolling_back = true;
                }
                UpdateState::RollbackPaused => {
                    return PollOutcome::Failed(CliError::new(format!(
                        "service rollback paused: {message}"
                    )));
                }
                UpdateState::RollbackCompleted => {
                    if !self.has_converged() {
                        self.rollback_message = Some(message);
                    }
                    self.rolling_back = true;
                }
            }
        }

        // The up-to-date tasks of a global service do not tell how many nodes the update has yet to
        // reach.
        let has_all_tasks = !(service.spec.mode.is_global() && is_updating(service));
        let is_verified =
            self.converged_at.is_some_and(|since| now.saturating_sub(since) >= self.monitor());
        if has_all_tasks && is_verified && !may_roll_back(service) {
            return self.report_convergence(name, out);
        }
        PollOutcome::Pending
    }

    /// Requires a whole monitoring period from the next poll on.
    pub(super) fn restart_verification(&mut self) {
        self.converged_at = None;
    }

    fn report_convergence(&mut self, name: &str, out: &mut Vec<ProgressMessage>) -> PollOutcome {
        out.push(ProgressMessage::line("verify", format!("Service {name} converged")));
        if let Some(words) = self.rollback_message.take() {
            out.push(ProgressMessage::Text(format!("rollback: {words}")));
        }
        PollOutcome::Finished
    }

    /// Whether every task has passed its health check or has run for the monitoring period. A
    /// running update may still be rolled back, so its tasks do not count as stable.
    pub(super) fn are_tasks_stable(
        &self,
        service: &Service,
        tasks: &[Task],
        active: &BTreeSet<String>,
        now: Duration,
    ) -> bool {
        let leader_now = self.changed_at.unwrap_or_default().after(now);

        // A task that reloads has passed its health check with the old files, and its time may
        // precede the reload.
        let reloads = service.spec.labels.contains_key(RELOAD_LABEL);
        let is_stable = |task: &Task| match self.changed_at {
            Some(changed_at) if reloads && task.created_at < changed_at => {
                leader_now.since(changed_at.max(task.updated_at)) >= self.monitor()
            }
            _ => is_healthy(task) || leader_now.since(task.updated_at) >= self.monitor(),
        };
        let is_live = |task: &&Task| {
            !task.status.state.is_terminal()
                && task.node_id.is_none_or(|node| active.contains(node.as_str()))
        };

        !is_updating(service)
            && tasks
                .iter()
                .filter(is_live)
                .all(|task| task.desired_state == TaskState::Running && is_stable(task))
    }

    /// Checks the tasks of the current spec version. `active` holds the nodes that are not down.
    pub(crate) fn observe_tasks(
        &mut self,
        name: &str,
        service: &Service,
        tasks: &[Task],
        active: &BTreeSet<String>,
        now: Duration,
        out: &mut Vec<ProgressMessage>,
    ) -> PollOutcome {
        let mode = &service.spec.mode;
        if mode.is_job() {
            return self.job(service, tasks, active, out);
        }

        let converged = if mode.global.is_some() {
            self.global(tasks, active, out)
        } else {
            let replicas = mode.replicated.as_ref().and_then(|mode| mode.replicas).unwrap_or(1);
            self.replicated(replicas, tasks, active, out)
        };

        // A task may have crashed and restarted between two polls.
        let restarts: u64 = tasks.iter().map(|task| task.status.restart_count()).sum();
        let has_crashed = std::mem::replace(&mut self.restarts, restarts) < restarts;
        let converged = converged && !has_crashed;

        if converged && self.are_tasks_stable(service, tasks, active, now) {
            // The first poll may precede the planner's reaction to the change, so a second poll
            // must confirm it.
            if self.converged_at.replace(now).is_some() {
                return self.report_convergence(name, out);
            }
        } else if converged {
            let since = *self.converged_at.get_or_insert(now);
            if let Some(remaining) = self.monitor().checked_sub(now.saturating_sub(since)) {
                let seconds =
                    (remaining.as_secs() + u64::from(remaining.subsec_nanos() > 0)).max(1);
                let text = format!("Waiting {seconds} seconds to verify that tasks are stable...");
                out.push(ProgressMessage::line("verify", text));
            }
        } else if self.converged_at.take().is_some() {
            out.push(ProgressMessage::line("verify", "Detected task failure"));
        }
        PollOutcome::Pending
    }

    /// A job has no monitoring period, because no task runs after it completes.
    fn job(
        &mut self,
        service: &Service,
        tasks: &[Task],
        active: &BTreeSet<String>,
        out: &mut Vec<ProgressMessage>,
    ) -> PollOutcome {
        let iteration = service.job_status.map(|status| status.job_iteration);
        let tasks: Vec<Task> =
            tasks.iter().filter(|task| task.job_iteration == iteration).cloned().collect();

        let done = match &service.spec.mode.replicated_job {
            Some(replicated) => job::replicated(replicated, &tasks, &mut self.laid_out, out),
            None => job::global(&tasks, active, &mut self.laid_out, out),
        };
        if !done {
            return PollOutcome::Pending;
        }

        out.push(ProgressMessage::Text("job complete".into()));
        PollOutcome::Finished
    }

    fn monitor(&self) -> Duration {
        self.monitor.unwrap_or(MONITOR)
    }

    fn replicated(
        &mut self,
        replicas: u64,
        tasks: &[Task],
        active: &BTreeSet<String>,
        out: &mut Vec<ProgressMessage>,
    ) -> bool {
        let bars = usize::try_from(replicas).ok().filter(|replicas| *replicas <= BARS_MAX);
        if !self.laid_out {
            out.push(self.overall(0, replicas));
            out.extend(
                (1..=bars.unwrap_or(0))
                    .map(|number| ProgressMessage::line(format!("{number}/{replicas}"), " ")),
            );
            self.laid_out = true;
        }

        let tasks = representatives(tasks, |task| task.slot, Some(active));
        self.all_running &= tasks.iter().all(|(_, task)| task.status.state == TaskState::Running);
        let mut running = 0;
        for (slot, task) in tasks {
            // Slot numbers have gaps after a scale-down; lines have none.
            let next = self.line_by_slot.len() + 1;
            let number = *self.line_by_slot.entry(slot).or_insert(next);
            running += u64::from(is_running(task));
            if !self.all_running && bars.is_some_and(|bars| number <= bars) {
                out.extend(line(&format!("{number}/{replicas}"), task));
            }
        }

        self.report_total(running, replicas, out)
    }

    fn global(
        &mut self,
        tasks: &[Task],
        active: &BTreeSet<String>,
        out: &mut Vec<ProgressMessage>,
    ) -> bool {
        // The CLI does not know how many nodes are eligible, but the manager creates the tasks for
        // all of them at once.
        let tasks = representatives(tasks, |task| task.node_id, None);
        let nodes = tasks.len() as u64;

        if !self.laid_out {
            if tasks.is_empty() {
                out.push(ProgressMessage::line("overall progress", "waiting for new tasks"));
                return false;
            }
            out.push(self.overall(0, nodes));
            self.laid_out = true;
        }

        self.all_running &= tasks.iter().all(|(_, task)| task.status.state == TaskState::Running);
        let bars = tasks.len() <= BARS_MAX;
        let mut running = 0;
        for (node, task) in tasks {
            let Some(node) = node.filter(|node| active.contains(node.as_str())) else {
                continue;
            };
            running += u64::from(is_running(task));
            if !self.all_running && bars {
                out.extend(line(node.short(), task));
            }
        }

        self.report_total(running, nodes, out)
    }

    fn report_total(&mut self, running: u64, desired: u64, out: &mut Vec<ProgressMessage>) -> bool {
        if !self.all_running {
            out.push(self.overall(running, desired));
            self.all_running = running == desired;
        }
        running == desired
    }

    fn overall(&self, running: u64, desired: u64) -> ProgressMessage {
        let prefix = if self.rolling_back { "rolling back update: " } else { "" };
        ProgressMessage::line(
            "overall progress",
            format!("{prefix}{running} out of {desired} tasks"),
        )
    }
}

/// Whether the managers may still undo the update. A health check or an update delay lets them
/// monitor for longer than the command does.
fn may_roll_back(service: &Service) -> bool {
    let action = service.spec.update_config.as_ref().and_then(|config| config.failure_action);
    let state = service.update_status.as_ref().map(|status| status.state);

    action == Some(FailureAction::Rollback) && state == Some(UpdateState::Updating)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::progress::Screen;
    use serde_json::{Value, json};

    const NODES: [char; 3] = ['x', 'y', 'z'];

    fn id(letter: char) -> String {
        letter.to_string().repeat(25)
    }

    fn service(mode: &Value, update: &Value) -> Service {
        serde_json::from_value(json!({
            "ID": id('s'), "Version": {"Index": 1}, "CreatedAt": "2024-01-01T00:00:00Z", "UpdatedAt": "2024-01-01T00:00:00Z",
            "Spec": {"Name": "web", "Mode": mode, "UpdateConfig": {"Parallelism": 1, "Monitor": 500_000_000}},
            "UpdateStatus": update,
        }))
        .expect("the fixture is a service")
    }

    /// Parses one `SLOT NODE STATE [ERROR]` per line. A failed task gets the desired state
    /// `shutdown`.
    fn tasks(text: &str) -> Vec<Task> {
        text.lines()
            .enumerate()
            .map(|(number, line)| {
                let mut words = line.splitn(4, ' ');
                let mut word = || words.next().unwrap_or_default().to_owned();
                let slot = word();
                let node = word();
                let state = word();
                let error = word();
                let desired = if state == "failed" { "shutdown" } else { "running" };
                serde_json::from_value(json!({
                    "ID": format!("{number:0>25}"), "Version": {"Index": 1}, "CreatedAt": "2024-01-01T00:00:00Z",
                    "UpdatedAt": "2024-01-01T00:00:00Z", "Spec": {}, "ServiceID": id('s'), "DesiredState": desired,
                    "Slot": slot.parse::<u64>().expect("the fixture is a number"), "NodeID": id(node.chars().next().expect("the text is long enough")),
                    "Status": {"Timestamp": "2024-01-01T00:00:00Z", "State": state, "Err": error},
                }))
                .expect("the fixture is a task")
            })
            .collect()
    }

    /// Feeds one response every 200 ms and repeats the last. Returns the non-terminal output.
    fn run(mode: &Value, responses: &[(&str, Value)]) -> String {
        let active: BTreeSet<String> = NODES[..2].iter().map(|node| id(*node)).collect();
        let mut tracker = Tracker::default();
        let mut screen = Screen::plain();
        let mut text = String::new();
        for poll in 0..30_u64 {
            let now = Duration::from_millis(200 * poll);
            let (response, update) =
                &responses[usize::try_from(poll).expect("is small").min(responses.len() - 1)];
            let service = service(mode, update);
            let mut out = Vec::new();
            let mut step = tracker.observe_service("web", &service, now, &mut out);
            if step == PollOutcome::Pending {
                step = tracker.observe_tasks(
                    "web",
                    &service,
                    &tasks(response),
                    &active,
                    now,
                    &mut out,
                );
            }
            text.extend(out.iter().map(|message| screen.draw(message)));
            match step {
                PollOutcome::Pending => {}
                PollOutcome::Finished => return text + "done\n",
                PollOutcome::Failed(failure) => return format!("{text}failed: {failure}\n"),
            }
        }
        text + "never\n"
    }

    fn replicated(replicas: u64) -> Value {
        json!({"Replicated": {"Replicas": replicas}})
    }

    #[test]
    fn an_update_that_may_roll_back_is_awaited_beyond_the_monitor_period() {
        for (action, expected) in [
            (FailureAction::Pause, PollOutcome::Finished),
            (FailureAction::Rollback, PollOutcome::Pending),
        ] {
            let mut service = service(&replicated(1), &json!({"State": "updating"}));
            service.spec.update_config.get_or_insert_default().failure_action = Some(action);
            let mut tracker = Tracker { converged_at: Some(Duration::ZERO), ..Tracker::default() };

            let outcome = tracker.observe_service("web", &service, MONITOR, &mut Vec::new());

            assert_eq!(outcome, expected);
        }
    }

    #[test]
    fn a_job_finishes_when_all_tasks_are_complete() {
        let job = json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 2}});
        let text = run(
            &job,
            &[
                ("", json!(null)),
                ("0 x running", json!(null)),
                ("0 x complete\n1 y running", json!(null)),
                ("0 x complete\n1 y complete", json!(null)),
            ],
        );
        assert_eq!(
            text,
            "active tasks: 0 out of 1 tasks\nactive tasks: 1 out of 1 tasks\nactive tasks: 0 out of 0 tasks\njob complete\ndone\n"
        );
        let text = run(
            &json!({"GlobalJob": {}}),
            &[
                ("", json!(null)),
                ("0 x running\n0 y complete", json!(null)),
                ("0 x complete\n0 y complete", json!(null)),
            ],
        );
        assert_eq!(text, "job progress: waiting for tasks\njob complete\ndone\n");
    }

    const VERIFIED: &str = "verify: Waiting 1 seconds to verify that tasks are stable...\nverify: Service web converged\ndone\n";

    #[test]
    fn a_service_converges_and_is_verified() {
        let text = run(
            &replicated(2),
            &[
                ("", json!(null)),
                ("1 x preparing\n2 y running", json!(null)),
                ("1 x running\n2 y running", json!(null)),
            ],
        );
        let counts = "overall progress: 0 out of 2 tasks\noverall progress: 1 out of 2 tasks\noverall progress: 2 out of 2 tasks\n";
        assert_eq!(text, format!("{counts}{VERIFIED}"));
    }

    #[test]
    fn errors_are_shown_until_the_task_runs() {
        let text = run(
            &replicated(1),
            &[("1 x pending no suitable node", json!(null)), ("1 x running", json!(null))],
        );
        let before = "overall progress: 0 out of 1 tasks\n1/1: no suitable node\noverall progress: 1 out of 1 tasks\n";
        assert_eq!(text, format!("{before}{VERIFIED}"));
    }

    #[test]
    fn a_failure_restarts_the_monitoring_period() {
        let good = "1 x running";
        let bad = "1 x failed task: non-zero exit (1)\n1 x starting";
        let text =
            run(&replicated(1), &[(good, json!(null)), (bad, json!(null)), (good, json!(null))]);
        assert_eq!(
            text,
            format!(
                "overall progress: 0 out of 1 tasks\noverall progress: 1 out of 1 tasks\n\
                 verify: Waiting 1 seconds to verify that tasks are stable...\noverall progress: 0 out of 1 tasks\n\
                 verify: Detected task failure\noverall progress: 1 out of 1 tasks\n{VERIFIED}"
            )
        );
    }

    #[test]
    fn a_restart_between_two_polls_restarts_the_monitoring_period() {
        let service = service(&replicated(1), &json!(null));
        let active = BTreeSet::from([id('x')]);
        let mut tasks = tasks("1 x running");
        let mut tracker = Tracker::default();
        tracker.observe_tasks("web", &service, &tasks, &active, Duration::ZERO, &mut Vec::new());
        assert!(tracker.has_converged());

        tasks[0].status.restarts.get_or_insert_default().count = 1;
        tracker.observe_tasks("web", &service, &tasks, &active, Duration::ZERO, &mut Vec::new());

        assert!(!tracker.has_converged());
    }

    #[test]
    fn quick_crashes_in_place_get_the_time_of_three_tasks() {
        let service = service(&replicated(1), &json!(null));
        let mut tasks = tasks("1 x starting");
        let mut counter = crate::service::progress::failures::FailureCounter::default();

        let given_up_at = [0, 0, 1, 2, 3, 5, 9, 16, 29].into_iter().find(|second| {
            let restarts = tasks[0].status.restarts.get_or_insert_default();
            restarts.count += 1;
            restarts.exited_at = service.updated_at.after(Duration::from_secs(*second));
            counter.observe_tasks(&service, &tasks, 3).is_some()
        });

        assert_eq!(given_up_at, Some(16));
    }

    #[test]
    fn a_global_service_counts_nodes_that_have_tasks() {
        let text = run(
            &json!({"Global": {}}),
            &[
                ("", json!(null)),
                ("0 x preparing\n0 y running", json!(null)),
                ("0 x running\n0 y running", json!(null)),
            ],
        );
        let counts = "overall progress: waiting for new tasks\noverall progress: 0 out of 2 tasks\n\
                      overall progress: 1 out of 2 tasks\noverall progress: 2 out of 2 tasks\n";
        assert_eq!(text, format!("{counts}{VERIFIED}"));
    }

    #[test]
    fn a_task_on_a_node_that_is_down_does_not_count() {
        let text = run(&replicated(1), &[("1 z running", json!(null))]);
        assert_eq!(text, "overall progress: 0 out of 1 tasks\nnever\n");
    }

    #[test]
    fn a_global_update_is_not_over_while_it_rests_between_two_nodes() {
        assert!(
            run(&json!({"Global": {}}), &[("0 x running", json!({"State": "updating"}))])
                .ends_with("never\n")
        );
    }

    #[test]
    fn zero_replicas_converge_immediately() {
        assert_eq!(
            run(&replicated(0), &[("", json!(null))]),
            "overall progress: 0 out of 0 tasks\nverify: Service web converged\ndone\n"
        );
    }

    #[test]
    fn a_completed_update_succeeds_only_with_running_tasks() {
        let done = json!({"State": "completed", "Message": "update completed"});
        let text = run(
            &replicated(1),
            &[("1 x preparing", json!({"State": "updating"})), ("1 x preparing", done)],
        );
        assert_eq!(text, "overall progress: 0 out of 1 tasks\nnever\n");
        assert!(
            run(&replicated(1), &[("1 x running", json!({"State": "completed"}))])
                .ends_with(VERIFIED)
        );
    }

    #[test]
    fn a_paused_update_is_an_error() {
        let paused = json!({"State": "paused", "Message": "update paused due to failure"});
        let text =
            run(&replicated(1), &[("1 x preparing", json!(null)), ("1 x preparing", paused)]);
        assert_eq!(
            text,
            "overall progress: 0 out of 1 tasks\nfailed: service update paused: update paused due to failure\n"
        );
        let paused = json!({"State": "rollback_paused", "Message": "m"});
        assert_eq!(run(&replicated(1), &[("", paused)]), "failed: service rollback paused: m\n");
    }

    #[test]
    fn a_rollback_is_reported() {
        let started = json!({"State": "rollback_started", "Message": "update rolled back"});
        let completed = json!({"State": "rollback_completed", "Message": "rollback completed"});
        let text = run(
            &replicated(1),
            &[
                ("1 x preparing", started.clone()),
                ("1 x running", started),
                ("1 x running", completed),
            ],
        );
        assert_eq!(
            text,
            "rollback: update rolled back\noverall progress: rolling back update: 0 out of 1 tasks\n\
             overall progress: rolling back update: 1 out of 1 tasks\n\
             verify: Waiting 1 seconds to verify that tasks are stable...\nverify: Service web converged\ndone\n"
        );
    }
}
