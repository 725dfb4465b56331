//! Applies the keys of a service that `docker stack` ignores and Compose does not.
//!
//! Invariant: each key becomes a field or a label that any client could send, so admission checks
//! it against the grants as usual.

pub(super) mod aliases;
pub(super) mod pull_policy;
mod route_labels;
mod tmpfs;

use super::context::StackContext;
use super::networks;
use crate::error::Result;
use crate::node::Node;
use crate::value::Value;
use std::collections::BTreeSet;
use swarm_types::host_access::HostOption;
use swarm_types::{ADDRESS_LABEL, RestartCondition, RestartPolicy, ServiceSpec};

/// Whether the key has an effect because of `--compose`, also without host access.
pub(super) fn converts(context: &StackContext<'_>, service: &Node<'_>, key: &str) -> bool {
    let Some(node) = service.get(key) else { return false };

    let is_allowed = |option: HostOption| context.project.host_options.contains(&option);
    // With host access, the key has the same effect without the flag.
    let replaces = |option: HostOption| {
        if is_allowed(option) { context.is_compose() } else { context.follows_compose(key) }
    };
    // Only the engine's own `/dev/shm` follows the IPC namespace.
    let shares_ipc = || {
        service.get("ipc").is_some()
            && (is_allowed(HostOption::Ipc) || super::sidecar::converts(service, "ipc"))
    };

    match key {
        "container_name" | "links" | "pull_policy" | "tmpfs" => context.follows_compose(key),
        "pull_refresh_after" => context.is_compose() && service.value["pull_policy"] == "refresh",
        "expose" => context.is_compose(),
        "network_mode" => networks::exclusive_network(context, service).is_some(),
        "shm_size" => !shares_ipc() && replaces(HostOption::ShmSize),
        "security_opt" => {
            let only_restricts = node.texts().is_ok_and(|options| {
                options.iter().all(|option| parse_no_new_privileges(option).is_some())
            });
            only_restricts && replaces(HostOption::SecurityOpt)
        }
        _ => false,
    }
}

/// Returns the labels of the route ports that the image may decide.
pub(super) fn apply(
    context: &StackContext<'_>,
    service: &Node<'_>,
    spec: &mut ServiceSpec,
) -> Result<BTreeSet<String>> {
    let port_labels = route_labels::move_to_service(context, service, spec)?;
    apply_keys(context, service, spec)?;
    Ok(port_labels)
}

fn apply_keys(
    context: &StackContext<'_>,
    service: &Node<'_>,
    spec: &mut ServiceSpec,
) -> Result<()> {
    if !context.is_compose() {
        return Ok(());
    }

    // Compose restarts nothing by default. Here only `no` says so, because the service would not
    // survive a drain.
    let condition = if runs_once(service) {
        Some(RestartCondition::None)
    } else if spec.mode.is_job() {
        None
    } else {
        Some(RestartCondition::OnFailure)
    };
    if let Some(condition) = condition {
        spec.task_template
            .restart_policy
            .get_or_insert(RestartPolicy { condition, ..RestartPolicy::default() });
    }

    let addresses = networks::read_addresses(context, service)?;
    if !addresses.is_empty() {
        spec.labels.entry(ADDRESS_LABEL.to_owned()).or_insert_with(|| addresses.join(","));
    }

    let container = spec.task_template.container_spec.get_or_insert_default();
    let options =
        service.get("security_opt").map_or_else(|| Ok(Vec::new()), |node| node.texts())?;
    if options.iter().rev().find_map(|option| parse_no_new_privileges(option)) == Some(true) {
        container.privileges.get_or_insert_default().no_new_privileges = true;
    }

    let shm_bytes = match service.get("shm_size") {
        Some(size) if converts(context, service, "shm_size") => size.bytes()?,
        _ => 0,
    };
    tmpfs::add_mounts(service, shm_bytes, &mut container.mounts)
}

/// Returns the options of the converted keys that have no effect.
pub(super) fn ignored_keys(context: &StackContext<'_>, service: &Node<'_>) -> Result<Vec<String>> {
    if context.is_compose() { tmpfs::ignored_options(service) } else { Ok(Vec::new()) }
}

/// YAML may parse a bare `no` as a boolean.
pub(super) fn runs_once(Node { value, .. }: &Node<'_>) -> bool {
    (value["restart"] == "no" || value["restart"] == Value::Bool(false))
        && value["deploy"]["restart_policy"].is_null()
}

/// Returns `None` for another security option.
pub(super) fn parse_no_new_privileges(option: &str) -> Option<bool> {
    let value = option.strip_prefix("no-new-privileges")?;
    if value.is_empty() { Some(true) } else { value.strip_prefix([':', '='])?.parse().ok() }
}

#[cfg(test)]
mod tests;
