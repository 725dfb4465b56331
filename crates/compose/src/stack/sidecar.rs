//! Converts `network_mode: service:NAME`, and the `volumes_from`, `pid` and `ipc` that name the
//! same service.

use super::context::StackContext;
use crate::error::Result;
use crate::node::Node;
use swarm_types::{
    Labels,
    sidecar::{SIDECAR_LABEL, SIDECAR_NAMESPACES_LABEL, SIDECAR_VOLUMES_LABEL},
};

/// Returns the key of the service in whose network namespace this one runs.
pub(super) fn primary_key(service: &Node<'_>) -> Option<String> {
    named_service(service, "network_mode")
}

/// Whether the key has an effect because the service is a sidecar.
pub(super) fn converts(service: &Node<'_>, key: &str) -> bool {
    primary_key(service).is_some_and(|primary| match key {
        "network_mode" | "volumes_from" => true,
        "pid" | "ipc" => named_service(service, key) == Some(primary),
        _ => false,
    })
}

pub(super) fn labels(context: &StackContext<'_>, service: &Node<'_>) -> Result<Labels> {
    let Some(primary) = primary_key(service) else { return Ok(Labels::new()) };
    let Some(mode) = service.get("network_mode") else { return Ok(Labels::new()) };
    if context.object("services", &primary).is_none() {
        return Err(
            mode.invalid("names a service that is undefined or whose profile is not enabled")
        );
    }

    let mut labels = Labels::from([(SIDECAR_LABEL.to_owned(), context.service_name(&primary))]);
    for entry in
        service.get("volumes_from").map_or_else(|| Ok(Vec::new()), |entries| entries.items())?
    {
        let access = match entry.text()?.strip_prefix(&primary) {
            Some("" | ":rw") => "rw",
            Some(":ro") => "ro",
            _ => {
                return Err(entry.invalid(format!(
                    "must be {primary} or {primary}:ro, the service of network_mode"
                )));
            }
        };
        labels.insert(SIDECAR_VOLUMES_LABEL.to_owned(), access.to_owned());
    }

    let namespaces =
        Vec::from_iter(["pid", "ipc"].into_iter().filter(|key| converts(service, key)));
    if !namespaces.is_empty() {
        labels.insert(SIDECAR_NAMESPACES_LABEL.to_owned(), namespaces.join(","));
    }
    Ok(labels)
}

/// Returns the keys that the primary decides.
pub(super) fn ignored_keys(service: &Node<'_>) -> Vec<String> {
    match service.get("deploy") {
        Some(deploy) if primary_key(service).is_some() => {
            deploy.present_keys("deploy", &["replicas", "mode"])
        }
        _ => Vec::new(),
    }
}

fn named_service(service: &Node<'_>, key: &str) -> Option<String> {
    service.get(key)?.value.as_str()?.strip_prefix("service:").map(str::to_owned)
}
