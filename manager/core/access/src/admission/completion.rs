//! Adds the limits and the constraints of a stack to a template. A second completion changes
//! nothing, so it restarts no task. `stack_defaults.rs` decides which of them a spec gets.

use super::logging::complete_log_driver;
use std::collections::BTreeSet;
use swarm_state::State;
use swarm_types::{
    MountType, TaskSpec,
    access::{DefaultLimits, GrantKind, QuotaResource, StackPolicy},
};

pub(super) const NO_MANAGERS: &str = "node.role!=manager";
const DEFAULT_NANO_CPUS: u64 = 1_000_000_000;
pub(crate) const DEFAULT_MEMORY_BYTES: u64 = 512 << 20;
/// Threads count too, and a database or a JVM has hundreds.
const DEFAULT_PIDS: u64 = 4096;

/// Returns the default that applies to every writer: an admin has set it, or a quota needs it.
pub(crate) fn default_cpus(policy: &StackPolicy) -> Option<u64> {
    let has_quota = policy.quota.contains_key(&QuotaResource::Cpu);
    policy.default_limits.nano_cpus.or(has_quota.then_some(DEFAULT_NANO_CPUS))
}

/// See [`default_cpus`].
pub(crate) fn default_memory(policy: &StackPolicy) -> Option<u64> {
    let has_quota = policy.quota.contains_key(&QuotaResource::Memory);
    policy.default_limits.memory_bytes.or(has_quota.then_some(DEFAULT_MEMORY_BYTES))
}

/// Adds only the limits that the stack's quota needs, and the defaults that an admin has set.
pub fn complete_admin_limits(policy: &StackPolicy, template: &mut TaskSpec) {
    let defaults = DefaultLimits {
        nano_cpus: default_cpus(policy),
        memory_bytes: default_memory(policy),
        ..policy.default_limits
    };
    if defaults != DefaultLimits::default() {
        insert_limits(template, defaults);
    }
}

/// Adds all that a new service gets.
pub(super) fn complete(state: &State, policy: &StackPolicy, template: &mut TaskSpec) {
    complete_admin_limits(policy, template);
    insert_built_in_limits(state, template, Some(DEFAULT_MEMORY_BYTES));
    insert_constraints(policy, template);
}

/// Bounds the processes, each tmpfs and the logs, and the memory if `memory_bytes` is set.
pub(crate) fn insert_built_in_limits(
    state: &State,
    template: &mut TaskSpec,
    memory_bytes: Option<u64>,
) {
    let built_in = DefaultLimits { nano_cpus: None, memory_bytes, pids: Some(DEFAULT_PIDS) };
    let tmpfs_bytes = match insert_limits(template, built_in) {
        0 => DEFAULT_MEMORY_BYTES.cast_signed(),
        memory_limit => memory_limit,
    };

    let mounts = template.container_spec.iter_mut().flat_map(|container| &mut container.mounts);
    for mount in mounts.filter(|mount| mount.kind == MountType::Tmpfs) {
        let options = mount.tmpfs_options.get_or_insert_default();
        if options.size_bytes == 0 {
            options.size_bytes = tmpfs_bytes;
        }
    }

    complete_log_driver(state, &mut template.log_driver);
}

pub(crate) fn insert_constraints(policy: &StackPolicy, template: &mut TaskSpec) {
    let constraints = &mut template.placement.get_or_insert_default().constraints;
    for required in required_constraints(policy) {
        if !constraints.iter().any(|constraint| constraint == required) {
            constraints.push(required.to_owned());
        }
    }
}

pub(super) fn required_constraints(policy: &StackPolicy) -> impl Iterator<Item = &str> {
    let no_managers = (!policy.grants.has(GrantKind::Managers, "")).then_some(NO_MANAGERS);
    policy.constraints.iter().map(String::as_str).chain(no_managers)
}

/// Accepts the usual other spellings of an admin.
pub(crate) fn missing_constraints<'a>(
    policy: &'a StackPolicy,
    template: &TaskSpec,
) -> Vec<&'a str> {
    let normalize = |text: &str| match text.replace(" == ", "==").replace(" != ", "!=") {
        text if text == "node.role==worker" => NO_MANAGERS.to_owned(),
        text => text,
    };
    let own = BTreeSet::from_iter(
        template
            .placement
            .iter()
            .flat_map(|placement| &placement.constraints)
            .map(|text| normalize(text)),
    );

    required_constraints(policy).filter(|required| !own.contains(&normalize(required))).collect()
}

/// A default is never below the reservation. Returns the memory limit.
fn insert_limits(template: &mut TaskSpec, defaults: DefaultLimits) -> i64 {
    let resources = template.resources.get_or_insert_default();
    let reserved = resources.reservations.clone().unwrap_or_default();
    let limits = resources.limits.get_or_insert_default();

    for (limit, default, reservation) in [
        (&mut limits.nano_cpus, defaults.nano_cpus, reserved.nano_cpus),
        (&mut limits.memory_bytes, defaults.memory_bytes, reserved.memory_bytes),
        (&mut limits.pids, defaults.pids, 0),
    ] {
        if *limit == 0
            && let Some(default) = default
        {
            *limit = i64::try_from(default).unwrap_or(i64::MAX).max(reservation);
        }
    }

    limits.memory_bytes
}
