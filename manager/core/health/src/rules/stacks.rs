//! Reports the restricted stacks that exceed a budget, or whose names overlap with those of another
//! stack.

use crate::{
    Kind, Observations, Problem, Reference,
    repair::{Remedy, quote},
};
use swarm_access::{BudgetExcess, NameOverlap, find_budget_excesses};
use swarm_types::access::Grants;

pub(super) fn check_budgets(&Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for policy in view
        .state
        .access()
        .policies()
        .filter(|policy| policy.restricted && view.principal.rights.covers(Some(&policy.name)))
    {
        let stack = &policy.name;
        for BudgetExcess { message, grant } in find_budget_excesses(&view.state, policy) {
            let command = Grants([grant].into()).command(stack);
            let advice = format!("Shrink the stack, or lift the budget with `{command}`");
            let title =
                format!("The stack {stack} exceeds a budget, so its users can only shrink it");
            problems.push(Problem::warning(
                Reference::new(Kind::Stack, stack, stack),
                now,
                title,
                &message,
                &advice,
                Remedy::command(command),
            ));
        }
    }

    problems
}

/// The problem is one of the other stack, because the users and the alerts of the restricted stack
/// must not learn its name.
pub(super) fn check_names(&Observations { view, now, .. }: &Observations<'_>) -> Vec<Problem> {
    if !view.principal.rights.cluster {
        return Vec::new();
    }

    let describe = |overlap: NameOverlap<'_>| {
        let stack = &overlap.restricted.name;
        let other = overlap.other;
        let (cause, advice, command) = if overlap.differs_only_in_case() {
            (
                format!("A deployer of {stack} can take its names and run its images"),
                "Deploy it under another name".to_owned(),
                "swarm stack deploy -c FILE NEW_NAME".to_owned(),
            )
        } else if let Some(taken) = overlap.find_taken_name(&view.state) {
            (
                format!("The stack {stack} has {taken}"),
                format!(
                    "Rename it, or allow an image or a volume with `swarm stack grant {stack}`"
                ),
                format!("swarm stack grant {} OPTIONS", quote(stack)),
            )
        } else {
            let name = overlap.missing_reservation(&view.state)?;
            let command = format!("swarm stack quota {} --replicas unlimited", quote(&name));
            (
                format!("A deployer of {stack} cannot use the names that start with {name}_"),
                format!("Confirm that the names belong to {other} with `{command}`"),
                command,
            )
        };

        let title = format!(
            "The names of stack {other} overlap with those of the restricted stack {stack}"
        );
        Some(Problem::warning(
            Reference::new(Kind::Stack, other, other),
            now,
            title,
            &cause,
            &advice,
            Remedy::command(command),
        ))
    };

    NameOverlap::find_all(&view.state).into_iter().filter_map(describe).collect()
}
