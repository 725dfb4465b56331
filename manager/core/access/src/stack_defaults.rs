//! Decides which defaults of a restricted stack a spec gets. The stack and the running service
//! decide that, so an admin and a deployer get the same spec from one file.
//!
//! Example: an admin has deployed `shop_db` before `shop` had a deployer. The same file then changes
//! nothing. A file with another variable replaces the task anyway, and the new one gets the limit
//! of processes and stays off the managers. It gets no memory limit, because the database may
//! already use more.

use crate::{
    View,
    admission::{
        Admission, DEFAULT_MEMORY_BYTES, insert_built_in_limits, insert_constraints,
        missing_constraints,
    },
    scaled_spec,
    user_data::{check_within_grants, has_user_data},
};
use std::sync::Arc;
use swarm_planner::revisions::is_same_spec;
use swarm_specs::{Constraint, SpecConstraints, defaults::normalized, predicates::is_on_node};
use swarm_state::{CopyState, Node, Service, State};
use swarm_types::{
    Availability, Limits, Mount, MountType, NodeId, NodeState, ServiceSpec, TaskSpec,
    access::{StackPolicy, stack_of},
};

/// The service whose spec a write replaces.
#[derive(Clone, Copy)]
pub struct ReplacedService<'a> {
    pub service: &'a Service,
    pub is_rollback: bool,
    /// The write brings no other version of a secret or config.
    pub keeps_versions: bool,
    /// The write is a step of a deployment, and replaces the tasks for such a version. Any other
    /// write may leave a version out.
    pub deploys_versions: bool,
}

impl ReplacedService<'_> {
    /// Whether the write at most scales or restarts a service that is wholly an admin's. The spec
    /// then stays the admin's, whichever client has sent it.
    #[must_use]
    pub fn stays_with_admin(&self, view: &View, spec: &ServiceSpec) -> bool {
        !has_user_data(&view.state, &self.service.current) && self.only_scales(view, spec)
    }

    fn only_scales(&self, view: &View, spec: &ServiceSpec) -> bool {
        let scaled = scaled_spec(view, &self.service.current.spec, spec);
        self.keeps_versions && scaled.is_some_and(|scaled| is_same_spec(&scaled, spec))
    }
}

/// Adds the built-in limits and the constraints to a spec that names its networks by id.
pub fn complete_restricted_spec(
    view: &View,
    spec: &mut ServiceSpec,
    replaced: Option<ReplacedService<'_>>,
) {
    let Some(policy) = find_restricted_policy(view, spec) else { return };

    complete_limits(&view.state, &mut spec.task_template, replaced);
    complete_constraints(view, &policy, spec, replaced);
}

/// Completes a service that a rollback creates again. It keeps the limits with which it has run.
pub fn complete_restored_spec(view: &View, spec: &mut ServiceSpec) {
    if let Some(policy) = find_restricted_policy(view, spec) {
        complete_constraints(view, &policy, spec, None);
    }
}

fn find_restricted_policy(view: &View, spec: &ServiceSpec) -> Option<Arc<StackPolicy>> {
    let policy = Admission::of_stack(view, stack_of(&spec.labels)?).policy;

    // The write of a deployer restricts its stack.
    let is_restricted = policy.restricted || !view.principal.is_cluster_admin();
    is_restricted.then_some(policy)
}

fn complete_constraints(
    view: &View,
    policy: &StackPolicy,
    spec: &mut ServiceSpec,
    replaced: Option<ReplacedService<'_>>,
) {
    if replaced.is_some_and(|replaced| replaced.stays_with_admin(view, spec)) {
        return;
    }

    let mut constrained = spec.clone();
    insert_constraints(policy, &mut constrained.task_template);
    if view.principal.is_cluster_admin()
        && needs_own_placement(view, policy, spec, &constrained, replaced)
    {
        return;
    }

    *spec = constrained;
}

