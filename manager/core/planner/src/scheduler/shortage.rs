//! Records by how much a pending task misses the node that comes closest to its reservations.

use super::filters::PlacementRequest;
use crate::{
    accounting::loads::NodeLoad,
    plan::{CHANGES_PER_PASS_MAX, Progress},
    planning_pass::PlanningPass,
};
use std::{collections::BTreeMap, time::Duration};
use swarm_data::volumes::binding::Binding;
use swarm_specs::template::GenericRequest;
use swarm_state::Task;
use swarm_types::{GenericResource, Resources, ServiceId, causes::Filter};

/// A shortage may change with every other task. It causes a write of its own at most this often.
const SHORTAGE_PERIOD: Duration = Duration::from_secs(30);

/// Must follow all placements of the pass.
pub(super) fn record_shortages(
    pass: &mut PlanningPass<'_>,
    service: ServiceId,
    progress: &mut Progress,
) {
    let mut shortages = BTreeMap::new();
    for (key, task) in pass.unplaced(service) {
        let mut shortage = Resources::default();
        if task.status.is_rejected_by(Filter::Resource) {
            let binding = pass.volumes.binding(&task, pass.templates);
            let group = (task.spec, task.node_id, binding.home());
            shortage.clone_from(shortages.entry(group).or_insert_with(|| {
                find_shortage(pass, service, &task, &binding).unwrap_or_default()
            }));
        }

        let recorded = task.status.cause.as_ref().map(|cause| cause.shortage.clone());
        if shortage == recorded.unwrap_or_default() {
            continue;
        }

        let needs_own_write = pass.state.task(task.id) == Some(&task);
        let due = task.updated_at.after(SHORTAGE_PERIOD);
        if needs_own_write && pass.now < due {
            pass.dirty_set.mark_at(due, service, Some(key));
        } else if needs_own_write && pass.change_count() >= CHANGES_PER_PASS_MAX {
            *progress = Progress::Partial;
        } else {
            pass.edit(service, key, task.id, |task| {
                task.status.edit_cause(|cause| cause.shortage = shortage);
            });
        }
    }
}

/// Considers only the nodes that would take the task if they had the resources.
fn find_shortage(
    pass: &PlanningPass<'_>,
    service: ServiceId,
    task: &Task,
    binding: &Binding,
) -> Option<Resources> {
    let request = PlacementRequest::of(pass.state, service, pass.template(task.spec)?);
    let mut required = Reservation::default();
    for template in request.sidecars.templates().chain([request.template]) {
        required.nano_cpus = required.nano_cpus.saturating_add(template.nano_cpus.max(0));
        required.memory_bytes = required.memory_bytes.saturating_add(template.memory_bytes.max(0));
        required.generic.named.extend(template.generic.named.iter().cloned());
        for (kind, count) in &template.generic.counts {
            let sum = required.generic.counts.entry(kind.clone()).or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    let suitable = |id, load: &NodeLoad| {
        let node = load.node.as_deref().filter(|node| binding.allows(id) && request.suits(node))?;
        let shortage = required.shortage_on(&node.api.description.resources, load);
        if shortage == Resources::default() { None } else { Some(shortage) }
    };

    match task.node_id {
        Some(id) => suitable(id, pass.loads.node(id)?),
        None => pass
            .loads
            .nodes()
            .filter_map(|(id, load)| suitable(id, load))
            .min_by_key(|shortage| required.rank(shortage)),
    }
}

/// The sum for a task and its sidecars.
#[derive(Default)]
struct Reservation {
    nano_cpus: i64,
    memory_bytes: i64,
    generic: GenericRequest,
}

impl Reservation {
    fn shortage_on(&self, total: &Resources, load: &NodeLoad) -> Resources {
        let lacking = |required: i64, free: i64| {
            if required > 0 { required.saturating_sub(free).max(0) } else { 0 }
        };
        Resources {
            nano_cpus: lacking(self.nano_cpus, total.nano_cpus.saturating_sub(load.nano_cpus)),
            memory_bytes: lacking(
                self.memory_bytes,
                total.memory_bytes.saturating_sub(load.memory_bytes),
            ),
            generic_resources: load.generic.shortage(&total.generic_resources, &self.generic),
        }
    }

    /// Orders by the missing generic units, and then by the missing shares of CPU and memory.
    fn rank(&self, shortage: &Resources) -> (i128, i128) {
        let units = shortage.generic_resources.iter().map(|resource| match resource {
            GenericResource::Discrete { value, .. } => i128::from(*value),
            GenericResource::Named { .. } => 1,
        });
        let millionths = |missing: i64, required: i64| {
            i128::from(missing) * 1_000_000 / i128::from(required.max(1))
        };
        (
            units.sum(),
            millionths(shortage.nano_cpus, self.nano_cpus)
                + millionths(shortage.memory_bytes, self.memory_bytes),
        )
    }
}
