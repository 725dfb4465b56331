//! Predicts whether a command would stop a member that its service cannot spare.
//!
//! For example, `db.2` waits for the drained n2, and the operator drains n3 too. The forecast names
//! `db.2`, so the API can refuse the drain. It asks the same judge as the passes.

pub use crate::orchestrator::quorum::forecast::QuorumForecast;

use crate::{
    orchestrator::quorum::{forecast::Operation, group::MemberGroup},
    payloads::plan_payloads,
    planner::Planner,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_data::volumes::mounts::group_users;
use swarm_specs::{predicates::is_live, service_status::replicas};
use swarm_state::{Batch, Change, Key, Object, Service, State, Task};
use swarm_types::{Actor, Availability, IdSource, NodeId, REBOOT_LABEL, ServiceId, Timestamp};

/// Which updates of the written services a forecast covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpdateScope {
    /// Those that the write starts. A client may scale up or deploy again during a held update.
    Started,
    /// Also those that ran before.
    All,
}

/// Whether the changes may touch a service with members. Other writes need no forecast.
#[must_use]
pub fn concerns_members(state: &State, changes: &[Change]) -> bool {
    let has_members = |service: &Arc<Service>| MemberGroup::of(state, service).is_some();

    let mut may_reach_any_service = false;
    for change in changes {
        let Change::Put { object, .. } = change else { continue };
        match object {
            Object::Service(service) if has_members(service) => return true,
            Object::Node(_)
            | Object::VolumeMove(_)
            | Object::Stack(_)
            | Object::PayloadVersion(_) => may_reach_any_service = true,
            _ => {}
        }
    }

    may_reach_any_service && state.services().any(has_members)
}

/// Covers the services that pass `selects`.
pub fn forecast_write(
    before: &State,
    changes: &[Change],
    scope: UpdateScope,
    selects: impl Fn(&Service) -> bool,
    now: Timestamp,
    ids: &mut dyn IdSource,
) -> QuorumForecast {
    let mut after = apply_to_copy(before, changes.to_vec());
    let rotated = BTreeSet::from_iter(changes.iter().filter_map(|change| match change.key() {
        Key::PayloadVersion(version) => Some(version.payload),
        _ => None,
    }));

    let mut updated = BTreeSet::new();
    if !rotated.is_empty() {
        let following = plan_payloads(&after, now, ids).batches;
        after.apply(after.applied() + 1, following);

        let users = after.services().filter(|service| {
            service.current.spec.task_template.payload_ids().any(|id| rotated.contains(&id))
        });
        updated.extend(users.map(|service| service.id));
    }

    let mut operations = Vec::new();
    for change in changes {
        let Change::Put { object, .. } = change else { continue };
        match object {
            Object::Service(service) => _ = updated.insert(service.id),
            Object::Stack(stack) => updated.extend(list_stack_services(&after, &stack.name)),
            Object::Node(node) => {
                operations.extend(list_evictions(&after, &BTreeSet::from([node.id()]), false));
            }
            Object::VolumeMove(moving)
                if moving.restore.is_none() && before.version(change.key()).is_none() =>
            {
                let mut users = group_users(&after, &moving.volumes, moving.source);
                users.extend(group_users(&after, &moving.volumes, moving.target));

                let operation = Operation::Move(users.iter().map(|task| task.id).collect());
                operations.extend(for_each_service(users, &operation));
            }
            _ => {}
        }
    }
    operations.extend(updated.into_iter().filter_map(|id| find_update(before, &after, id, scope)));

    operations.retain(|(id, _)| after.service(*id).is_some_and(|service| selects(service)));
    forecast(&after, &operations)
}

/// In `after`, all services of the stack have their new specs.
#[must_use]
pub fn forecast_deployment(before: &State, after: &State, stack: &str) -> QuorumForecast {
    let services = list_stack_services(after, stack).into_iter();
    let updates = services.filter_map(|id| find_update(before, after, id, UpdateScope::Started));
    forecast(after, &Vec::from_iter(updates))
}

