//! Reports the credentials that their registry no longer accepts, before a node has to pull with
//! them.

use crate::{
    Kind, Observations, Problem, Reference,
    observations::{LoginFailure, LoginOwner},
};
use swarm_types::{Finding, access::stack_of};

pub(super) fn check_logins(
    &Observations { view, login_failures, .. }: &Observations<'_>,
) -> Vec<Problem> {
    let describe = |LoginFailure { owner, registry, error, since }: &LoginFailure| {
        let (stack, object, service) = match owner {
            LoginOwner::Cluster => (None, None, None),
            LoginOwner::Stack(stack) => {
                (Some(stack.as_str()), Some(Reference::new(Kind::Stack, stack, stack)), None)
            }
            LoginOwner::Service(id) => {
                let service = view.state.service(*id)?;
                (
                    stack_of(&service.current.spec.labels),
                    Some(Reference::service(service)),
                    Some(*id),
                )
            }
        };
        if !view.principal.rights.covers(stack) {
            return None;
        }

        let name = object.as_ref().map_or("the cluster", |object| object.name.as_str());
        let title = format!("The login of {name} to {registry} does not work");
        let message = format!(
            "the login of {name} to {registry} does not work, so a node that lacks an image may \
             fail to pull it: {error}"
        );
        let flag = stack.map(|stack| format!(" --stack {stack}")).unwrap_or_default();
        let advice = format!(
            "Store a lasting login with `swarm registry login{flag} --username USER {registry}`"
        );

        let problem = Problem::of_finding(
            &Finding::warning("registry", message, advice),
            object,
            *since,
            title,
        );
        Some(Problem { service, ..problem })
    };

    login_failures.iter().filter_map(describe).collect()
}
