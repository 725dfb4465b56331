//! Moves Traefik's labels from the container to the service, where the proxy reads them, and adds
//! the lowest port of the file. The manager compares it with the ports of the image.

use crate::error::Result;
use crate::node::Node;
use crate::short::port::range;
use crate::stack::context::StackContext;
use std::collections::BTreeSet;
use swarm_types::{Labels, PortProtocol, ServiceSpec};

const ROUTERS: &str = "traefik.http.routers.";
const SERVICES: &str = "traefik.http.services.";
const PORT: &str = "loadbalancer.server.port";

/// A label under `deploy.labels` wins. Returns the port labels that the file lacks, unless it
/// disables the routes.
pub(super) fn move_to_service(
    context: &StackContext<'_>,
    service: &Node<'_>,
    spec: &mut ServiceSpec,
) -> Result<BTreeSet<String>> {
    let is_traefiks = |name: &String| name.to_ascii_lowercase().starts_with("traefik.");
    let of_container = &mut spec.task_template.container_spec.get_or_insert_default().labels;
    let has_new_label =
        of_container.keys().any(|name| is_traefiks(name) && !spec.labels.contains_key(name));
    if !has_new_label || !context.follows_compose("Traefik's labels under labels") {
        return Ok(BTreeSet::new());
    }

    for (name, value) in of_container.iter().filter(|(name, _)| is_traefiks(name)) {
        spec.labels.entry(name.clone()).or_insert_with(|| value.clone());
    }
    if !runs_traefik(context) {
        of_container.retain(|name, _| !is_traefiks(name));
    }

    let names = list_portless_services(&spec.labels, &spec.name);
    let labels = BTreeSet::from_iter(names.iter().map(|name| format!("{SERVICES}{name}.{PORT}")));
    if let Some(port) = find_lowest_port(service, spec)? {
        spec.labels.extend(labels.iter().map(|label| (label.clone(), port.to_string())));
    }

    let is_disabled = spec.labels.iter().any(|(name, value)| {
        name.eq_ignore_ascii_case("traefik.enable") && value.eq_ignore_ascii_case("false")
    });
    Ok(if is_disabled { BTreeSet::new() } else { labels })
}

/// A Traefik of the project reads the labels of the containers.
fn runs_traefik(context: &StackContext<'_>) -> bool {
    let mut images =
        context.section("services").values().filter_map(|service| service.value["image"].as_str());
    images.any(|image| {
        image.rsplit('/').next().and_then(|name| name.split([':', '@']).next()) == Some("traefik")
    })
}

/// Looks at the TCP ports of `ports` and `expose`.
fn find_lowest_port(service: &Node<'_>, spec: &ServiceSpec) -> Result<Option<u32>> {
    let mut ports = BTreeSet::from_iter(
        spec.claimed_ports()
            .filter(|port| port.protocol == PortProtocol::Tcp)
            .map(|port| port.target_port),
    );

    let exposed = service.get("expose").map_or_else(|| Ok(Vec::new()), |node| node.texts())?;
    for numbers in exposed.iter().filter_map(|text| range(text.trim_end_matches("/tcp"))) {
        ports.extend(numbers.take(1));
    }

    Ok(ports.first().copied())
}

/// Returns the names of Traefik's services that lack a port. If the labels define none, a router
/// without a target gets `default_name`.
fn list_portless_services(labels: &Labels, default_name: &str) -> Vec<String> {
    let keys = BTreeSet::from_iter(labels.keys().map(|key| key.to_ascii_lowercase()));
    let names_below = |prefix: &str| {
        BTreeSet::from_iter(
            keys.iter().filter_map(|key| key.strip_prefix(prefix)?.split('.').next()),
        )
    };

    let mut names = names_below(SERVICES);
    if names.is_empty()
        && names_below(ROUTERS)
            .iter()
            .any(|name| !keys.contains(&format!("{ROUTERS}{name}.service")))
    {
        names.insert(default_name);
    }

    let has_target = |name: &str| {
        [PORT, "loadbalancer.server.url"]
            .iter()
            .any(|key| keys.contains(&format!("{SERVICES}{name}.{key}")))
    };
    names.into_iter().filter(|name| !has_target(name)).map(str::to_owned).collect()
}
