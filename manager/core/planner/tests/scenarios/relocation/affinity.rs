use super::*;
use crate::world::{constrain, reserve_memory, routed};
use swarm_planner::{
    scheduler::{DrainOutcome, preview_drain, preview_placement},
    waiting::waiting_reason,
};

#[test]
fn a_follower_waits_for_its_partner_and_outlives_it() {
    let mut world = World::with_nodes(3).service_with("web", 2, with("db")).settled();
    assert_eq!(
        world.newest("web.1").status.err,
        "no suitable node (must run with db, missing on 3 nodes)"
    );
    assert_eq!(waiting_reason(&world.newest("web.1"), world.now), Some("with"));
    world = world.service_with("db", 1, constrain(&["node.hostname in (n2)"]));
    assert_eq!(
        preview_placement(&world.state, &[world.get("web").id, world.get("db").id]).failures,
        []
    );
    world.step();
    assert_eq!(world.spread("web"), [0, 2, 0]);
    world.remove("db");
    world.settle_for(10);
    assert_eq!(world.running("web"), 2);
}

#[test]
fn a_cycle_starts_on_a_node_that_suits_all_and_leaves_it_together() {
    let mut world = World::with_nodes(3)
        .service_with("a", 2, with("b"))
        .service_with("b", 1, with("c"))
        .service_with("c", 1, |spec| {
            with("a")(spec);
            constrain(&["node.hostname!=n1"])(spec);
        });
    world.settle();
    assert_eq!(["a", "b", "c"].map(|name| world.spread(name)), [[0, 2, 0], [0, 1, 0], [0, 1, 0]]);
    world.drain("n2");
    world.settle();
    assert_eq!(["a", "b", "c"].map(|name| world.spread(name)), [[0, 0, 2], [0, 0, 1], [0, 0, 1]]);
}

#[test]
fn an_update_or_a_restart_of_the_partner_moves_no_follower() {
    let mut world = World::with_nodes(3)
        .service("db", 1)
        .service_with("web", 1, with("db"))
        .global_with("log", with("db"))
        .settled();
    let before = ["web", "log"].map(|name| world.tasks(name));
    world.image("db", "image:2");
    world.settle_for(10);
    world.report("db.1", TaskState::Failed);
    world.settle_for(70);
    assert_eq!(["web", "log"].map(|name| world.tasks(name)), before);
}

#[test]
fn followers_go_where_the_partner_goes() {
    let mut world = World::with_nodes(3)
        .service_with("web", 2, with("db"))
        .global_with("log", with("db"))
        .service("db", 1)
        .settled();
    let preview = preview_drain(&world.state, world.node_id("n1"));
    assert_eq!(
        preview
            .iter()
            .filter(|(_, outcome)| *outcome == DrainOutcome::Moves(world.node_id("n2")))
            .count(),
        3
    );
    world.update("db", constrain(&["node.hostname==n3"]));
    for _ in 0..12 {
        world.settle_for(1);
        assert!((2..=3).contains(&world.running("web")));
    }
    assert_eq!(["web", "log"].map(|name| world.spread(name)), [[0, 0, 2], [0, 0, 1]]);
}

#[test]
fn a_follower_does_not_chase_a_crash_loop() {
    let mut world =
        World::with_nodes(3).service("db", 1).service_with("web", 1, with("db")).settled();
    let before = world.tasks("web");
    for _ in 0..20 {
        world.report("db.1", TaskState::Failed);
        world.settle_for(8);
    }
    assert_eq!(world.tasks("web"), before);
    world.settle_for(70);
    assert_eq!(world.spread("web"), world.spread("db"));
}

#[test]
fn never_with_also_binds_the_named_service_until_the_label_is_gone() {
    let mut world =
        World::with_nodes(2).service_with("batch", 2, mount(MountType::Volume, "data")).settled();
    world.update("batch", never_with("db"));
    world = world.service("db", 1);
    world.settle_for(10);
    assert_eq!(
        world.newest("db.1").status.err,
        "no suitable node (must never run with batch, present on 2 nodes)"
    );
    world.update("batch", |spec| spec.labels.clear());
    world.settle();
    assert_eq!(world.running("db"), 1);
}

#[test]
fn a_service_on_all_nodes_makes_room_for_its_rival() {
    for (batch, db) in [(6, 1), (1, 6), (4, 4)] {
        let mut world = World::with_nodes(3)
            .service_with("batch", batch, never_with("db"))
            .service("db", db)
            .settled();
        assert!(!share_a_node(&world, "batch", "db"));
        world.settle_for(15);
        world.down(
            &world
                .state
                .node(world.newest("db.1").node_id.unwrap())
                .unwrap()
                .api
                .description
                .hostname
                .clone(),
        );
        world.settle_for(25);
        assert!(!share_a_node(&world, "batch", "db"));
        assert_eq!([world.running("batch") as u64, world.running("db") as u64], [batch, db]);
    }
}

