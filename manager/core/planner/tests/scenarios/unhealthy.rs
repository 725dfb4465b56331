//! Tests what the planner makes of a task that is kept although it does not pass its health check.

use crate::world::{World, label, routed};
use swarm_fixtures::{check_failing, check_passing, check_pending};
use swarm_planner::service_gap::{ServiceGap, find_gap};
use swarm_specs::service_status::service_status;
use swarm_types::{FailureAction, TaskState, TaskStatus, UpdateOrder};

pub(crate) fn report(world: &mut World, slot: &str, change: fn(TaskStatus) -> TaskStatus) {
    let task = world.newest(slot);
    world.report_change(&task, change);
}

pub(crate) fn service(replicas: u64, order: UpdateOrder, failure_action: FailureAction) -> World {
    let mut world = World::with_nodes(2).service_with("web", replicas, |spec| {
        let config = spec.update_config.get_or_insert_default();
        config.parallelism = 1;
        config.order = Some(order);
        config.failure_action = Some(failure_action);
    });
    world.settle_for(1);
    world
}

/// Runs an update until the new task of the slot has started.
fn start_update(world: &mut World, slot: &str) {
    start_successor(world, slot);
    report(world, slot, check_pending);
}

/// Runs an update until the agent is told to start the new task of the slot.
pub(crate) fn start_successor(world: &mut World, slot: &str) {
    world.image("web", "image:2");
    world.step();
    for _ in 0..2 {
        if world.newest(slot).desired_state == TaskState::Ready {
            world.run_agents();
            world.step();
        }
    }
}

pub(crate) fn is_updated(world: &World, slot: &str) -> bool {
    world.newest(slot).spec == world.get("web").current.template
}

#[test]
fn an_unhealthy_task_keeps_its_slot_and_is_not_available() {
    let mut world = World::with_nodes(1).service("web", 2).settled();

    report(&mut world, "web.1", check_failing);
    world.advance(3600);

    assert_eq!(world.step(), "");
    assert!(!world.newest("web.1").is_available());
    assert_eq!(service_status(&world.state, world.get("web")).running_tasks, 1);
}

#[test]
fn a_late_report_of_a_failed_check_leaves_the_task_available() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    report(&mut world, "web.1", check_failing);
    let late = world.newest("web.1");
    world.advance(1);
    report(&mut world, "web.1", check_passing);

    world.record_reports(world.node_id("n1"), &[(late.id, late.status.clone())]);

    assert!(world.newest("web.1").is_available());
}

#[test]
fn an_update_takes_no_healthy_task_until_its_new_task_is_healthy() {
    let mut world = service(2, UpdateOrder::StopFirst, FailureAction::Pause);
    start_update(&mut world, "web.1");

    world.settle_for(100);
    report(&mut world, "web.1", check_failing);
    world.settle_for(50);
    assert!(!is_updated(&world, "web.2"));

    report(&mut world, "web.1", check_passing);
    world.settle_for(10);
    assert_eq!(world.update_status("web"), "completed: update completed");
}

#[test]
fn a_lasting_failure_pauses_an_update_and_an_election_restarts_the_grace() {
    let mut world = service(2, UpdateOrder::StopFirst, FailureAction::Pause);
    start_update(&mut world, "web.1");
    report(&mut world, "web.1", check_failing);

    world.elect_leader_after(100);
    world.settle_for(50);
    assert!(world.update_status("web").starts_with("updating"));
    world.settle_for(11);

    let status = world.update_status("web");
    assert!(status.starts_with("paused") && status.ends_with("check for 60 s"), "{status}");
    assert!(world.newest("web.1").is_failing_check());
}

#[test]
fn an_unhealthy_successor_never_displaces_a_healthy_task() {
    let mut world = service(1, UpdateOrder::StartFirst, FailureAction::Rollback);
    let old = world.newest("web.1").id;
    start_update(&mut world, "web.1");

    report(&mut world, "web.1", check_failing);
    world.settle_for(70);

    assert_eq!(world.update_status("web"), "rollback_completed: rollback completed");
    assert_eq!(world.newest("web.1").id, old);
}

#[test]
fn an_update_takes_the_unhealthy_tasks_first_and_does_not_wait_for_their_recovery() {
    let mut world = service(3, UpdateOrder::StopFirst, FailureAction::Pause);
    report(&mut world, "web.2", check_failing);
    report(&mut world, "web.3", check_failing);
    start_update(&mut world, "web.2");

    report(&mut world, "web.2", check_failing);
    world.settle_for(10);

    let updated = ["web.1", "web.2", "web.3"].map(|slot| is_updated(&world, slot));
    assert_eq!(updated, [false, true, true]);
}

#[test]
fn a_drain_waits_for_a_healthy_successor_only_if_the_old_task_is_healthy() {
    for is_old_healthy in [true, false] {
        let mut world = World::with_nodes(1).service_with("web", 1, routed).settled();
        let old = world.newest("web.1").id;
        if !is_old_healthy {
            report(&mut world, "web.1", check_failing);
        }
        world.add_node("n2");
        world.advance(1);

        world.drain("n1");
        world.step();
        report(&mut world, "web.1", check_failing);
        world.step();

        let old = world.state.task(old).expect("the task has not ended");
        assert_eq!(old.desired_state.is_desired(), is_old_healthy);
    }
}

#[test]
fn a_canary_that_stays_unhealthy_is_rolled_back() {
    let mut world = service(1, UpdateOrder::StopFirst, FailureAction::Rollback);
    world.update("web", label("swarm.canary", "1"));
    world.image("web", "image:2");
    world.settle_for(1);
    let canary = world.state.tasks().find(|task| task.is_canary()).expect("a canary").clone();

    world.report_change(&canary, check_failing);
    world.settle_for(61);

    let status = world.update_status("web");
    assert!(status.contains("canary rolled back because task"), "{status}");
}

#[test]
fn a_route_holds_its_requests_until_the_first_check_has_a_result() {
    let mut world = service(1, UpdateOrder::StopFirst, FailureAction::Pause);
    let gap = |world: &World| find_gap(&world.state, world.get("web").id);

    start_update(&mut world, "web.1");
    assert_eq!(gap(&world), Some(ServiceGap::Planned));

    report(&mut world, "web.1", check_failing);
    assert_eq!(gap(&world), None);
}
