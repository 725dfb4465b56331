//! Tests that the members of a service return together.

use super::*;
use crate::volumes::members::{claim, locations, peers, replicas, resign};

const HELD: &str = "volume data is restored, and the members with newer backups start first";

fn describe_parts(world: &World) -> Vec<String> {
    last_move(world).parts().iter().map(|part| describe(world, part)).collect()
}

/// Saves n3, n2 and n1 in that order.
fn saved_peers() -> World {
    let mut world = saved(peers("data"));
    for host in ["n3", "n2", "n1"] {
        let stored = swarm_data::volumes::backup_of(&world.state, "data", world.node_id(host));
        let mut source = stored.expect("each member has a backup").clone();
        source.snapshots[0].time = world.now;
        world.commit(Actor::Planner, vec![Change::update(Object::BackupSource(Arc::new(source)))]);
        world.advance(1);
    }
    world
}

fn replace_hosts(world: &mut World, lost: &[&str]) {
    for host in ["n4", "n5", "n6"] {
        world.add_node(host);
    }
    for host in lost {
        world.down(host);
    }
}

#[test]
fn all_replicas_stop_and_get_one_snapshot() {
    for (source, name, snapshot) in
        [("data", "data", "data@n2#1"), ("d{{.Task.Slot}}", "d3", "d2@n2#1")]
    {
        let mut world = saved(replicas(source));

        restore(&mut world, of(name), "");
        advance_to(&mut world, MovePhase::Finishing);

        assert_eq!(describe_parts(&world), [1, 2, 3].map(|node| format!("{snapshot} to n{node}")));
        assert!(locations(&mut world).iter().all(|error| error.ends_with("for all members")));
        end_pass(&mut world, Ok(()));
        assert_eq!(locations(&mut world), ["n1", "n2", "n3"]);
    }
}

#[test]
fn no_member_starts_until_a_failed_restore_is_undone() {
    let mut world = saved(replicas("data"));
    restore(&mut world, of("data"), "");
    advance_to(&mut world, MovePhase::Finishing);

    world.down("n3");

    assert_waits(&mut world, "db.1", "volume data is being restored");
    assert_eq!(last_move(&world).phase, MovePhase::Cancelling);
    let (_, changes) = cancel_move(&world.state, "data", world.now).unwrap();
    world.commit(Actor::Operator, changes);
    assert_eq!(location(&mut world, "db.1"), "n1");
}

#[test]
fn the_members_of_dead_hosts_need_a_node_each() {
    let mut world = saved(replicas("data"));
    world.down("n2");
    world.down("n3");
    world.add_node("n4");
    world.settle();
    assert!(restore(&mut world, of("data"), "").contains("swarm volume forget --node n3 data"));

    world.add_node("n5");
    restore(&mut world, of("data"), "");
    complete(&mut world);

    let mut nodes = locations(&mut world);
    nodes.sort();
    assert_eq!(nodes, ["n1", "n4", "n5"]);
}

#[test]
fn the_first_member_does_not_take_the_node_of_a_later_one() {
    let mut world = saved(replicas("d{{.Task.Slot}}"));
    world.down("n1");

    assert!(restore(&mut world, of("d2"), "").contains("swarm volume forget --node n1 d1"));
}

#[test]
fn a_new_member_does_not_copy_the_data_that_a_restore_replaces() {
    let mut world = saved(replicas("data"));
    restore(&mut world, of("data"), "");

    world.add_node("n4");
    world.scale("db", 4);

    assert_waits(&mut world, "db.4", "volume data is being restored for all members");
    complete(&mut world);
    assert_eq!(location(&mut world, "db.4"), "n4");
}

#[test]
fn peers_get_their_own_snapshots_and_the_newest_majority_starts_first() {
    let mut world = saved_peers();

    restore(&mut world, of("data"), "");
    complete(&mut world);
    recover(&mut world);

    assert_eq!(describe_parts(&world), ["data@n1#1 to n1", "data@n2#1 to n2", "data@n3#1 to n3"]);
    assert_eq!(locations(&mut world), ["n1", "n2", HELD]);
    world.advance(5);
    recover(&mut world);
    assert_eq!(location(&mut world, "db.3"), "n3");
}

#[test]
fn a_held_member_starts_after_a_minute_without_a_healthy_majority() {
    let mut world = saved_peers();
    restore(&mut world, of("data"), "");
    complete(&mut world);
    world.down("n1");

    for expected in [HELD, "n3"] {
        world.advance(31);
        recover(&mut world);

        assert_eq!(location(&mut world, "db.3"), expected);
    }
}

#[test]
fn a_node_selects_one_shard() {
    let mut world = saved_peers();
    let other = world.newest("db.1").id;

    restore(&mut world, RestoreRequest { from: "n2", ..of("data") }, "");
    complete(&mut world);
    recover(&mut world);

    assert_eq!(describe_parts(&world), ["data@n2#1 to n2"]);
    assert_eq!(locations(&mut world), ["n1", "n2", "n3"]);
    assert_eq!(world.newest("db.1").id, other);
}

#[test]
fn a_restored_swarm_brings_all_members_back() {
    for (world, origins) in [(saved(replicas("data")), [2, 2, 2]), (saved_peers(), [1, 2, 3])] {
        let mut world = restored(world);
        replace_hosts(&mut world, &["n1", "n2", "n3"]);

        for origin in origins {
            let started = recover(&mut world);
            assert!(started.starts_with(&format!("data@n{origin}#1 to")), "{started}");
            complete(&mut world);
        }
        recover(&mut world);
        world.advance(5);
        recover(&mut world);

        let mut nodes = locations(&mut world);
        nodes.sort();
        assert_eq!(nodes, ["n4", "n5", "n6"]);
    }
}

#[test]
fn no_backup_competes_with_a_replica_that_returns() {
    let mut world = restored(saved(replicas("data")));
    replace_hosts(&mut world, &["n1", "n2"]);
    assert_eq!(recover(&mut world), "");

    world.node_state("n3", NodeState::Ready);

    assert_eq!(recover(&mut world), "");
    assert_waits(&mut world, "db.1", "volume data was on node n1, and the replica on node n3 is");
}

/// Only n2 has a backup.
fn restored_global_replicas() -> World {
    let edit = both(mount("data"), label("swarm.primary", "http:8008/primary"));
    let mut world = World::with_nodes(3).global_with("db", edit).settled();
    claim(&mut world, "db.n1");
    resign(&mut world, "db.n2");
    restored(saved(world))
}

#[test]
fn no_global_replica_of_a_restored_swarm_starts_empty() {
    let mut world = restored_global_replicas();
    replace_hosts(&mut world, &["n1", "n2", "n3"]);

    for restored_count in 0..3 {
        let started = recover(&mut world);
        assert!(started.starts_with("data@n2#1 to"), "{started}");
        assert_eq!(world.running("db"), restored_count);
        complete(&mut world);
    }

    assert_eq!(recover(&mut world), "");
    assert_eq!(world.running("db"), 3);
}

#[test]
fn no_backup_competes_with_a_global_replica_that_returns() {
    let mut world = restored_global_replicas();
    replace_hosts(&mut world, &["n1", "n2"]);
    assert_eq!(recover(&mut world), "");

    world.node_state("n3", NodeState::Ready);

    assert_eq!(recover(&mut world), "");
    assert!(location(&mut world, "db.n4").contains("the replica on node n3 is newer"));
}