#[test]
fn names_resolve_only_within_the_stack() {
    let world = World::with_nodes(1).service_with("shop_web", 1, |spec| {
        label(STACK_LABEL, "shop")(spec);
        never_with("db, bank_db, plain")(spec);
    });
    let world =
        world.settled().service_with("bank_db", 1, label(STACK_LABEL, "bank")).service("plain", 1);
    let world = world
        .service_with("shop_db", 1, label(STACK_LABEL, "shop"))
        .service_with("spy", 1, with("bank_db"))
        .settled();
    assert_eq!(
        ["bank_db", "plain", "shop_db", "spy"].map(|name| world.running(name)),
        [1, 1, 0, 0]
    );
}

#[test]
fn a_new_label_moves_only_the_misplaced_tasks_within_the_update_policy() {
    let mut world = World::with_nodes(2)
        .service("db", 1)
        .settled()
        .service_with("web", 4, policy(1, 30))
        .settled();
    world.update("web", never_with("db"));
    assert_eq!(world.step(), "supersede web.2\nprepare web.2 on n2\n");
    world.settle_for(29);
    assert_eq!(world.spread("web"), [1, 3]);
    world.settle_for(1);
    assert_eq!(world.spread("web"), [0, 4]);
    assert_eq!(world.state.task_count(), 7);
}

#[test]
fn a_misplaced_task_runs_until_its_successor_does_and_local_data_stays() {
    let mut world = World::with_nodes(1)
        .service_with("db", 1, mount(MountType::Volume, "data"))
        .service_with("web", 1, routed)
        .settled();
    world.update("db", never_with("web"));
    world.settle();
    world.advance(10_000);
    world.settle();
    assert_eq!(
        world.newest("web.1").status.err,
        "no suitable node (must never run with db, present on 1 node)"
    );
    world.add_node("n2");
    world.step();
    world.report("web.1", TaskState::Rejected);
    world.settle_for(299);
    assert_eq!((world.running("web"), world.spread("web")), (1, vec![1, 0]));
    world.settle_for(6);
    assert_eq!(["db", "web"].map(|name| world.spread(name)), [[1, 0], [0, 1]]);
}

#[test]
fn a_global_service_leaves_a_node_before_its_rival_starts_there() {
    let mut world =
        World::with_nodes(3).global_with("scan", never_with("db")).settled().service("db", 2);
    while !world.step().is_empty() || world.run_agents() {
        assert!(!share_a_node(&world, "scan", "db"));
    }
    assert_eq!((world.running("db"), world.spread("scan")), (2, vec![0, 0, 1]));
    assert_eq!(
        swarm_planner::orchestrator::nodes_excluded_by_affinity(&world.state, world.get("scan"))
            .len(),
        2
    );
    world.remove("db");
    world.settle();
    assert_eq!(world.running("scan"), 3);
}

#[test]
fn rivals_vacate_the_node_of_a_sticky_volume() {
    let mut world = World::with_nodes(3).service_with("db", 1, |spec| {
        mount(MountType::Volume, "data")(spec);
        constrain(&["node.hostname==n3"])(spec);
    });
    world.settle();
    world.update("db", |spec| {
        label(volumes::STICKY_LABEL, "true")(spec);
        constrain(&[])(spec);
    });
    world.scale("db", 0);
    world = world.settled().service_with("web", 3, never_with("db")).settled();
    world.scale("db", 1);
    world.settle_for(10);
    assert_eq!(
        ["db", "web"].map(|name| world.spread(name)),
        [[0, 0, 1], [2, 1, 0]],
        "{}",
        world.tasks("db")
    );
}

#[test]
fn no_rival_takes_the_node_of_data_before_its_task_returns() {
    let mut world = World::with_nodes(2).service_with("db", 1, |spec| {
        mount(MountType::Volume, "data")(spec);
        label(volumes::STICKY_LABEL, "true")(spec);
    });
    world.settle();
    assert_eq!(world.spread("db"), [1, 0]);

    // The node has no room for the successor of the database.
    world.report("db.1", TaskState::Failed);
    world.update("db", reserve_memory(1 << 50));
    world = world.settled().service_with("web", 2, |spec| {
        never_with("db")(spec);
        label(restart::RESTART_LABEL, "in-place")(spec);
    });
    world.settle();
    assert_eq!(world.running("db"), 0, "{}", world.tasks("db"));

    world.update("db", reserve_memory(0));
    world.settle_for(10);
    assert_eq!(["db", "web"].map(|name| world.spread(name)), [[1, 0], [0, 2]]);
}

#[test]
fn a_rival_may_take_the_node_of_data_that_its_task_must_leave() {
    let mut world = World::with_nodes(2);
    world.label("n1", "db", "1");
    world = world.service_with("db", 1, |spec| {
        mount(MountType::Volume, "data")(spec);
        constrain(&["node.labels.db==1"])(spec);
        spec.labels.insert("swarm.volume.sticky".into(), "false".into());
    });
    world = world.settled().service_with("web", 1, never_with("db")).settled();

    world.label("n1", "db", "0");
    world.label("n2", "db", "1");
    world.settle_for(20);

    assert_eq!(["db", "web"].map(|name| world.spread(name)), [[0, 1], [1, 0]]);
}
