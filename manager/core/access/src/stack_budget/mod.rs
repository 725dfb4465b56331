//! Bounds what the objects of a stack expand to. `docs/reference/admission.md` lists the budgets.
//!
//! Invariant: only a write that takes more of a budget can be refused for it, so a stack above its
//! budget keeps running and can shrink.

mod cost;
mod footprint;

pub use footprint::footprint;

use crate::{
    Denial, View,
    grants::{Field, is_stack_name},
    quota::{COUNT_CEILING, NETWORKS_CEILING, held_replicas},
};
use cost::{Cost, CostModel, Measure};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_planner::allocator::FreeAddresses;
use swarm_specs::predicates::{is_desired, needs_ingress};
use swarm_state::{Key, Object, State, Task};
use swarm_types::{
    NetworkId, PayloadId,
    access::{Grant, GrantKind, Grants, QuotaResource, StackPolicy, stack_of},
};

/// For each 1000 replicas of the quota. It is the size of one frame of an assignment.
const RECORD_BYTES_MAX: u64 = swarm_protocol::FRAME_BYTES_MAX as u64;
/// Applies without a quota for memory.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// Lets a few tasks with templates in their configs run under any quota.
const FILE_BYTES_MIN: u64 = 32 << 20;
/// A VIP, a task, its successor, and a task that still stops.
const ADDRESSES_PER_REPLICA: u64 = 4;
/// Leaves space for services without replicas, and for networks that were just removed.
const SPARE_COUNT: u64 = 16;

/// A budget that a stack exceeds.
pub struct BudgetExcess {
    /// Names the amount, the limit and the largest service.
    pub message: String,
    /// Lifts the budget.
    pub grant: Grant,
}

/// Checks a write that leads to the state `after`. The objects that do not grow count as they are
/// in `others`.
///
/// Returns whether the batch must renew the policy, so that two large steps conflict.
pub fn check_budget(
    view: &View,
    after: &State,
    others: &State,
    policy: &StackPolicy,
    written: &[&Object],
) -> Result<bool, Denial> {
    let old_model = CostModel { state: &view.state, policy };
    let new_model = CostModel { state: after, policy };
    let other_model = CostModel { state: others, policy };

    let mut steps = Cost::default();
    let mut objects = BTreeMap::new();
    for (key, new) in affected_objects(after, &policy.name, written) {
        let old = view.state.get(key);
        let before = old.as_ref().map(|old| old_model.declared_cost(old)).unwrap_or_default();
        let replicas = |state, object: &Object| {
            object.as_service().map(|service| held_replicas(state, service))
        };
        // More and smaller tasks may run beside the old ones.
        let adds_tasks = replicas(after, &new) > old.and_then(|old| replicas(&view.state, &old));

        for (measure, amount) in new_model.declared_cost(&new).0 {
            if amount > before.get(measure) || adds_tasks && amount > 0 {
                steps.add(measure, amount.saturating_sub(before.get(measure)), 1);
                objects.insert(key, (new_model, new.clone()));
            }
        }
    }

    steps.0.retain(|measure, _| limit(new_model, *measure).is_some());
    if steps.0.is_empty() {
        return Ok(false);
    }

    for other in others.stack_objects(&policy.name) {
        objects.entry(other.key()).or_insert((other_model, other));
    }
    let costs = Vec::from_iter(objects.into_values().map(|(model, object)| {
        let mut cost = model.declared_cost(&object);
        if let Some(service) = object.as_service() {
            model.add_remainders(service, &mut cost);
        }
        (object, cost)
    }));

    let Some(BudgetExcess { message, grant }) =
        steps.0.keys().find_map(|measure| find_excess(new_model, *measure, &costs))
    else {
        return Ok(steps.0.iter().any(|(measure, step)| {
            limit(new_model, *measure).is_some_and(|limit| *step > limit / 100)
        }));
    };

    Err(Denial(match is_stack_name(&policy.name) {
        true => format!(
            "with this change {message}; an admin lifts the budget with `{}`",
            Grants([grant].into()).command(&policy.name)
        ),
        false => format!(
            "with this change {message}; only an admin of the cluster may exceed the budget"
        ),
    }))
}

/// Lists the budgets that the stored specs exceed. An admin may have stored them.
#[must_use]
pub fn find_budget_excesses(state: &State, policy: &StackPolicy) -> Vec<BudgetExcess> {
    let model = CostModel { state, policy };
    let costs = Vec::from_iter(
        state
            .stack_objects(&policy.name)
            .map(|object| (object.clone(), model.declared_cost(&object))),
    );

    let measures: BTreeSet<_> = costs.iter().flat_map(|(_, cost)| cost.0.keys()).collect();
    measures.into_iter().filter_map(|measure| find_excess(model, *measure, &costs)).collect()
}

