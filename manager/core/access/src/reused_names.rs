//! Keeps what a removed stack has left from the users of a later stack with its name.
//!
//! Example: `shop` is removed on Monday, and `bob` becomes the deployer of a new `shop` on Tuesday.
//! The nodes still keep Monday's logs, and the state still has the former login to a registry.

use crate::{Denial, PrincipalName, View, login_for_service};
use swarm_state::{Object, State};
use swarm_types::{
    Timestamp,
    access::{Right, Rights},
};

/// Refuses a change of rights from `old` to `new` that makes a deployer of a stack with leftovers.
/// It deletes nothing, because an admin may have prepared a login.
pub fn check_leftovers(view: &View, old: &Rights, new: &Rights) -> Result<(), Denial> {
    // A client of named stacks only shares what it has already.
    if !view.principal.rights.cluster {
        return Ok(());
    }

    let gained = new.stacks.iter().filter(|stack| deploys(new, stack) && !deploys(old, stack));
    for stack in gained {
        let leftovers = list_leftovers(&view.state, stack);
        if !leftovers.is_empty() {
            return Err(Denial(format!(
                "a new deployer of stack {stack} would get what an earlier stack may have left; \
                 remove it first, and afterwards add what the deployer needs:\n- {}",
                leftovers.join("\n- ")
            )));
        }
    }

    Ok(())
}

fn deploys(rights: &Rights, stack: &str) -> bool {
    rights.has(Right::Deploy) && rights.stacks.contains(stack)
}

/// Lists what the name has and no present service needs, each with the command that removes it.
fn list_leftovers(state: &State, stack: &str) -> Vec<String> {
    let access = state.access();
    let objects = Vec::from_iter(state.stack_objects(stack));
    let services = Vec::from_iter(objects.iter().filter_map(Object::as_service));
    let has_services = !services.is_empty();
    let has_deployer = access.assigned_rights().any(|rights| deploys(rights, stack));

    // A further deployer joins a stack that is in use.
    if has_services && has_deployer {
        return Vec::new();
    }

    let used_logins = Vec::from_iter(
        services
            .iter()
            .filter_map(|service| login_for_service(state, &service.current.spec))
            .map(|login| login.id),
    );
    let mut leftovers = Vec::new();
    for login in access.registry_logins() {
        if login.stack.as_deref() == Some(stack) && !used_logins.contains(&login.id) {
            leftovers.push(format!(
                "a login that no service uses: `swarm registry logout --stack {stack} {}`",
                login.registry
            ));
        }
    }

    // The grants of a stack that is not restricted yet are meant for its first deployer.
    let has_used_grants =
        access.policy(stack).is_some_and(|policy| policy.restricted && !policy.grants.0.is_empty());
    if has_used_grants && !has_services && !has_deployer {
        leftovers.push(format!("the grants of a former deployer: `swarm stack reset {stack}`"));
    }

    leftovers
}

/// Returns the time from which a client of named stacks reads the logs of the removed services of
/// `stack`. That is the creation of the oldest present service, or the last change of the client's
/// user if that is earlier, because the user has had its rights since then.
#[must_use]
pub fn kept_logs_start(View { state, principal }: &View, stack: &str) -> Timestamp {
    let user = match &principal.name {
        PrincipalName::User(name) => state.access().user_named(name),
        _ => None,
    };

    let of_services =
        state.stack_objects(stack).filter_map(|object| Some(object.as_service()?.created_at));
    let of_user = user.map(|user| user.api.updated_at);
    of_services.chain(of_user).min().unwrap_or(Timestamp::from_nanos(i64::MAX))
}
