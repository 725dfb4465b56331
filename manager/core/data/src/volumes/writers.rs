//! Orders the writers of one copy when it passes from one service to another.
//!
//! For example, a stack file renames `db` to `postgres` and keeps the volume. The task of
//! `postgres` starts only after that of `db` has stopped.

use super::{
    mounts::{own_claims, owner_of, slot_claims, spec_claims, written},
    obstacle::VolumeObstacle,
};
use std::collections::BTreeSet;
use swarm_specs::{
    predicates::{awaits_container_start, is_on_node},
    service_status::replicas,
};
use swarm_state::{Service, StackDeployment, State, Task, VolumeCopy};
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

/// What a starting task does about a task of another service that writes the same copy.
#[derive(PartialEq)]
enum WriterOrder {
    /// It starts, and both write.
    Beside,
    /// It starts, and the other task waits.
    Before,
    /// It waits until the other task has stopped.
    After,
}

/// Whether a service is meant to go on writing some data.
enum DataTenure {
    Keeps,
    GivesUp,
}

/// All that orders a starting task and another writer of one name, apart from their history.
struct WriterFacts {
    /// That of the starting task's service.
    own: DataTenure,
    other: DataTenure,
    /// The name is a path of the host, and the two services are not in the same stack.
    is_path_of_two_stacks: bool,
    /// The planner has not let the other task start yet.
    is_other_held: bool,
    /// The two services are within one primary and its sidecars, or both are global.
    has_same_owner: bool,
}

/// One of the two tasks that may write the same copy.
struct Writer<'a> {
    task: &'a Task,
    stack: Option<&'a str>,
    written: BTreeSet<String>,
    /// The data that its service is no longer meant to write.
    given_up: BTreeSet<String>,
}

/// Returns why the task must not start on the node yet: another task still writes its data, and no
/// spec asks for both. `drafts` are the tasks of this pass, which may also have rolled the
/// `service` back.
pub fn find_former_writer<'a>(
    state: &'a State,
    drafts: impl Iterator<Item = &'a Task>,
    service: &Service,
    task: &Task,
    node: NodeId,
) -> Option<VolumeObstacle> {
    // A reader waits for no task.
    let own = Writer::starting(state, service, task)?;

    let mut obstacles = Vec::new();
    for other in state.tasks_of_node(node).map(|other| &**other).chain(drafts) {
        // A task counts from its assignment until it has ended, also while it stops. The update
        // order decides between the tasks of one service.
        let is_present = other.node_id == Some(node) && is_on_node(other);
        if !is_present || other.service_id == task.service_id {
            continue;
        }

        let Some(other) = Writer::present(state, other) else { continue };
        let mut common = own.written.intersection(&other.written);
        let awaited =
            common.find(|name| order_writers(state, &own, &other, name) == WriterOrder::After);
        if let Some(name) = awaited {
            let host = state.hostname(node);
            obstacles.push(VolumeObstacle::FormerWriter { volume: name.clone(), host });
        }
    }

    // The error of the task must not depend on the order of the other tasks.
    obstacles.into_iter().min_by_key(VolumeObstacle::to_string)
}

/// `own` is about to start, and `other` is on its node. Both write `name`. The first arm that
/// matches decides.
fn order_writers(state: &State, own: &Writer<'_>, other: &Writer<'_>, name: &str) -> WriterOrder {
    use DataTenure::{GivesUp, Keeps};

    let owner = |task: &Task| owner_of(state, task.service_id?).map(|owner| owner.id);
    let facts = WriterFacts {
        own: own.tenure(name),
        other: other.tenure(name),
        is_path_of_two_stacks: is_bind_path(name) && own.stack != other.stack,
        is_other_held: other.task.desired_state <= TaskState::Ready,
        has_same_owner: owner(other.task) == owner(own.task),
    };

    match facts {
        // `shop` and `blog` both bind `/var/log`.
        WriterFacts { is_path_of_two_stacks: true, .. } => WriterOrder::Beside,
        // The specs of `app` and `worker` both mount `uploads`.
        WriterFacts { own: Keeps, other: Keeps, .. } => WriterOrder::Beside,
        // `app` restarts while `worker` is being removed, and they have written `uploads` together.
        _ if has_run_beside(state, own.task, other.task, name) => WriterOrder::Beside,

        // `db` was renamed to `postgres`. `postgres` starts, and `db` has yet to stop.
        WriterFacts { other: GivesUp, .. } => WriterOrder::After,

        // `db` restarts during that rename, and `postgres` is still waiting for it.
        WriterFacts { own: GivesUp, is_other_held: true, .. } => WriterOrder::Before,
        // A primary restarts while the stack file passes its mount to its sidecar.
        WriterFacts { own: GivesUp, has_same_owner: true, .. } => WriterOrder::Beside,
        // `db` restarts or is rolled back, and `postgres` has already taken the data over.
        WriterFacts { own: GivesUp, .. } => WriterOrder::After,
    }
}

