//! Checks which registries and images a client may name.

use swarm_access::{Denial, StackNames, View, missing_registry_grant};
use swarm_admission::status::ApiResult;
use swarm_protocol::images::ImageName;
use swarm_types::{
    access::{GrantKind, Grants},
    validate::ImageReference,
};

/// Returns the host of the address, if a stack of the client may use a repository there.
pub(crate) fn check_registry(view: &View, address: &str) -> ApiResult<String> {
    let without_scheme = address.split_once("://").map_or(address, |(_, rest)| rest);
    let host = without_scheme.split('/').next().unwrap_or_default();

    let policies = view
        .state
        .access()
        .policies()
        .filter(|policy| view.principal.rights.covers(Some(&policy.name)));
    let mut granted = policies.flat_map(|policy| {
        policy.grants.values(GrantKind::Registry).chain(policy.grants.values(GrantKind::Image))
    });

    let image = format!("{host}/any/any");
    // A word without a dot or a port would parse as a repository of the default registry, which
    // needs no grant.
    let (name, reference) = match (ImageName::parse(&image), ImageReference::parse(&image)) {
        (Some(name), Ok(reference)) if reference.path == "any/any" => (name, reference),
        _ => {
            let reason = "the address of a registry needs a host name with a dot or a port";
            return Err(Denial(reason.to_owned()).into());
        }
    };

    let has_grant_for_host = granted.any(|prefix| prefix.split('/').next() == Some(host));
    if !has_grant_for_host {
        check_image(view, &name, &reference)?;
    }

    Ok(host.to_owned())
}

/// Checks that a stack of the client may name the registry. Returns whether one may also use the
/// copy of a node.
pub(crate) fn check_image(
    view: &View,
    name: &ImageName,
    reference: &ImageReference,
) -> Result<bool, Denial> {
    let View { state, principal } = view;
    if principal.is_cluster_admin() {
        return Ok(true);
    }

    let no_grants = Grants::default();
    let policies =
        state.access().policies().filter(|policy| principal.rights.covers(Some(&policy.name)));
    let mut stacks: Vec<_> =
        policies.map(|policy| (policy.name.as_str(), &policy.grants)).collect();
    stacks.extend(principal.rights.stacks.iter().map(|stack| (stack.as_str(), &no_grants)));

    // The registry needs a grant, and no stack of the client has it.
    if let Some(grant) = missing_registry_grant(&no_grants, reference)
        && stacks.iter().all(|(_, grants)| missing_registry_grant(grants, reference).is_some())
    {
        let stack = principal.rights.stacks.first().map_or("STACK", String::as_str);
        let command = Grants([grant].into()).command(stack);
        return Err(Denial(format!(
            "{principal} may not use the registry {}; an admin grants it with `{command}`",
            reference.domain
        )));
    }

    // A deployer of the whole cluster may create the stack that owns the repository.
    if principal.rights.cluster {
        return Ok(true);
    }

    Ok(stacks
        .iter()
        .any(|(stack, grants)| StackNames::new(state, stack).may_use_image_copy(grants, name)))
}
