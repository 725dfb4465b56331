//! Rules between services, and the rebalance.

mod affinity;
mod properties;
mod rebalance;

use crate::world::{World, label};
use swarm_planner::rebalance::plan_rebalance;
use swarm_specs::predicates::is_on_node;
use swarm_types::{placement::*, *};

fn with(names: &str) -> impl FnOnce(&mut ServiceSpec) {
    label(WITH_LABEL, names)
}

fn never_with(names: &str) -> impl FnOnce(&mut ServiceSpec) {
    label(NEVER_WITH_LABEL, names)
}

fn policy(parallelism: u64, delay_seconds: i64) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        spec.update_config = Some(UpdateConfig {
            parallelism,
            delay: delay_seconds * 1_000_000_000,
            ..UpdateConfig::default()
        })
    }
}

fn mount(kind: MountType, source: &str) -> impl FnOnce(&mut ServiceSpec) {
    let mount = Mount { kind, source: source.into(), target: "/data".into(), ..Mount::default() };
    |spec| spec.task_template.container_spec.get_or_insert_default().mounts.push(mount)
}

fn spread_over_zones(spec: &mut ServiceSpec) {
    let spread = Some(SpreadOver { spread_descriptor: "node.labels.zone".into() });
    spec.task_template.placement.get_or_insert_default().preferences =
        vec![PlacementPreference { spread }];
}

/// Settles the world on its nodes, and then adds empty ones.
fn grown(world: World, nodes: usize) -> World {
    let mut world = world.settled();
    for number in world.state.node_count() + 1..=nodes {
        world.add_node(&format!("n{number}"));
    }
    world.settled()
}

fn start_rebalance(world: &mut World) -> Rebalance {
    let plan = plan_rebalance(&world.state);
    let description = plan.describe(&world.state);
    world.commit(Actor::Operator, plan.start(&world.state, world.now).expect("no rebalance runs"));
    description
}

/// Counts every task that has a container or may start one.
fn share_a_node(world: &World, one: &str, other: &str) -> bool {
    let may_run = |task: &swarm_state::Task| {
        task.status.state == TaskState::Running || task.desired_state == TaskState::Running
    };
    let tasks = |name| {
        world
            .state
            .tasks_of_service(world.get(name).id)
            .filter(|task| is_on_node(task) && may_run(task))
    };
    tasks(one).any(|task| tasks(other).any(|rival| rival.node_id == task.node_id))
}
