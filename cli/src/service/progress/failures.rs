//! Describes a failed task.

use crate::cli::Cli;
use crate::service::logs::read_tail;
use std::time::Duration;
use swarm_types::{
    Availability, Node, NodeState, Task, TaskState, private_values::hide_values_in_log,
};

const LOG_LINES: usize = 10;
const LOG_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the node, the cause and the last log lines of a failed task.
pub(crate) async fn fetch_failure_report(service: &str, task: &Task, cli: &Cli) -> String {
    // The report omits the host name of a removed node.
    let node = match task.node_id {
        Some(id) => cli.api.get::<Node>(&format!("/nodes/{id}")).await.ok(),
        None => None,
    };
    let log = if task.status.container_status.is_some() {
        let log = tokio::time::timeout(LOG_TIMEOUT, read_tail(task, LOG_LINES, cli)).await;
        log.unwrap_or_else(|_| Err("the node does not respond".into()))
            .unwrap_or_else(|error| format!("(could not read the log: {error})"))
    } else {
        String::new()
    };

    // The report often ends in the log of a CI job.
    let container = task.spec.container_spec.as_ref();
    let variables = container.map_or(&[][..], |container| &container.env);
    describe_failure(service, task, node.as_ref(), &hide_values_in_log(&log, variables))
}

/// The wait needs running tasks, except for a job.
pub(super) fn has_failed(task: &Task) -> bool {
    if task.desired_state == TaskState::Remove {
        return false;
    }

    match task.status.state {
        TaskState::Failed | TaskState::Rejected => true,
        TaskState::Complete => task.job_iteration.is_none(),
        _ => false,
    }
}

/// Returns a line such as `web.1 on h1: exit 3`, followed by the indented `log`.
fn describe_failure(service: &str, task: &Task, node: Option<&Node>, log: &str) -> String {
    // After a restart in place the task may run again, or a rollback may have stopped it.
    let crash = if has_failed(task) || task.status.is_failing_check() || task.status.awaits_port() {
        None
    } else {
        task.status.last_crash()
    };
    let status = crash.as_ref().unwrap_or(&task.status);

    let cause = match (status.state, status.err.as_str()) {
        (TaskState::Complete, _) => {
            "exit 0; a program that ends by itself needs --mode replicated-job".to_owned()
        }
        (_, "") if let Some(listening) = status.awaited_ports() => listening.to_string(),
        (state, "") if !state.is_terminal() && node.is_some_and(is_down_or_drained) => {
            "its node is down or drained".to_owned()
        }
        (TaskState::Shutdown, "") => "stopped by the cluster".to_owned(),
        (state, "") => state.to_string(),
        _ => shorten_exit(status),
    };
    let cause =
        if task.explanation.is_empty() { cause } else { format!("{cause}. {}", task.explanation) };

    let slot = if task.slot == 0 { String::new() } else { format!(".{}", task.slot) };
    let node = node.map(|node| format!(" on {}", node.description.hostname)).unwrap_or_default();
    log.lines().fold(format!("{service}{slot}{node}: {cause}"), |text, line| text + "\n  | " + line)
}

fn is_down_or_drained(node: &Node) -> bool {
    node.status.state != NodeState::Ready || node.spec.availability == Availability::Drain
}

/// Returns the error with "exit 3" in place of Docker's "task: non-zero exit (3)".
fn shorten_exit(status: &swarm_types::TaskStatus) -> String {
    let code = status.container_status.as_ref().map_or(0, |container| container.exit_code);
    status.err.replacen(&format!("task: non-zero exit ({code})"), &format!("exit {code}"), 1)
}
