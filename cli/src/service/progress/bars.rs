//! Turns the tasks of a service into the lines and the bars that Docker's client shows.

use super::slots::{BARS_MAX, is_running, line, representatives};
use super::{job, message::ProgressMessage};
use crate::service::update_message::describe_update;
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{Service, Task, TaskState, UpdateState};

#[derive(Debug, Default)]
pub(super) struct Bars {
    rolling_back: bool,
    /// Whether the placeholder lines that fix the line order were emitted.
    laid_out: bool,
    /// While all tasks are running, their lines are not redrawn.
    all_running: bool,
    /// Maps slots to line numbers.
    line_by_slot: BTreeMap<u64, usize>,
}

impl Bars {
    /// `tasks` have the current spec. `active` holds the nodes that are not down.
    pub(super) fn draw(
        &mut self,
        service: &Service,
        tasks: &[Task],
        active: &BTreeSet<String>,
        out: &mut Vec<ProgressMessage>,
    ) {
        self.report_rollback(service, out);

        let mode = &service.spec.mode;
        if let Some(replicated) = &mode.replicated_job {
            job::replicated(replicated, tasks, &mut self.laid_out, out);
        } else if mode.is_job() {
            job::global(tasks, active, &mut self.laid_out, out);
        } else if mode.is_global() {
            // A node that the service has left keeps its last task.
            let desired = tasks.iter().filter(|task| task.desired_state.is_desired());
            self.global(&Vec::from_iter(desired.cloned()), active, out);
        } else {
            let replicas = mode.replicated.as_ref().and_then(|mode| mode.replicas).unwrap_or(1);
            self.replicated(replicas, tasks, active, out);
        }
    }

    fn report_rollback(&mut self, service: &Service, out: &mut Vec<ProgressMessage>) {
        let Some(status) = &service.update_status else { return };

        let is_started = status.state == UpdateState::RollbackStarted;
        if is_started && !self.rolling_back && !status.message.is_empty() {
            out.push(ProgressMessage::line("rollback", describe_update(status)));
        }
        self.rolling_back = is_started || status.state == UpdateState::RollbackCompleted;
    }

    fn replicated(
        &mut self,
        replicas: u64,
        tasks: &[Task],
        active: &BTreeSet<String>,
        out: &mut Vec<ProgressMessage>,
    ) {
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
        self.all_running &=
            tasks.iter().all(|(_, task)| task.status.current_state() == TaskState::Running);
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

        self.report_total(running, replicas, out);
    }

    fn global(
        &mut self,
        tasks: &[Task],
        active: &BTreeSet<String>,
        out: &mut Vec<ProgressMessage>,
    ) {
        // The CLI does not know how many nodes are eligible, but the manager creates the tasks for
        // all of them at once.
        let tasks = representatives(tasks, |task| task.node_id, None);
        let nodes = tasks.len() as u64;

        if !self.laid_out {
            if tasks.is_empty() {
                out.push(ProgressMessage::line("overall progress", "waiting for new tasks"));
                return;
            }
            out.push(self.overall(0, nodes));
            self.laid_out = true;
        }

        self.all_running &=
            tasks.iter().all(|(_, task)| task.status.current_state() == TaskState::Running);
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

        self.report_total(running, nodes, out);
    }

    fn report_total(&mut self, running: u64, desired: u64, out: &mut Vec<ProgressMessage>) {
        if !self.all_running {
            out.push(self.overall(running, desired));
            self.all_running = running == desired;
        }
    }

