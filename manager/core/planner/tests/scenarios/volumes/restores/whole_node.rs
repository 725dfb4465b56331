//! Tests that one plan brings back all data of a node, and takes no other data back in time.

use super::*;
use swarm_planner::volume_moves::plan_node_restore;
use swarm_types::volumes::NodeRestorePlan;

fn plan(world: &World) -> NodeRestorePlan {
    plan_node_restore(&world.state, "n1").expect("n1 is lost")
}

#[test]
fn all_data_of_a_dead_node_returns_once() {
    for is_removed in [false, true] {
        let world = World::with_nodes(1)
            .service_with("db", 1, sticky("data wal"))
            .service_with("web", 1, mount("files"))
            .global_with("agent", mount("spool"));
        let mut world = saved(world).service_with("new", 1, sticky("unsaved")).settled();
        world.add_node("n2");
        world.down("n1");
        if is_removed {
            world.remove_node("n1");
        }
        recover(&mut world);

        let started = Vec::from_iter(plan(&world).restores.iter().map(|planned| {
            let request = RestoreRequest { from: planned.from.as_str(), ..of(&planned.volume) };
            restore(&mut world, request, "")
        }));

        assert_eq!(started, ["data@n1#1 wal@n1#1 to n2", "files@n1#1 to n2"]);
        assert_eq!([plan(&world).restores.len(), plan(&world).running.len()], [0, 2]);

        complete(&mut world);
        let rest = plan(&world);
        assert!(rest.restores.is_empty(), "{rest:?}");
        assert!(rest.obstacles.concat().starts_with("unsaved has no current backup"), "{rest:?}");
    }
}

#[test]
fn a_path_of_the_host_needs_no_backup_unless_its_slot_waits_for_it() {
    for (source, is_sticky, obstacles) in
        [("/tmp", false, 0), ("/tmp", true, 1), ("/srv/db", false, 1)]
    {
        let edit = |spec: &mut ServiceSpec| {
            super::super::claims::bind(source)(spec);
            if is_sticky {
                label(STICKY_LABEL, "true")(spec);
            }
        };
        let mut world = World::with_nodes(2).service_with("db", 1, edit).settled();

        world.down("n1");

        assert_eq!(plan(&world).obstacles.len(), obstacles, "{source}, sticky: {is_sticky}");
    }
}

#[test]
fn a_node_with_all_its_data_is_refused() {
    let world = saved(database());

    let refusal = |node| plan_node_restore(&world.state, node).unwrap_err();

    assert_eq!(refusal("n1"), VolumeError::NodeNotLost("n1".into()));
    assert_eq!(refusal("n9"), VolumeError::UnknownNode("n9".into()));
}

#[test]
fn data_that_a_task_had_left_before_replaces_nothing() {
    let mut world = saved(World::with_nodes(2).service_with("db", 1, mount("data")));
    leave_files_behind(&mut world, |world| world.drain("n1"));
    world.advance(60);

    world.down("n1");

    assert!(plan(&world).restores.is_empty());
    assert!(plan(&world).obstacles.concat().contains("has had other data"));
}

#[test]
fn a_member_with_live_peers_needs_the_operator() {
    let member = both(sticky("data"), label("swarm.quorum", "majority"));
    let mut world = saved(World::with_nodes(3).service_with("db", 3, member));

    world.down("n1");

    assert!(plan(&world).restores.is_empty());
    assert!(plan(&world).obstacles.concat().contains("peers are newer"));
}
