//! Derives from the policy of a restricted stack what the nodes enforce for its tasks. Does no I/O.

use std::{collections::BTreeSet, path::Path, sync::Arc};
use swarm_protocol::restriction::{Restriction, is_guest_name, is_node_grant, is_system_path};
use swarm_state::{Object, State, Task};
use swarm_types::{
    Labels, MountType, NetworkId,
    access::{GrantKind, Grants, stack_of},
};

pub(crate) fn task_restriction(state: &State, task: &Task) -> Option<Arc<Restriction>> {
    let policy = state.access().restriction(state.task_owner_labels(task)?)?;
    let grants = policy.grants.0.iter().filter(|grant| is_node_grant(grant));
    let networks = task.attachments.iter().map(|attachment| attachment.network);

    Some(Arc::new(Restriction {
        stack: policy.name.clone(),
        grants: Grants(grants.cloned().collect()),
        foreign_networks: networks
            .filter(|network| !owns_network(state, &policy.name, *network))
            .collect(),
        writable_binds: writable_binds(state, task),
        protected_binds: policy.protected_binds.clone(),
    }))
}

pub(crate) fn restricted_stack(object: Option<&Object>) -> Option<&str> {
    match object? {
        Object::StackPolicy(policy) if policy.restricted => Some(policy.name.as_str()),
        _ => None,
    }
}

/// Only the node expands a template, so any path may contain such a source. A link may lead from
/// one system path to any other.
fn writable_binds(state: &State, task: &Task) -> BTreeSet<String> {
    let container = state.spec(task.spec).and_then(|spec| spec.template.container_spec.as_ref());
    let mounts = container.iter().flat_map(|container| &container.mounts);

    let mut paths = BTreeSet::new();
    for bind in mounts.filter(|mount| mount.kind == MountType::Bind) {
        let granted = state
            .access()
            .policies()
            .filter(|policy| policy.restricted)
            .flat_map(|policy| policy.grants.values(GrantKind::Bind));

        let writable = granted.filter(|path| !path.ends_with(":ro"));
        let source = Path::new(&bind.source);
        let may_contain = |path: &&str| {
            bind.source.contains("{{")
                || source.starts_with(path)
                || (is_system_path(source) && is_system_path(Path::new(path)))
        };
        paths.extend(writable.filter(may_contain).map(str::to_owned));
    }

    paths
}

/// Returns the stack of a service with these labels, if the stack is restricted and does not own
/// the network.
pub(crate) fn guest_stack<'a>(
    state: &'a State,
    labels: Option<&Labels>,
    network: NetworkId,
) -> Option<&'a str> {
    let stack = state.access().restriction(labels?)?.name.as_str();
    if owns_network(state, stack, network) { None } else { Some(stack) }
}

/// Returns those of `names` that resolve, given the result of [`guest_stack`].
pub(crate) fn resolvable_names<'a>(
    guest: Option<&str>,
    names: impl IntoIterator<Item = &'a String>,
) -> Vec<String> {
    names
        .into_iter()
        .filter(|name| guest.is_none_or(|stack| is_guest_name(stack, name)))
        .cloned()
        .collect()
}

fn owns_network(state: &State, stack: &str, network: NetworkId) -> bool {
    state.network(network).is_some_and(|network| {
        !network.spec.ingress && stack_of(&network.spec.labels) == Some(stack)
    })
}
