//! Finds the scheduled jobs that no node could run, before their first run waits in vain.
//!
//! For example, `docker stack deploy` creates the nightly `backup`, and then three sticky replicas
//! of `db` with the same volume. That command prints no warning, and the job has no task until the
//! night.

use super::{task_remedies::change_constraints, workloads::REFERENCE_GRACE};
use crate::{
    Observations, Problem, reasons::to_redacted_sentence, repair::Remedy, tally::is_suspended,
};
use swarm_planner::scheduler::{LastingObstacle, preview_placement};
use swarm_state::Service;

/// All jobs share one preview, which bounds its placements. A node that is down, drained or busy is
/// no lasting obstacle.
pub(super) fn check_placement(inputs: &Observations<'_>) -> Vec<Problem> {
    let view = inputs.view;
    let jobs = view.services().into_iter().filter(|service| should_preview(inputs, service));
    let ids = Vec::from_iter(jobs.map(|job| job.id));
    let forecast = preview_placement(&view.state, &ids);

    let mut problems = Vec::new();
    for (failure, obstacle) in forecast.lasting_failures() {
        let Some(job) = view.state.service(failure.service) else { continue };
        let (advice, remedy) = match obstacle {
            // The reason has the advice.
            LastingObstacle::DataOnSeveralNodes => ("", Remedy::command("swarm volume ls")),
            LastingObstacle::NoMatchingNode => (
                "Change the job, or provide a node that suits it.",
                change_constraints(&view.state, job),
            ),
        };

        let title = format!("The scheduled job {} could never run", job.current.spec.name);
        let cause = to_redacted_sentence(view, &failure.reason);
        problems.push(Problem::of_service(job, inputs.now, title, &cause, advice, remedy));
    }
    problems
}

fn should_preview(inputs: &Observations<'_>, service: &Service) -> bool {
    if service.schedule.is_none() || is_suspended(service) {
        return false;
    }

    // The check `tasks` explains a run that already waits.
    let has_fault = inputs.tally.services[&service.id].fault.is_some();
    !has_fault && inputs.now.since(service.created_at) > REFERENCE_GRACE
}
