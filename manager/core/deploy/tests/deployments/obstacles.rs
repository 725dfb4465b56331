use crate::world::World;
use swarm_types::{
    Availability, NodeState, TaskState,
    deploy::{RollbackScope, ServiceObstacles},
};

fn no_obstacles() -> ServiceObstacles {
    ServiceObstacles { may_exit: Some(false), ..ServiceObstacles::default() }
}

/// Returns the messages that fail a command on `web`.
fn failures(world: &World) -> String {
    world
        .obstacles("web")
        .dependencies
        .into_iter()
        .filter(|it| !it.is_starting)
        .map(|it| it.message)
        .collect()
}

#[test]
fn a_dependency_must_work_also_behind_a_migration() {
    let deployed =
        World::deployed("db=1 on-failure; migrate=1 job healthy:db; web=1 completed:migrate");
    assert_eq!(deployed.obstacles("web"), no_obstacles());
    for (change, expected) in [
        ("db=1 x0", "has no replicas"),
        ("db=bad", "does not run"),
        ("down", "does not run"),
        ("exit", "has stopped"),
        ("remove", "does not exist"),
    ] {
        let mut world = deployed.clone();
        match change {
            "exit" => world.report("db", TaskState::Complete, ""),
            "down" => world.edit_nodes(|node| node.status.state = NodeState::Down),
            "remove" => world.remove("db"),
            file => world.update(file),
        }
        world.run_until(|world| !failures(world).is_empty());
        assert!(
            failures(&world).starts_with(&format!("web depends on db, which {expected}")),
            "{change}: {}",
            failures(&world)
        );
        world.update("web=1 x0");
        assert_eq!(failures(&world), "", "a stopped service needs nothing");
    }
}

#[test]
fn a_starting_dependency_is_awaited() {
    let mut world = World::deployed("db=1; web=1 healthy:db");
    world.update("db=slow");
    world.run_for(30);
    assert!(world.obstacles("web").dependencies[0].is_starting);
    world.run_for(60);
    assert_eq!(world.obstacles("web"), no_obstacles());
}

#[test]
fn only_a_required_server_of_the_deployed_spec_counts() {
    let mut world = World::deployed(
        "cache=1; off=1 x0; init=brief once; web=1 wanted:cache started:off started:init",
    );
    world.remove("cache");
    assert_eq!(world.obstacles("web"), no_obstacles());
    assert!(world.deploy("db=unhealthy once; web=2 healthy:db").starts_with("failed"));
    assert_eq!(world.obstacles("web"), no_obstacles());
}

#[test]
fn a_slot_is_dead_in_any_state_until_the_planner_will_change_it() {
    for cause in ["failure", "drain", "down"] {
        let mut world =
            World::deployed("shop_web=1 once; shop_log=1 beside:web; other=1; each=1 global once");
        match cause {
            "failure" => world.report("shop_web", TaskState::Failed, "exit 1"),
            "drain" => world.edit_nodes(|node| node.spec.availability = Availability::Drain),
            _ => world.edit_nodes(|node| node.status.state = NodeState::Down),
        }
        world.run_for(10);
        assert_eq!(
            ["shop_web", "shop_log", "other", "each"]
                .map(|name| world.obstacles(name).dead_slots.len()),
            [1, 1, 0, 0],
            "{cause}"
        );
        for change in ["shop_web=2 once", "shop_web=1 once x0"] {
            let mut world = world.clone();
            world.update(change);
            assert_eq!(world.obstacles("shop_web").dead_slots, [], "{cause}, {change}");
        }
    }
}

#[test]
fn a_rollback_rejects_a_version_until_the_next_one() {
    let mut world = World::with_secret();
    assert_eq!(world.deploy("web=1 secret canary"), "succeeded");
    world.rotate_secret();
    assert!(world.obstacles("web").rejected_payloads.is_empty());
    world.roll_back_service("web");
    assert_eq!(world.obstacles("web").rejected_payloads.len(), 1);
    world.rotate_secret();
    assert!(world.obstacles("web").rejected_payloads.is_empty());
}

#[test]
fn a_global_dependency_without_an_available_node_is_not_awaited() {
    let mut world = World::deployed("db=1 global; web=1 healthy:db");

    world.edit_nodes(|node| node.spec.availability = Availability::Drain);
    world.run_for(10);

    assert_eq!(failures(&world), "web depends on db, which has no suitable node.");
}

#[test]
fn a_constraint_that_excludes_the_data_is_reported_while_the_deployment_waits() {
    let mut world = World::deployed("db=1 data");

    world.start("db=1 data nowhere", RollbackScope::Stack);
    world.run_for(5);

    let deployment = world.deployment();
    let db = &deployment.services[0];
    assert!(db.is_apart_from_data && db.message.contains("/srv is on node"), "{deployment:?}");
    assert!(world.obstacles("db").task_apart_from_data.is_some());
    assert!(!world.is_finished());
}

#[test]
fn a_constraint_without_data_is_no_obstacle() {
    let mut world = World::deployed("web=1");

    world.start("web=1 nowhere", RollbackScope::Stack);
    world.run_for(5);

    assert!(!world.deployment().services[0].is_apart_from_data);
    assert_eq!(world.obstacles("web").task_apart_from_data, None);
}