impl<'a> Writer<'a> {
    /// Describes a task that is about to start, if it or one of its sidecars writes data.
    fn starting(state: &State, service: &'a Service, task: &'a Task) -> Option<Self> {
        let written = written(slot_claims(state, task.spec, task.slot));
        if written.is_empty() {
            return None;
        }

        // Only the last stack file takes data from it, with the whole service or with a mount.
        let spec = &service.current.spec;
        let awaits_removal = deployment_of(state, spec).is_some_and(|deployment| {
            !deployment.outcome.is_final() && deployment.prune.contains_key(&spec.name)
        });
        let given_up = if awaits_removal { written.clone() } else { dropped_data(state, service) };

        Some(Self { task, stack: stack_of(&spec.labels), written, given_up })
    }

    /// Describes a task that is on the node, if it writes data.
    fn present(state: &'a State, task: &'a Task) -> Option<Self> {
        let held = written(own_claims(state, task.spec, task.slot));
        if held.is_empty() {
            return None;
        }

        let lacks_primary =
            |spec: &ServiceSpec| is_sidecar(&spec.labels) && state.primary_of(spec).is_none();
        let given_up = match task.service_id.and_then(|id| state.service(id)) {
            // The service was removed.
            None => held.clone(),
            // The service is the sidecar of a removed one.
            Some(service) if lacks_primary(&service.current.spec) => held.clone(),
            // An update has removed a mount or made it read-only, or the stack file is about to.
            // A service that is scaled to 0, or that a deployment has yet to prune, keeps its data.
            Some(service) => {
                let templates = service.active_specs().map(|stored| stored.template);
                let kept = written(templates.flat_map(|spec| own_claims(state, spec, task.slot)));
                held.difference(&kept).cloned().chain(dropped_data(state, service)).collect()
            }
        };

        let stack = state.task_owner_labels(task).and_then(stack_of);
        Some(Self { task, stack, written: held, given_up })
    }

    fn tenure(&self, name: &str) -> DataTenure {
        if self.given_up.contains(name) { DataTenure::GivesUp } else { DataTenure::Keeps }
    }
}

/// Returns the data that the service still writes, and that the last stack file takes from it.
fn dropped_data(state: &State, service: &Service) -> BTreeSet<String> {
    let Some(next) = find_unapplied_spec(state, service) else { return BTreeSet::new() };

    let kept = written_data(next);
    written_data(&service.current.spec).into_iter().filter(|name| !kept.contains(name)).collect()
}

/// Returns the spec in the last stack file, if its step has not begun or was rolled back.
fn find_unapplied_spec<'a>(state: &'a State, service: &Service) -> Option<&'a ServiceSpec> {
    let spec = &service.current.spec;
    let deployment = deployment_of(state, spec)?;
    let step = deployment.steps.iter().find(|step| step.name == spec.name)?;

    let has_begun = !matches!(step.phase, ServicePhase::Waiting | ServicePhase::Skipped);
    if has_begun && !service.is_rolled_back() {
        return None;
    }

    let listed = state.stacks().revision(deployment.target)?.service(&spec.name)?;
    Some(&listed.spec)
}

fn deployment_of<'a>(state: &'a State, spec: &ServiceSpec) -> Option<&'a StackDeployment> {
    Some(&state.stacks().named(stack_of(&spec.labels)?)?.deployment)
}

/// Whether tasks of the two services have written the data on this node at the same time. The ended
/// tasks in the history count too.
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
    if !awaits_container_start(task) || state.volumes().iter().len() == 0 {
        return BTreeSet::new();
    }
    let Some(owner) = task.service_id.and_then(|id| owner_of(state, id)) else {
        return BTreeSet::new();
    };
    let Some(node) = task.node_id else { return BTreeSet::new() };

    let mut names = written(own_claims(state, task.spec, task.slot));
    names.retain(|name| {
        let copy = state.volumes().named(name).and_then(|volume| volume.copies.get(&node));
        copy.is_some_and(|copy| !has_other_writer(state, name, copy, owner, task.slot))
    });
    names
}

/// Whether the copy lists a writer other than `own_slot` of `owner`. A slot that scaling has
/// removed does not count.
fn has_other_writer(
    state: &State,
    name: &str,
    copy: &VolumeCopy,
    owner: &Service,
    own_slot: u64,
) -> bool {
    for (service, slots) in &copy.slots {
        let Some(service) = state.service_named(service) else { continue };

        for &slot in slots.range(..=replicas(service)) {
            let is_own = service.id == owner.id && slot == own_slot;
            if !is_own && written(slot_claims(state, service.current.template, slot)).contains(name)
            {
                return true;
            }
        }
    }

    false
}
