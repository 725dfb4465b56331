//! Gives a route without a port the one that Traefik would detect: the lowest of the container.
//!
//! Example: the file has only a router's rule, and the image has `EXPOSE 80 443`. The service gets
//! the label for port 80. Each deployment reads the image again, so the port follows it.
//!
//! A single update reads no file, so it cannot choose the port anew. [`InheritedPort`] keeps it from
//! combining the port of one image with another image that lacks it.

use super::{ProjectPlan, images::image_of};
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::View;
use swarm_types::{
    ServiceSpec,
    deploy::{ComposeProject, DETECTED_PORT_LABEL, StackSpec},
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

/// Admission refuses a route that stays without a port, unless the proxy is off.
pub fn add_route_ports(view: &View, stack: &mut StackSpec, exposed: &ExposedPorts) -> ProjectPlan {
    let mut plan = ProjectPlan::default();
    let Some(project) = &stack.project else { return plan };

    for spec in stack.services.iter_mut().map(|service| &mut service.spec) {
        let Some(labels) = port_labels(project, spec) else { continue };
        let Some(label) = labels.first() else { continue };

        let port = choose_port(view, spec, label, exposed, &mut plan);
        let Some(port) = port else { continue };

        let is_of_file = read_port(spec, label) == Some(port);
        if !is_of_file {
            spec.labels.insert(DETECTED_PORT_LABEL.to_owned(), port.to_string());
        }
        spec.labels.extend(labels.iter().map(|label| (label.clone(), port.to_string())));
    }
    plan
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
    plan: &mut ProjectPlan,
) -> Option<u16> {
    let of_file = read_port(spec, label);
    let advice = format!("the label {label} sets the port");

    // Admission has not yet checked the name, which may be that of another stack's service.
    let deployed = view
        .state
        .service_named(&spec.name)
        .filter(|service| view.shows_service(service))
        .map(|service| &*service.current.spec);

    let reason = match exposed.get(image_of(spec)) {
        Some(Ok(of_image)) => {
            let Some(port) = of_image.iter().copied().chain(of_file).min() else {
                let warning = format!("its image exposes no TCP port for the route; {advice}");
                plan.warnings.push_for(&spec.name, warning);
                return None;
            };

            let old_port = deployed.and_then(|old| read_port(old, label));
            if of_file != Some(port) && old_port != Some(port) {
                let note =
                    format!("the route leads to port {port}, the lowest that the image exposes");
                plan.notes.push_for(&spec.name, note);
            }
            return Some(port);
        }
        Some(Err(reason)) => reason.as_str(),
        None => "the image has just changed",
    };

    // A registry that fails must not move the route of an unchanged image.
    let of_deployed = deployed
        .filter(|old| image_of(old) == image_of(spec))
        .and_then(|old| read_port(old, label));

    let port = of_file.into_iter().chain(of_deployed).min();
    let effect = match port {
        Some(port) => format!("leads to port {port}"),
        None => "has no port".to_owned(),
    };
    let warning =
        format!("the route {effect}, and the image's ports are unknown ({reason}); {advice}");
    plan.warnings.push_for(&spec.name, warning);
    port
}

fn read_port(spec: &ServiceSpec, label: &str) -> Option<u16> {
    spec.labels.get(label)?.parse().ok()
}

/// The port of a route that was read from one image, in an update to another image.
#[derive(Debug)]
pub struct InheritedPort<'a> {
    pub new_image: &'a str,
    label: &'a str,
    port: u16,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the route leads to port {port}, which a deployment has read from an earlier image, and \
     {finding}; deploy the file with the new image, set another port with \
     `--label-add {label}=PORT`, or keep this one with `--label-rm {DETECTED_PORT_LABEL}`"
)]
pub struct StalePort {
    port: u16,
    finding: String,
    label: String,
}

impl<'a> InheritedPort<'a> {
    /// Returns `None` if the image stays, or if the operator has chosen the port.
    #[must_use]
    pub fn find(stored: &ServiceSpec, new: &'a ServiceSpec) -> Option<Self> {
        let port = read_port(new, DETECTED_PORT_LABEL)?;
        let new_image = image_of(new);
        if new_image == image_of(stored) {
            return None;
        }

        let label = new.labels.keys().find(|label| {
            label.ends_with(".loadbalancer.server.port") && read_port(new, label) == Some(port)
        })?;
        Some(Self { new_image, label, port })
    }

    /// `exposed` has the TCP ports of the new image, or the reason why they are unknown.
    pub fn check(&self, exposed: &Result<BTreeSet<u16>, String>) -> Result<(), StalePort> {
        let finding = match exposed {
            Ok(ports) if ports.contains(&self.port) => return Ok(()),
            Ok(ports) => match ports.first() {
                Some(lowest) => format!("the new image exposes port {lowest} instead"),
                None => "the new image exposes no TCP port".to_owned(),
            },
            Err(reason) => format!("the ports of the new image are unknown ({reason})"),
        };

        Err(StalePort { port: self.port, finding, label: self.label.to_owned() })
    }
}