fn complete_limits(state: &State, template: &mut TaskSpec, replaced: Option<ReplacedService<'_>>) {
    let Some(ReplacedService { service, is_rollback, deploys_versions, .. }) = replaced else {
        insert_built_in_limits(state, template, Some(DEFAULT_MEMORY_BYTES));
        return;
    };
    let running = &service.current.spec.task_template;

    // A rollback returns to what has run, also if a default has broken its successor.
    if is_rollback {
        return;
    }

    // A limit alone replaces no task.
    if !deploys_versions && without_placement(running) == without_placement(template) {
        return;
    }

    // A deployer may set any memory limit that the quota allows, so its absence gives no right.
    let has_memory_limit = limits_of(running).memory_bytes != 0;
    insert_built_in_limits(state, template, has_memory_limit.then_some(DEFAULT_MEMORY_BYTES));
}

fn without_placement(template: &TaskSpec) -> TaskSpec {
    TaskSpec { placement: None, force_update: 0, ..normalized(template) }
}

/// Whether the constraints of the stack would break the service of an admin.
fn needs_own_placement(
    view: &View,
    policy: &StackPolicy,
    spec: &ServiceSpec,
    constrained: &ServiceSpec,
    replaced: Option<ReplacedService<'_>>,
) -> bool {
    let state = &view.state;

    // A restart moves nothing.
    if replaced.is_some_and(|replaced| replaced.only_scales(view, spec)) {
        return true;
    }

    // The spec asks for nodes that the stack excludes, as with `node.role==manager`.
    if loses_all_nodes(state, spec, constrained, |_| true) {
        return true;
    }

    // The service has the constraints, and the file only lacks them.
    if let Some(ReplacedService { service, is_rollback: false, .. }) = replaced
        && missing_constraints(policy, &service.current.spec.task_template).is_empty()
    {
        return false;
    }

    // All workers are drained or down. This comes later, so that an outage removes no constraint.
    if loses_all_nodes(state, spec, constrained, accepts_tasks) {
        return true;
    }

    let missing = missing_constraints(policy, &spec.task_template);
    let added = Vec::from_iter(missing.into_iter().filter_map(|text| Constraint::parse(text).ok()));
    let would_move = list_used_nodes(state, spec, replaced)
        .into_iter()
        .filter_map(|id| state.node(id))
        .any(|node| !satisfies(node, &added));

    // No deployer can send a spec beyond the grants. Its binds may exist only on a manager.
    would_move || check_within_grants(state, &view.principal.name.to_string(), constrained).is_err()
}

/// Whether `spec` fits a node that `counts`, and `constrained` fits none.
fn loses_all_nodes(
    state: &State,
    spec: &ServiceSpec,
    constrained: &ServiceSpec,
    counts: fn(&Node) -> bool,
) -> bool {
    let fits_any_node = |spec: &ServiceSpec| {
        SpecConstraints::of(spec).resolve(state).is_ok_and(|constraints| {
            state.nodes().any(|node| counts(node) && satisfies(node, &constraints))
        })
    };
    fits_any_node(spec) && !fits_any_node(constrained)
}

fn accepts_tasks(node: &Node) -> bool {
    node.api.spec.availability == Availability::Active && node.api.status.state != NodeState::Down
}

fn satisfies(node: &Node, constraints: &[Constraint]) -> bool {
    constraints.iter().all(|constraint| constraint.matches(node))
}

/// Returns the nodes that have a task of the service, or its data.
fn list_used_nodes(
    state: &State,
    spec: &ServiceSpec,
    replaced: Option<ReplacedService<'_>>,
) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    if let Some(ReplacedService { service, .. }) = replaced {
        let tasks = state.tasks_of_service(service.id).filter(|task| is_on_node(task));
        nodes.extend(tasks.filter_map(|task| task.node_id));
    }

    for volume in state.volumes().iter() {
        let is_mounted = mounts_of(&spec.task_template).any(|mount| mount.source == volume.name);
        for (node, copy) in &volume.copies {
            let is_used = is_mounted || copy.slots.contains_key(&spec.name);
            if is_used && !matches!(copy.state, CopyState::Kept) {
                nodes.push(*node);
            }
        }
    }

    nodes
}

