//! Tests that maintenance keeps the quorum of a service, and stops its primary last.

use super::{
    advance_to, last_move,
    members::{add_probe, claim, peers, replicas, resign},
};
use crate::{
    sidecars::sidecar_of,
    world::{World, constrain, label},
};
use std::sync::Arc;
use swarm_fixtures::{check_failing, check_passing};
use swarm_planner::{
    commands::update_service,
    quorum::{
        PlannedDrain, QuorumForecast, UpdateScope, forecast_drain, forecast_write, plan_overrides,
    },
    volume_moves::start_move,
};
use swarm_state::{Change, Object};
use swarm_types::{
    Actor, Availability, NodeState, REBOOT_LABEL, ServiceSpec, TaskState, UpdateConfig,
    UpdateOrder, members::QUORUM_LABEL, restart::RESTART_LABEL, volumes::MovePhase,
};

fn majority(spec: &mut ServiceSpec) {
    label(QUORUM_LABEL, "majority")(spec);
}

fn force(parallelism: u64) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        spec.task_template.force_update += 1;
        let config = UpdateConfig { parallelism, ..UpdateConfig::default() };
        spec.update_config = Some(config.clone());
        spec.rollback_config = Some(config);
    }
}

fn healthy(world: &World, service: &str) -> usize {
    world.state.tasks_of_service(world.get(service).id).filter(|task| task.is_available()).count()
}

fn holds(world: &World) -> String {
    Vec::from_iter(world.state.tasks().filter_map(|task| task.held_stop())).join("\n")
}

/// Settles, and returns the stopped slots in order. No step may leave fewer than two healthy tasks.
#[track_caller]
fn record_stops(world: &mut World, service: &str) -> Vec<String> {
    let mut stops = Vec::new();
    for _ in 0..60 {
        let plan = world.step();
        let stopped = plan.lines().filter_map(|line| line.strip_prefix("stop ")?.split(' ').next());
        stops.extend(stopped.map(str::to_owned));

        assert!(healthy(world, service) >= 2, "{plan}{}", world.tasks(service));
        if plan.is_empty() && !world.run_agents() {
            return stops;
        }
    }
    panic!("the world does not settle:\n{}", world.tasks(service));
}

fn forecast(world: &mut World, changes: &[Change]) -> QuorumForecast {
    forecast_write(&world.state, changes, UpdateScope::Started, |_| true, world.now, &mut world.ids)
}

fn plan_forced_update(world: &mut World) -> Vec<Change> {
    let service = Arc::clone(world.get("db"));
    let mut spec = ServiceSpec::clone(&service.current.spec);
    force(1)(&mut spec);
    update_service(&service, spec, world.now, &mut world.ids)
}

fn plan_drain(world: &World, name: &str) -> Vec<Change> {
    let mut node = Arc::clone(world.node(name));
    Arc::make_mut(&mut node).api.spec.availability = Availability::Drain;
    vec![Change::update(Object::Node(node))]
}

fn commit_with_override(world: &mut World, mut changes: Vec<Change>) {
    let predicted = forecast(world, &changes);
    changes.extend(plan_overrides(&world.state, &predicted, true));
    world.commit(Actor::Operator, changes);
}

fn drain_obstacles(world: &World, names: &[&str], is_reboot: bool) -> String {
    let nodes = names.iter().map(|name| world.node_id(name)).collect();
    let drain = PlannedDrain { nodes, is_reboot, moves_volumes: false };
    forecast_drain(&world.state, &drain).obstacles.join("\n")
}

fn without_second_member() -> World {
    let mut world = peers("data");
    world.drain("n2");
    world.settled()
}

#[test]
fn the_quorum_holds_a_member_whose_node_returns_and_is_drained_within_one_pass() {
    let mut world = without_second_member();
    world.down("n3");
    world.settle();

    world.node_state("n3", NodeState::Ready);
    world.drain("n3");
    world.settle();

    assert_eq!(healthy(&world, "db"), 2, "{}", world.tasks("db"));
}

#[test]
fn a_second_drain_waits_for_the_first_member_and_says_why() {
    let mut world = without_second_member();
    let reason = "the quorum of db is 2, and stopping db.3 would leave 1 healthy: db.2 on n2 is \
                  missing, because its node is drained";
    assert_eq!(drain_obstacles(&world, &["n3"], false), reason);

    world.drain("n3");
    world.settle();
    world.elect_leader_after(60);
    world.advance(86_400);
    world.settle();
    assert_eq!((healthy(&world, "db"), holds(&world).as_str()), (2, reason));
    world.advance(1);
    assert_eq!(world.plan().text(), "");

    world.activate("n2");
    assert_eq!(record_stops(&mut world, "db"), ["db.3"]);
    assert_eq!(holds(&world), "");
}

