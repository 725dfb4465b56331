//! Rebalances a service while leaders and agents crash.
//!
//! The service must never share a node with its rival. Unless a node is lost, each slot keeps a
//! running task and moves once at most.

use super::{HEAL_TIMEOUT, NODES, World, deployments::find_leader};
use crate::{
    client,
    topology::{addr, node_id},
};
use serde_json::{Value, json};
use std::{collections::BTreeSet, time::Duration};
use swarm_planner::rebalance::{plan_rebalance, rebalance_status};
use swarm_specs::predicates::{is_desired, is_on_node};
use swarm_state::{State, Task};
use swarm_types::{NodeState, TaskState, placement::NEVER_WITH_LABEL};

const SERVICE: &str = "balanced";
const RIVAL: &str = "rival";
/// One for each node without the rival.
const REPLICAS: usize = NODES - 1;
const CRASHES_MAX: usize = 3;
/// A crash comes after this many ticks on average, which is about the time of one move.
const CRASH_TICKS: usize = 150;
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) fn check_rebalance(world: &mut World) -> Result<(), String> {
    world.is_fault_free = false;
    crowd_one_node(world)?;
    world.record_event("the operator starts a rebalance".to_owned());
    post(world, "/swarm/rebalance".to_owned(), json!({}));
    world.until(HEAL_TIMEOUT, "the rebalance does not start", |world| {
        rebalance_status(&world.newest).is_running()
    })?;
    let end = world.now + HEAL_TIMEOUT;
    let mut crashes = 0;
    let mut has_lost_node = false;
    while rebalance_status(&world.newest)
        .moves
        .iter()
        .any(|entry| entry.service == SERVICE && !entry.state.is_final())
    {
        world.step()?;
        let state = &world.newest;
        has_lost_node |= (0..NODES)
            .filter_map(|index| state.node(node_id(index)))
            .any(|node| node.api.status.state == NodeState::Down);
        check_tasks(state, has_lost_node)?;
        if world.now > end {
            return Err(format!("the rebalance does not end: {:?}", rebalance_status(state)));
        }
        if crashes < CRASHES_MAX && world.rng.below(CRASH_TICKS) == 0 {
            crashes += 1;
            let host_index = world.rng.below(NODES);
            match find_leader(world) {
                Some(leader) if world.rng.percent(75) => world.kill_manager(leader),
                _ => world.kill_agent(host_index),
            }
        }
    }
    let nodes: BTreeSet<_> =
        running_tasks(&world.newest, SERVICE).map(|task| task.node_id).collect();
    let second = plan_rebalance(&world.newest).describe(&world.newest);
    if !has_lost_node
        && (nodes.len() < REPLICAS || second.moves.iter().any(|entry| entry.service == SERVICE))
    {
        return Err(format!(
            "the rebalance has left the tasks on {nodes:?}: {:?}",
            rebalance_status(&world.newest)
        ));
    }
    world.converge()
}

fn check_tasks(state: &State, has_lost_node: bool) -> Result<(), String> {
    let nodes = |name| {
        tasks_of(state, name)
            .filter(|task| is_on_node(task))
            .map(|task| task.node_id)
            .collect::<BTreeSet<_>>()
    };
    let serving: BTreeSet<_> = running_tasks(state, SERVICE).map(|task| task.slot).collect();
    if !nodes(SERVICE).is_disjoint(&nodes(RIVAL)) {
        Err("a service shares a node with its rival".to_owned())
    } else if has_lost_node {
        Ok(())
    } else if serving.len() < REPLICAS {
        Err(format!("a rebalance has left only the slots {serving:?} running"))
    } else if tasks_of(state, SERVICE).filter(|task| is_desired(task)).count() > REPLICAS + 1 {
        Err("a rebalance with parallelism 1 moves two slots at once".to_owned())
    } else if serving
        .iter()
        .any(|slot| tasks_of(state, SERVICE).filter(|task| task.slot == *slot).count() > 2)
    {
        Err("a slot has moved twice".to_owned())
    } else {
        Ok(())
    }
}

/// Starts all replicas on the first node, and then allows all nodes.
fn crowd_one_node(world: &mut World) -> Result<(), String> {
    let spec = |name: &str, replicas: usize, hosts: std::ops::Range<usize>| {
        let constraint = format!(
            "node.id in ({})",
            hosts.map(|index| node_id(index).to_string()).collect::<Vec<_>>().join(",")
        );
        json!({
            "Name": name,
            "TaskTemplate": { "ContainerSpec": { "Image": "x" }, "Placement": { "Constraints": [constraint] } },
            "Mode": { "Replicated": { "Replicas": replicas } },
            "UpdateConfig": { "Parallelism": 1, "Monitor": 1_000_000_000 },
        })
    };
    let mut rival = spec(RIVAL, 1, 1..2);
    rival["Labels"] = json!({ NEVER_WITH_LABEL: SERVICE });
    post(world, "/services/create".to_owned(), rival);
    post(world, "/services/create".to_owned(), spec(SERVICE, REPLICAS, 0..1));
    let all_run = |world: &World| {
        running_tasks(&world.newest, SERVICE).chain(running_tasks(&world.newest, RIVAL)).count()
            == REPLICAS + 1
    };
    world.until(HEAL_TIMEOUT, "the services for the rebalance do not run", all_run)?;
    let version = |world: &World| {
        world.newest.service_named(SERVICE).map_or(0, |service| service.spec_version.index)
    };
    let created = version(world);
    post(
        world,
        format!("/services/{SERVICE}/update?version={created}"),
        spec(SERVICE, REPLICAS, 0..NODES),
    );
    world
        .until(HEAL_TIMEOUT, "the constraint does not change", |world| version(world) > created)?;
    world.converge()
}

/// Repeats the request until a manager has decided it.
fn post(world: &mut World, path: String, body: Value) {
    let connector = client::connector(&world.net, "operator");
    world.clients.spawn(async move {
        loop {
            match client::call(
                &connector,
                &addr(rand::random_range(0..NODES)),
                "POST",
                &path,
                Some(body.clone()),
            )
            .await
            {
                Some((..500, _)) => return,
                _ => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    });
}

fn tasks_of<'a>(state: &'a State, service: &str) -> impl Iterator<Item = &'a Task> {
    state
        .service_named(service)
        .into_iter()
        .flat_map(|service| state.tasks_of_service(service.id))
        .map(|task| &**task)
}

fn running_tasks<'a>(state: &'a State, service: &str) -> impl Iterator<Item = &'a Task> {
    tasks_of(state, service)
        .filter(|task| is_desired(task) && task.status.state == TaskState::Running)
}
