//! Plans the move of one service.

mod draft;

mod activity;
mod admission;
mod conversion;
mod images;
mod mounts;
mod volumes;

pub(crate) use mounts::{AGENT_SOCKET, is_docker_socket};

use crate::inventory::{Choices, Inventory};
use crate::plan::{Handover, Remarks, ServicePlan};
use draft::ServiceDraft;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::Service;

/// Returns `None`, with a blocker, for a service that has no equivalent.
pub(crate) fn plan_service(
    inventory: &Inventory,
    choices: &Choices,
    json: &Value,
    remarks: &mut Remarks,
) -> Option<ServicePlan> {
    let object = format!("service {}", json["Spec"]["Name"].as_str().unwrap_or_default());
    let service = match swarm_engine_api::decode_value::<Service>(json.clone()) {
        Ok(service) => service,
        Err(error) => {
            remarks.block(&object, format!("{error}. Change the service in Docker."));
            return None;
        }
    };
    if service.spec.task_template.container_spec.is_none() {
        remarks.block(
            &object,
            "plugins as services are not supported. Remove it, and install the plugin on each \
             host.",
        );
        return None;
    }

    let plan = ServicePlan {
        docker_id: service.id,
        docker_version: service.version,
        docker_spec: json["Spec"].clone(),
        spec: service.spec.clone(),
        handover: Handover::Overlap,
        running_tasks: 0,
        data_nodes: BTreeSet::new(),
        slots: BTreeMap::new(),
        calls: BTreeSet::new(),
        volumes: Vec::new(),
        anonymous_mounts: Vec::new(),
        anonymous_task: None,
    };
    let tasks = activity::current_tasks(inventory, &service);
    let eligible_nodes = inventory.nodes.iter().map(|node| node.id).collect();
    let mut draft = ServiceDraft { inventory, plan, tasks, eligible_nodes, remarks };

    admission::check_unknown_fields(&mut draft);
    conversion::convert_spec(&mut draft, &service);
    activity::plan_activity(&mut draft, &service);
    mounts::plan_mounts(&mut draft, choices);
    volumes::locate_volumes(&mut draft, choices);
    images::keep_image(&mut draft);
    activity::check_placement(&mut draft);
    admission::check_spec(&mut draft);

    if draft.plan.handover != Handover::Idle
        && let Some(reason) = conversion::reason_to_stop_first(&draft)
    {
        draft.plan.handover = Handover::StopFirst { reason: reason.to_owned() };
    }
    Some(draft.plan)
}
