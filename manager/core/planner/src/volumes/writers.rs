//! Orders the writers of one copy when it passes from one service to another.
//!
//! For example, a stack file renames `db` to `postgres` and keeps the volume. The task of
//! `postgres` starts only after that of `db` has stopped.

use super::mounts::{own_claims, owner_of, slot_claims, spec_claims, written};
use crate::{predicates::is_on_node, service_status::replicas};
use std::collections::BTreeSet;
use swarm_state::{Service, StackDeployment, State, Task};
use swarm_types::{
    NodeId, ServiceSpec, TaskState, access::stack_of, claims::is_bind_path, deploy::ServicePhase,
    sidecar::is_sidecar,
};

/// Returns the data of `holder` that `spec` begins to write. A job takes no data over.
#[must_use]
pub fn contested_data(state: &State, spec: &ServiceSpec, holder: &ServiceSpec) -> Option<String> {
    if spec.mode.is_job() || spec.name == holder.name {
        return None;
    }

    // A service that is scaled up from 0, or that still waits for the holder, writes nothing yet.
    let is_scaled_up = |old: &Service| replicas(old) == 0 && spec.mode != old.current.spec.mode;
    let stored_holder = state.service_named(&holder.name);
    let waits = |old: &Service| {
        stored_holder.is_some_and(|holder| old.writer_origin.unlisted_writers.contains(&holder.id))
    };
    let already_written = match state.service_named(&spec.name) {
        Some(old) if !is_scaled_up(old) && !waits(old) => written_data(&old.current.spec),
        _ => BTreeSet::new(),
    };

    let held = written_data(holder);
    written_data(spec)
        .into_iter()
        .find(|name| held.contains(name) && !already_written.contains(name))
}

/// Returns the data that the first slot writes.
fn written_data(spec: &ServiceSpec) -> BTreeSet<String> {
    written(spec_claims(spec, None, 1))
}

/// Returns why the task must not start on the node yet: another task still writes its data, and no
/// spec asks for both. `drafts` are the tasks of this pass, which may also have rolled the
/// `service` back.
pub(crate) fn explain_former_writer<'a>(
    state: &'a State,
    drafts: impl Iterator<Item = &'a Task>,
    service: &Service,
    task: &Task,
    node: NodeId,
) -> Option<String> {
    let own = written(slot_claims(state, task.spec, task.slot));
    if own.is_empty() {
        return None;
    }

    // The last stack file may take data from this service, or remove the service.
    let spec = &service.current.spec;
    let is_pruned = deployment_of(state, spec).is_some_and(|deployment| {
        !deployment.outcome.is_final() && deployment.prune.contains_key(&spec.name)
    });
    let yielded = if is_pruned { own.clone() } else { dropped_data(state, service) };

    let owner = |task: &Task| owner_of(state, task.service_id?).map(|owner| owner.id);
    let describe = |other: &Task| {
        // The other task is the former writer: its service has given the data up.
        let mut contested = released_data(state, other);

        // This task is the former writer, and the other one has taken over. A task that is only
        // ready waits for this one.
        if other.desired_state > TaskState::Ready && owner(other) != owner(task) {
            let taken = written(own_claims(state, other.spec, other.slot));
            contested.extend(taken.into_iter().filter(|name| yielded.contains(name)));
        }
        contested.retain(|name| own.contains(name));

        // A path such as `/var/log` relates no two stacks.
        let is_related = |name: &str| {
            !is_bind_path(name)
                || state.task_owner_labels(other).and_then(stack_of) == stack_of(&spec.labels)
        };
        let name = contested
            .into_iter()
            .find(|name| is_related(name) && !has_run_beside(state, task, other, name))?;

        // The other service may be in another stack.
        Some(format!(
            "volume {name} is on node {}, where its former writer has yet to stop",
            state.hostname(node)
        ))
    };

    let others = state.tasks_of_node(node).map(|other| &**other).chain(drafts);
    others
        .filter(|other| {
            other.node_id == Some(node) && is_on_node(other) && other.service_id != task.service_id
        })
        .filter_map(describe)
        .min()
}

