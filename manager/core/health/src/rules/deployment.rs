//! Lists the deployments that need the operator.

use super::rollbacks::{RollbackOffer, offer_rollback};
use crate::{
    Kind, Observations, Problem, Reference, reasons::to_redacted_sentence, repair::Remedy,
};
use swarm_state::Stack;
use swarm_types::deploy::{Outcome, ServicePhase};

pub(super) fn check_deployments(inputs: &Observations<'_>) -> Vec<Problem> {
    let view = inputs.view;
    let stacks =
        view.state.stacks().iter().filter(|stack| view.principal.rights.covers(Some(&stack.name)));
    stacks
        .filter(|stack| stack.deployment.outcome == Outcome::Failed)
        .filter_map(|stack| describe_failure(inputs, stack))
        .collect()
}

fn describe_failure(inputs: &Observations<'_>, stack: &Stack) -> Option<Problem> {
    let view = inputs.view;
    let Stack { name, deployment, .. } = stack;
    let mut steps = deployment.failed_steps.iter().chain(&deployment.steps);
    let problem = Problem {
        task_id: steps.find_map(|step| step.failed_task),
        ..Problem::warning(
            Reference::new(Kind::Stack, name, name),
            deployment.progressed_at,
            format!("The last deployment of {name} failed"),
            &to_redacted_sentence(view, &deployment.message),
            "Deploy a corrected file with `swarm stack deploy`.",
            Remedy::edit_stack(name),
        )
    };

    if !lacks_only_prune(stack) {
        return Some(offer_rollback(problem, RollbackOffer::of_stack(inputs, stack)));
    }

    let (left, _) =
        deployment.prune.iter().find(|(_, baseline)| view.state.service(baseline.id).is_some())?;
    Some(Problem {
        advice: format!("Run `swarm service rm {left}` when that service has done its work."),
        ..problem.with_remedy(Remedy::remove_service(left))
    })
}

fn lacks_only_prune(Stack { deployment, revisions, .. }: &Stack) -> bool {
    !deployment.prune.is_empty()
        && revisions.last().is_some_and(|entry| entry.api.outcome == Outcome::Succeeded)
        && deployment
            .steps
            .iter()
            .all(|step| matches!(step.phase, ServicePhase::Done | ServicePhase::Unchanged))
}
