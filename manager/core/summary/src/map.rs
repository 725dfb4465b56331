//! Builds the cluster map: one letter for every node, and the tasks of the nodes on one page.

use crate::{
    Inputs, NaturalOrder, Page, Parameters, SummaryError,
    nodes::NodeRow,
    tasks::{service_name, task_name},
};
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc};
use swarm_health::{Phase, SpecComparisons, node_name};
use swarm_state::{IdMap, Node, Task};
use swarm_types::{Availability, NodeState, Role, ServiceId, TaskId};

/// A tile of the map has room for this many tasks.
const TASKS_MAX: usize = 60;
const SETTLED: char = 'o';

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterMap {
    #[serde(flatten)]
    page: Page<MapNode>,
    /// One letter per matching node of all pages: `x` down, `f` a task failed, `c` tasks change,
    /// `d` drained or paused, `o` settled.
    letters: String,
    /// The names of these nodes.
    names: Vec<String>,
    /// The tasks without a node.
    unplaced: MapTasks,
}

#[derive(Serialize, schemars::JsonSchema)]
struct MapNode {
    #[serde(flatten)]
    row: NodeRow,
    #[serde(flatten)]
    tasks: MapTasks,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct MapTasks {
    /// The name, the service, the phase, and whether the task is outdated.
    tasks: BTreeMap<TaskId, (String, String, Phase, bool)>,
    /// The number of further tasks.
    more: usize,
}

pub fn build(inputs: &Inputs<'_>, parameters: &Parameters) -> Result<ClusterMap, SummaryError> {
    let state = &inputs.view.state;
    let service = parameters.service(inputs.view)?.map(|service| service.id);

    let mut nodes: Vec<_> = state
        .nodes()
        .filter(|node| parameters.matches(node_name(node), node.api.id.as_str()))
        .collect();
    if let Some(service) = service {
        let hosts: IdMap<_, _> = state
            .tasks_of_service(service)
            .filter(|task| is_drawn(inputs, task))
            .map(|task| (task.node_id, ()))
            .collect();
        nodes.retain(|node| hosts.contains_key(&Some(node.id())));
    }
    if parameters.flag("unsettled") {
        nodes.retain(|node| letter(inputs, node) != SETTLED);
    }

    nodes.sort_by_cached_key(|&node| {
        (node.api.spec.role != Role::Manager, NaturalOrder(node_name(node)))
    });

    let mut comparisons = SpecComparisons::default();
    Ok(ClusterMap {
        letters: nodes.iter().map(|node| letter(inputs, node)).collect(),
        names: nodes.iter().map(|node| node_name(node).to_owned()).collect(),
        unplaced: select_tasks(inputs, inputs.tally.unplaced.iter(), service, &mut comparisons),
        page: parameters.page(nodes).map(|node| MapNode {
            row: NodeRow::new(inputs, node),
            tasks: select_tasks(inputs, state.tasks_of_node(node.id()), service, &mut comparisons),
        }),
    })
}

fn letter(inputs: &Inputs<'_>, node: &Node) -> char {
    let tally = inputs.tally.node(node.id());
    match node.api.status.state {
        NodeState::Down => 'x',
        _ if tally.has_failure => 'f',
        state if tally.is_changing || state != NodeState::Ready => 'c',
        _ if node.api.spec.availability != Availability::Active => 'd',
        _ => SETTLED,
    }
}

fn is_drawn(inputs: &Inputs<'_>, task: &Task) -> bool {
    (!task.status.state.is_terminal() || inputs.tally.open_failures.contains(&task.id))
        && task.service_id.is_some()
        && inputs.view.shows_task(task)
}

/// A full tile prefers the tasks of `service`, and then the worst phases.
fn select_tasks<'a>(
    inputs: &Inputs<'_>,
    tasks: impl Iterator<Item = &'a Arc<Task>>,
    service: Option<ServiceId>,
    comparisons: &mut SpecComparisons,
) -> MapTasks {
    let state = &inputs.view.state;
    let mut tasks: Vec<_> = tasks
        .filter(|task| is_drawn(inputs, task))
        .map(|task| (task, Phase::of(task, state)))
        .collect();

    let more = tasks.len().saturating_sub(TASKS_MAX);
    if more > 0 {
        tasks.select_nth_unstable_by_key(TASKS_MAX, |(task, phase)| {
            (task.service_id != service, *phase, task.id)
        });
    }

    let entries = tasks.into_iter().take(TASKS_MAX).map(|(task, phase)| {
        let name = task_name(state, task);
        let is_outdated = !comparisons.is_up_to_date(state, task);
        (task.id, (name, service_name(state, task).to_owned(), phase, is_outdated))
    });
    MapTasks { tasks: entries.collect(), more }
}
