//! Lists the credentials for a pull or a look-up, and decides which clients may change a login.
//!
//! The login of a stack comes before that of the cluster, and a client's credentials come last. A
//! restricted stack gets the cluster's only for a repository that a grant names.

use crate::{Denial, Principal, View, grants::grants_repository};
use std::{collections::BTreeSet, sync::Arc};
use swarm_state::{RegistryLogin, State, StoredSpec};
use swarm_types::{
    Labels, ServiceSpec, SharedSpec, TaskSpec,
    access::{Right, stack_of},
    registry_attempts::{CredentialSource, RegistryCredentials},
    validate::ImageReference,
};

/// Each refused login costs a request to the registry. Further ones are not tried.
const LOGINS_PER_LOOKUP_MAX: usize = 4;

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

/// Returns the stored login that a pull tries first.
#[must_use]
pub fn login_for_service<'a>(
    state: &'a State,
    spec: &ServiceSpec,
) -> Option<&'a Arc<RegistryLogin>> {
    logins_for_pull(state, &spec.labels, &spec.task_template).into_iter().next()
}

/// Returns the credentials for the image of a service, in the order of their attempts. A stored
/// login may be the placeholder of a helper.
#[must_use]
pub fn credentials_for_service(state: &State, stored: &StoredSpec) -> Vec<RegistryCredentials> {
    let logins = logins_for_pull(state, &stored.spec.labels, &stored.spec.task_template);
    list_credentials(&logins, Some(stored))
}

/// Like [`credentials_for_service`], for the template of a task. The service decides the stack,
/// because it may have left the one in an older template.
#[must_use]
pub fn credentials_for_template(state: &State, spec: &SharedSpec) -> Vec<RegistryCredentials> {
    let Some(service) = spec.service_id.and_then(|id| state.service(id)) else { return Vec::new() };

    let logins = logins_for_pull(state, &service.current.spec.labels, &spec.template);
    let mut stored = std::iter::once(&service.current).chain(&service.previous);
    list_credentials(&logins, stored.find(|stored| stored.template == spec.id))
}

/// Returns the stored logins for a look-up. Docker's clients name no `stack`. The client then gets
/// the logins of the services with that repository, and then any that it may use.
#[must_use]
pub fn credentials_for_lookup(
    view: &View,
    stack: Option<&str>,
    image: &ImageReference,
) -> Vec<RegistryCredentials> {
    let View { state, principal } = view;
    if state.access().registry_logins().all(|login| login.registry != image.domain) {
        return Vec::new();
    }

    let stacks = if stack.is_some() { vec![stack] } else { guess_stacks(view, image) };
    let mut listed = BTreeSet::new();
    let logins = stacks
        .into_iter()
        .filter(|stack| principal.rights.covers(*stack))
        .flat_map(|stack| list_logins(state, stack, image, !principal.is_cluster_admin()))
        .filter(|login| listed.insert(login.id));
    list_credentials(&Vec::from_iter(logins.take(LOGINS_PER_LOOKUP_MAX)), None)
}

/// Returns the stacks for which a client may look up the image, the most likely first.
fn guess_stacks<'a>(view: &'a View, image: &ImageReference) -> Vec<Option<&'a str>> {
    let View { state, principal } = view;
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
        .collect()
}

fn list_credentials(
    logins: &[&Arc<RegistryLogin>],
    service: Option<&StoredSpec>,
) -> Vec<RegistryCredentials> {
    let of_logins = logins.iter().map(|login| RegistryCredentials {
        source: login.stack.clone().map_or(CredentialSource::Cluster, CredentialSource::Stack),
        auth: Ok(Arc::clone(&login.auth)),
    });
    let of_service = service
        .and_then(|stored| stored.registry_auth.clone())
        .map(|auth| RegistryCredentials { source: CredentialSource::Client, auth: Ok(auth) });

    of_logins.chain(of_service).collect()
}

fn logins_for_pull<'a>(
    state: &'a State,
    labels: &Labels,
    task: &TaskSpec,
) -> Vec<&'a Arc<RegistryLogin>> {
    // Most clusters have no login, and every assignment asks.
    if state.access().registry_logins().next().is_none() {
        return Vec::new();
    }

    let Some(image) = image_of(task) else { return Vec::new() };
    list_logins(state, stack_of(labels), &image, false)
}

fn list_logins<'a>(
    state: &'a State,
    stack: Option<&str>,
    image: &ImageReference,
    needs_grant: bool,
) -> Vec<&'a Arc<RegistryLogin>> {
    let access = state.access();
    let policy = stack.and_then(|stack| access.policy(stack));
    let needs_grant = needs_grant || policy.is_some_and(|policy| policy.restricted);
    let may_use_cluster_login =
        !needs_grant || policy.is_some_and(|policy| grants_repository(&policy.grants, image));

    let own = stack.and_then(|stack| access.registry_login(&image.domain, Some(stack)));
    let of_cluster =
        if may_use_cluster_login { access.registry_login(&image.domain, None) } else { None };
    own.into_iter().chain(of_cluster).collect()
}

fn image_of(task: &TaskSpec) -> Option<ImageReference> {
    ImageReference::parse(&task.container_spec.as_ref()?.image).ok()
}
