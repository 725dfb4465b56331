//! Chooses the one action for a task that does not run, unless a rollback or a restart repairs it.
//!
//! For example, the image of `web` is missing, so the action changes the image. If a deployment has
//! created `web`, the action edits the stack, because the next deployment would undo another change.

use crate::{
    Reference, Repair, RepairAction, has_container,
    last_step::find_last_step,
    node_name,
    repair::{Remedy, quote},
};
use swarm_state::{Node, Service, State, Task};
use swarm_types::{
    Availability, CauseKind, NodeState, REBOOT_LABEL, causes::Filter, readiness::Listening,
};

/// `awaited` is the node that is down or accepts no tasks, and that the task needs.
pub(super) fn choose_task_remedy(
    state: &State,
    service: &Service,
    task: &Task,
    awaited: Option<&Node>,
) -> Remedy {
    if let Some(node) = awaited {
        return return_node(node);
    }
    if let Some(flags) = task.status.awaited_ports().and_then(format_port_flags) {
        return change_spec(state, service, &flags, None);
    }

    match task.status.cause_kind() {
        Some(
            CauseKind::MissingImage { .. }
            | CauseKind::PullFailed { .. }
            | CauseKind::WrongArchitecture { .. },
        ) => change_image(state, service),
        Some(CauseKind::NoNode { filters }) => make_room(state, service, filters.first().copied()),
        Some(CauseKind::Volume { filter: Some(Filter::Constraint) }) => {
            change_constraints(state, service)
        }
        _ => explain_task(service, Some(task)),
    }
}

/// The repair is work in the program or on its node.
pub(super) fn explain_task(service: &Service, task: Option<&Task>) -> Remedy {
    let name = &service.current.spec.name;
    if task.is_some_and(has_container) { Remedy::read_logs(name) } else { Remedy::list_tasks(name) }
}

/// The problem of a node that is down has the action for that node.
fn return_node(node: &Node) -> Remedy {
    let is_parked = node.api.status.state == NodeState::Ready
        && node.api.spec.availability != Availability::Active
        && !node.api.spec.labels.contains_key(REBOOT_LABEL);
    if !is_parked {
        return Remedy::list_nodes();
    }

    let name = node_name(node);
    let repair = Repair::on_node(RepairAction::ActivateNode, name, Reference::node(node));
    Remedy::button(repair, format!("swarm node update --availability active {}", quote(name)))
}

/// Returns `None` unless the program listens for clients on another port than the spec names.
fn format_port_flags(listening: &Listening) -> Option<String> {
    if listening.open.is_empty() || !listening.only_loopback.is_empty() {
        return None;
    }

    match listening.missing.published.first() {
        Some(port) => Some(format!("--publish-rm {port} --publish-add PUBLISHED:TARGET")),
        None => Some("--route-add HOST:PORT".to_owned()),
    }
}

/// `filter` has rejected the most nodes.
fn make_room(state: &State, service: &Service, filter: Option<Filter>) -> Remedy {
    let is_replicated = service.current.spec.mode.replicated.is_some();

    match filter {
        Some(Filter::Constraint) => change_constraints(state, service),
        Some(Filter::Platform) => change_image(state, service),
        Some(Filter::With) => change_affinity(state, service, "--placement-with"),
        Some(Filter::NeverWith) => change_affinity(state, service, "--placement-never-with"),
        Some(Filter::Resource) => {
            change_spec(state, service, "--reserve-cpu CPUS --reserve-memory BYTES", None)
        }
        Some(Filter::HostPort | Filter::MaxReplicas) if is_replicated => {
            change_spec(state, service, "--replicas COUNT", Some(RepairAction::ScaleService))
        }
        Some(Filter::DiskFull) => Remedy::command("swarm doctor"),
        _ => Remedy::list_nodes(),
    }
}

pub(super) fn change_constraints(state: &State, service: &Service) -> Remedy {
    let placement = service.current.spec.task_template.placement.as_ref();
    if placement.is_none_or(|placement| placement.constraints.is_empty()) {
        return Remedy::list_nodes();
    }

    change_spec(state, service, "--constraint-rm CONSTRAINT", None)
}

pub(super) fn change_affinity(state: &State, service: &Service, flag: &str) -> Remedy {
    change_spec(state, service, &format!("{flag} SERVICE"), Some(RepairAction::ChangePlacement))
}

fn change_image(state: &State, service: &Service) -> Remedy {
    change_spec(state, service, "--image IMAGE", Some(RepairAction::ChangeImage))
}

fn change_spec(
    state: &State,
    service: &Service,
    flags: &str,
    action: Option<RepairAction>,
) -> Remedy {
    if let Some((stack, _)) = find_last_step(state, service) {
        return Remedy::edit_stack(&stack.name);
    }

    let name = &service.current.spec.name;
    let command = format!("swarm service update {flags} {name}");
    match action {
        Some(action) => Remedy::button(Repair::new(action, name), command),
        None => Remedy::command(command),
    }
}
