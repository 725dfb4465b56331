//! Counts what the specs of a stack use, and compares it with the quota. The extra tasks of an
//! update are free, except for those of a canary that would not fit without the autoscaler either.

use crate::{
    Denial, View,
    admission::{default_cpus, default_memory},
    grants::is_stack_name,
};
use std::{collections::BTreeMap, sync::Arc};
use swarm_planner::{
    autoscale::restored_count, canary::canary_count, failure_policy::may_roll_back,
    pending_rollbacks::pending_rollback,
};
use swarm_specs::{
    SpecConstraints,
    service_status::{job_size, replicas},
};
use swarm_state::{Key, Object, Service, State};
use swarm_types::{
    ServiceSpec, TaskSpec, TaskState,
    access::{Amounts, QuotaResource, StackPolicy},
    autoscale::AutoscalePolicy,
    canary::CanaryPolicy,
    placement::Affinity,
    schedule::SchedulePolicy,
    sidecar::{SIDECAR_LABEL, primary_name},
};

/// The limits for a client that is no admin of the cluster, where the stack has no quota. They
/// protect the memory of the managers, and the pools of ports and addresses.
const CEILINGS: [(QuotaResource, u64); 5] = [
    (QuotaResource::Replicas, COUNT_CEILING),
    (QuotaResource::Ports, 1000),
    (QuotaResource::Networks, NETWORKS_CEILING),
    (QuotaResource::SecretBytes, 64 << 20),
    (QuotaResource::ConfigBytes, 64 << 20),
];
pub(crate) const COUNT_CEILING: u64 = 1000;
pub(crate) const NETWORKS_CEILING: u64 = 100;
/// The planner resolves all rules between services after a change of one, and each name may imply
/// dozens of rules.
const AFFINITY_NAMES_CEILING: usize = 256;

/// Has an entry for every resource that specs take.
#[must_use]
pub fn stack_usage(state: &State, stack: &str, policy: Option<&StackPolicy>) -> Amounts {
    sum_amounts(state.stack_objects(stack).map(|object| stored_usage(state, policy, &object)))
}

/// Checks the new or changed objects of one batch for the policy's stack. Only a resource of which
/// one of them takes more can refuse them. For that resource, each other object counts as it is in
/// `others`.
///
/// Returns whether the batch must renew the policy, so that two such batches conflict.
pub fn check_quota(
    View { state, principal }: &View,
    others: &State,
    policy: &StackPolicy,
    written: &[&Object],
) -> Result<bool, Denial> {
    let stack = policy.name.as_str();
    let mut limits = Amounts::new();
    if !principal.is_cluster_admin() {
        check_counts(state, policy, written)?;
        check_affinity_names(state, others, stack, written)?;
        limits.extend(CEILINGS);
    }
    limits.extend(&policy.quota);

    let mut grown = BTreeMap::new();
    let mut steps = Vec::new();
    let sidecars = scaled_sidecars(state, written);
    let unscaled = written.iter().copied().filter(|object| !sidecars.contains_key(&object.key()));
    for new in unscaled.chain(sidecars.values()) {
        let old = replaced_object(state, new);
        // Old tasks earn no credit here, or each stalled update could take more than the last.
        let before = sum_amounts(old.iter().map(|old| held_usage(state, Some(policy), old)));

        let mut amounts = object_usage(state, Some(policy), new);
        if let Some(spec) = new.as_service().and_then(|new| autoscaled_rollback_target(state, new))
        {
            raise_amounts(&mut amounts, spec_usage(state, Some(policy), &spec));
        }
        if let Some(spec) = new.as_service().and_then(|new| scaled_rollback_target(state, new)) {
            raise_amounts(&mut amounts, spec_usage(state, Some(policy), spec));
        }
        amounts
            .retain(|resource, amount| limits.contains_key(resource) && *amount > before[resource]);

        if let Some(old) = old.as_ref().and_then(Object::as_service)
            && let Some(new) = new.as_service()
        {
            let growth = growth_beside_old_tasks(state, policy, old, new)
                .filter(|(resource, amount)| *amount > before[resource]);
            raise_amounts(&mut amounts, growth.collect());
        }

        let step = amounts.iter().map(|(resource, amount)| (*resource, amount - before[resource]));
        steps.push(step.collect());
        grown.insert(new.key(), amounts);
    }

    let mut steps = sum_amounts(steps.into_iter());
    steps.retain(|_, step| *step > 0);
    if steps.is_empty() {
        return Ok(false);
    }

    let mut usage: BTreeMap<_, _> = others
        .stack_objects(stack)
        .map(|other| (other.key(), stored_usage(others, Some(policy), &other)))
        .collect();
    grown.into_iter().for_each(|(key, amounts)| usage.entry(key).or_default().extend(amounts));

    let mut excesses = Vec::new();
    let mut flags = String::new();
    for (resource, total) in sum_amounts(usage.into_values()) {
        if !steps.contains_key(&resource) || total <= limits[&resource] {
            continue;
        }

        let total = total.saturating_sub(free_canary_usage(others, policy, written, resource));
        if total > limits[&resource] {
            let limit = format_amount(resource, limits[&resource]);
            let total = format_amount(resource, total);
            excesses.push(format!("{resource} {limit}, and this change needs {total}"));
            flags.push_str(&format!(" --{resource} {total}"));
        }
    }
    if !excesses.is_empty() {
        return Err(refuse(stack, &excesses.join("; it allows "), &flags));
    }

    // A ceiling need not be exact, so steps of up to one percent do not wait for each other.
    Ok(steps.iter().any(|(resource, step)| {
        policy.quota.contains_key(resource) || *step > limits[resource] / 100
    }))
}

