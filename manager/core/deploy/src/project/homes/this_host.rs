//! Gives one node to all groups that mean "this host", and names each group that cannot have it.
//!
//! Example: `web` opens `127.0.0.1:3000`, and may run anywhere. `media` opens `127.0.0.1:4000`, and
//! its files are on n3. So n3 is the host of the project, although `swarm` runs on n1.
//!
//! Invariant: the host is only a choice among the options of a group. It therefore takes no group
//! from its data, from its container or from the node of an earlier deployment.

use super::DataGroup;
use crate::Remarks;
use crate::project::{
    host_uses::{HostUse, counts_devices, fixed_host_ports},
    inventory::Inventory,
};
use std::{cmp::Reverse, collections::BTreeSet};
use swarm_planner::{accounting::has_devices_for, scheduler::runs_on};
use swarm_specs::predicates::{is_desired, is_on_node};
use swarm_types::{
    NodeId, ServiceSpec, access::stack_of, claims::is_bind_path, deploy::SourceContent,
    host_access::HostSettings,
};

/// A message names at most this many uses of a service. A range of ports has up to 256.
const NAMED_USES_MAX: usize = 5;

/// A group, and the nodes that suit it equally well.
pub(super) struct GroupOptions<'a> {
    pub(super) group: &'a DataGroup<'a>,
    /// Not empty.
    pub(super) nodes: BTreeSet<NodeId>,
}

/// Orders the nodes that suit equally well. The least wins, and an earlier field weighs more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Preference {
    has_no_tied_service: bool,
    lacks_folder: bool,
    /// Counts the volumes too, because they show where Compose has run.
    sources_with_data: Reverse<usize>,
    desired_tasks: usize,
}

