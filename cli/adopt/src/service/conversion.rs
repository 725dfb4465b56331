//! Converts the networks, ports, labels and constraints of a service, and decides whether it may
//! run twice.

use super::draft::ServiceDraft;
use crate::constraints::DockerConstraint;
use swarm_types::claims::{DataClaim, Storage};
use swarm_types::{
    DRIVER_OVERLAY, Extensions, MountType, PortConfig, PublishMode, Service, UpdateOrder,
};

pub(super) fn convert_spec(draft: &mut ServiceDraft, service: &Service) {
    name_networks(draft);
    keep_assigned_ports(draft, &service.endpoint.ports);
    drop_extension_labels(draft);

    for text in
        service.spec.task_template.placement.iter().flat_map(|placement| &placement.constraints)
    {
        apply_constraint(draft, text);
    }
}

fn name_networks(draft: &mut ServiceDraft) {
    let spec = &mut draft.plan.spec;
    let legacy = std::mem::take(&mut spec.networks);
    let mut attachments = if spec.task_template.networks.is_empty() {
        legacy
    } else {
        spec.task_template.networks.clone()
    };

    for attachment in &mut attachments {
        match draft.inventory.networks.iter().find(|network| network.id == attachment.target) {
            Some(network) => attachment.target.clone_from(&network.name),
            None => draft.block(format!(
                "its network {} does not exist. Change the service in Docker.",
                attachment.target
            )),
        }
    }

    draft.plan.spec.task_template.networks = attachments;
}

fn keep_assigned_ports(draft: &mut ServiceDraft, actual: &[PortConfig]) {
    let Some(mut endpoint) = draft.plan.spec.endpoint_spec.take() else { return };
    let mut assigned: Vec<_> =
        actual.iter().filter(|port| !endpoint.ports.contains(port)).collect();

    for port in endpoint.ports.iter_mut().filter(|port| port.published_port == 0) {
        if port.publish_mode == PublishMode::Host {
            draft.note(format!(
                "each task gets a new random host port for port {}.",
                port.target_port
            ));
        } else if let Some(index) = assigned.iter().position(|other| {
            other.target_port == port.target_port && other.protocol == port.protocol
        }) {
            port.published_port = assigned.remove(index).published_port;
            draft.note(format!(
                "keeps the port that Docker assigned, as {}:{}.{}",
                port.published_port,
                port.target_port,
                draft.file_advice()
            ));
        }
    }

    draft.plan.spec.endpoint_spec = Some(endpoint);
}

/// Docker ignores these labels. Here they could grant rights or change how the service runs.
fn drop_extension_labels(draft: &mut ServiceDraft) {
    for (name, value) in draft.plan.spec.labels.clone() {
        let is_of_other_tool = name == "swarm.autoscale" && value.parse::<bool>().is_ok();
        let is_ours = name == swarm_types::ROUTE_LABEL
            || name.starts_with("swarm.route.")
            || Extensions::label_names().any(|ours| ours == name);

        if is_ours && !is_of_other_tool {
            draft.plan.spec.labels.remove(&name);
            draft.note(format!(
                "loses the label {name}, which Docker ignores. It takes effect if a deploy or an \
                 update sets it again."
            ));
        }
    }
}

fn apply_constraint(draft: &mut ServiceDraft, text: &str) {
    let constraint = DockerConstraint::parse(text);
    for node in &draft.inventory.nodes {
        match constraint.as_ref().and_then(|constraint| constraint.matches(node)) {
            Some(true) => {}
            Some(false) => drop(draft.eligible_nodes.remove(&node.id)),
            None => draft.block(format!(
                "the constraint `{text}` is invalid. Remove it with `docker service update \
                 --constraint-rm`."
            )),
        }
    }

    if constraint.is_some_and(|constraint| constraint.key.eq_ignore_ascii_case("node.id")) {
        draft.note(format!(
            "the constraint `{text}` gets the new id of that node.{}",
            draft.file_advice()
        ));
    }
}

pub(super) fn reason_to_stop_first(draft: &ServiceDraft) -> Option<&'static str> {
    let spec = &draft.plan.spec;
    let mut mounts =
        spec.task_template.container_spec.iter().flat_map(|container| &container.mounts);
    let mut ports = spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);
    let is_overlay = |name: &str| {
        draft
            .inventory
            .networks
            .iter()
            .any(|network| network.name == name && network.driver == DRIVER_OVERLAY)
    };
    let mut reservations =
        spec.task_template.resources.iter().flat_map(|resources| &resources.reservations);
    let starts_first = spec
        .update_config
        .as_ref()
        .is_some_and(|update| update.order == Some(UpdateOrder::StartFirst));

    let writes_on_host = DataClaim::of_spec(spec)
        .any(|claim| claim.writes() && matches!(claim.storage, Storage::Bind | Storage::Device));
    let task_count = draft.replicas().unwrap_or(draft.plan.running_tasks);

    if mounts.any(|mount| mount.kind == MountType::Volume && !mount.source.is_empty()) {
        Some("volume")
    } else if writes_on_host {
        Some("writable bind mount")
    } else if ports.any(|port| port.publish_mode == PublishMode::Host) {
        Some("host port")
    } else if spec.task_template.networks.iter().any(|network| !is_overlay(&network.target)) {
        Some("network of the host")
    } else if reservations.any(|reserved| !reserved.generic_resources.is_empty()) {
        Some("generic resource")
    } else if task_count == 1 && !starts_first {
        // Docker's updates also stop this task before they start the next one.
        Some("single task")
    } else {
        None
    }
}
