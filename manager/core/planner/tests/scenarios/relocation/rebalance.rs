use super::*;
use crate::world::{constrain, host_port};
use swarm_planner::rebalance::{cancel_rebalance, rebalance_status};

fn states(world: &World) -> Vec<&'static str> {
    rebalance_status(&world.state).moves.iter().map(|entry| entry.state.as_str()).collect()
}

/// Returns a world in which three of six replicas are about to move to n2.
fn rebalancing(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = grown(World::with_nodes(1).service_with("web", 6, edit), 2);
    start_rebalance(&mut world);
    world
}

#[test]
fn moves_start_first_within_the_update_policy_and_across_elections() {
    let mut world = rebalancing(policy(2, 30));
    let service = world.get("web").clone();
    assert_eq!(
        world.step(),
        "supersede web.4\ncreate web.4 on n2\nsupersede web.5\ncreate web.5 on n2\n"
    );
    assert!(plan_rebalance(&world.state).start(&world.state, world.now).is_err());
    world.settle_for(4);
    assert_eq!(world.running("web"), 8);
    world.elect_leader_after(1);
    world.settle_for(24);
    assert_eq!(states(&world), ["moved", "moved", "waiting"]);
    world.node_state("n2", NodeState::Unknown);
    world.settle_for(2);
    world.node_state("n2", NodeState::Ready);
    world.settle_for(5);
    assert_eq!(world.spread("web"), [3, 3]);
    assert_eq!(*world.get("web"), service);
}

#[test]
fn single_replicas_fill_a_new_node_and_a_difference_of_one_stays() {
    let mut world = grown(
        (0..10).fold(World::with_nodes(2), |world, number| world.service(&format!("s{number}"), 1)),
        3,
    );
    assert_eq!(
        Vec::from_iter(start_rebalance(&mut world).moves.iter().map(|entry| entry.to.as_str())),
        ["n3"; 3]
    );
    world.settle_for(5);
    assert_eq!(start_rebalance(&mut world), Rebalance::default());
}

#[test]
fn the_only_replica_of_a_worker_stops_before_its_successor_starts() {
    let mut world = grown(World::with_nodes(1).service("mailer", 1).service("indexer", 1), 2);

    start_rebalance(&mut world);
    while !world.step().is_empty() || world.run_agents() {
        let running = world.state.tasks().filter(|task| task.status.state == TaskState::Running);
        assert!(running.count() <= 2, "{}{}", world.tasks("mailer"), world.tasks("indexer"));
    }
    world.settle_for(5);

    assert_eq!(states(&world), ["moved"]);
}

#[test]
fn spread_preferences_rank_before_nodes() {
    let mut world = grown(World::with_nodes(1).service_with("web", 8, spread_over_zones), 3);
    world.label("n3", "zone", "b");
    assert_eq!(start_rebalance(&mut world).moves.len(), 6);
    world.settle_for(30);
    assert_eq!(world.spread("web"), [2, 2, 4]);
}

#[test]
fn the_plan_says_why_it_leaves_a_service_alone() {
    let mut world = World::with_nodes(1)
        .global("agent")
        .service_with("bind", 2, mount(MountType::Bind, "/srv"))
        .service("cache", 2)
        .service_with("db", 2, mount(MountType::Volume, "data"))
        .service_with("pinned", 2, constrain(&["node.hostname==n1"]))
        .service_with("web", 2, with("cache"))
        .service_with("wiki", 2, crate::world::label("swarm.restart", "in-place"));
    world.add_service(
        "job",
        ServiceMode { replicated_job: Some(ReplicatedJob::default()), ..ServiceMode::default() },
        |_| {},
    );
    let plan = start_rebalance(&mut grown(world, 2));
    assert_eq!(plan.moves, []);
    assert_eq!(
        Vec::from_iter(
            plan.skipped.iter().map(|skipped| format!("{}: {}", skipped.service, skipped.reason))
        ),
        [
            "agent: it is a global service",
            "bind: it mounts the path /srv of its node",
            "cache: service web must run with it",
            "db: it has the local volume data",
            "job: it is a job",
            "pinned: no suitable node (scheduling constraints not satisfied on 1 node)",
            "web: no suitable node (must run with cache, missing on 1 node)",
            "wiki: it restarts in place, and keeps files in its containers",
        ]
    );
}

#[test]
fn the_old_task_stays_if_the_new_one_fails_hangs_or_loses_its_node() {
    let mut world = rebalancing(|_| {});
    let before = ["web.4", "web.5", "web.6"].map(|slot| world.newest(slot).id);
    world.settle_for(4);
    world.report("web.4", TaskState::Failed);
    world.step();
    world.advance(700);
    world.step();
    world.down("n2");
    world.settle_for(10);
    assert_eq!(states(&world), ["failed"; 3]);
    assert_eq!(["web.4", "web.5", "web.6"].map(|slot| world.newest(slot).id), before);
    assert_eq!(world.running("web"), 6);
}

#[test]
fn an_update_or_the_operator_cancels_the_moves() {
    let mut world = rebalancing(|_| {}).settled();
    world.commit(Actor::Operator, cancel_rebalance(&world.state, world.now));
    world.settle_for(20);
    assert_eq!(states(&world), ["moved", "cancelled", "cancelled"]);
    let mut world = rebalancing(|_| {}).settled();
    world.image("web", "image:2");
    world.settle_for(20);
    assert_eq!(states(&world), ["cancelled"; 3]);
    assert_eq!(
        (world.running("web"), world.update_status("web").as_str()),
        (6, "completed: update completed")
    );
}

