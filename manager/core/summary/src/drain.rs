//! Previews a drain: where the tasks go, and which data stays behind. No client has a check of its
//! own.

use crate::{NaturalOrder, Page, Parameters, SummaryError, tasks::task_name};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use swarm_access::{View, resolve};
use swarm_data::volumes::{has_anonymous_data, keeps_image_volumes, volume_uses};
use swarm_health::node_name;
use swarm_planner::{
    orchestrator::{describe_file_loss, has_container_files},
    quorum::{PlannedDrain, forecast_drain},
    scheduler::{DrainOutcome, preview_drain, preview_reboot},
};
use swarm_specs::is_up_to_date;
use swarm_state::{CopyState, Node, State, Task};
use swarm_types::{
    NodeId, ServiceSpec, TaskId,
    access::Right,
    anonymous_volumes::LEFT_VOLUME_DAYS,
    claims::{CopyCondition, DataClaim, Storage, is_bind_path, is_host_path},
    limits::truncate_status_text,
    volumes::{DrainWarning, DrainWarningKind, VolumeUse, resolve_name, sticky_label},
};

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DrainPreview {
    /// The tasks that would wait come first.
    #[serde(flatten)]
    page: Page<DrainMove>,
    /// Covers the tasks of all pages.
    warnings: Vec<DrainWarning>,
    /// The binds and the volumes of plugins that slots have on the node. No move copies them.
    immovable_data: BTreeSet<String>,
    /// The slots that the current drain or the move of a volume has taken from the node, by the
    /// name of their service.
    moved_slots: BTreeMap<String, BTreeSet<u64>>,
    /// The tasks of all pages that keep their containers through a reboot.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    staying_tasks: Vec<TaskId>,
    /// Why a service cannot spare its member on the node. Empty if all can.
    quorum_refusal: String,
    /// Whether the node has the primary of a service.
    stops_primary: bool,
}