#[test]
fn of_two_drains_at_once_that_of_the_primary_waits() {
    let mut world = replicas("data");
    assert_eq!(drain_obstacles(&world, &["n1"], false), "");
    assert!(drain_obstacles(&world, &["n1", "n2"], false).ends_with("db.2 on n2 stops too"));

    world.drain("n1");
    world.drain("n2");

    assert_eq!(record_stops(&mut world, "db"), ["db.2"]);
}

#[test]
fn an_update_and_a_rollback_stop_the_primary_last_under_any_parallelism() {
    for parallelism in [0, 1, 2] {
        let mut world = replicas("data");

        world.update("db", force(parallelism));
        assert_eq!(record_stops(&mut world, "db"), ["db.2", "db.3", "db.1"], "{parallelism}");

        claim(&mut world, "db.2");
        world.rollback("db");
        assert_eq!(record_stops(&mut world, "db"), ["db.1", "db.3", "db.2"], "{parallelism}");
    }
}

#[test]
fn a_member_that_is_promoted_during_its_handover_blocks_no_other() {
    let mut world = replicas("data");
    world.update("db", force(1));
    let promoted = world.newest("db.2").id;
    world.step();

    resign(&mut world, "db.1");
    let promoted = Arc::clone(world.state.task(promoted).expect("the task still runs"));
    world.report_change(&promoted, |mut status| {
        status.claimed_role = Some(swarm_types::members::MemberRole::Primary);
        status
    });

    assert_eq!(record_stops(&mut world, "db"), ["db.1", "db.3", "db.2"]);
}

#[test]
fn an_update_that_loses_a_member_during_a_pull_ends_with_the_reason() {
    let mut world = peers("data");
    world.update("db", force(1));
    world.step();

    world.down("n3");
    world.settle();
    world.advance(3600);
    world.settle();

    let status = world.update_status("db");
    assert!(status.starts_with("paused") && status.contains("db.3 on n3"), "{status}");
    assert_eq!(healthy(&world, "db"), 2);
}

#[test]
fn an_update_begins_with_the_sick_member() {
    let mut world = replicas("data");
    world.report_change(&world.newest("db.3"), check_failing);

    let changes = plan_forced_update(&mut world);
    assert_eq!(forecast(&mut world, &changes).describe_refusal(), None);
    world.commit(Actor::Operator, changes);

    assert_eq!(record_stops(&mut world, "db"), ["db.3", "db.2", "db.1"]);
}

#[test]
fn a_primary_without_a_quorum_waits_for_a_sick_replica() {
    let mut world = replicas("data");
    world.update("db", |spec| drop(spec.labels.remove(QUORUM_LABEL)));
    world.report_change(&world.newest("db.3"), check_failing);

    world.drain("n1");
    world.settle();
    assert!(holds(&world).starts_with("the primary db.1 stops last"), "{}", holds(&world));

    world.report_change(&world.newest("db.3"), check_passing);
    assert_eq!(record_stops(&mut world, "db"), ["db.1"]);
}

#[test]
fn an_override_serves_one_update_and_the_next_one_ends_with_the_reason() {
    let mut world = without_second_member();
    let changes = plan_forced_update(&mut world);
    assert_eq!(forecast(&mut world, &changes).obstacles.len(), 1);

    commit_with_override(&mut world, changes);
    world.settle_for(10);
    assert_eq!(world.update_status("db"), "completed: update completed");

    let spared = world.newest("db.1").id;
    world.update("db", force(1));
    world.settle();
    world.advance(3600);
    world.settle();
    let status = world.update_status("db");
    assert!(status.starts_with("paused") && status.contains("db.2"), "{status}");
    assert_eq!(world.newest("db.1").id, spared);
}

#[test]
fn an_override_ends_with_a_drain_that_is_taken_back() {
    let mut world = without_second_member();
    let changes = plan_drain(&world, "n3");
    commit_with_override(&mut world, changes);
    world.activate("n3");
    world.settle();

    world.drain("n3");
    world.settle();
    assert_eq!(healthy(&world, "db"), 2);

    let changes = plan_drain(&world, "n3");
    commit_with_override(&mut world, changes);
    world.settle();
    assert_eq!(healthy(&world, "db"), 1);
}

