//! Tests that a move and a restore keep the containers that they replace, and leave no problem.

use super::*;
use swarm_types::restart::RESTART_LABEL;

/// Runs `db.1` and its sidecar on n1. Both restart in place.
fn in_place_database() -> World {
    let in_place = || label(RESTART_LABEL, "in-place");
    let world = World::with_nodes(3)
        .service_with("db", 1, both(sticky("data"), in_place()))
        .service_with("exporter", 1, both(label("swarm.sidecar-of", "db"), in_place()));
    searched(world, &[])
}

fn count_kept_containers(world: &World) -> usize {
    world.state.tasks().filter_map(|task| task.lost_files_until(world.now)).count()
}

fn count_problems(world: &World) -> usize {
    world.state.tasks().filter_map(|task| task.unplanned_loss_until(world.now)).count()
}

#[test]
fn a_move_keeps_the_old_containers_without_a_problem() {
    let mut world = in_place_database();

    start(&mut world, "data", "n3").unwrap();
    advance_to(&mut world, MovePhase::Completed);

    assert_eq!(location(&mut world, "db.1"), "n3");
    assert_eq!((count_kept_containers(&world), count_problems(&world)), (2, 0));
}

#[test]
fn a_restore_of_a_volume_keeps_the_old_containers_without_a_problem() {
    let mut world = saved(in_place_database());

    assert_eq!(restore(&mut world, of("data"), ""), "data@n1#1 to n1");
    advance_to(&mut world, MovePhase::Completed);

    assert_eq!(location(&mut world, "db.1"), "n1");
    assert_eq!((count_kept_containers(&world), count_problems(&world)), (2, 0));
}

#[test]
fn the_containers_of_the_former_hosts_are_no_problem_of_a_restored_swarm() {
    let mut world = restored_with(saved(in_place_database()), FormerHosts::Gone);

    world.add_node("n4");
    assert_eq!(recover(&mut world), "data@n1#1 to n4");
    complete(&mut world);

    assert_eq!(location(&mut world, "db.1"), "n4");
    assert_eq!(count_problems(&world), 0);
}
