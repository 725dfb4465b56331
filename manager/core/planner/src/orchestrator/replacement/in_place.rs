//! Decides what a node may do about the exit of a container. The agent's `worker/restart.rs` acts
//! on the permit.
//!
//! For example, the only replica of `db` writes an NFS volume, and crashes while its node is cut
//! off. The leader may have started a replacement, so the permit makes the node wait for a manager.
//! No replacement elsewhere can write a local volume, so with that the node restarts the container.

use swarm_data::volumes::mounts::{group_claims, is_sticky, slot_claims};
use swarm_specs::{Constraint, SpecConstraints, predicates::is_desired, service_status::replicas};
use swarm_state::{Service, State, Task};
use swarm_types::{
    ServiceSpec, Timestamp,
    claims::{CopyCondition, DataClaim, Storage},
    restart::{RestartMode, RestartPermit},
};

/// Reads the service as it is now, so that a new label replaces no task. Returns `None` if an exit
/// must end the task.
#[must_use]
pub fn restart_permit(state: &State, task: &Task) -> Option<RestartPermit> {
    // The agent does not know of a stop that the dispatcher still withholds.
    if !task.desired_state.is_desired() || task.status.state.is_terminal() {
        return None;
    }
    // Only the leader knows whether a job is cancelled or has run elsewhere.
    if task.job_iteration.is_some() {
        return None;
    }

    let service = state.service(task.service_id?)?;
    let primary = state.primary_of(&service.current.spec).unwrap_or(service);
    let own_mode = RestartMode::from_label(&service.current.spec.labels);
    let primary_mode = RestartMode::from_label(&primary.current.spec.labels);

    let primary_task = task.primary().and_then(|id| state.task(id)).map_or(task, |primary| primary);
    let needs_manager = is_single_network_writer(state, primary, primary_task)
        && may_fail_over(state, primary, primary_task);

    Some(RestartPermit {
        mode: own_mode.or(primary_mode).unwrap_or_default(),
        needs_manager,
        inherited_attempts: task.restarts.to_vec(),
        confirmed_exit: confirmed_exit(task),
        recorded: task.status.restarts.clone(),
    })
}

/// Returns the value of [`RestartPermit::confirmed_exit`]. An absent task gets none, because its
/// successor may still get a node.
#[must_use]
pub fn confirmed_exit(task: &Task) -> Option<Timestamp> {
    if task.status.has_exited() && is_desired(task) { Some(task.status.timestamp) } else { None }
}

/// Whether the tasks of the service, of its primary or of its sidecars may get other permits.
#[must_use]
pub fn changes_restart_permits(old: &Service, new: &Service) -> bool {
    old.current.template != new.current.template
        || old.current.spec.labels != new.current.spec.labels
        || (replicas(old) == 1) != (replicas(new) == 1)
}

/// Whether the task alone may write files that a replacement on another node would reach.
fn is_single_network_writer(state: &State, primary: &Service, task: &Task) -> bool {
    // During an update the task may have a mount that its service has dropped.
    let labels = &primary.current.spec.labels;
    let own_template = state.spec(task.spec).into_iter();
    let own_claims = own_template.flat_map(|spec| DataClaim::of_template(&spec.template, labels));
    let declared = group_claims(state, primary)
        .chain(own_claims)
        .filter(|claim| matches!(claim.storage, Storage::Network | Storage::Plugin));

    // Only the node sees that the bind `/mnt/nas` is on NFS.
    let hidden = slot_claims(state, task.spec, task.slot).filter(|(name, claim)| {
        let condition = copy_condition(state, task, name);
        matches!(condition, CopyCondition::Exempt | CopyCondition::Unchecked) || names_device(claim)
    });

    declared
        .chain(hidden.map(|(_, claim)| claim))
        .any(|claim| claim.has_single_writer(replicas(primary)))
}

/// Not even the node knows whether the device of a volume is a shared disk.
fn names_device(claim: &DataClaim<'_>) -> bool {
    let options = claim.mount.volume_options.as_ref();
    let driver = options.and_then(|options| options.driver_config.as_ref());
    driver.is_some_and(|driver| driver.options.contains_key("device"))
}

fn copy_condition(state: &State, task: &Task, name: &str) -> CopyCondition {
    let copy = task.node_id.and_then(|node| state.volumes().named(name)?.copies.get(&node));
    copy.map_or(CopyCondition::Unchecked, |copy| copy.condition)
}

/// Whether another node can get the slot while its node is down.
fn may_fail_over(state: &State, primary: &Service, task: &Task) -> bool {
    let spec = &primary.current.spec;
    let has_home = slot_claims(state, task.spec, task.slot)
        .any(|(name, _)| copy_condition(state, task, &name) != CopyCondition::Exempt);
    let waits_for_data = has_home && is_sticky(state, spec);

    !(spec.mode.is_global() || waits_for_data || is_constrained_to_one_node(state, spec))
}

fn is_constrained_to_one_node(state: &State, spec: &ServiceSpec) -> bool {
    let constraints = SpecConstraints::of(spec).resolve(state).unwrap_or_default();
    constraints.iter().any(Constraint::names_one_node)
}
