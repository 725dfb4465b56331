//! Builds the services with members for the tests of backups and restores, and tests the rest.

use super::*;
use crate::sidecars::sidecar_of;
use swarm_data::volumes::autoscale_warning;
use swarm_planner::sidecars::{SidecarError, check_sidecar_pairs};
use swarm_types::autoscale::{AUTOSCALE_LABEL, AutoscaleError, AutoscalePolicy};
use swarm_types::members::MemberRole;

const POLICY: &str = "max=5,cpu=1";

/// Runs `db.1` to `db.3` on n1 to n3, without a probe.
pub(super) fn peers(sources: &str) -> World {
    let edit = both(sticky(sources), label("swarm.quorum", "majority"));
    let mut world = World::with_nodes(1).service_with("db", 1, edit).settled();
    for count in [2, 3] {
        world.advance(1);
        world.add_node(&format!("n{count}"));
        world.scale("db", count);
        world.settle();
    }

    assert_eq!(locations(&mut world), ["n1", "n2", "n3"]);
    world
}

/// Like [`peers`], and `db.1` is the primary.
pub(super) fn replicas(sources: &str) -> World {
    let mut world = peers(sources);
    add_probe(&mut world);
    world
}

pub(super) fn add_probe(world: &mut World) {
    world.update("db", label("swarm.primary", "http:8008/primary"));
    world.settle();
    claim(world, "db.1");
    resign(world, "db.2");
    resign(world, "db.3");
}

pub(super) fn claim(world: &mut World, slot: &str) {
    world.advance(1);
    world.report_change(&world.newest(slot), |status| TaskStatus {
        claimed_role: Some(MemberRole::Primary),
        ..status
    });
}

pub(super) fn resign(world: &mut World, slot: &str) {
    world.advance(1);
    world.report_change(&world.newest(slot), |status| TaskStatus {
        claimed_role: Some(MemberRole::Replica),
        ..status
    });
}

pub(super) fn locations(world: &mut World) -> [String; 3] {
    ["db.1", "db.2", "db.3"].map(|slot| location(world, slot))
}

#[test]
fn one_command_starts_the_member_of_a_dead_host_empty() {
    let mut world = replicas("data wal");
    restores::back_up(&mut world);
    world.add_node("n4");
    world.down("n2");
    assert_waits(
        &mut world,
        "db.2",
        "volume data is on node n2, which is down: start it, or start",
    );

    world.commit(Actor::Operator, forget_volume(&world.state, "data", "n2", world.now).unwrap());

    assert_eq!(locations(&mut world), ["n1", "n4", "n3"]);
}

#[test]
fn a_repeated_forget_lets_no_member_start_on_the_forgotten_files() {
    let mut world = peers("data");
    world.down("n2");
    world.settle();

    for _ in 0..2 {
        world
            .commit(Actor::Operator, forget_volume(&world.state, "data", "n2", world.now).unwrap());
    }
    world.node_state("n2", NodeState::Ready);
    world.advance(60);

    assert_waits(&mut world, "db.2", "volume data has a newer copy on node n2");
}

#[test]
fn one_member_gives_up_its_files_on_a_drained_node() {
    let mut world = peers("data");
    let refusal = forget_volume(&world.state, "data", "n2", world.now).unwrap_err().to_string();
    world.drain("n2");
    world.settle();

    world.commit(Actor::Operator, forget_volume(&world.state, "data", "n2", world.now).unwrap());
    world.activate("n2");
    world.advance(60);

    assert_eq!(
        location(&mut world, "db.2"),
        "volume data has an outdated copy on node n2: drop it with `swarm volume rm --node n2 data`"
    );
    assert!(refusal.ends_with("drain that node first"), "{refusal}");
}

#[test]
fn only_a_shard_is_advised_to_return_to_its_backup_alone() {
    let mut world = peers("data");
    restores::back_up(&mut world);

    world.down("n2");

    assert_eq!(
        location(&mut world, "db.2"),
        "volume data is on node n2, which is down: start it, restore its backup with \
         `swarm volume restore data --from n2` if no other member has its data, \
         or start this member empty on another node with `swarm volume forget --node n2 data`"
    );
}

#[test]
fn a_successor_that_waits_for_the_only_place_on_its_node_gets_no_advice_to_move() {
    let edit = both(sticky("data"), |spec: &mut ServiceSpec| {
        spec.task_template.placement.get_or_insert_default().max_replicas = 1;
    });
    let mut world = World::with_nodes(1).service_with("db", 1, edit).settled();

    world.image("db", "db:2");
    world.step();

    assert_eq!(
        world.newest("db.1").status.err,
        "volume data is on node n1, where the previous task has yet to stop"
    );
    assert_eq!(location(&mut world, "db.1"), "n1");
}

#[test]
fn the_autoscaler_refuses_members() {
    for world in [peers("data"), replicas("data")] {
        let policy = AutoscalePolicy::parse(POLICY, &world.get("db").current.spec);

        assert_eq!(policy, Err(AutoscaleError::Members));
    }
}

#[test]
fn the_autoscaler_refuses_a_service_whose_sidecars_are_members() {
    let world = World::with_nodes(1)
        .service_with("web", 1, label(AUTOSCALE_LABEL, POLICY))
        .service_with("votes", 1, sidecar_of("web", 0));
    let mut sidecar = ServiceSpec::clone(&world.get("votes").current.spec);
    assert_eq!(check_sidecar_pairs(&world.state, &sidecar), Ok(()));

    label("swarm.quorum", "majority")(&mut sidecar);

    let result = check_sidecar_pairs(&world.state, &sidecar);
    assert!(matches!(result, Err(SidecarError::AutoscaledMembers { .. })), "{result:?}");
}

#[test]
fn an_autoscaled_sticky_service_gets_a_warning() {
    let world = World::with_nodes(2)
        .service_with("db", 1, both(sticky("data"), label(AUTOSCALE_LABEL, POLICY)))
        .service_with("web", 1, both(mount("cache"), label(AUTOSCALE_LABEL, POLICY)))
        .settled();

    let warnings = preview_placement(&world.state, &[world.get("db").id]).data_warnings;

    assert!(warnings.iter().any(|(_, text)| text.ends_with("an empty copy of data")));
    assert_eq!(autoscale_warning(&world.state, world.get("web")), None);
}

#[test]
fn a_primary_without_its_agent_keeps_the_name_until_another_one_has_had_it() {
    let mut world = replicas("data");
    let first = world.newest("db.1").id;
    let unconfirmed = |world: &mut World| {
        world.settle();
        swarm_state::find_unconfirmed_primary(&world.state, world.get("db")).map(|task| task.id)
    };

    // The return of the node makes the claim current again.
    for _ in 0..2 {
        world.down("n1");
        assert_eq!(unconfirmed(&mut world), Some(first));

        claim(&mut world, "db.2");
        assert_eq!(unconfirmed(&mut world), None);
        resign(&mut world, "db.2");
        assert_eq!(unconfirmed(&mut world), None);

        world.node_state("n1", NodeState::Ready);
        world.settle_for(2);
    }
}
