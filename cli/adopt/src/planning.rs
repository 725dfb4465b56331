//! Assembles the plan.

use crate::inventory::{Choices, Inventory};
use crate::plan::{Plan, Remarks, ServicePlan};
use crate::{groups, objects, service};
use std::collections::BTreeSet;
use swarm_types::ServiceId;

/// The services in `moved` have begun their move. They stay in their groups and cause no remark.
#[must_use]
pub fn plan_adoption(
    inventory: &Inventory,
    choices: &Choices,
    moved: &BTreeSet<ServiceId>,
) -> Plan {
    let mut remarks = Remarks::default();
    let mut services = Vec::new();
    for json in &inventory.services {
        let is_moved = moved.iter().any(|id| json["ID"] == id.as_str());
        let mut ignored = Remarks::default();
        let own_remarks = if is_moved { &mut ignored } else { &mut remarks };
        services.extend(service::plan_service(inventory, choices, json, own_remarks));
    }
    services.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));

    check_choices(inventory, choices, &services, &mut remarks);
    if inventory.nodes.len() > 1 && services.iter().any(|service| !service.volumes.is_empty()) {
        remarks.note(
            "volumes",
            "a task stays with its volume, and waits while that node is down or drained. See \
             `swarm volume move`.",
        );
    }
    if inventory.has_external_ca {
        remarks.note(
            "cluster",
            "gets a root certificate of its own. Return to the external CA with `swarm ca \
             --rotate` after `finish`.",
        );
    }

    let containers = objects::plan_containers(inventory, &mut remarks);
    let (containers, untouched_containers) =
        containers.into_iter().partition(|container| !container.networks.is_empty());

    Plan {
        docker_cluster: inventory.cluster,
        nodes: objects::plan_nodes(inventory, &mut remarks),
        networks: objects::plan_networks(inventory, &mut remarks),
        secrets: objects::plan_secrets(inventory, choices, !moved.is_empty(), &mut remarks),
        configs: objects::plan_configs(inventory, &mut remarks),
        volumes: objects::plan_volumes(inventory, choices, &services),
        groups: groups::form_groups(inventory, services, containers),
        moved: moved.clone(),
        untouched_containers,
        remarks,
    }
}

fn check_choices(
    inventory: &Inventory,
    choices: &Choices,
    services: &[ServicePlan],
    remarks: &mut Remarks,
) {
    for name in choices.secret_files.keys() {
        if !inventory.secrets.iter().any(|secret| secret.spec.name == *name) {
            remarks.block("--secret-file", format!("Docker has no secret {name}."));
        }
    }

    for name in &choices.renew_anonymous_volumes {
        if !services.iter().any(|service| service.spec.name == *name) {
            remarks.block("--renew-anonymous-volumes", format!("Docker has no service {name}."));
        }
    }

    for (volume, host) in &choices.volume_nodes {
        let is_chosen = |node| inventory.hostname(node) == *host;
        let mut uses = services
            .iter()
            .flat_map(|service| &service.volumes)
            .filter(|used| used.volume == *volume)
            .peekable();

        if !inventory.copies_of(volume).any(|(node, _)| is_chosen(node)) {
            remarks.block("--volume-node", format!("no node {host} has a volume {volume}."));
        } else if uses.peek().is_some() && !uses.any(|used| is_chosen(used.node)) {
            remarks.block(
                "--volume-node",
                format!(
                    "a running task uses {volume} on another node than {host}. Stop it, or omit \
                     the flag."
                ),
            );
        }
    }
}