/// A drain that the state does not contain yet.
#[derive(Debug, Default)]
pub struct PlannedDrain {
    /// All of them stay drained together.
    pub nodes: BTreeSet<NodeId>,
    pub is_reboot: bool,
    /// Whether the volumes move to other nodes first.
    pub moves_volumes: bool,
}

#[must_use]
pub fn forecast_drain(state: &State, drain: &PlannedDrain) -> QuorumForecast {
    let mut changes = Vec::new();
    for mut node in drain.nodes.iter().filter_map(|id| state.node(*id)).cloned() {
        let spec = &mut Arc::make_mut(&mut node).api.spec;
        spec.availability = Availability::Drain;
        if drain.is_reboot {
            // The boot id in the record does not matter to the planner.
            spec.labels.insert(REBOOT_LABEL.to_owned(), format!("{},0", Availability::Active));
        } else {
            spec.labels.remove(REBOOT_LABEL);
        }
        changes.push(Change::update(Object::Node(node)));
    }

    let after = apply_to_copy(state, changes);
    forecast(&after, &list_evictions(&after, &drain.nodes, drain.moves_volumes))
}

/// Gives the choice of a command to the tasks that it stops, in place of that of an earlier one.
#[must_use]
pub fn plan_overrides(state: &State, forecast: &QuorumForecast, ignores: bool) -> Vec<Change> {
    let tasks = forecast.stopped.iter().filter_map(|id| state.task(*id));
    tasks
        .filter(|task| task.ignores_quorum() != ignores)
        .map(|task| Task::clone(task).with(|task| task.set_ignores_quorum(ignores)))
        .map(|task| Change::update(Object::Task(Arc::new(task))))
        .collect()
}

/// A batch with a conflict changes neither this copy nor the store.
fn apply_to_copy(state: &State, changes: Vec<Change>) -> State {
    let batch = Batch { by: Actor::Operator, guards: Vec::new(), changes };
    let mut copy = state.clone();
    copy.apply(state.applied() + 1, vec![batch]);
    copy
}

fn list_stack_services(state: &State, stack: &str) -> Vec<ServiceId> {
    state.stack_objects(stack).filter_map(|object| Some(object.as_service()?.id)).collect()
}

fn find_update(
    before: &State,
    after: &State,
    id: ServiceId,
    scope: UpdateScope,
) -> Option<(ServiceId, Operation)> {
    let old = before.service(id)?;
    let new = after.service(id)?;

    // A promotion, and any write to a paused service, lets an earlier template roll.
    let starts_update = old.current.template != new.current.template || !old.is_rolling();
    if starts_update || scope == UpdateScope::All {
        Some((id, Operation::Update))
    } else if replicas(new) < replicas(old) {
        Some((id, Operation::Scaling))
    } else {
        None
    }
}

fn list_evictions(
    state: &State,
    nodes: &BTreeSet<NodeId>,
    moves_volumes: bool,
) -> Vec<(ServiceId, Operation)> {
    let tasks = nodes.iter().flat_map(|node| state.tasks_of_node(*node));
    for_each_service(tasks, &Operation::Eviction { nodes: nodes.clone(), moves_volumes })
}

/// Leaves out the sidecars, which stop with their tasks.
fn for_each_service<'a>(
    tasks: impl IntoIterator<Item = &'a Arc<Task>>,
    operation: &Operation,
) -> Vec<(ServiceId, Operation)> {
    let live = tasks.into_iter().filter(|task| is_live(task) && task.primary().is_none());
    let services = BTreeSet::from_iter(live.filter_map(|task| task.service_id));
    services.into_iter().map(|id| (id, operation.clone())).collect()
}

/// Builds the planner's indexes only if an operation concerns members.
fn forecast(state: &State, operations: &[(ServiceId, Operation)]) -> QuorumForecast {
    let mut of_members = Vec::new();
    for (id, operation) in operations {
        if let Some(service) = state.service(*id)
            && MemberGroup::of(state, service).is_some()
        {
            of_members.push((service, operation));
        }
    }

    let mut forecast = QuorumForecast::default();
    if !of_members.is_empty() {
        Planner::inspect(state, |planning| {
            for (service, operation) in of_members {
                forecast.add(planning, service, operation);
            }
        });
    }
    forecast
}
