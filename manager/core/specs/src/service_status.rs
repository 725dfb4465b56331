//! Counts the running, desired and completed tasks of a service for `service ls`.

use std::collections::BTreeSet;
use swarm_state::{Service, State, TaskClass};
use swarm_types::{ReplicatedJob, ServiceStatus, TaskState, sidecar::is_sidecar};

#[must_use]
pub fn service_status(state: &State, service: &Service) -> ServiceStatus {
    let mut status = ServiceStatus::default();
    let mut desired_count = 0;

    // Only the current iteration of a job counts.
    let iteration = service.job.map(|job| job.job_iteration);
    for (TaskClass { observed, desired, awaits_port, .. }, count) in
        state.task_counts(service.id).filter(|(class, _)| class.job_iteration == iteration)
    {
        let should_run = matches!(desired, TaskState::Running | TaskState::Complete);
        if observed == TaskState::Running && should_run {
            status.running_tasks += count;
        }
        // Docker's clients count a task that does not listen yet.
        if awaits_port && should_run {
            status.running_tasks += count;
            status.unready_tasks += count;
        }
        if observed == TaskState::Complete && desired == TaskState::Complete {
            status.completed_tasks += count;
        }

        // A job's task that waits for its restart counts as desired.
        let waits = iteration.is_some() && desired < TaskState::Running;
        let is_unfinished = desired == TaskState::Complete && observed != TaskState::Complete;
        if desired == TaskState::Running || waits || is_unfinished {
            desired_count += count;
        }
    }

    if service.schedule.is_some() {
        // Runs may overlap, and an idle job desires no task.
        let live = || {
            state
                .task_counts(service.id)
                .filter(|(class, _)| class.desired.is_desired() && !class.observed.is_terminal())
        };
        let running_tasks = live()
            .filter(|(class, _)| class.observed == TaskState::Running)
            .map(|(_, count)| count)
            .sum();
        return ServiceStatus {
            running_tasks,
            desired_tasks: live().map(|(_, count)| count).sum(),
            ..status
        };
    }

    let mode = &service.current.spec.mode;
    status.desired_tasks = match (&mode.replicated_job, mode.is_global()) {
        _ if is_sidecar(&service.current.spec.labels) => state
            .primary_of(&service.current.spec)
            .map_or(0, |primary| service_status(state, primary).desired_tasks),
        (Some(job), _) => job_size(job).0,
        (None, true) if iteration.is_some() => desired_count,
        (None, true) => desired_count + count_waiting_nodes(state, service),
        (None, false) => replicas(service),
    };
    status
}

/// Counts the nodes whose only task of a global service waits, as for a restart. A crashing service
/// would otherwise show 0/0.
fn count_waiting_nodes(state: &State, service: &Service) -> u64 {
    if !state.task_counts(service.id).any(|(class, _)| class.desired == TaskState::Ready) {
        return 0;
    }

    let list_nodes = |desired: TaskState| -> BTreeSet<_> {
        let tasks = state.tasks_of_service(service.id);
        tasks
            .filter(|task| task.effective_desired_state() == desired)
            .map(|task| task.node_id)
            .collect()
    };
    let counted = list_nodes(TaskState::Running);
    list_nodes(TaskState::Ready).difference(&counted).count() as u64
}

/// Returns the desired number of slots of a replicated service.
#[must_use]
pub fn replicas(service: &Service) -> u64 {
    service.current.spec.mode.replicated.as_ref().and_then(|r| r.replicas).unwrap_or(1)
}

/// Returns a job's maximum concurrency and its total number of completions.
#[must_use]
pub fn job_size(job: &ReplicatedJob) -> (u64, u64) {
    let concurrent = job.max_concurrent.unwrap_or(1);
    (concurrent, job.total_completions.unwrap_or(concurrent))
}