impl DrainPreview {
    /// Takes the names of the node's running standalone containers, or the reason why they are
    /// unknown.
    pub fn add_containers(&mut self, host: &str, names: Result<Vec<String>, String>) {
        let mut text = match names {
            Ok(names) if names.is_empty() => return,
            Ok(names) => {
                format!("these standalone containers stay on {host}: {}", names.join(", "))
            }
            Err(reason) => {
                format!("could not list the standalone containers that stay on {host}: {reason}")
            }
        };
        truncate_status_text(&mut text);

        self.warnings.push(DrainWarning {
            kind: DrainWarningKind::Containers,
            name: String::new(),
            tasks: Vec::new(),
            text,
        });
    }
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct DrainMove {
    task: String,
    /// A task of a global service stops. A task that fits on no other node waits. A task stays
    /// only in a reboot.
    #[schemars(extend("enum" = ["moves", "stops", "waits", "stays"]))]
    outcome: &'static str,
    /// The likely new node, or why the task waits.
    detail: String,
}

pub fn preview(view: &View, parameters: &Parameters) -> Result<DrainPreview, SummaryError> {
    view.principal.require(Right::Cluster)?;
    let state = &view.state;
    let node = resolve::node(view, parameters.require("node")?)?;

    let outcomes = if parameters.flag("reboot") {
        preview_reboot(state, node.id())
    } else {
        preview_drain(state, node.id())
    };
    let staying = outcomes.iter().filter(|(_, outcome)| *outcome == DrainOutcome::Stays);
    let staying_tasks = staying.map(|(task, _)| task.id).collect();
    let moves: Vec<_> = outcomes
        .into_iter()
        .map(|(task, outcome)| (task_name(state, task), task, outcome))
        .collect();

    let mut warnings = describe_data(state, node.id(), &moves);
    warnings.extend(moves.iter().filter_map(|row| describe_outage(state, row)));
    if !parameters.flag("reboot") {
        // The drain of a node that is down ends the wait of its tasks.
        let waiting = state
            .tasks_of_node(node.id())
            .filter(|task| task.is_absent() && has_container_files(state, task));
        warnings.extend(waiting.map(|task| describe_lost_container(&task_name(state, task))));
    }

    let matching =
        moves.iter().filter(|(name, task, _)| parameters.matches(name, task.id.as_str()));
    let page = parameters.sorted_page(matching, |&(name, task, outcome)| {
        (!matches!(outcome, DrainOutcome::Waits(_)), NaturalOrder(name), task.id)
    });
    let page = page.map(|(name, task, outcome)| {
        let (outcome, detail) = match outcome {
            DrainOutcome::Moves(to) => {
                ("moves", state.node(*to).map_or("", |node| node_name(node)))
            }
            DrainOutcome::Stops if task.slot == 0 => ("stops", ""),
            DrainOutcome::Stops => ("stops", "its restart policy allows no new task"),
            DrainOutcome::Waits(reason) => ("waits", reason.as_str()),
            DrainOutcome::Stays => ("stays", ""),
        };
        DrainMove { task: name.clone(), outcome, detail: detail.to_owned() }
    });

    let forecast = forecast_drain(state, &read_planned_drain(view, node.id(), parameters)?);
    Ok(DrainPreview {
        page,
        warnings,
        immovable_data: find_immovable_data(state, node.id()),
        moved_slots: find_moved_slots(state, node),
        staying_tasks,
        quorum_refusal: forecast.describe_refusal().unwrap_or_default(),
        stops_primary: forecast.stops_primary,
    })
}

fn read_planned_drain(
    view: &View,
    node: NodeId,
    parameters: &Parameters,
) -> Result<PlannedDrain, SummaryError> {
    let mut nodes = BTreeSet::from([node]);
    for name in parameters.get("with").into_iter().flat_map(|list| list.split(',')) {
        nodes.insert(resolve::node(view, name)?.id());
    }

    Ok(PlannedDrain {
        nodes,
        is_reboot: parameters.flag("reboot"),
        moves_volumes: parameters.flag("moves"),
    })
}

fn find_immovable_data(state: &State, node: NodeId) -> BTreeSet<String> {
    let mut immovable = BTreeSet::new();
    for used in volume_uses(state, state.services().map(|service| &**service), Some(node)) {
        let copy = state.volumes().named(&used.volume).and_then(|volume| volume.copies.get(&node));
        let is_empty = copy.is_some_and(|copy| copy.condition == CopyCondition::Empty);
        if is_empty || is_host_path(&used.volume) {
            continue;
        }

        if is_bind_path(&used.volume) || is_of_plugin(state, &used) {
            immovable.insert(used.volume);
        }
    }
    immovable
}

fn is_of_plugin(state: &State, used: &VolumeUse) -> bool {
    let Some(owner) = state.service_named(&used.service) else { return false };

    state.sidecars_of(&owner.current.spec).chain([owner]).any(|service| {
        let spec = &service.current.spec;
        DataClaim::of_spec(spec).any(|claim| {
            let name = resolve_name(claim.source(), Some(service.id), &spec.name, used.slot);
            claim.storage == Storage::Plugin && name.as_ref() == Some(&used.volume)
        })
    })
}

fn find_moved_slots(state: &State, node: &Node) -> BTreeMap<String, BTreeSet<u64>> {
    let drained = node
        .drained_slots
        .iter()
        .filter_map(|(id, slot)| Some((state.service(*id)?.current.spec.name.clone(), *slot)));
    let has_moved = |used: &VolumeUse| {
        used.slot > 0
            && state.volumes().named(&used.volume).and_then(|volume| volume.state_on(node.id()))
                == Some(CopyState::Kept)
    };
    let uses = volume_uses(state, state.services().map(|service| &**service), None)
        .into_iter()
        .filter(has_moved);

    let mut slots = BTreeMap::<_, BTreeSet<_>>::new();
    for (service, slot) in drained.chain(uses.map(|used| (used.service, used.slot))) {
        slots.entry(service).or_default().insert(slot);
    }
    slots
}

/// Names a replica that may not run again, although another node could take it.
fn describe_outage(
    state: &State,
    (name, task, outcome): &(String, &Task, DrainOutcome),
) -> Option<DrainWarning> {
    let service = state.service(task.service_id?)?;
    let text = match outcome {
        DrainOutcome::Stops if task.slot > 0 => {
            format!("{name} stops, and its restart policy allows no new task")
        }
        DrainOutcome::Moves(_)
            if service.is_paused() && service.canary.is_none() && !is_up_to_date(state, task) =>
        {
            format!(
                "{name} gets the spec whose update has failed: run `swarm service rollback {}`",
                service.current.spec.name
            )
        }
        _ => return None,
    };

    Some(DrainWarning {
        kind: DrainWarningKind::Task,
        name: String::new(),
        tasks: vec![name.clone()],
        text,
    })
}

fn describe_data(
    state: &State,
    node: NodeId,
    moves: &[(String, &Task, DrainOutcome)],
) -> Vec<DrainWarning> {
    let mut warnings = Vec::new();
    for used in volume_uses(state, state.services().map(|service| &**service), Some(node)) {
        let is_in_slot = |task: &Task| {
            (used.slot == 0 || used.slot == task.slot)
                && find_specs(state, task).is_some_and(|[_, owner]| owner.name == used.service)
        };
        let rows = Vec::from_iter(moves.iter().filter(|(_, task, _)| is_in_slot(task)));
        let is_moved =
            rows.iter().map(|(.., outcome)| matches!(outcome, DrainOutcome::Moves(_))).max();
        warnings.push(
            used.describe_drain(rows.iter().map(|(name, ..)| name.clone()).collect(), is_moved),
        );
    }

    for (name, task, outcome) in moves {
        let Some([spec, owner]) = find_specs(state, task) else { continue };
        if *outcome == DrainOutcome::Stays {
            continue;
        }

        let loses_container = has_container_files(state, task);
        if loses_container {
            warnings.push(describe_lost_container(name));
        }
        if owner.mode.is_global()
            || [spec, owner].iter().any(|spec| sticky_label(&spec.labels) == Some(false))
        {
            continue;
        }

        let unrecorded = match outcome {
            DrainOutcome::Moves(_) => find_unrecorded_data(state, node, task, spec),
            _ => Vec::new(),
        };
        for volume in unrecorded {
            let used = VolumeUse {
                volume,
                service: spec.name.clone(),
                slot: task.slot,
                node: state.hostname(node),
                sticky: false,
                is_unchecked: false,
            };
            warnings.push(used.describe_drain(vec![name.clone()], Some(true)));
        }

        let is_scratch = owner.mode.is_job()
            || DataClaim::of_spec(spec).any(|claim| claim.storage == Storage::Anonymous);
        if !is_scratch && !loses_container && has_anonymous_data(state, task) {
            let service = task.service_id.and_then(|id| state.service(id));
            let text = if service.is_some_and(|service| keeps_image_volumes(state, service)) {
                format!(
                    "{name} leaves behind the data in an anonymous volume that its image \
                     declares, which the node keeps for {LEFT_VOLUME_DAYS} days"
                )
            } else {
                format!("{name} loses the data in an anonymous volume that its image declares")
            };
            warnings.push(DrainWarning {
                kind: DrainWarningKind::AnonymousVolume,
                name: String::new(),
                tasks: vec![name.clone()],
                text,
            });
        }
    }

    warnings
}

fn describe_lost_container(task: &str) -> DrainWarning {
    DrainWarning {
        kind: DrainWarningKind::AnonymousVolume,
        name: String::new(),
        tasks: vec![task.to_owned()],
        text: describe_file_loss(task),
    }
}

/// Returns the spec of the task's service, and that of the service that owns its slot. They differ
/// for a sidecar.
fn find_specs<'a>(state: &'a State, task: &Task) -> Option<[&'a ServiceSpec; 2]> {
    let service = state.service(task.service_id?)?;
    let owner = state.primary_of(&service.current.spec).unwrap_or(service);
    Some([&*service.current.spec, &*owner.current.spec])
}

/// A name that depends on the node has no record, and a record has a limited number of copies.
fn find_unrecorded_data(
    state: &State,
    node: NodeId,
    task: &Task,
    spec: &ServiceSpec,
) -> Vec<String> {
    let Some(stored) = state.spec(task.spec) else { return Vec::new() };
    let claims =
        DataClaim::of_template(&stored.template, &spec.labels).filter(|claim| claim.has_home());
    let names = claims.map(|claim| {
        resolve_name(claim.source(), task.service_id, &spec.name, task.slot)
            .unwrap_or_else(|| claim.source().to_owned())
    });

    names
        .filter(|name| {
            state.volumes().named(name).is_none_or(|volume| volume.state_on(node).is_none())
        })
        .collect()
}
