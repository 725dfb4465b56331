//! Follows the advice of a task whose data has moved to a node that then dies.

use super::*;
use swarm_data::volumes::newer_copies;

const LABEL_ADVICE: &str = "swarm.volume.sticky=false";

/// Starts `db.1` on n1, and moves its volumes along `targets`. The last of these nodes dies.
fn lose_target(nodes: usize, volumes: &str, targets: &[&str]) -> World {
    let mut world = World::with_nodes(nodes).service_with("db", 1, mount(volumes)).settled();
    for target in targets {
        start(&mut world, "data", target).expect("the target fits");
        advance_to(&mut world, MovePhase::Completed);
        world.settle_for(10);
    }

    world.down(targets.last().expect("the data has moved"));
    world.settled()
}

/// Runs each `swarm volume VERB` that the error of the task names.
fn follow_advice(world: &mut World, verb: &str) {
    let error = location(world, "db.1");
    let prefix = format!("swarm volume {verb} ");

    for arguments in error.split('`').filter_map(|text| text.strip_prefix(prefix.as_str())) {
        let changes = match Vec::from_iter(arguments.split(' '))[..] {
            ["--force", name, node] => {
                adopt_volume(&world.state, name, world.node(node), "", world.now)
            }
            [name] => forget_volume(&world.state, name, "", world.now),
            _ => panic!("unknown arguments in: {error}"),
        };
        world.commit(Actor::Operator, changes.expect("the advice is accepted"));
    }
}

#[test]
fn each_choice_that_the_wait_names_frees_the_task() {
    for volumes in ["data", "data logs"] {
        for (verb, expected) in [("adopt", "n1"), ("forget", "n3")] {
            let mut world = lose_target(3, volumes, &["n2"]);

            follow_advice(&mut world, verb);

            assert_eq!(location(&mut world, "db.1"), expected, "{verb} {volumes}");
        }
    }
}

#[test]
fn the_label_frees_the_task_and_keeps_it_off_the_source_of_the_move() {
    let mut world = lose_target(3, "data", &["n2"]);
    assert!(location(&mut world, "db.1").contains(LABEL_ADVICE));

    world.update("db", label(STICKY_LABEL, "false"));

    assert_eq!(location(&mut world, "db.1"), "n3");
}

#[test]
fn only_the_latest_copy_is_offered_if_each_other_node_has_one() {
    let mut world = lose_target(3, "data", &["n2", "n3"]);
    let error = location(&mut world, "db.1");
    assert!(!error.contains("forget") && !error.contains(LABEL_ADVICE), "{error}");

    follow_advice(&mut world, "adopt");

    assert_eq!(location(&mut world, "db.1"), "n2");
    let newer = newer_copies(&world.state, world.state.volumes().named("data").unwrap());
    let nodes = Vec::from_iter(newer.iter().map(|copy| world.state.hostname(copy.node)));
    assert_eq!(nodes, ["n3"], "the copy on n2 has all writes of that on n1");
}

#[test]
fn a_task_that_forget_has_not_freed_names_the_latest_copy() {
    let mut world = lose_target(3, "data", &["n2", "n3"]);
    world.commit(Actor::Operator, forget_volume(&world.state, "data", "", world.now).unwrap());

    follow_advice(&mut world, "adopt");

    assert_eq!(location(&mut world, "db.1"), "n2");
}