/// Returns how much the canaries of the stack may take beyond the quota: as much as the autoscaler
/// holds above the minimums. A stack under load could otherwise not deploy its fix.
///
/// For example, the quota is 5 replicas, and `web` has grown from 2 to 5. Up to 3 canaries are free.
fn free_canary_usage(
    state: &State,
    policy: &StackPolicy,
    written: &[&Object],
    resource: QuotaResource,
) -> u64 {
    let objects = state.stack_objects(&policy.name).chain(written.iter().copied().cloned());
    let services = objects.filter_map(|object| object.as_service().cloned());
    let services = BTreeMap::from_iter(services.map(|service| (service.id, service)));

    let mut of_canaries = 0_u64;
    let mut of_autoscaler = 0_u64;
    for service in services.values() {
        let spec = &service.current.spec;
        let of_task = match resource {
            QuotaResource::Replicas => 1,
            QuotaResource::Cpu | QuotaResource::Memory => {
                task_usage(Some(policy), &spec.task_template, resource)
            }
            _ => return 0,
        };

        // A sidecar has a task for each one of its primary.
        let primary = state.primary_of(spec).and_then(|primary| services.get(&primary.id));
        let owner = primary.unwrap_or(service);
        let added = AutoscalePolicy::of(&owner.current.spec)
            .map_or(0, |scaling| replicas(owner).saturating_sub(scaling.min));
        of_autoscaler = of_autoscaler.saturating_add(of_task.saturating_mul(added));

        // After a promotion a larger target of a rollback counts in place of the canaries.
        let total = |spec: &ServiceSpec| spec_usage(state, Some(policy), spec)[&resource];
        let may_grow_back = pending_rollback(state, owner)
            .is_some_and(|old| total(old) > total(&owner.current.spec));
        if owner.canary.is_some() || !may_grow_back {
            of_canaries =
                of_canaries.saturating_add(of_task.saturating_mul(held_canaries(state, owner)));
        }
    }

    of_canaries.min(of_autoscaler)
}

/// Returns the sidecars of the written primaries, as plain services with the count that the batch
/// gives them.
fn scaled_sidecars(state: &State, written: &[&Object]) -> BTreeMap<Key, Object> {
    let services = || written.iter().filter_map(|object| object.as_service());
    let new = Vec::from_iter(
        services()
            .filter_map(|service| Some((primary_name(&service.current.spec.labels)?, service))),
    );

    let mut scaled = BTreeMap::new();
    for primary in services() {
        let new = new
            .iter()
            .filter(|(name, _)| *name == primary.current.spec.name)
            .map(|(_, sidecar)| *sidecar);
        for mut sidecar in state.sidecars_of(&primary.current.spec).chain(new).cloned() {
            let spec = Arc::make_mut(&mut Arc::make_mut(&mut sidecar).current.spec);
            spec.labels.remove(SIDECAR_LABEL);
            spec.mode.replicated.get_or_insert_default().replicas =
                Some(service_usage(state, None, primary)[&QuotaResource::Replicas]);
            scaled.insert(Key::Service(sidecar.id), Object::Service(sidecar));
        }
    }

    scaled
}

fn replaced_object(state: &State, new: &Object) -> Option<Object> {
    state.get(new.key()).filter(|old| old.stack() == new.stack())
}

