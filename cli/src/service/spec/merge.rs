//! Applies the flags of `service update` to an existing spec. Fields without a flag stay unchanged.
//!
//! Removals apply before additions, so one command can replace an entry. The docker CLI loses the
//! new entry for some flags.

use super::build::{ports, reject_update_config_for_jobs};
use super::fields::{default_restart_policy, set_if_some};
use super::merge_container;
use super::merge_lists::{merge_pairs, remove_items, without_duplicates};
use super::routes::merge_routes;
use crate::error::CliResult;
use crate::service::environment::{self, Lookup};
use crate::service::extensions::label::merge_label;
use crate::service::flags::parse::pairs;
use crate::service::flags::{ContainerFlags, generic_resource};
use crate::service::flags::{PolicyValues, ResourceFlags, RestartFlags, ServiceFlags, UpdateFlags};
use swarm_types::{
    ContainerSpec, Driver, EndpointSpec, Labels, Limits, PIN_LABEL, Placement, PortConfig,
    RELOAD_LABEL, ResourceRequirements, Resources, ServiceSpec, TaskSpec,
};

pub(crate) fn merge(flags: &UpdateFlags, spec: &mut ServiceSpec, lookup: Lookup<'_>) -> CliResult {
    merge_pairs(&mut spec.labels, &flags.label_rm, &flags.label_add);
    flags.update_policy.merge_canary_labels(&mut spec.labels)?;
    merge_routes(&mut spec.labels, &flags.route_rm, &flags.route_add)?;
    version_labels(&flags.service, &mut spec.labels);

    let container = spec.task_template.container_spec.get_or_insert_with(ContainerSpec::default);
    merge_container::merge(flags, container, lookup)?;
    resources(&flags.resources, &mut spec.task_template);
    generic_resources(flags, &mut spec.task_template)?;
    restart_policy(&flags.restart, &mut spec.task_template);
    placement(flags, &mut spec.task_template);

    let updates = PolicyValues::from(&flags.update_policy);
    let rollbacks = PolicyValues::from(&flags.rollback_policy);
    reject_update_config_for_jobs(&spec.mode, updates.is_set() || rollbacks.is_set())?;
    updates.merge(&mut spec.update_config);
    rollbacks.merge(&mut spec.rollback_config);

    replicas(&flags.service, spec)?;
    endpoint(flags, spec);
    log_driver(&flags.container, &mut spec.task_template, lookup);
    if flags.force == Some(true) {
        spec.task_template.force_update += 1;
    }

    flags.extensions.merge(spec)
}

pub(super) fn resources(flags: &ResourceFlags, task: &mut TaskSpec) {
    let limits =
        flags.limit_cpu.is_some() || flags.limit_memory.is_some() || flags.limit_pids.is_some();
    let reservations = flags.reserve_cpu.is_some() || flags.reserve_memory.is_some();
    let swap = flags.memory_swap.is_some() || flags.memory_swappiness.is_some();
    if !limits && !reservations && !swap {
        return;
    }

    let resources = task.resources.get_or_insert_with(ResourceRequirements::default);
    let limits = resources.limits.get_or_insert_with(Limits::default);
    set_if_some(&mut limits.nano_cpus, flags.limit_cpu);
    set_if_some(&mut limits.memory_bytes, flags.limit_memory);
    set_if_some(&mut limits.pids, flags.limit_pids);

    let reservations = resources.reservations.get_or_insert_with(Resources::default);
    set_if_some(&mut reservations.nano_cpus, flags.reserve_cpu);
    set_if_some(&mut reservations.memory_bytes, flags.reserve_memory);

    resources.swap_bytes = flags.memory_swap.or(resources.swap_bytes);
    resources.memory_swappiness = flags.memory_swappiness.or(resources.memory_swappiness);
}

fn generic_resources(flags: &UpdateFlags, task: &mut TaskSpec) -> CliResult {
    if flags.generic_resource_add.is_empty() && flags.generic_resource_rm.is_empty() {
        return Ok(());
    }

    let resources = task.resources.get_or_insert_with(ResourceRequirements::default);
    let reserved =
        &mut resources.reservations.get_or_insert_with(Resources::default).generic_resources;
    generic_resource::merge(reserved, &flags.generic_resource_add, &flags.generic_resource_rm)
}