#[test]
fn a_drain_shares_the_parallelism() {
    let mut world = grown(World::with_nodes(2).service_with("web", 6, policy(1, 0)), 3);
    start_rebalance(&mut world);
    world.settle();
    world.drain("n2");
    for _ in 0..30 {
        world.step();
        assert!(
            world.spread("web").iter().sum::<usize>() <= 7 && world.running("web") >= 5,
            "{}",
            world.tasks("web")
        );
        world.run_agents();
        world.advance(1);
    }
    assert_eq!(world.spread("web"), [3, 0, 3]);
}

#[test]
fn a_move_waits_for_the_port_that_another_move_frees() {
    let mut world = World::with_nodes(2).service_with("a", 1, |spec| {
        host_port(80)(spec);
        constrain(&["node.hostname not in (n3)"])(spec);
    });
    world = world.settled().service_with("b", 1, host_port(80));
    world = world.service_with("x", 3, constrain(&["node.hostname==n1"])).service_with(
        "y",
        1,
        constrain(&["node.hostname==n2"]),
    );
    world = grown(world, 3);
    start_rebalance(&mut world);
    world.settle_for(10);
    assert_eq!(["a", "b"].map(|name| world.spread(name)), [[0, 1, 0], [0, 0, 1]]);
}

#[test]
fn a_sidecar_moves_with_its_primary_unless_it_has_local_data() {
    let world = World::with_nodes(1)
        .service("web", 2)
        .service_with("log", 1, label(sidecar::SIDECAR_LABEL, "web"))
        .service("db", 2);
    let world = world.service_with("dump", 1, |spec| {
        label(sidecar::SIDECAR_LABEL, "db")(spec);
        mount(MountType::Volume, "dumps")(spec);
    });
    let mut world = grown(world, 2);
    assert_eq!(
        start_rebalance(&mut world).skipped[0].reason,
        "its sidecar dump has the local volume dumps"
    );
    world.settle_for(5);
    assert_eq!(["web", "log", "db"].map(|name| world.spread(name)), [[1, 1], [1, 1], [2, 0]]);
    assert_eq!(start_rebalance(&mut world).moves, []);
}

#[test]
fn the_volume_of_an_image_moves_neither_for_a_rival_nor_in_a_rebalance() {
    let mut world = World::with_nodes(2).service("db", 4).settled();
    let task = world.newest("db.1");
    let container_status =
        Some(ContainerStatus { has_anonymous_volume: true, ..ContainerStatus::default() });
    world.record_reports(
        task.node_id.unwrap(),
        &[(task.id, TaskStatus { container_status, ..task.status.clone() })],
    );
    let mut world = world.service_with("batch", 1, never_with("db"));
    world.settle_for(60);
    assert_eq!(world.spread("db"), [2, 2]);
    let plan = start_rebalance(&mut grown(world, 4));
    assert_eq!(
        (plan.moves.len(), plan.skipped[0].reason.as_str()),
        (0, "it has a local volume that its image declares")
    );
}

#[test]
fn any_number_of_preferences_is_placed_and_rebalanced() {
    let mut world = rebalancing(|spec| {
        spread_over_zones(spec);
        let preferences = &mut spec.task_template.placement.get_or_insert_default().preferences;
        preferences.resize(5000, preferences[0].clone());
    });
    world.settle_for(30);
    assert_eq!(world.spread("web"), [3, 3]);
}

#[test]
fn a_stop_first_singleton_never_runs_twice() {
    let mut world = grown(
        World::with_nodes(1).service_with("a", 1, policy(1, 0)).service_with("b", 1, policy(1, 0)),
        2,
    );
    let name = start_rebalance(&mut world).moves.remove(0).service;
    for plan in ["supersede X.1\nprepare X.1 on n2\n", "stop X.1 on n1\nwait X.1: \n"] {
        assert_eq!(world.step(), plan.replace('X', &name));
        world.run_agents();
    }
    world.settle_for(5);
    assert_eq!(
        (states(&world), world.spread(&name), world.running(&name)),
        (vec!["moved"], vec![0, 1], 1)
    );
}

#[test]
fn the_move_of_a_stop_first_singleton_fails_if_its_new_task_does() {
    let mut world = grown(
        World::with_nodes(1).service_with("a", 1, policy(1, 0)).service_with("b", 1, policy(1, 0)),
        2,
    );
    let name = start_rebalance(&mut world).moves.remove(0).service;
    world.settle();
    assert_eq!(states(&world), ["moving"]);
    world.report(&format!("{name}.1"), TaskState::Failed);
    world.settle_for(6);
    assert_eq!((states(&world), world.running(&name)), (vec!["failed"], 1));
}

#[test]
fn a_move_keeps_the_old_task_if_the_new_one_crashes_in_place() {
    let mut world = rebalancing(policy(2, 30));
    let old = world.newest("web.4").id;
    world.advance(1);
    world.settle_for(1);

    world.report_crash("web.4");
    world.report_healed("web.4");
    world.settle_for(10);

    assert!(states(&world).contains(&"failed"));
    assert_eq!(world.newest("web.4").id, old);
}
