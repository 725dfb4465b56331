use super::*;
use crate::{
    random::cases,
    world::{GIB, constrain, reserve_memory, routed},
};
use proptest::prelude::*;
use std::{collections::BTreeSet, sync::Arc};
use swarm_planner::rebalance::rebalance_status;
use swarm_specs::predicates::{is_desired, is_unschedulable};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];

fn name(number: u8) -> &'static str {
    NAMES[usize::from(number) % NAMES.len()]
}

fn set_rule(spec: &mut ServiceSpec, number: u8) {
    match number / 4 % 5 {
        _ if spec.name == name(number) => spec.labels.clear(),
        0 | 1 => with(name(number))(spec),
        2 | 3 => never_with(name(number))(spec),
        _ => policy(2, 3)(spec),
    }
}

fn apply_event(world: &mut World, (kind, which, value): (u8, u8, u8), changes_rules: bool) {
    let node = format!("n{}", which % 4 + 1);
    match kind {
        0..=2 if changes_rules => world.update(name(which), |spec| set_rule(spec, value)),
        3 => world.image(name(which), &format!("image:{value}")),
        4 if world.get(name(which)).current.spec.mode.replicated.is_some() => {
            world.scale(name(which), u64::from(value % 5))
        }
        5 => world.availability(
            &node,
            [Availability::Active, Availability::Drain][usize::from(value % 2)],
        ),
        6 => world.node_state(&node, [NodeState::Ready, NodeState::Down][usize::from(value % 2)]),
        7 => {
            let task = world
                .state
                .tasks()
                .filter(|task| is_on_node(task))
                .nth_back(usize::from(which % 8))
                .cloned();
            task.into_iter().for_each(|task| world.report_task(&task, TaskState::Failed));
        }
        8 | 9 if !rebalance_status(&world.state).is_running() => drop(start_rebalance(world)),
        10 => world.elect_leader_after(1),
        11..=13 => world.advance(u64::from(value % 8)),
        14..=18 => drop(world.run_agents()),
        _ => drop(world.step()),
    }
}

fn rules(world: &World) -> impl Iterator<Item = (&str, Affinity)> {
    NAMES.into_iter().map(|name| (name, Affinity::of(&world.get(name).current.spec.labels)))
}

fn wait(world: &mut World, rounds: usize) {
    for _ in 0..rounds {
        world.settle();
        world.advance(400);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 100, ..cases(40) })]

    #[test]
    fn any_rules_hold_or_explain_themselves_and_all_moves_end(
        services in prop::array::uniform4((0_u64..5, any::<u8>())),
        changes_rules: bool,
        events in prop::collection::vec((0_u8..28, any::<u8>(), any::<u8>()), 1..70),
    ) {
        let mut world = World::with_nodes(2);
        for (name, (replicas, rule)) in NAMES.into_iter().zip(services) {
            let edit = |spec: &mut ServiceSpec| set_rule(spec, rule);
            world = if replicas == 0 { world.global_with(name, edit) } else { world.service_with(name, replicas, edit) };
        }
        world = grown(world, 4);
        for event in events {
            apply_event(&mut world, event, changes_rules);
            for (name, affinity) in rules(&world).filter(|_| !changes_rules) {
                prop_assert!(!affinity.never_with.iter().any(|rival| share_a_node(&world, name, rival)), "{name}");
            }
        }
        for node in ["n1", "n2", "n3", "n4"] {
            world.activate(node);
            world.node_state(node, NodeState::Ready);
        }
        wait(&mut world, 24);
        let applied = world.state.applied();
        wait(&mut world, 4);
        let tasks = NAMES.map(|name| format!("{:?} {}\n{}", world.get(name).current.spec.labels, world.update_status(name), world.tasks(name))).concat();
        prop_assert!(world.state.applied() == applied && !rebalance_status(&world.state).is_running(), "{tasks}");
        let is_stuck = |name: &str| {
            let mut tasks = world.state.tasks_of_service(world.get(name).id);
            tasks.any(|task| is_desired(task) && is_unschedulable(task)) || world.get(name).is_paused()
        };
        for (name, affinity) in rules(&world).filter(|(name, _)| !is_stuck(name)) {
            prop_assert!(affinity.never_with.iter().all(|rival| is_stuck(rival) || !share_a_node(&world, name, rival)), "{name}\n{tasks}");
            for partner in affinity.with.iter().filter(|partner| !is_stuck(partner) && world.running(partner) > 0) {
                prop_assert!(world.spread(name).into_iter().zip(world.spread(partner)).all(|(own, other)| own == 0 || other > 0), "{name}\n{tasks}");
            }
        }
    }

    #[test]
    fn a_rebalance_moves_no_slot_twice_and_leaves_nothing_for_a_second(
        services in prop::collection::vec((1_u64..6, 0_u8..7), 1..6),
        old_nodes in 1_usize..4,
        zones in prop::array::uniform5(0_u8..3),
    ) {
        let mut world = World::with_nodes(old_nodes);
        for (number, (replicas, kind)) in services.into_iter().enumerate() {
            world = world.service_with(&format!("s{number}"), replicas, |spec| match kind {
                0 => spread_over_zones(spec),
                1 => constrain(&["node.hostname not in (n2, n5)"])(spec),
                2 => reserve_memory(GIB)(spec),
                3 => spec.task_template.placement.get_or_insert_default().max_replicas = 2,
                4 => never_with("s0")(spec),
                // With this policy a single replica would stop first.
                _ if replicas == 1 => {}
                _ => policy(2, 1)(spec),
            });
            // The single replica of a worker would stop first too.
            world.update(&format!("s{number}"), routed);
        }
        world = grown(world, 5);
        zones.iter().zip(1..).for_each(|(zone, number)| world.label(&format!("n{number}"), "zone", &zone.to_string()));
        wait(&mut world, 6);
        let tasks = world.state.task_count();
        let slots = world.state.tasks().filter(|task| is_on_node(task)).count();
        prop_assume!(!world.state.tasks().any(|task| is_unschedulable(task)));
        let plan = start_rebalance(&mut world);
        while rebalance_status(&world.state).is_running() {
            world.step();
            let runs = |task: &&Arc<swarm_state::Task>| is_desired(task) && task.status.state == TaskState::Running;
            prop_assert_eq!(BTreeSet::from_iter(world.state.tasks().filter(runs).map(|task| (task.service_id, task.slot))).len(), slots);
            world.run_agents();
            world.advance(3);
        }
        let moved: Vec<_> = plan.moves.into_iter().map(|entry| TaskMove { state: TaskMoveState::Moved, ..entry }).collect();
        prop_assert_eq!(&rebalance_status(&world.state).moves, &moved);
        prop_assert_eq!(world.state.task_count(), tasks + moved.len());
        prop_assert_eq!(start_rebalance(&mut world).moves, []);
    }
}