/// One update may trade large tasks for more small ones. While the large ones still run, they count
/// for each further change.
fn growth_beside_old_tasks(
    state: &State,
    policy: &StackPolicy,
    old: &Service,
    new: &Service,
) -> impl Iterator<Item = (QuotaResource, u64)> {
    let declared = service_usage(state, Some(policy), old);
    let running = running_usage(state, policy, old);

    running_usage(state, policy, new).into_iter().filter(move |(resource, amount)| {
        declared[resource] < running[resource] && running[resource] < *amount
    })
}

/// Bounds what no resource counts: the number of objects, and the completed tasks that a job keeps.
fn check_counts(state: &State, policy: &StackPolicy, written: &[&Object]) -> Result<(), Denial> {
    let limit = policy
        .quota
        .get(&QuotaResource::Replicas)
        .map_or(COUNT_CEILING, |replicas| COUNT_CEILING.max(*replicas));

    let completions = |object: &Object| {
        Some(job_size(object.as_service()?.current.spec.mode.replicated_job.as_ref()?).1)
    };

    let created = written
        .iter()
        .filter(|new| new.stack().is_some() && replaced_object(state, new).is_none())
        .count();
    let objects = if created > 0 {
        Some((state.stack_objects(&policy.name).count() + created) as u64)
    } else {
        None
    };

    let raised = |new: &&Object| {
        completions(new).filter(|total| {
            Some(*total) > replaced_object(state, new).as_ref().and_then(completions)
        })
    };
    let more_completions = written.iter().filter_map(raised).max();

    for (count, noun) in [
        (objects, "services, networks, secrets and configs"),
        (more_completions, "completions of a job"),
    ] {
        if let Some(count) = count.filter(|count| *count > limit) {
            return Err(refuse(
                &policy.name,
                &format!("{limit} {noun}"),
                &format!(" --replicas {count}"),
            ));
        }
    }

    Ok(())
}

fn check_affinity_names(
    state: &State,
    others: &State,
    stack: &str,
    written: &[&Object],
) -> Result<(), Denial> {
    let count = |object: &Object| {
        let service = object.as_service()?;
        let specs = service
            .active_specs()
            .map(|stored| &*stored.spec)
            .chain(pending_rollback(state, service));
        specs
            .map(|spec| Affinity::of(&spec.labels))
            .map(|names| names.with.len() + names.never_with.len())
            .max()
            .filter(|names| *names > 0)
    };

    if written.iter().all(|new| count(new) <= replaced_object(state, new).as_ref().and_then(count))
    {
        return Ok(());
    }

    let mut counts: BTreeMap<_, _> =
        others.stack_objects(stack).map(|other| (other.key(), count(&other))).collect();
    counts.extend(written.iter().map(|new| (new.key(), count(new))));
    if counts.into_values().flatten().sum::<usize>() <= AFFINITY_NAMES_CEILING {
        return Ok(());
    }

    Err(Denial(format!(
        "the swarm.placement labels of stack {stack} may have {AFFINITY_NAMES_CEILING} names in \
         all; only an admin of the cluster may add more"
    )))
}

fn refuse(stack: &str, allowed: &str, flags: &str) -> Denial {
    Denial(match is_stack_name(stack) {
        true => format!(
            "the quota of stack {stack} allows {allowed}; an admin raises it with \
             `swarm stack quota {stack}{flags}`"
        ),
        false => format!(
            "the built-in quota allows {allowed}; only an admin of the cluster may exceed it"
        ),
    })
}

fn stored_usage(state: &State, policy: Option<&StackPolicy>, stored: &Object) -> Amounts {
    let mut usage = held_usage(state, policy, stored);
    if let Some(service) = stored.as_service()
        && let Some(policy) = policy
    {
        raise_amounts(&mut usage, running_usage(state, policy, service));
    }
    usage
}

/// Has an entry for every resource that specs take.
fn sum_amounts(parts: impl Iterator<Item = Amounts>) -> Amounts {
    let mut totals: Amounts =
        QuotaResource::OF_SPECS.iter().map(|resource| (*resource, 0)).collect();
    for (resource, amount) in parts.flatten() {
        totals.entry(resource).and_modify(|total| *total = total.saturating_add(amount));
    }
    totals
}

fn raise_amounts(amounts: &mut Amounts, minimums: Amounts) {
    for (resource, minimum) in minimums {
        amounts
            .entry(resource)
            .and_modify(|amount| *amount = minimum.max(*amount))
            .or_insert(minimum);
    }
}

/// Includes the tasks of a canary, of overlapping runs and of an automatic rollback.
pub(crate) fn held_replicas(state: &State, service: &Arc<Service>) -> u64 {
    held_usage(state, None, &Object::Service(Arc::clone(service)))[&QuotaResource::Replicas]
}