pub(super) fn restart_policy(flags: &RestartFlags, task: &mut TaskSpec) {
    let RestartFlags { restart_condition, restart_delay, restart_max_attempts, restart_window } =
        flags;
    if restart_condition.is_none()
        && restart_delay.is_none()
        && restart_max_attempts.is_none()
        && restart_window.is_none()
    {
        return;
    }

    let policy = task.restart_policy.get_or_insert_with(default_restart_policy);
    set_if_some(&mut policy.condition, *restart_condition);
    policy.delay = restart_delay.or(policy.delay);
    policy.max_attempts = restart_max_attempts.or(policy.max_attempts);
    policy.window = restart_window.or(policy.window);
}

fn placement(flags: &UpdateFlags, task: &mut TaskSpec) {
    if !flags.constraint_add.is_empty() || !flags.constraint_rm.is_empty() {
        let placement = task.placement.get_or_insert_with(Placement::default);
        remove_items(&mut placement.constraints, &flags.constraint_rm);
        placement.constraints.extend_from_slice(&flags.constraint_add);
        // Sorted, so that the same constraints in another order change nothing.
        placement.constraints.sort_unstable();
    }

    if !flags.placement_pref_add.is_empty() || !flags.placement_pref_rm.is_empty() {
        let placement = task.placement.get_or_insert_with(Placement::default);
        placement.preferences.retain(|preference| !flags.placement_pref_rm.contains(preference));
        placement.preferences.extend_from_slice(&flags.placement_pref_add);
    }

    if let Some(max_replicas) = flags.service.replicas_max_per_node {
        task.placement.get_or_insert_with(Placement::default).max_replicas = max_replicas;
    }
}

fn replicas(flags: &ServiceFlags, spec: &mut ServiceSpec) -> CliResult {
    if let Some(max_concurrent) = flags.max_concurrent {
        match &mut spec.mode.replicated_job {
            Some(job) => job.max_concurrent = Some(max_concurrent),
            None => return Err("max-concurrent can only be used with replicated-job mode".into()),
        }
    }

    if flags.replicas.is_none() {
        return Ok(());
    }
    match &mut spec.mode.replicated {
        Some(replicated) => replicated.replicas = flags.replicas,
        None => return Err("replicas can only be used with replicated mode".into()),
    }
    Ok(())
}

fn endpoint(flags: &UpdateFlags, spec: &mut ServiceSpec) {
    if let Some(mode) = flags.service.endpoint_mode {
        spec.endpoint_spec.get_or_insert_with(EndpointSpec::default).mode = Some(mode);
    }

    if flags.publish_add.is_empty() && flags.publish_rm.is_empty() {
        return;
    }

    let added = ports(&flags.publish_add);
    let endpoint = spec.endpoint_spec.get_or_insert_with(EndpointSpec::default);
    let mut kept = without_duplicates(std::mem::take(&mut endpoint.ports));
    kept.retain(|port| !is_removed(flags, port));

    let added: Vec<PortConfig> = added.into_iter().filter(|port| !kept.contains(port)).collect();
    kept.extend(added);
    kept.sort_by_key(port_text);
    endpoint.ports = kept;
}

/// Whether `--publish-rm` matches `port`. A flag without a mode matches both modes.
fn is_removed(flags: &UpdateFlags, port: &PortConfig) -> bool {
    flags.publish_rm.iter().any(|given| {
        given.ports.iter().any(|removed| {
            removed.target_port == port.target_port
                && removed.protocol == port.protocol
                && (!given.explicit_mode || removed.publish_mode == port.publish_mode)
        })
    })
}

fn port_text(port: &PortConfig) -> String {
    format!("{}:{}/{}/{}", port.published_port, port.target_port, port.protocol, port.publish_mode)
}

/// Options are replaced as a whole, and only together with the driver.
pub(super) fn log_driver(flags: &ContainerFlags, task: &mut TaskSpec, lookup: Lookup<'_>) {
    let Some(name) = flags.log_driver.as_deref().filter(|name| !name.is_empty()) else {
        return;
    };

    let options: Vec<String> =
        flags.log_opt.iter().map(|option| environment::inherit_value(option, lookup)).collect();
    task.log_driver = Some(Driver { name: name.to_owned(), options: pairs(&options) });
}

pub(super) fn version_labels(flags: &ServiceFlags, labels: &mut Labels) {
    merge_label(labels, RELOAD_LABEL, flags.reload_signal.as_deref());
    merge_label(labels, PIN_LABEL, flags.pin.as_deref());
}
