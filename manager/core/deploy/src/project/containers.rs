//! Keeps what Compose keeps of a container: its files through a crash or a reboot, and its
//! anonymous volumes through an update.
//!
//! Example: a plain stack has deployed Redis, whose image declares `VOLUME /data`. The next
//! deployment adds two labels to the service, and records the volume of the running container for
//! its slot. Neither changes the template, so that container keeps running.

use super::{ProjectPlan, inventory::Inventory};
use swarm_data::volumes::{has_anonymous_data, take_over_volumes};
use swarm_state::Task;
use swarm_types::{
    ServiceSpec,
    anonymous_volumes::{ANONYMOUS_LABEL, AnonymousOwner, VolumesByTarget, has_other_mount},
    claims::is_disposable_target,
    deploy::StackSpec,
    restart::RESTART_LABEL,
    sidecar::is_sidecar,
};

/// The labels of the file win. A job gets none, because each change would run it again.
pub(super) fn add_labels(stack: &mut StackSpec) {
    let specs = stack.services.iter_mut().map(|service| &mut service.spec);
    for spec in specs.filter(|spec| !spec.mode.is_job()) {
        let labels = &mut spec.labels;
        labels
            .entry(ANONYMOUS_LABEL.to_owned())
            .or_insert_with(|| AnonymousOwner::Slot.to_string());

        // A sidecar follows the label of its primary.
        if !is_sidecar(labels) {
            labels.entry(RESTART_LABEL.to_owned()).or_insert_with(|| "in-place".to_owned());
        }
    }
}

/// Gives the slots the anonymous volumes of the containers that are older than the label.
pub(super) fn take_over_containers(
    inventory: &Inventory<'_>,
    stack: &StackSpec,
    plan: &mut ProjectPlan,
) {
    let mut reports = Vec::new();
    for spec in stack.services.iter().map(|service| &service.spec) {
        for task in inventory.tasks_to_take_over(spec) {
            match find_own_volumes(inventory, spec, task) {
                Some(volumes) => reports.push((task, volumes)),
                None => protect_unsurveyed_task(inventory, spec, task, plan),
            }
        }
    }

    let (changes, taken) = take_over_volumes(inventory.state, &reports);
    plan.changes.extend(changes);

    for (task, volumes) in &reports {
        let Some(template) = inventory.state.spec(task.spec) else { continue };
        for (target, name) in volumes.iter().filter(|(_, name)| taken.contains(*name)) {
            let service = &template.service_name;
            plan.notes
                .push(format!("service {service}: {target} keeps the anonymous volume {name}"));

            // Nothing on the node proves that a volume with such a name is the stack's own.
            if !inventory.may_read(name) {
                plan.warnings.push(format!(
                    "service {service}: {target} gets backups once an admin has run \
                     `swarm stack grant {} --volume {name}`",
                    inventory.stack
                ));
            }
        }
    }
}

/// Returns the volumes that no spec names, or `None` if the node of the task has not listed them.
fn find_own_volumes(
    inventory: &Inventory<'_>,
    spec: &ServiceSpec,
    task: &Task,
) -> Option<VolumesByTarget> {
    let of_node = inventory.task_volumes.get(&task.node_id?)?;
    let template = &inventory.state.spec(task.spec)?.template;
    let of_primary = task.primary().and_then(|primary| of_node.get(&primary));

    let mut volumes = of_node.get(&task.id).cloned().unwrap_or_default();
    volumes.retain(|target, name| {
        let is_of_primary = of_primary.is_some_and(|shared| shared.get(target) == Some(&*name));
        let is_disposable = is_disposable_target(&spec.labels, target);
        !is_of_primary && !is_disposable && !has_other_mount(template, target)
    });
    Some(volumes)
}

fn protect_unsurveyed_task(
    inventory: &Inventory<'_>,
    spec: &ServiceSpec,
    task: &Task,
    plan: &mut ProjectPlan,
) {
    let Some(node) = task.node_id else { return };
    if inventory.state.node(node).is_none() || !has_anonymous_data(inventory.state, task) {
        return;
    }

    let reason = inventory.silent.get(&node).copied().unwrap_or("it has sent no list");
    let message = format!(
        "service {}: a new task would lose an anonymous volume that node {} cannot list \
         ({reason}); start that node and deploy again, or accept the loss with the \
         label {ANONYMOUS_LABEL}=task",
        spec.name,
        inventory.state.hostname(node)
    );
    plan.irreplaceable_tasks.insert(task.id, message);
}