fn held_usage(state: &State, policy: Option<&StackPolicy>, stored: &Object) -> Amounts {
    let mut usage = object_usage(state, policy, stored);
    if let Some(service) = stored.as_service()
        && let Some(spec) = pending_rollback(state, service)
    {
        let autoscaled = autoscaled_rollback_target(state, service);
        let target = autoscaled.as_ref().unwrap_or(spec);
        raise_amounts(&mut usage, spec_usage(state, policy, target));
    }
    usage
}

/// Counts a replica with the higher limit of its old task, because a deployer can stall an update
/// for ever. Omits resources without a quota.
fn running_usage(state: &State, policy: &StackPolicy, service: &Service) -> Amounts {
    let spec = &service.current.spec;
    let total = |resource| {
        let replicas = count_tasks(state, spec).saturating_add(extra_run_tasks(state, service));
        let current = task_usage(Some(policy), &spec.task_template, resource);

        let live = state
            .tasks_of_service(service.id)
            .filter(|task| task.desired_state.is_desired() && !task.status.state.is_terminal());
        let old = live
            .filter(|task| task.spec != service.current.template)
            .filter_map(|task| state.spec(task.spec));
        let mut excesses: Vec<_> = old
            .map(|old| task_usage(Some(policy), &old.template, resource).saturating_sub(current))
            .collect();
        excesses.sort_unstable();

        let largest =
            excesses.into_iter().rev().take(usize::try_from(replicas).unwrap_or(usize::MAX));
        let tasks = replicas.saturating_add(held_canaries(state, service));
        (resource, largest.fold(current.saturating_mul(tasks), u64::saturating_add))
    };

    [QuotaResource::Cpu, QuotaResource::Memory]
        .into_iter()
        .filter(|resource| policy.quota.contains_key(resource))
        .map(total)
        .collect()
}

/// The rollback of an autoscaled service keeps the count, so each new replica also takes the
/// resources of the previous spec.
fn autoscaled_rollback_target(state: &State, service: &Service) -> Option<ServiceSpec> {
    let previous = &service.previous.as_ref()?.spec;
    let count = restored_count(previous, service)?;

    let starts_update = state.service(service.id)?.current.template != service.current.template
        && may_roll_back(service);
    if !starts_update && pending_rollback(state, service).is_none() {
        return None;
    }

    let mut spec = ServiceSpec::clone(previous);
    spec.mode.replicated.as_mut()?.replicas = Some(count);
    Some(spec)
}

/// Returns the previous spec if this write scales it together with an unfinished update.
fn scaled_rollback_target<'a>(state: &State, written: &'a Service) -> Option<&'a ServiceSpec> {
    let earlier = state.service(written.id)?.previous.as_ref()?;
    let previous = written.previous.as_ref()?;

    let is_scaled = written.canary.is_none()
        && previous.template != written.current.template
        && previous.template == earlier.template
        && previous.spec.mode != earlier.spec.mode
        && previous.spec.mode == written.current.spec.mode;
    if is_scaled { Some(&previous.spec) } else { None }
}

fn object_usage(state: &State, policy: Option<&StackPolicy>, object: &Object) -> Amounts {
    match object {
        Object::Service(service) => service_usage(state, policy, service),
        Object::Network(network) if !network.is_removed() => [(QuotaResource::Networks, 1)].into(),
        Object::Secret(secret) => {
            [(QuotaResource::SecretBytes, secret.spec.data.bytes().len() as u64)].into()
        }
        Object::Config(config) => {
            [(QuotaResource::ConfigBytes, config.spec.data.bytes().len() as u64)].into()
        }
        _ => Amounts::new(),
    }
}

/// During a canary the replicas count with the larger of both specs, so neither a promotion nor a
/// rollback needs more.
fn service_usage(state: &State, policy: Option<&StackPolicy>, service: &Service) -> Amounts {
    let mut usage = Amounts::new();
    for stored in service.active_specs() {
        raise_amounts(&mut usage, spec_usage(state, policy, &stored.spec));
    }

    sum_amounts([usage, extra_usage(state, policy, service)].into_iter())
}

/// Returns the tasks of a job on a schedule beyond those of one run. An update stops no run, so the
/// tasks that remain from it count.
fn extra_run_tasks(state: &State, service: &Service) -> u64 {
    if service.schedule.is_none() {
        return 0;
    }

    let spec = &service.current.spec;
    let of_run = count_tasks(state, spec);
    let open = state
        .task_counts(service.id)
        .filter(|(class, _)| class.desired.is_desired() && class.observed != TaskState::Complete);
    let open_tasks: u64 = open.map(|(_, count)| count).sum();
    let of_all_runs = of_run.saturating_mul(SchedulePolicy::of(spec).runs_max());

    of_all_runs.max(open_tasks) - of_run
}

