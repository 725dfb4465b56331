//! Tests the updates after which a copy of several replicas has one writer.

use super::*;
use swarm_data::volumes::check_shared_copies;
use swarm_types::{members::QUORUM_LABEL, volumes::WRITERS_LABEL};

/// Runs `db.1` and `db.2` on one copy on n1.
fn sharing_replicas() -> World {
    let spec = both(sticky("data"), label(WRITERS_LABEL, "many"));
    World::with_nodes(3).service_with("db", 2, spec).settled()
}

/// Puts another label in place of that for the writers, if admission accepts that.
fn relabel(world: &mut World, replicas: u64, name: &str, value: &str) -> Result<(), String> {
    let service = world.get("db");
    let mut spec = ServiceSpec::clone(&service.current.spec);
    spec.labels.remove(WRITERS_LABEL);
    spec.labels.insert(name.into(), value.into());
    spec.mode.replicated.get_or_insert_default().replicas = Some(replicas);

    check_shared_copies(&world.state, service, &spec).map_err(|error| error.to_string())?;
    world.update("db", |stored| *stored = spec);
    world.settle_for(1);
    Ok(())
}

#[test]
fn no_update_leaves_two_replicas_on_a_copy_with_one_writer() {
    for (name, value) in [(WRITERS_LABEL, "one"), (QUORUM_LABEL, "1"), ("other", "label")] {
        let mut world = sharing_replicas();

        let error = relabel(&mut world, 2, name, value).unwrap_err();

        assert!(error.contains("`swarm service scale db=1`"), "{error}");
        assert_eq!(error.contains("=many"), name != QUORUM_LABEL, "{error}");
    }
}

#[test]
fn replicas_that_already_share_a_copy_with_one_writer_accept_an_update() {
    let mut world = sharing_replicas();
    relabel(&mut world, 2, WRITERS_LABEL, "many").unwrap();
    world.update("db", label(WRITERS_LABEL, "one"));

    relabel(&mut world, 2, QUORUM_LABEL, "1").unwrap();

    assert_eq!(["db.1", "db.2"].map(|slot| location(&mut world, slot)), ["n1"; 2]);
}

#[test]
fn a_member_gets_its_own_copy_after_the_service_was_scaled_to_one() {
    let mut world = sharing_replicas();
    world.scale("db", 1);
    world.settle_for(1);

    relabel(&mut world, 2, QUORUM_LABEL, "1").unwrap();

    assert_eq!(["db.1", "db.2"].map(|slot| location(&mut world, slot)), ["n1", "n2"]);
}

#[test]
fn a_removed_replica_does_not_return_to_a_copy_with_one_writer() {
    let mut world = sharing_replicas();
    relabel(&mut world, 1, WRITERS_LABEL, "one").unwrap();

    world.scale("db", 2);

    assert_waits(&mut world, "db.2", "volume data has another replica as its writer");
}
