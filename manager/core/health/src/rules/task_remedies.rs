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
use swarm_routing::RouteSpec;
use swarm_state::{Node, Service, State, Task};
use swarm_types::{
    Availability, CauseKind, NodeState, PortConfig, PortProtocol, PublishMode, REBOOT_LABEL,
    ROUTE_LABEL, ServiceSpec, causes::Filter, readiness::Listening,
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
    if let Some(listening) = task.status.awaited_ports()
        && let Some(flags) = format_port_flags(&service.current.spec, listening)
    {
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
fn format_port_flags(spec: &ServiceSpec, listening: &Listening) -> Option<String> {
    let open = listening.open.first()?;
    if !listening.only_loopback.is_empty() {
        return None;
    }

    // Only the operator knows which of several ports serves the clients.
    let target = if listening.open.len() == 1 { open.to_string() } else { "PORT".to_owned() };

    match listening.missing.published.first() {
        Some(wrong) => Some(format_publish_flags(spec, *wrong, &target)),
        None => Some(format_route_flags(spec, listening, &target)),
    }
}

/// `--publish-rm` removes each port with the `wrong` target, so the flags add each of them again.
fn format_publish_flags(spec: &ServiceSpec, wrong: u16, target: &str) -> String {
    let ports = spec.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports);
    let removed = ports
        .filter(|port| port.protocol == PortProtocol::Tcp && port.target_port == u32::from(wrong));

    let mut added = Vec::from_iter(removed.map(|port| format_port(port, target)));
    if added.is_empty() {
        added.push(format!("PUBLISHED:{target}"));
    }
    format!("--publish-rm {wrong} --publish-add {}", added.join(" --publish-add "))
}

fn format_port(port: &PortConfig, target: &str) -> String {
    match (port.publish_mode, port.published_port) {
        (PublishMode::Ingress, 0) => target.to_owned(),
        (PublishMode::Ingress, published) => format!("{published}:{target}"),
        (PublishMode::Host, 0) => format!("mode=host,target={target}"),
        (PublishMode::Host, published) => {
            format!("mode=host,published={published},target={target}")
        }
    }
}

/// `--route-add` replaces the route with the same host and path.
fn format_route_flags(spec: &ServiceSpec, listening: &Listening, target: &str) -> String {
    let entries = spec.labels.get(ROUTE_LABEL).map_or("", String::as_str).split(',');
    let routes = entries.filter_map(|entry| entry.trim().parse::<RouteSpec>().ok());

    let mut added = Vec::new();
    for route in routes {
        if route.port.is_some_and(|port| listening.missing.routed.contains(&port)) {
            let text = format!("{}:{target}", RouteSpec { port: None, ..route });
            added.push(quote(&text));
        }
    }
    if added.is_empty() {
        added.push(format!("HOST:{target}"));
    }
    format!("--route-add {}", added.join(" --route-add "))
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
        Some(Filter::DiskFull) => Remedy::run_doctor(),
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