    fn overall(&self, running: u64, desired: u64) -> ProgressMessage {
        let prefix = if self.rolling_back { "rolling back update: " } else { "" };
        ProgressMessage::line(
            "overall progress",
            format!("{prefix}{running} out of {desired} tasks"),
        )
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::service::progress::Screen;
    use serde_json::{Value, json};

    fn id(letter: char) -> String {
        letter.to_string().repeat(25)
    }

    pub(crate) fn service(mode: &Value, update: &Value) -> Service {
        serde_json::from_value(json!({
            "ID": id('s'), "Version": {"Index": 1}, "CreatedAt": "2024-01-01T00:00:00Z", "UpdatedAt": "2024-01-01T00:00:00Z",
            "Spec": {"Name": "web", "Mode": mode, "UpdateConfig": {"Parallelism": 1, "Monitor": 500_000_000}},
            "UpdateStatus": update,
        }))
        .expect("the fixture is a service")
    }

    /// Parses one `SLOT NODE STATE [ERROR]` per line. A failed task gets the desired state
    /// `shutdown`.
    pub(crate) fn tasks(text: &str) -> Vec<Task> {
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
                    "ID": format!("{number:0>25}"), "Version": {"Index": 2}, "CreatedAt": "2024-01-01T00:00:00Z",
                    "UpdatedAt": "2024-01-01T00:00:00Z", "Spec": {}, "ServiceID": id('s'), "DesiredState": desired,
                    "Slot": slot.parse::<u64>().expect("the fixture is a number"), "NodeID": id(node.chars().next().expect("the text is long enough")),
                    "Status": {"Timestamp": "2024-01-01T00:00:00Z", "State": state, "Err": error},
                }))
                .expect("the fixture is a task")
            })
            .collect()
    }

    /// The node `z` is down.
    pub(crate) fn active_nodes() -> BTreeSet<String> {
        BTreeSet::from([id('x'), id('y')])
    }

    pub(crate) fn replicated(replicas: u64) -> Value {
        json!({"Replicated": {"Replicas": replicas}})
    }

    /// Returns the output without a terminal.
    fn draw(mode: &Value, update: &Value, responses: &[&str]) -> String {
        let service = service(mode, update);
        let mut bars = Bars::default();
        let mut out = Vec::new();
        for response in responses {
            bars.draw(&service, &tasks(response), &active_nodes(), &mut out);
        }

        let mut screen = Screen::plain();
        out.iter().map(|message| screen.draw(message)).collect()
    }

    #[test]
    fn errors_are_shown_until_the_task_runs() {
        let text =
            draw(&replicated(1), &json!(null), &["1 x pending no suitable node", "1 x running"]);

        assert_eq!(
            text,
            "overall progress: 0 out of 1 tasks\n1/1: no suitable node\n\
             overall progress: 1 out of 1 tasks\n"
        );
    }

    #[test]
    fn a_task_on_a_node_that_is_down_does_not_count() {
        let text = draw(&replicated(1), &json!(null), &["1 z running"]);

        assert_eq!(text, "overall progress: 0 out of 1 tasks\n");
    }

    #[test]
    fn a_global_service_counts_nodes_that_have_tasks() {
        let responses = ["", "0 x preparing\n0 y running", "0 x running\n0 y running"];

        let text = draw(&json!({"Global": {}}), &json!(null), &responses);

        assert_eq!(
            text,
            "overall progress: waiting for new tasks\noverall progress: 0 out of 2 tasks\n\
             overall progress: 1 out of 2 tasks\noverall progress: 2 out of 2 tasks\n"
        );
    }

    #[test]
    fn a_job_shows_its_active_tasks() {
        let job = json!({"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 2}});
        let responses = ["", "0 x complete\n1 y running", "0 x complete\n1 y complete"];

        let text = draw(&job, &json!(null), &responses);

        assert_eq!(
            text,
            "active tasks: 0 out of 1 tasks\nactive tasks: 1 out of 1 tasks\n\
             active tasks: 0 out of 0 tasks\n"
        );
    }

    #[test]
    fn a_rollback_is_reported_once() {
        let started = json!({"State": "rollback_started", "Message": "update rolled back"});

        let text = draw(&replicated(1), &started, &["1 x preparing", "1 x running"]);

        assert_eq!(
            text,
            "rollback: update rolled back\n\
             overall progress: rolling back update: 0 out of 1 tasks\n\
             overall progress: rolling back update: 1 out of 1 tasks\n"
        );
    }
}
