//! Chooses the stored login for a pull or a look-up, and decides which clients may change one.
//!
//! The login of a stack comes before that of the cluster. A restricted stack gets the cluster's
//! only for a repository that a grant names.

use crate::{Denial, Principal, View, grants::grants_repository};
use std::sync::Arc;
use swarm_state::{RegistryLogin, State};
use swarm_types::{
    Labels, ServiceSpec, SharedSpec, TaskSpec,
    access::{Right, stack_of},
    validate::ImageReference,
};

/// A deployer changes the logins of its stacks. Only an admin of the cluster names a helper, which
/// runs as root on the managers.
pub fn check_login_scope(
    principal: &Principal,
    stack: Option<&str>,
    has_helper: bool,
) -> Result<(), Denial> {
    match stack {
        Some(stack) if !principal.rights.covers(Some(stack)) => {
            Err(Denial(format!("{principal} has no rights in the stack {stack}")))
        }
        Some(_) if !has_helper => principal.require(Right::Deploy),
        Some(_) => principal.require(Right::Cluster),
        None => principal
            .require(Right::Cluster)
            .map_err(|Denial(text)| Denial(format!("without --stack, {text}"))),
    }
}

#[must_use]
pub fn login_for_service<'a>(
    state: &'a State,
    spec: &ServiceSpec,
) -> Option<&'a Arc<RegistryLogin>> {
    login_for_pull(state, &spec.labels, &spec.task_template)
}

/// The service decides the stack, because it may have left the one in an older template.
#[must_use]
pub fn login_for_template<'a>(
    state: &'a State,
    spec: &SharedSpec,
) -> Option<&'a Arc<RegistryLogin>> {
    login_for_pull(state, &state.service(spec.service_id?)?.current.spec.labels, &spec.template)
}

/// Docker's clients name no `stack`. The client then gets the login of a service with that
/// repository, or else any that it may use.
#[must_use]
pub fn login_for_lookup<'a>(
    view: &'a View,
    stack: Option<&str>,
    image: &ImageReference,
) -> Option<&'a Arc<RegistryLogin>> {
    let View { state, principal } = view;
    state.access().registry_logins().find(|login| login.registry == image.domain)?;

    let choose = |stack: Option<&str>| {
        if !principal.rights.covers(stack) {
            return None;
        }
        choose_login(state, stack, image, !principal.is_cluster_admin())
    };
    if stack.is_some() {
        return choose(stack);
    }

    let has_repository = |spec: &&ServiceSpec| {
        image_of(&spec.task_template)
            .is_some_and(|own| own.domain == image.domain && own.path == image.path)
    };
    let of_services = view
        .services()
        .into_iter()
        .map(|service| &*service.current.spec)
        .filter(has_repository)
        .map(|spec| stack_of(&spec.labels));
    let of_logins = state.access().registry_logins().map(|login| login.stack.as_deref());
    let of_client = principal.rights.stacks.iter().map(|stack| Some(stack.as_str()));

    // A deployer must not choose the credentials for the look-ups of other stacks.
    let is_tenant = |stack: &str| {
        principal.rights.cluster
            && state.access().policy(stack).is_some_and(|policy| policy.restricted)
    };
    of_services
        .chain([None])
        .chain(of_logins)
        .chain(of_client)
        .filter(|stack| !stack.is_some_and(is_tenant))
        .find_map(choose)
}

fn login_for_pull<'a>(
    state: &'a State,
    labels: &Labels,
    task: &TaskSpec,
) -> Option<&'a Arc<RegistryLogin>> {
    // Most clusters have no login, and every assignment asks.
    state.access().registry_logins().next()?;
    choose_login(state, stack_of(labels), &image_of(task)?, false)
}

fn choose_login<'a>(
    state: &'a State,
    stack: Option<&str>,
    image: &ImageReference,
    needs_grant: bool,
) -> Option<&'a Arc<RegistryLogin>> {
    let access = state.access();
    let policy = stack.and_then(|stack| access.policy(stack));
    let needs_grant = needs_grant || policy.is_some_and(|policy| policy.restricted);
    let may_use_cluster_login =
        !needs_grant || policy.is_some_and(|policy| grants_repository(&policy.grants, image));

    let own = stack.and_then(|stack| access.registry_login(&image.domain, Some(stack)));
    match own {
        Some(login) => Some(login),
        None if may_use_cluster_login => access.registry_login(&image.domain, None),
        None => None,
    }
}

fn image_of(task: &TaskSpec) -> Option<ImageReference> {
    ImageReference::parse(&task.container_spec.as_ref()?.image).ok()
}
