//! Lists the deployments that need the operator.

use super::Problem;
use crate::{Kind, Reference, reasons::to_sentence};
use swarm_access::View;
use swarm_deploy::stack_deployment;
use swarm_types::{Severity, deploy::Outcome};

pub(super) fn list(view: &View) -> Vec<Problem> {
    let stacks = view.state.stacks().iter();
    let describe = |name: &str| {
        let deployment = stack_deployment(view, name, None)?;
        Some(Problem {
            severity: Severity::Warning,
            title: format!("The last deployment of {name} failed"),
            cause: to_sentence(&deployment.message),
            advice: format!("Deploy a corrected file with `swarm stack deploy`, or run `swarm stack rollback {name}`."),
            object: Some(Reference::new(Kind::Stack, name, name)),
            task_id: deployment.services.iter().find_map(|service| service.failed_task),
            suggests_rollback: false,
        })
    };
    stacks.filter(|stack| stack.deployment.outcome == Outcome::Failed).filter_map(|stack| describe(&stack.name)).collect()
}
