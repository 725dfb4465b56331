//! Lists the deployments that need the operator.

use crate::{Kind, Observations, Problem, Reference, reasons::to_redacted_sentence};
use swarm_state::Stack;
use swarm_types::deploy::{Outcome, ServicePhase};

pub(super) fn check_deployments(Observations { view, .. }: &Observations<'_>) -> Vec<Problem> {
    let describe = |stack @ Stack { name, deployment, .. }: &Stack| {
        let title = format!("The last deployment of {name} failed");
        let cause = to_redacted_sentence(view, &deployment.message);
        let advice = if lacks_only_prune(stack) {
            let (left, _) = deployment
                .prune
                .iter()
                .find(|(_, baseline)| view.state.service(baseline.id).is_some())?;
            format!("Run `swarm service rm {left}` when that service has done its work.")
        } else if stack.revisions.iter().all(|entry| entry.api.outcome != Outcome::Succeeded) {
            "Deploy a corrected file with `swarm stack deploy`.".to_owned()
        } else {
            format!(
                "Deploy a corrected file with `swarm stack deploy`, or run \
                 `swarm stack rollback {name}`."
            )
        };

        let problem = Problem::warning(
            Reference::new(Kind::Stack, name, name),
            deployment.progressed_at,
            title,
            &cause,
            &advice,
        );
        let mut steps = deployment.failed_steps.iter().chain(&deployment.steps);
        let task_id = steps.find_map(|step| step.failed_task);
        Some(Problem { task_id, ..problem })
    };

    let stacks =
        view.state.stacks().iter().filter(|stack| view.principal.rights.covers(Some(&stack.name)));
    stacks
        .filter(|stack| stack.deployment.outcome == Outcome::Failed)
        .filter_map(|stack| describe(stack))
        .collect()
}

fn lacks_only_prune(Stack { deployment, revisions, .. }: &Stack) -> bool {
    !deployment.prune.is_empty()
        && revisions.last().is_some_and(|entry| entry.api.outcome == Outcome::Succeeded)
        && deployment
            .steps
            .iter()
            .all(|step| matches!(step.phase, ServicePhase::Done | ServicePhase::Unchanged))
}
