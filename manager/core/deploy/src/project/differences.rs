//! Says how a service differs from its container under Compose, once for each difference.
//!
//! Example: `web` has no `restart`, so its first plan says that a failed task restarts. The plan of
//! a new image does not repeat that. If the file later mounts the socket of Docker, the plan names
//! only the socket.

use super::{
    ProjectPlan,
    host_uses::is_engine_socket,
    inventory::{Inventory, owner_name},
    mounts::{creates_source, mounts_of},
};
use swarm_specs::SpecConstraints;
use swarm_types::{
    Mount, RestartCondition, ServiceSpec,
    access::API_LABEL,
    anonymous_volumes::{AnonymousOwner, anonymous_label},
    claims::{DataClaim, Storage},
    deploy::StackSpec,
    restart::{NODE_WAIT_LABEL, RestartRules},
};

const AT_TAKEOVER: &str = "unlike in Compose, the first task lacks the files that the container of \
     Compose has outside its volumes; `docker diff` lists them, and `docker compose rm` deletes them";
const AFTER_END: &str = "a task that has ended runs again only in a new container, without the \
     files outside its volumes, and after an exit with 0 only if it is a server; \
     `restart: unless-stopped` keeps the container";

/// `stack` has the mounts, the labels and the nodes that its tasks get.
pub(super) fn describe_differences(
    inventory: &Inventory<'_>,
    stack: &StackSpec,
    plan: &mut ProjectPlan,
) {
    for spec in stack.services.iter().map(|service| &service.spec) {
        let known = match inventory.project_spec(&spec.name) {
            Some(old) => list_differences(inventory, old),
            None => Vec::new(),
        };
        for difference in list_differences(inventory, spec) {
            if !known.contains(&difference) {
                plan.notes.push_for(&spec.name, difference);
            }
        }

        let is_new = !inventory.deployed.contains_key(&*spec.name);
        let has_container =
            inventory.compose_services.iter().any(|key| inventory.is_service(spec, key));
        if is_new && has_container && !spec.mode.is_job() {
            plan.warnings.push_for(&spec.name, AT_TAKEOVER.to_owned());
        }
    }
}

fn list_differences(inventory: &Inventory<'_>, spec: &ServiceSpec) -> Vec<String> {
    let of_mounts = mounts_of(spec).filter_map(|mount| describe_mount(spec, mount));
    let of_restarts = describe_restarts(inventory, spec)
        .into_iter()
        .map(|difference| format!("unlike in Compose, {difference}"));
    of_mounts.chain(of_restarts).collect()
}

fn describe_mount(spec: &ServiceSpec, mount: &Mount) -> Option<String> {
    let Mount { source, target, .. } = mount;
    let keeps_anonymous_volumes = anonymous_label(&spec.labels) == Some(AnonymousOwner::Slot);
    let may_be_runtime_folder = (source.starts_with("/run/") || source.starts_with("/var/run/"))
        && !source.ends_with(".sock");

    match Storage::of(mount) {
        Some(Storage::Anonymous) if !keeps_anonymous_volumes => Some(format!(
            "the anonymous volume at {target} ends with its task; give it a name to keep its data"
        )),
        None if is_engine_socket(mount) => Some(format!(
            "unlike in Compose, {source} shows only the containers of one node, and the project \
             may run on several; the label {API_LABEL} gives a task the services and tasks of its \
             stack, and a manager's /run/swarm/cluster.sock has the containers of all nodes"
        )),
        None if may_be_runtime_folder && !creates_source(mount) => {
            Some(format!("the bind {source} is created only with `create_host_path: true`"))
        }
        _ => None,
    }
}

/// Says when a task starts again, and which files survive that only under Compose.
fn describe_restarts(inventory: &Inventory<'_>, spec: &ServiceSpec) -> Vec<String> {
    if spec.mode.is_job() {
        return vec!["each run has a new container, with new anonymous volumes".to_owned()];
    }

    let rules = RestartRules::of(&spec.task_template);
    let is_replaced = rules.condition != RestartCondition::None;
    let mut differences = Vec::new();
    if is_replaced && inventory.project.without_restart.contains(&spec.name) {
        differences.push("a failed task restarts; `restart: \"no\"` prevents that".to_owned());
    }

    // `docker compose up` starts a stopped container again. A task that has ended never does.
    if rules.condition != RestartCondition::Any || rules.max_attempts > 0 {
        differences.push(AFTER_END.to_owned());
    }
    if rules.max_attempts > 0 {
        differences
            .push("a reboot neither needs a restart attempt nor restores the used ones".to_owned());
    }

    let has_home = spec.mode.is_global() || DataClaim::of_spec(spec).any(DataClaim::has_home);
    if is_replaced
        && !has_home
        && SpecConstraints::of(spec).tied_node(inventory.state).is_none()
        && owner_name(spec) == spec.name
    {
        differences.push(format!(
            "a task that leaves a node that is down loses the files outside its volumes; only a \
             single replica waits for {NODE_WAIT_LABEL}, by default 5 minutes"
        ));
    }
    differences
}
