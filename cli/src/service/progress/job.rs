//! Reports the progress of a job.

use super::message::ProgressMessage;
use super::slots::{BARS_MAX, job_line, representatives};
use std::collections::BTreeSet;
use swarm_types::{ReplicatedJob, Task, TaskState};

/// Id of the first progress line.
const PROGRESS: &str = "job progress";

/// Reports a replicated job.
pub(super) fn replicated(
    job: &ReplicatedJob,
    tasks: &[Task],
    laid_out: &mut bool,
    out: &mut Vec<ProgressMessage>,
) {
    let concurrent = job.max_concurrent.unwrap_or(1);
    let total = job.total_completions.unwrap_or(concurrent);
    let bars = usize::try_from(total).ok().filter(|total| *total <= BARS_MAX);
    let id = |number: u64| format!("{number:width$}/{total}", width = digits(total));

    if !std::mem::replace(laid_out, true) {
        out.push(complete(0, total));
        out.push(ProgressMessage::line("active tasks", active(0, concurrent, total)));
        out.extend(
            (1..=total)
                .take(bars.unwrap_or(0))
                .map(|number| ProgressMessage::line(id(number), " ")),
        );
    }

    let tasks = representatives(tasks, |task| task.slot, None);
    let done =
        tasks.iter().filter(|(_, task)| task.status.state == TaskState::Complete).count() as u64;
    let open =
        tasks.iter().filter(|(_, task)| task.status.state < TaskState::Complete).count() as u64;

    if bars.is_some() {
        for (slot, task) in &tasks {
            out.extend(job_line(&id(slot + 1), task)); // Slots of jobs count from zero.
        }
    }

    let remaining = total - done.min(total);
    out.push(complete(done, total));
    out.push(ProgressMessage::line("active tasks", active(open, concurrent, remaining)));
}

/// Reports a global job.
pub(super) fn global(
    tasks: &[Task],
    active: &BTreeSet<String>,
    laid_out: &mut bool,
    out: &mut Vec<ProgressMessage>,
) {
    let tasks = representatives(tasks, |task| task.node_id, None);
    if tasks.is_empty() && !active.is_empty() {
        out.push(ProgressMessage::line(PROGRESS, "waiting for tasks"));
        return;
    }

    let total = tasks.len() as u64;
    if !std::mem::replace(laid_out, true) {
        out.push(complete(0, total));
    }

    let done =
        tasks.iter().filter(|(_, task)| task.status.state == TaskState::Complete).count() as u64;
    if tasks.len() <= BARS_MAX {
        for (node, task) in &tasks {
            if let Some(node) = node
                && active.contains(node.as_str())
            {
                out.extend(job_line(node.short(), task));
            }
        }
    }

    out.push(complete(done, total));
}

/// As in Docker, this line has a bar and therefore appears only on a terminal.
fn complete(done: u64, total: u64) -> ProgressMessage {
    let text = format!("{done:width$} out of {total} complete", width = digits(total));
    ProgressMessage::Line { id: PROGRESS.into(), text, bar: (total > 0).then_some((done, total)) }
}

fn active(open: u64, concurrent: u64, remaining: u64) -> String {
    format!("{open:width$} out of {} tasks", remaining.min(concurrent), width = digits(concurrent))
}

fn digits(number: u64) -> usize {
    number.to_string().len()
}