#[test]
fn members_on_one_node_leave_it_one_by_one_for_a_label() {
    let mut world = World::with_nodes(1)
        .service_with("db", 3, |spec| {
            majority(spec);
            constrain(&["node.labels.retired!=yes"])(spec);
        })
        .settled();
    world.add_node("n2");

    world.label("n1", "retired", "yes");
    for _ in 0..30 {
        record_stops(&mut world, "db");
        world.advance(1);
    }

    assert_eq!(world.spread("db"), [0, 3]);
}

#[test]
fn a_drained_node_stays_a_member_of_a_global_service() {
    let mut world = World::with_nodes(3).global_with("db", majority).settled();

    world.drain("n1");
    world.drain("n2");

    assert_eq!(record_stops(&mut world, "db"), ["db.n1"]);
    assert!(holds(&world).ends_with("db.n1 is missing, because its node is drained"));
}

#[test]
fn start_first_needs_no_spare_member() {
    let mut world = World::with_nodes(2).service_with("db", 2, majority).settled();

    world.update("db", |spec| {
        force(1)(spec);
        spec.update_config.get_or_insert_default().order = Some(UpdateOrder::StartFirst);
    });

    assert_eq!(record_stops(&mut world, "db"), ["db.1", "db.2"]);
}

#[test]
fn the_update_of_a_sidecar_counts_as_a_stop_of_its_member() {
    let mut world = replicas("data").service_with("pool", 1, sidecar_of("db", 0)).settled();

    world.update("pool", force(0));

    let stops = record_stops(&mut world, "pool");
    assert_eq!((stops.len(), stops[2].as_str()), (3, "pool.1"));
}

#[test]
fn a_member_on_a_silent_or_rebooting_node_does_not_count() {
    let mut world = peers("data");
    world.update("db", label(RESTART_LABEL, "in-place"));
    world.settle();
    assert_eq!(drain_obstacles(&world, &["n3"], true), "");

    world.node_state("n2", NodeState::Unknown);
    assert!(drain_obstacles(&world, &["n3"], true).ends_with("its node is not ready"));

    world.node_state("n2", NodeState::Ready);
    world.label("n2", REBOOT_LABEL, "active,1");
    world.drain("n2");
    assert!(drain_obstacles(&world, &["n3"], true).ends_with("in the reboot of its host"));
}

#[test]
fn a_reboot_stops_a_primary_with_a_hook_although_it_restarts_in_place() {
    for (has_hook, expected) in [(false, TaskState::Running), (true, TaskState::Shutdown)] {
        let mut world = replicas("data");
        world.update("db", label(RESTART_LABEL, "in-place"));
        if has_hook {
            world.update("db", label("swarm.pre-stop", r#"[{"command":["hand-over"]}]"#));
        }
        world.settle();
        let primary = world.newest("db.1").id;

        world.label("n1", REBOOT_LABEL, "active,1");
        world.drain("n1");
        world.settle_for(2);

        assert_eq!(world.state.task(primary).unwrap().desired_state, expected);
    }
}

#[test]
fn a_move_stops_no_task_while_a_member_is_sick() {
    let mut world = peers("data");
    world.add_node("n4");
    world.report_change(&world.newest("db.2"), check_failing);
    let target = Arc::clone(world.node("n4"));
    let (_, changes) =
        start_move(&world.state, "data", "n3", Some(&target), world.now, &mut world.ids)
            .expect("n4 can take the volume");
    assert_eq!(forecast(&mut world, &changes).obstacles.len(), 1);

    world.commit(Actor::Operator, changes);
    advance_to(&mut world, MovePhase::Preparing);
    world.settle();
    assert_eq!((last_move(&world).phase, healthy(&world, "db")), (MovePhase::Preparing, 2));

    world.report_change(&world.newest("db.2"), check_passing);
    advance_to(&mut world, MovePhase::Completed);
}

#[test]
fn scaling_down_keeps_the_quorum_unless_it_ends_the_service() {
    let mut world = without_second_member();

    world.scale("db", 2);
    world.settle();
    assert_eq!(healthy(&world, "db"), 2);

    world.scale("db", 0);
    world.settle();
    assert_eq!(healthy(&world, "db"), 0);
}

#[test]
fn scaling_down_without_local_data_keeps_the_primary() {
    let mut world = World::with_nodes(3).service("db", 3).settled();
    add_probe(&mut world);
    resign(&mut world, "db.1");
    claim(&mut world, "db.3");

    world.scale("db", 1);
    world.settle();

    assert_eq!(healthy(&world, "db"), 1);
    assert!(world.newest("db.3").is_available());
}