/// After a promotion only the remaining tasks count. The update status must not decide: each write
/// resets it, and the planner sets it again without a check, so the next write could trade an
/// unchecked canary for a replica.
fn held_canaries(state: &State, service: &Service) -> u64 {
    if service.canary.is_some() {
        return canary_count(service);
    }

    let count_max =
        usize::try_from(CanaryPolicy::of(&service.current.spec).count).unwrap_or(usize::MAX);
    let tasks = state.tasks_of_service(service.id).filter(|task| {
        task.is_canary() && !task.has_given_up_slot() && task.desired_state < TaskState::Remove
    });
    tasks.filter(|task| task.spec == service.current.template).take(count_max).count() as u64
}

fn extra_usage(state: &State, policy: Option<&StackPolicy>, service: &Service) -> Amounts {
    let tasks = held_canaries(state, service).saturating_add(extra_run_tasks(state, service));
    let total = |resource| {
        (
            resource,
            task_usage(policy, &service.current.spec.task_template, resource).saturating_mul(tasks),
        )
    };

    Amounts::from([
        (QuotaResource::Replicas, tasks),
        total(QuotaResource::Cpu),
        total(QuotaResource::Memory),
    ])
}

/// Returns the CPU or the memory of one task. A template that is older than the quota may lack a
/// limit, and counts with the default.
fn task_usage(policy: Option<&StackPolicy>, template: &TaskSpec, resource: QuotaResource) -> u64 {
    let resources = template.resources.clone().unwrap_or_default();
    let limits = resources.limits.unwrap_or_default();
    let reserved = resources.reservations.unwrap_or_default();

    let (limit, reservation, default) = if resource == QuotaResource::Cpu {
        (limits.nano_cpus, reserved.nano_cpus, policy.and_then(default_cpus))
    } else {
        (limits.memory_bytes, reserved.memory_bytes, policy.and_then(default_memory))
    };

    let limit = if limit == 0 { default.unwrap_or_default() } else { limit.unsigned_abs() };
    limit.max(reservation.unsigned_abs())
}

fn spec_usage(state: &State, policy: Option<&StackPolicy>, spec: &ServiceSpec) -> Amounts {
    let tasks = count_tasks(state, spec);
    let total = |resource| {
        (resource, task_usage(policy, &spec.task_template, resource).saturating_mul(tasks))
    };

    Amounts::from([
        (QuotaResource::Replicas, tasks),
        total(QuotaResource::Cpu),
        total(QuotaResource::Memory),
        (QuotaResource::Ports, spec.claimed_ports().count() as u64),
    ])
}

/// Returns the number of tasks that run at once. A global service counts every node that satisfies
/// its constraints.
fn count_tasks(state: &State, spec: &ServiceSpec) -> u64 {
    if let Some(primary) = state.primary_of(spec) {
        return held_replicas(state, primary);
    }

    if let Some(replicated) = &spec.mode.replicated {
        replicated.replicas.unwrap_or(1)
    } else if let Some((concurrent, total)) = spec.mode.replicated_job.as_ref().map(job_size) {
        if concurrent == 0 { total } else { concurrent.min(total) }
    } else {
        let constraints = SpecConstraints::of(spec).resolve(state).ok();
        state
            .nodes()
            .filter(|node| constraints.iter().flatten().all(|constraint| constraint.matches(node)))
            .count() as u64
    }
}

/// Writes an amount exactly, as `swarm stack quota` reads it.
pub(crate) fn format_amount(resource: QuotaResource, amount: u64) -> String {
    match resource {
        QuotaResource::Replicas | QuotaResource::Ports | QuotaResource::Networks => {
            amount.to_string()
        }
        QuotaResource::Cpu => format!("{}.{:09}", amount / 1_000_000_000, amount % 1_000_000_000)
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned(),
        QuotaResource::Memory
        | QuotaResource::SecretBytes
        | QuotaResource::ConfigBytes
        | QuotaResource::BackupBytes => {
            let unit = [(30, "GiB"), (20, "MiB"), (10, "KiB")]
                .into_iter()
                .find(|(bits, _)| amount > 0 && amount.trailing_zeros() >= *bits);
            match unit {
                Some((bits, unit)) => format!("{}{unit}", amount >> bits),
                None => amount.to_string(),
            }
        }
    }
}
