//! Prints a plan.

use std::collections::{BTreeMap, BTreeSet};
use swarm_adopt::{ContainerPlan, Handover, PayloadPlan, Plan, ServicePlan, VolumePlan};
use swarm_console::error::CliResult;
use swarm_console::output::{escape_control, print};
use swarm_hosts::maintenance::describe_adopted_failovers;
use swarm_template::align_tabs;
use swarm_types::{NetworkCreate, Node, NodeId};

pub(super) fn print_plan(plan: &Plan, node_actions: &BTreeMap<NodeId, String>) -> CliResult {
    let groups = || (1..).zip(&plan.groups);
    let services = groups().flat_map(|(number, group)| {
        group.services.iter().map(move |service| service_row(plan, number, service))
    });
    let moving = groups().flat_map(|(number, group)| {
        group.containers.iter().map(move |container| container_row(plan, Some(number), container))
    });
    let containers = moving.chain(
        plan.untouched_containers.iter().map(|container| container_row(plan, None, container)),
    );

    let sections = [
        list_lost_failovers(plan),
        table(
            ["NODE", "AVAILABILITY", "LABELS", "ACTION"],
            plan.nodes.iter().map(|node| node_row(node, node_actions.get(&node.id))),
        ),
        table(["NETWORK", "DRIVER", "ACTION"], plan.networks.iter().map(network_row)),
        table(["SECRET", "ACTION"], plan.secrets.iter().map(payload_row)),
        table(["CONFIG", "ACTION"], plan.configs.iter().map(payload_row)),
        table(
            ["VOLUME", "NODE", "ACTION"],
            plan.volumes.iter().map(|volume| volume_row(plan, volume)),
        ),
        table(["SERVICE", "GROUP", "TASKS", "ACTION", "INTERRUPTION"], services),
        table(["CONTAINER", "GROUP", "NODE", "ACTION", "INTERRUPTION"], containers),
        list("Notes", &plan.remarks.notes),
        list("Blockers", &plan.remarks.blockers),
    ];
    print(&sections.concat())
}

pub(super) fn print_file_changes(changes: &BTreeSet<String>) -> CliResult {
    print(&list(
        "Put these changes into your stack files, or the next deploy reverts them",
        changes,
    ))
}

pub(super) fn refuse_blockers(plan: &Plan) -> CliResult {
    match plan.remarks.blockers.len() {
        0 => Ok(()),
        1 => Err("resolve the blocker, and run the command again".into()),
        count => Err(format!("resolve the {count} blockers, and run the command again").into()),
    }
}

fn list_lost_failovers(plan: &Plan) -> String {
    let pending = plan.services().filter(|service| !plan.moved.contains(&service.docker_id));
    let specs = Vec::from_iter(pending.map(|service| &service.spec));

    let lines = describe_adopted_failovers(&specs, plan.nodes.len());
    if lines.is_empty() {
        return String::new();
    }

    let text: String = lines.iter().map(|line| one_line(line) + "\n").collect();
    format!("{text}Run such a command after the adoption.\n\n")
}

fn node_row(node: &Node, action: Option<&String>) -> [String; 4] {
    let labels = join(node.spec.labels.iter().map(|(name, value)| format!("{name}={value}")));
    let action = action.cloned().unwrap_or_else(|| format!("join as a {}", node.spec.role));
    [node.description.hostname.clone(), node.spec.availability.to_string(), labels, action]
}

fn network_row(network: &NetworkCreate) -> [String; 3] {
    let subnets =
        join(network.ipam.iter().flat_map(|ipam| &ipam.config).map(|config| config.subnet.clone()));
    let action = if subnets.is_empty() { "copy".into() } else { format!("copy with {subnets}") };
    [network.name.clone(), network.driver.clone(), action]
}

fn payload_row(payload: &PayloadPlan) -> [String; 2] {
    let action = match &payload.file {
        Some(file) => format!("read from {}", file.display()),
        None => "copy".into(),
    };
    [payload.spec.name.clone(), action]
}

fn volume_row(plan: &Plan, volume: &VolumePlan) -> [String; 3] {
    let action = if volume.users.is_empty() {
        "keep, unused".into()
    } else {
        format!("keep for {}", join(volume.users.iter().cloned()))
    };
    [volume.name.clone(), plan.hostname(volume.node), action]
}

fn service_row(plan: &Plan, group: usize, service: &ServicePlan) -> [String; 5] {
    let name = service.spec.name.clone();
    if plan.moved.contains(&service.docker_id) {
        return [name, group.to_string(), "-".into(), "none, has moved".into(), "none".into()];
    }

    let hosts = join(service.data_nodes.iter().map(|node| plan.hostname(*node)));
    let start = if hosts.is_empty() { "start".into() } else { format!("start on {hosts}") };
    let (action, interruption) = match &service.handover {
        Handover::Overlap => (format!("{start}, then stop in Docker"), "none".into()),
        Handover::StopFirst { reason } => {
            (format!("stop in Docker, then {start}"), format!("one restart ({reason})"))
        }
        Handover::Idle => ("create without a task".into(), "none".into()),
    };
    [name, group.to_string(), service.running_tasks.to_string(), action, interruption]
}

fn container_row(plan: &Plan, group: Option<usize>, container: &ContainerPlan) -> [String; 5] {
    let action = match group {
        Some(_) => format!("reconnect to {}", container.networks.join(", ")),
        None => "keep".into(),
    };
    let interruption =
        if group.is_some() && container.is_running { "open connections end" } else { "none" };

    [
        container.name.clone(),
        group.map_or("-".into(), |number| number.to_string()),
        plan.hostname(container.node),
        action,
        interruption.into(),
    ]
}

fn join(texts: impl Iterator<Item = String>) -> String {
    Vec::from_iter(texts.collect::<BTreeSet<_>>()).join(", ")
}

fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows: String = rows.map(|row| row.map(|cell| one_line(&cell)).join("\t") + "\n").collect();
    if rows.is_empty() {
        rows
    } else {
        align_tabs(&format!("{}\n{rows}", header.join("\t"))) + "\n"
    }
}

fn list(title: &str, items: &BTreeSet<String>) -> String {
    let lines: String = items.iter().map(|item| format!("- {}\n", one_line(item))).collect();
    if lines.is_empty() { lines } else { format!("{title}:\n{lines}\n") }
}

/// A worker chooses some of the names, and must not add a line to the plan.
fn one_line(text: &str) -> String {
    escape_control(text).replace(['\n', '\t'], " ")
}
