//! Reports a service with `swarm.primary` that has two claims, no primary, or a task that cannot
//! become the primary.

use crate::{Observations, Problem, reasons::to_redacted_sentence, repair::Remedy};
use std::time::Duration;
use swarm_access::proofs::TaskProof;
use swarm_state::{Service, State, Task, find_claimants};
use swarm_types::{Severity, members::PRIMARY_LABEL};

/// In a switchover the new claim may arrive before the withdrawal of the old one.
const OVERLAP_GRACE: Duration = Duration::from_secs(2);
/// Covers an election of the database.
const ELECTION_GRACE: Duration = Duration::from_secs(30);

pub(super) fn check_claims(inputs: &Observations<'_>, service: &Service) -> Option<Problem> {
    let state = &inputs.view.state;
    let claimants = find_claimants(state, service);
    let [primary, second, ..] = claimants[..] else { return None };

    let since = primary.updated_at.max(second.updated_at);
    if inputs.now.since(since) < OVERLAP_GRACE {
        return None;
    }

    let name = &service.current.spec.name;
    let title = format!("{} tasks of {name} claim to be the primary", claimants.len());
    let cause = format!(
        "the name leads to {}, and not to {}",
        describe_task(state, primary),
        describe_task(state, second)
    );
    let advice = "Ask the database for its primary, and demote or stop the other tasks.";
    let problem =
        Problem::of_service(service, since, title, &cause, advice, Remedy::read_logs(name));
    Some(Problem { severity: Severity::Error, task_id: Some(second.id), ..problem })
}

pub(super) fn check_vacancy(inputs: &Observations<'_>, service: &Service) -> Option<Problem> {
    // The check `tasks` reports a service that runs nothing.
    let since = settled_members(inputs, service).iter().map(|task| task.updated_at).max()?;
    let has_primary = swarm_state::has_primary(&inputs.view.state, service);
    if has_primary || inputs.now.since(since) < ELECTION_GRACE {
        return None;
    }

    let name = &service.current.spec.name;
    let title = format!("{name} has no primary");
    let cause = match swarm_state::find_unconfirmed_primary(&inputs.view.state, service) {
        Some(_) => "the name still leads to the last primary, whose node is down",
        None => "no task passes the probe, so the name of the service leads to none",
    };
    let advice = format!("Check the label {PRIMARY_LABEL}, and read `swarm service logs {name}`.");
    let problem =
        Problem::of_service(service, since, title, cause, &advice, Remedy::read_logs(name));
    Some(Problem { severity: Severity::Error, ..problem })
}

pub(super) fn check_probes(inputs: &Observations<'_>, service: &Service) -> Option<Problem> {
    let state = &inputs.view.state;
    let silent = settled_members(inputs, service)
        .into_iter()
        .find(|task| task.is_available() && task.status.claimed_role.is_none())?;

    let (cause, advice) = match TaskProof::for_service_label(state, silent, PRIMARY_LABEL) {
        Ok(_) => {
            ("the probe gets no response".to_owned(), "Read the log of the agent on that node.")
        }
        Err(denial) => {
            let refusal = format!("the probe is refused: {}", denial.0.replace('\n', " "));
            (to_redacted_sentence(inputs.view, &refusal), "")
        }
    };

    let name = &service.current.spec.name;
    let title = format!("{name} cannot probe {}", describe_task(state, silent));
    let remedy = Remedy::list_tasks(name);
    Some(Problem::of_service(service, silent.updated_at, title, &cause, advice, remedy))
}

/// Returns the tasks that have run for [`ELECTION_GRACE`], and none for a service without a probe.
/// The reports of a member in a crash loop thus postpone no problem.
fn settled_members<'a>(inputs: &'a Observations<'_>, service: &Service) -> Vec<&'a Task> {
    if service.primary_probe().is_none() {
        return Vec::new();
    }

    let tasks = inputs.view.state.tasks_of_service(service.id).map(|task| &**task);
    tasks
        .filter(|task| task.status.is_up() && task.effective_desired_state().is_desired())
        .filter(|task| task.up_since().is_some_and(|at| inputs.now.since(at) >= ELECTION_GRACE))
        .collect()
}

fn describe_task(state: &State, task: &Task) -> String {
    let host = task.node_id.map(|node| state.hostname(node)).unwrap_or_default();
    match task.slot {
        0 => format!("the task on {host}"),
        slot => format!("task {slot} on {host}"),
    }
}