/// Returns the data that a task writes and its service has given up.
fn released_data(state: &State, task: &Task) -> BTreeSet<String> {
    let held = written(own_claims(state, task.spec, task.slot));
    if held.is_empty() {
        return held;
    }

    // A removed service has given up all its data, and so has the sidecar of one.
    let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return held };
    let spec = &service.current.spec;
    if is_sidecar(&spec.labels) && state.primary_of(spec).is_none() {
        return held;
    }

    // An update has removed the mount, or the last stack file is about to.
    let kept = written(
        service.active_specs().flat_map(|stored| own_claims(state, stored.template, task.slot)),
    );
    let dropped = dropped_data(state, service);
    held.into_iter().filter(|name| !kept.contains(name) || dropped.contains(name)).collect()
}

/// Returns the data that the last file takes from a service whose step has not begun or was rolled
/// back.
fn dropped_data(state: &State, service: &Service) -> BTreeSet<String> {
    let spec = &service.current.spec;
    let next = deployment_of(state, spec).and_then(|deployment| {
        let step = deployment.steps.iter().find(|step| step.name == spec.name)?;
        let is_unwritten = matches!(step.phase, ServicePhase::Waiting | ServicePhase::Skipped)
            || service.is_rolled_back();
        if !is_unwritten {
            return None;
        }

        state.stacks().revision(deployment.target)?.service(&spec.name)
    });
    let Some(next) = next else { return BTreeSet::new() };

    let kept = written_data(&next.spec);
    written_data(spec).into_iter().filter(|name| !kept.contains(name)).collect()
}

fn deployment_of<'a>(state: &'a State, spec: &ServiceSpec) -> Option<&'a StackDeployment> {
    Some(&state.stacks().named(stack_of(&spec.labels)?)?.deployment)
}

/// Two services whose tasks have written the data at the same time need not wait for each other.
fn has_run_beside(state: &State, task: &Task, other: &Task, name: &str) -> bool {
    let writers = |service| {
        let tasks = other
            .node_id
            .into_iter()
            .flat_map(|node| state.tasks_of_node(node))
            .filter(move |task| task.service_id == service);
        tasks.filter(|task| written(slot_claims(state, task.spec, task.slot)).contains(name))
    };
    let starts_before_end = |first: &Task, second: &Task| {
        first.running_since.is_some_and(|since| {
            second.status.state == TaskState::Running || since < second.updated_at
        })
    };

    writers(task.service_id).any(|own| {
        writers(other.service_id)
            .any(|theirs| starts_before_end(own, theirs) && starts_before_end(theirs, own))
    })
}

/// Returns the data of a starting task that no other slot writes. Its agent waits for every
/// stopping task that writes it, because the managers do not know those that a partition or a
/// restore has left.
#[must_use]
pub fn exclusive_data(state: &State, task: &Task) -> BTreeSet<String> {
    if task.status.state >= TaskState::Running || state.volumes().iter().len() == 0 {
        return BTreeSet::new();
    }
    let Some(owner) = task.service_id.and_then(|id| owner_of(state, id)) else {
        return BTreeSet::new();
    };
    let Some(node) = task.node_id else { return BTreeSet::new() };

    let mut names = written(own_claims(state, task.spec, task.slot));
    names.retain(|name| {
        let is_other_writer = |service: &String, slot: u64| {
            state.service_named(service).is_some_and(|other| {
                (other.id, slot) != (owner.id, task.slot)
                    && slot <= replicas(other)
                    && written(slot_claims(state, other.current.template, slot)).contains(name)
            })
        };

        let copy = state.volumes().named(name).and_then(|volume| volume.copies.get(&node));
        copy.is_some_and(|copy| {
            !copy
                .slots
                .iter()
                .any(|(service, slots)| slots.iter().any(|slot| is_other_writer(service, *slot)))
        })
    });
    names
}
