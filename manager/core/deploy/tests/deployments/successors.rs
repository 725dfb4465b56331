//! Tests global services without a node, and when a deployment gives up a pruned service.

use crate::world::World;
use swarm_deploy::stack_history;
use swarm_types::deploy::RollbackScope;

const NO_NODE: &str = "no node satisfies its placement";

#[test]
fn a_new_global_service_without_a_node_fails_each_attempt() {
    let mut world = World::deployed("web=1");
    let file = "web=1; gpu=1 global nowhere";

    let verdicts = [world.deploy(file), world.deploy(file)];

    for verdict in verdicts {
        assert!(verdict.starts_with("failed") && verdict.ends_with(NO_NODE), "{verdict}");
    }
}

#[test]
fn a_new_global_service_succeeds_when_a_node_gets_its_label() {
    let mut world = World::new();
    world.start("gpu=1 global nowhere", RollbackScope::Service);
    world.run_for(60);
    assert_eq!(world.deployment().services[0].message, NO_NODE);

    world.edit_nodes(|node| node.spec.labels.extend([("ready".to_owned(), "yes".to_owned())]));

    assert_eq!(world.finish(), "succeeded");
    assert_eq!(world.running("gpu"), ["1", "1"]);
}

#[test]
fn a_global_service_that_was_paused_on_purpose_needs_no_node() {
    let mut world = World::deployed("gpu=1 global");
    world.update("gpu=1 global paused");
    world.run_for(30);

    let verdict = world.deploy("gpu=2 global nowhere; new=3 global paused");

    assert_eq!(verdict, "succeeded");
}

#[test]
fn a_global_service_stays_if_its_successor_loses_its_partner() {
    // With a host port, the old service would have to go before the new one starts.
    for (port, reason) in [("", NO_NODE), ("port", "so it does not replace old")] {
        let mut world = World::deployed(&format!("db=2; old=1 global {port}"));

        let verdict = world.deploy(&format!("db=2 x0; new=1 global with:db {port}"));

        assert!(verdict.starts_with("failed") && verdict.ends_with(reason), "{verdict}");
        assert_eq!(world.running("old"), ["1", "1"], "{port}");
    }
}

#[test]
fn a_global_service_makes_way_for_a_successor_with_a_new_partner() {
    let mut world = World::deployed("old=1 global port");

    let verdict = world.deploy("db=2; new=1 global with:db port");

    assert_eq!(verdict, "succeeded");
    assert_eq!((world.images().as_str(), world.running("new")), ("db=2 new=1", vec!["1"]));
}

#[test]
fn a_service_stays_if_its_optional_successor_fails() {
    let mut world = World::deployed("old=1 global; web=2");

    let verdict = world.deploy("new=bad global; web=2 wanted:new");

    assert!(verdict.starts_with("failed service new"), "{verdict}");
    assert_eq!(world.running("old"), ["1", "1"]);
}

#[test]
fn a_failed_successor_gives_the_host_port_back_also_after_an_election() {
    let mut undisturbed = World::deployed("old=1 global port; web=1");
    undisturbed.start("new=bad global port; web=2", RollbackScope::Service);

    while !undisturbed.is_finished() {
        let mut world = undisturbed.clone();
        world.elect();
        let verdict = world.finish();

        let case = format!("election after {} s: {verdict}", undisturbed.seconds);
        assert!(verdict.starts_with("failed service new"), "{case}");
        assert!(verdict.ends_with("service old serves its port again"), "{case}");
        assert_eq!(world.images(), "old=1 web=2", "{case}");
        assert_eq!(world.running("old"), ["1", "1"], "{case}");
        undisturbed.tick();
    }
}

#[test]
fn a_host_port_returns_after_an_interrupted_deployment_and_leaves_no_drift() {
    let mut world = World::deployed("old=1 port");
    world.start("new=deaf port", RollbackScope::Service);
    world.run_for(30);

    let verdict = world.deploy("newer=stuck port");

    assert!(verdict.ends_with("service old serves its port again"), "{verdict}");
    assert_eq!((world.images().as_str(), world.running("old")), ("old=1", vec!["1"]));
    assert_eq!(world.deploy("new=2 port"), "succeeded");
    assert_eq!(stack_history(&world.view(), "shop").len(), 4);
}

#[test]
fn an_optional_successor_gives_the_host_port_back() {
    let mut world = World::deployed("old=1 global port; web=2");

    let verdict = world.deploy("new=bad global port; web=2 wanted:new");

    assert!(verdict.starts_with("failed service new"), "{verdict}");
    assert_eq!(world.running("old"), ["1", "1"]);
}

#[test]
fn a_service_does_not_return_to_data_that_its_successor_has_taken() {
    let mut world = World::deployed("old=1 data port");

    let verdict = world.deploy("new=bad data port");

    assert!(verdict.starts_with("failed"), "{verdict}");
    assert_eq!(world.images(), "new=bad");
}

#[test]
fn a_service_that_stays_gets_its_port_back_also_after_an_election() {
    for scope in [RollbackScope::Service, RollbackScope::Stack] {
        let mut undisturbed = World::deployed("a=1 port; b=1");
        undisturbed.start("a=2; b=bad port", scope);

        while !undisturbed.is_finished() {
            let mut world = undisturbed.clone();
            world.elect();
            let verdict = world.finish();

            let case = format!("election after {} s: {verdict}", undisturbed.seconds);
            assert!(verdict.contains("service b"), "{case}");
            assert_eq!(world.images(), "a=1 b=1", "{case}");
            assert_eq!((count_ports(&world, "a"), world.running("a")), (1, vec!["1"]), "{case}");
            undisturbed.tick();
        }
    }
}

#[test]
fn a_service_with_data_gets_its_port_back_and_keeps_its_version() {
    let mut world = World::deployed("a=1 data port");

    let verdict = world.deploy("a=2 data; b=bad port");

    assert!(verdict.ends_with("service a serves its port again"), "{verdict}");
    assert_eq!((world.images().as_str(), count_ports(&world, "a")), ("a=2", 1));
}

#[test]
fn a_moved_port_stays_with_a_service_that_works() {
    let mut world = World::deployed("a=1 port; b=1; c=1");

    let verdict = world.deploy("a=2; b=2 port; c=bad");

    assert!(verdict.starts_with("failed service c"), "{verdict}");
    assert_eq!((count_ports(&world, "a"), count_ports(&world, "b")), (0, 1));
}

fn count_ports(world: &World, name: &str) -> usize {
    world.state.service_named(name).expect("it exists").current.spec.claimed_ports().count()
}