/// Returns the node of each group that has options. `groups` also has all others.
pub(super) fn choose_nodes<'a>(
    inventory: &Inventory<'_>,
    groups: &[DataGroup<'_>],
    mut options: Vec<GroupOptions<'a>>,
    notes: &mut Remarks,
) -> Vec<(&'a DataGroup<'a>, NodeId)> {
    let host = choose_host(inventory, groups, &options);

    // If two groups need one port, the group with fewer options gets it.
    options.sort_by_key(|own| own.nodes.len());
    let mut chosen = Vec::<(&DataGroup<'_>, NodeId)>::new();
    for GroupOptions { group, nodes } in options {
        let wanted = if group.means_host() { host } else { None };
        let best = nodes.into_iter().min_by_key(|node| {
            let neighbours = chosen.iter().filter(|(_, other)| other == node);
            let others = neighbours.flat_map(|(other, _)| other.services.iter().copied());
            (
                !fits_node(inventory, &group.services, others, *node),
                wanted != Some(*node),
                rank_preference(inventory, &[group], *node),
            )
        });
        chosen.extend(best.map(|node| (group, node)));
    }

    if let Some(host) = host {
        describe_host(inventory, &chosen, host, notes);
    }
    chosen
}

/// Returns `None` if no group means the host.
fn choose_host(
    inventory: &Inventory<'_>,
    groups: &[DataGroup<'_>],
    options: &[GroupOptions<'_>],
) -> Option<NodeId> {
    let of_host = Vec::from_iter(options.iter().filter(|own| own.group.means_host()));
    let nodes = BTreeSet::from_iter(of_host.iter().flat_map(|own| &own.nodes).copied());
    let groups = Vec::from_iter(groups);

    // Paths on two nodes may still work together. A port and its client on two nodes do not.
    nodes.into_iter().min_by_key(|node| {
        let suited = || of_host.iter().filter(|own| own.nodes.contains(node));
        let with_uses = suited().filter(|own| !own.group.host_users.is_empty()).count();
        (Reverse(with_uses), Reverse(suited().count()), rank_preference(inventory, &groups, *node))
    })
}

fn rank_preference(
    inventory: &Inventory<'_>,
    groups: &[&DataGroup<'_>],
    node: NodeId,
) -> Preference {
    let sources = groups.iter().flat_map(|group| group.sources.keys());
    let with_data = sources.filter(|source| {
        inventory.recorded_homes(source).contains(&node)
            || inventory.content_on(source, node) == Some(SourceContent::Filled)
    });

    Preference {
        has_no_tied_service: !groups.iter().any(|group| group.is_tied_to(inventory, node)),
        lacks_folder: inventory.project_node != Some(node),
        sources_with_data: Reverse(with_data.count()),
        desired_tasks: inventory.state.tasks_of_node(node).filter(|task| is_desired(task)).count(),
    }
}

/// Whether the node has the platform, the ports and the devices of the services, beside `others` of
/// this stack and the tasks of all other stacks.
pub(super) fn fits_node<'a>(
    inventory: &Inventory<'_>,
    services: &[&'a ServiceSpec],
    others: impl Iterator<Item = &'a ServiceSpec>,
    id: NodeId,
) -> bool {
    let state = inventory.state;
    let Some(node) = state.node(id) else { return false };

    let mut placements = services.iter().flat_map(|spec| &spec.task_template.placement);
    if !placements.all(|own| runs_on(&own.platforms, &node.api.description.platform)) {
        return false;
    }

    let ports = Vec::from_iter(services.iter().flat_map(|spec| fixed_host_ports(spec)));
    let needs_devices = state.has_host_access() && services.iter().any(|spec| counts_devices(spec));
    if ports.is_empty() && !needs_devices {
        return true;
    }

    let mut taken_ports = Vec::new();
    let mut settings = Vec::new();
    let tasks = state.tasks_of_node(id).filter(|task| is_on_node(task));
    for template in tasks.filter_map(|task| state.spec(task.spec)) {
        if stack_of(&template.service_labels) != Some(inventory.stack) {
            taken_ports.extend(template.claimed_host_ports());
            settings.push(HostSettings::of(&template.service_labels));
        }
    }
    // A job returns what it takes.
    for spec in others.filter(|spec| !spec.mode.is_job()) {
        taken_ports.extend(fixed_host_ports(spec));
        settings.push(HostSettings::of(&spec.labels));
    }
    settings.extend(services.iter().map(|spec| HostSettings::of(&spec.labels)));

    let has_free_ports = !ports.iter().any(|port| taken_ports.contains(port));
    has_free_ports && (!needs_devices || has_devices_for(node, &settings))
}

fn describe_host(
    inventory: &Inventory<'_>,
    chosen: &[(&DataGroup<'_>, NodeId)],
    host: NodeId,
    notes: &mut Remarks,
) {
    let state = inventory.state;

    for &(group, node) in chosen.iter().filter(|(group, _)| group.means_host()) {
        let name = state.hostname(node);
        let has_volumes = group.sources.keys().any(|source| !is_bind_path(source))
            || !group.slot_nodes.is_empty();
        let advice = if has_volumes {
            ", and its volumes move only after a deployment with a constraint for another node"
        } else {
            ""
        };

        let mut has_new_tie = false;
        for spec in group.services.iter().filter(|spec| group.host_users.contains(&spec.name)) {
            let former = match inventory.deployed_node(spec) {
                Some(old) if old != node => format!(" instead of node {}", state.hostname(old)),
                Some(_) if inventory.keeps_host_uses(spec) => continue,
                _ => String::new(),
            };
            let text = format!(
                "\"this host\" is node {name}{former}, for {}; its tasks wait while that node is \
                 down or drained{advice}",
                list_uses(inventory.host_uses.tying(spec))
            );
            notes.push_for(&spec.name, text);
            has_new_tie = true;
        }

        if has_new_tie && node != host {
            notes.push(format!(
                "{}: unlike in Compose, \"this host\" is node {name}, but node {} for other \
                 services, because {}",
                group.describe(),
                state.hostname(host),
                explain_other_node(inventory, group, node, host)
            ));
        }
    }
}

fn explain_other_node(
    inventory: &Inventory<'_>,
    group: &DataGroup<'_>,
    node: NodeId,
    host: NodeId,
) -> String {
    let own = inventory.state.hostname(node);
    let name = inventory.state.hostname(host);
    let has_data = group.slot_nodes.contains(&node)
        || group.sources.keys().any(|source| group.is_state(source) && inventory.has_data(source));

    if !group.services.iter().all(|spec| inventory.allows(spec, host)) {
        format!("a constraint or the address of a port excludes {name}")
    } else if has_data {
        format!("the data is on {own}")
    } else if group.is_tied_to(inventory, node) || group.container_nodes.contains(&node) {
        format!(
            "an earlier deployment has chosen {own}; the constraint node.hostname=={name} moves \
             the tasks, without the files outside their volumes"
        )
    } else {
        format!("{name} is not active, or lacks a path, a device, the platform or a free port")
    }
}

/// Names the services of a group that uses the host, and that gets no node.
pub(super) fn describe_untied(
    inventory: &Inventory<'_>,
    group: &DataGroup<'_>,
    notes: &mut Remarks,
) {
    let reason = "no single node has its containers and volumes, and satisfies its constraints";
    for spec in group.services.iter().filter(|spec| group.host_users.contains(&spec.name)) {
        if !has_own_nodes(inventory, &spec.name) {
            notes.push_for(&spec.name, describe_own_nodes(inventory.host_uses.tying(spec), reason));
        }
    }
}

pub(super) fn describe_spread(inventory: &Inventory<'_>, notes: &mut Remarks) {
    for (name, (reason, uses)) in &inventory.host_uses.spread {
        if !has_own_nodes(inventory, name) {
            notes.push_for(name, describe_own_nodes(uses.iter(), &reason.to_string()));
        }
    }
}

/// Whether the deployed tasks already use the node on which each of them runs.
fn has_own_nodes(inventory: &Inventory<'_>, service: &str) -> bool {
    inventory
        .project_spec(service)
        .is_some_and(|old| inventory.keeps_host_uses(old) && inventory.deployed_node(old).is_none())
}

fn describe_own_nodes<'a>(uses: impl Iterator<Item = &'a HostUse>, reason: &str) -> String {
    format!(
        "unlike in Compose, \"this host\" is the node of each task, for {}, because {reason}",
        list_uses(uses)
    )
}

fn list_uses<'a>(mut uses: impl Iterator<Item = &'a HostUse>) -> String {
    let named = Vec::from_iter(uses.by_ref().take(NAMED_USES_MAX).map(HostUse::to_string));
    match uses.count() {
        0 => named.join(", "),
        rest => format!("{} and {rest} more", named.join(", ")),
    }
}
