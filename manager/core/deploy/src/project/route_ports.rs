//! Gives a route without a port the one that Traefik would detect: the lowest of the container.
//!
//! Example: the file has only a router's rule, and the image has `EXPOSE 80 443`. The service gets
//! the label for port 80. Each deployment reads the image again, so the port follows it.

use super::images::image_of;
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::View;
use swarm_types::{
    ServiceSpec,
    deploy::{ComposeProject, StackSpec},
};

/// The TCP ports of an image's `EXPOSE`, or the reason why they are unknown. By the image.
pub type ExposedPorts = BTreeMap<String, Result<BTreeSet<u16>, String>>;

/// Returns the images whose ports [`add_route_ports`] needs, each with one of its services.
#[must_use]
pub fn list_routed_images(stack: &StackSpec) -> BTreeMap<&str, &ServiceSpec> {
    let Some(project) = &stack.project else { return BTreeMap::new() };

    let specs = stack.services.iter().map(|service| &service.spec);
    specs
        .filter(|spec| port_labels(project, spec).is_some())
        .map(|spec| (image_of(spec), spec))
        .collect()
}

/// Returns the notes for the plan. Admission refuses a route that stays without a port, unless the
/// proxy is off.
pub fn add_route_ports(view: &View, stack: &mut StackSpec, exposed: &ExposedPorts) -> Vec<String> {
    let Some(project) = &stack.project else { return Vec::new() };

    let mut notes = Vec::new();
    for spec in stack.services.iter_mut().map(|service| &mut service.spec) {
        let Some(labels) = port_labels(project, spec) else { continue };
        let Some(label) = labels.first() else { continue };

        let (port, note) = choose_port(view, spec, label, exposed);
        notes.extend(note.map(|note| format!("service {}: {note}", spec.name)));
        if let Some(port) = port {
            spec.labels.extend(labels.iter().map(|label| (label.clone(), port.to_string())));
        }
    }
    notes
}

fn port_labels<'a>(
    project: &'a ComposeProject,
    spec: &ServiceSpec,
) -> Option<&'a BTreeSet<String>> {
    project.detected_port_labels.get(&spec.name)
}

fn choose_port(
    view: &View,
    spec: &ServiceSpec,
    label: &str,
    exposed: &ExposedPorts,
) -> (Option<u16>, Option<String>) {
    let of_file = read_port(spec, label);
    let advice = format!("the label {label} sets the port");

    let reason = match exposed.get(image_of(spec)) {
        Some(Ok(of_image)) => {
            let port = of_image.iter().copied().chain(of_file).min();
            let note = match port {
                None => Some(format!("its image exposes no TCP port for the route; {advice}")),
                Some(_) if port == of_file => None,
                Some(port) => Some(format!(
                    "the route leads to port {port}, the lowest that the image exposes"
                )),
            };
            return (port, note);
        }
        Some(Err(reason)) => reason.as_str(),
        None => "the image has just changed",
    };

    // A registry that fails must not move the route of an unchanged image.
    // Admission has not yet checked the name, which may be that of another stack's service.
    let deployed = view.state.service_named(&spec.name);
    let of_deployed = deployed
        .filter(|service| view.shows_service(service))
        .map(|service| &*service.current.spec)
        .filter(|old| image_of(old) == image_of(spec))
        .and_then(|old| read_port(old, label));

    let port = of_file.into_iter().chain(of_deployed).min();
    let effect = match port {
        Some(port) => format!("leads to port {port}"),
        None => "has no port".to_owned(),
    };
    let note =
        format!("the route {effect}, and the image's ports are unknown ({reason}); {advice}");
    (port, Some(note))
}

fn read_port(spec: &ServiceSpec, label: &str) -> Option<u16> {
    spec.labels.get(label)?.parse().ok()
}
