//! Keeps what Compose keeps of a container: its files through a crash or a reboot, and its
//! anonymous volumes through an update.
//!
//! Example: a plain stack has deployed Redis, whose image declares `VOLUME /data`. The next
//! deployment adds two labels to the service, and records the volume of the running container for
//! its slot. Neither changes the template, so that container keeps running.

use super::{
    ProjectPlan,
    inventory::{Inventory, owner_name},
};
use swarm_data::volumes::{has_anonymous_data, take_over_volumes};
use swarm_specs::SpecConstraints;
use swarm_state::Task;
use swarm_types::{
    RestartCondition, ServiceSpec,
    anonymous_volumes::{
        ANONYMOUS_LABEL, AnonymousOwner, VolumesByTarget, anonymous_label, has_other_mount,
    },
    claims::{DISPOSABLE_LABEL, DataClaim, declares_target},
    deploy::StackSpec,
    restart::{NODE_WAIT_LABEL, RESTART_LABEL, RestartRules},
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
                plan.notes.push(format!(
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
        let is_disposable = declares_target(&spec.labels, DISPOSABLE_LABEL, target);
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

/// Says which files survive under Compose, and may be lost here.
pub(super) fn describe_losses(inventory: &Inventory<'_>, stack: &StackSpec) -> Vec<String> {
    let mut taken_over = Vec::new();
    let mut jobs = Vec::new();
    let mut may_end = Vec::new();
    let mut with_attempts = Vec::new();
    let mut movable = Vec::new();
    for spec in stack.services.iter().map(|service| &service.spec) {
        if spec.mode.is_job() {
            jobs.push(spec.name.as_str());
            continue;
        }

        let has_container =
            inventory.compose_services.iter().any(|key| inventory.is_service(spec, key));
        if has_container && !inventory.deployed.contains_key(&*spec.name) {
            taken_over.push(spec.name.as_str());
        }

        // `docker compose up` starts a stopped container again. A task that has ended never does.
        let rules = RestartRules::of(&spec.task_template);
        if rules.condition != RestartCondition::Any || rules.max_attempts > 0 {
            may_end.push(spec.name.as_str());
        }
        if rules.max_attempts > 0 {
            with_attempts.push(spec.name.as_str());
        }

        let has_home = spec.mode.is_global() || DataClaim::of_spec(spec).any(DataClaim::has_home);
        let is_replaced = rules.condition != RestartCondition::None;
        if is_replaced
            && !has_home
            && SpecConstraints::of(spec).tied_node(inventory.state).is_none()
            && owner_name(spec) == spec.name
        {
            movable.push(spec.name.as_str());
        }
    }

    let after_failover = format!(
        "a task that leaves a node that is down loses the files outside its volumes; only a \
         single replica waits for {NODE_WAIT_LABEL}, by default 5 minutes"
    );
    let after_end = "a task that has ended runs again only in a new container, without the files \
                     outside its volumes, and after an exit with 0 only if it is a server; \
                     `restart: unless-stopped` keeps the container";
    let at_takeover = "the first task lacks the files that the container of Compose has outside \
                       its volumes; `docker diff` lists them, and `docker compose rm` deletes them";
    let differences = [
        (taken_over, at_takeover),
        (jobs, "each run has a new container, with new anonymous volumes"),
        (may_end, after_end),
        (with_attempts, "a reboot neither needs a restart attempt nor restores the used ones"),
        (movable, after_failover.as_str()),
    ];

    let mut notes = Vec::new();
    for (names, difference) in differences {
        if !names.is_empty() {
            notes.push(format!("{}: unlike in Compose, {difference}", names.join(", ")));
        }
    }
    notes
}

/// Whether an anonymous volume of the service ends with its task.
pub(super) fn loses_anonymous_volumes(spec: &ServiceSpec) -> bool {
    anonymous_label(&spec.labels) != Some(AnonymousOwner::Slot)
}