/// Returns the written objects, the sidecars of the services among them, and the services that use
/// the secrets and configs.
fn affected_objects(after: &State, stack: &str, written: &[&Object]) -> BTreeMap<Key, Object> {
    let mut objects = Vec::from_iter(written.iter().filter_map(|object| after.get(object.key())));
    let mut payloads = BTreeSet::<PayloadId>::new();
    for object in written {
        match object {
            Object::Service(service) => objects
                .extend(after.sidecars_of(&service.current.spec).cloned().map(Object::Service)),
            Object::Secret(secret) => {
                payloads.insert(secret.id.into());
            }
            Object::Config(config) => {
                payloads.insert(config.id.into());
            }
            _ => {}
        }
    }

    if !payloads.is_empty() {
        objects.extend(after.stack_objects(stack).filter(|object| {
            let specs = object
                .as_service()
                .into_iter()
                .flat_map(|service| service.previous.iter().chain([&service.current]));
            specs
                .flat_map(|stored| stored.spec.task_template.payload_ids())
                .any(|id| payloads.contains(&id))
        }));
    }

    objects.into_iter().map(|object| (object.key(), object)).collect()
}

fn lifting_field(measure: Measure) -> Field {
    match measure {
        Measure::Records | Measure::Files => Field::EXPANSION,
        Measure::Addresses(_) | Measure::Subnets => Field::ADDRESSES,
    }
}

/// Returns `None` if a grant lifts the budget.
fn limit(CostModel { state, policy }: CostModel<'_>, measure: Measure) -> Option<u64> {
    let quota = |resource| policy.quota.get(&resource).copied();
    let limit = match measure {
        Measure::Records => RECORD_BYTES_MAX.saturating_mul(
            quota(QuotaResource::Replicas).unwrap_or(0).div_ceil(COUNT_CEILING).max(1),
        ),
        Measure::Files => quota(QuotaResource::Memory)
            .map_or(FILE_BYTES_MAX, |memory| FILE_BYTES_MIN.max(memory / 4)),
        Measure::Subnets => quota(QuotaResource::Networks)
            .unwrap_or(NETWORKS_CEILING)
            .saturating_mul(2)
            .saturating_add(SPARE_COUNT),
        Measure::Addresses(id) => {
            let half = u64::try_from(FreeAddresses::of(state, state.network(id)?).all / 2)
                .unwrap_or(u64::MAX);
            let by_quota = quota(QuotaResource::Replicas)
                .unwrap_or(u64::MAX)
                .saturating_mul(ADDRESSES_PER_REPLICA)
                .saturating_add(SPARE_COUNT);
            half.min(by_quota)
        }
    };

    let is_lifted = policy.grants.has(GrantKind::Field, lifting_field(measure).name);
    if is_lifted { None } else { Some(limit) }
}

fn find_excess(
    model: CostModel<'_>,
    measure: Measure,
    costs: &[(Object, Cost)],
) -> Option<BudgetExcess> {
    let undeclared = if let Measure::Addresses(id) = measure {
        count_undeclared_addresses(model, id)
    } else {
        0
    };
    let total =
        costs.iter().map(|(_, cost)| cost.get(measure)).fold(undeclared, u64::saturating_add);
    let limit = limit(model, measure)?;
    if total <= limit {
        return None;
    }

    let bytes = format!("{} MiB, and its budget is {} MiB", total.div_ceil(1 << 20), limit >> 20);
    let mut message = match measure {
        Measure::Records => format!(
            "the stack's specs, copied for each task, restart attempt and revision, take {bytes}"
        ),
        Measure::Files => format!(
            "the stack's secrets, configs and templates, copied for each task and target, \
             take {bytes}"
        ),
        Measure::Subnets => format!(
            "the stack's networks, with those removed lately, take {total} subnets, and its budget \
             is {limit}"
        ),
        Measure::Addresses(id) => {
            let network = &model.state.network(id)?.spec.name;
            format!(
                "the stack's VIPs and tasks take {total} addresses of the shared network \
                 {network}, and its budget is {limit}"
            )
        }
    };

    if let Some((Object::Service(largest), _)) =
        costs.iter().max_by_key(|(_, cost)| cost.get(measure))
    {
        message = format!("{message} (service {} takes the most)", largest.current.spec.name);
    }

    Some(BudgetExcess { message, grant: Grant::new(GrantKind::Field, lifting_field(measure).name) })
}

/// Counts the tasks of the stack that hold an address although they stop, or although their service
/// has left the network.
fn count_undeclared_addresses(
    CostModel { state, policy }: CostModel<'_>,
    network: NetworkId,
) -> u64 {
    let is_ingress = state.network(network).is_some_and(|network| network.spec.ingress);
    let is_declared = |task: &Task| {
        if !is_desired(task) {
            return false;
        }
        let Some(service) = task.service_id.and_then(|id| state.service(id)) else { return false };

        let spec = &service.current.spec;
        (is_ingress && needs_ingress(spec))
            || spec.task_template.networks.iter().any(|config| config.target == network.as_str())
    };
    let is_own =
        |task: &&Arc<Task>| state.task_owner_labels(task).and_then(stack_of) == Some(&policy.name);

    let holders = state.addresses_of(network).take_while(|(address, _)| address.is_ipv4());
    let tasks = holders
        .filter_map(|(_, holder)| if let Key::Task(id) = holder { state.task(id) } else { None });
    tasks.filter(is_own).filter(|task| !is_declared(task)).count() as u64
}