/// Names the defaults of an admin's new service, who may not expect them in a restricted stack.
#[must_use]
pub fn describe_first_defaults(
    view: &View,
    sent: &ServiceSpec,
    admitted: &ServiceSpec,
) -> Option<String> {
    if !view.principal.is_cluster_admin() || find_restricted_policy(view, admitted).is_none() {
        return None;
    }

    describe_new_defaults(sent, sent, admitted)
}

/// Names the settings that admission has added to the `sent` spec, and that the `running` one lacks.
#[must_use]
pub fn describe_new_defaults(
    running: &ServiceSpec,
    sent: &ServiceSpec,
    admitted: &ServiceSpec,
) -> Option<String> {
    let stack = stack_of(&admitted.labels)?;
    let [running, sent, admitted] = [running, sent, admitted].map(|spec| &spec.task_template);
    let mut settings = Vec::new();

    let new_limit = |read: fn(&Limits) -> i64| {
        let [running, sent, admitted] =
            [running, sent, admitted].map(|template| read(&limits_of(template)));
        let is_new = sent == 0 && admitted != 0 && admitted != running;
        is_new.then_some(admitted)
    };
    if let Some(bytes) = new_limit(|limits| limits.memory_bytes) {
        settings.push(format!("a memory limit of {} MiB", bytes >> 20));
    }
    if let Some(nano_cpus) = new_limit(|limits| limits.nano_cpus) {
        settings.push(format!("a CPU limit of {} millicores", nano_cpus / 1_000_000));
    }
    if let Some(count) = new_limit(|limits| limits.pids) {
        settings.push(format!("a limit of {count} processes"));
    }

    for Mount { target, .. } in mounts_of(admitted) {
        if let Some(bytes) = tmpfs_size(admitted, target)
            && tmpfs_size(sent, target) == Some(0)
            && bytes != 0
            && tmpfs_size(running, target) != Some(bytes)
        {
            settings.push(format!("a size of {} MiB for the tmpfs {target}", bytes >> 20));
        }
    }

    if let Some(driver) = &admitted.log_driver
        && admitted.log_driver != sent.log_driver
        && admitted.log_driver != running.log_driver
    {
        let options = driver.options.iter().map(|(key, value)| format!("{key}={value}"));
        let options = Vec::from_iter(options).join(" ");
        settings.push(format!("the log driver {} with {options}", driver.name));
    }

    for constraint in constraints_of(admitted) {
        if !constraints_of(sent).chain(constraints_of(running)).any(|known| known == constraint) {
            settings.push(format!("the constraint {constraint}"));
        }
    }

    if settings.is_empty() {
        return None;
    }

    Some(format!("the defaults of stack {stack} add to this change: {}", settings.join(", ")))
}

fn limits_of(template: &TaskSpec) -> Limits {
    template.resources.as_ref().and_then(|resources| resources.limits.clone()).unwrap_or_default()
}

pub(crate) fn mounts_of(template: &TaskSpec) -> impl Iterator<Item = &Mount> {
    template.container_spec.iter().flat_map(|container| &container.mounts)
}

fn constraints_of(template: &TaskSpec) -> impl Iterator<Item = &String> {
    template.placement.iter().flat_map(|placement| &placement.constraints)
}

/// Returns 0 for a tmpfs without a size.
fn tmpfs_size(template: &TaskSpec, target: &str) -> Option<i64> {
    let mount = mounts_of(template)
        .find(|mount| mount.kind == MountType::Tmpfs && mount.target == target)?;
    Some(mount.tmpfs_options.as_ref().map_or(0, |options| options.size_bytes))
}
