//! Tests the correction of timestamps after a leader's clock was ahead.

use crate::{
    updates::pausing,
    world::{World, routed},
};
use swarm_planner::{CHANGES_PER_PASS_MAX, Planner};
use swarm_types::{FailureAction, ServiceSpec, TaskState, UpdateConfig};

const TWO_HOURS: i64 = 2 * 3600;

#[test]
fn clock_skew_does_not_extend_a_restart_delay() {
    let mut world = World::with_nodes(1).service("web", 2).settled();
    world.report("web.1", TaskState::Failed);
    world.settle();
    assert_eq!(world.newest("web.1").status.state, TaskState::Ready);
    world.set_clock_back(TWO_HOURS);
    world.planner = Planner::new(&world.state);
    world.settle_for(5);
    assert_eq!(world.running("web"), 2, "{}", world.tasks("web"));
    let newest = world.state.tasks().map(|t| t.created_at.max(t.updated_at)).max();
    assert!(newest <= Some(world.now));
    assert_eq!(
        world.tasks("web").lines().next(),
        Some("web.1 on n1 failed, desired shutdown"),
        "tasks keep their order"
    );
}

#[test]
fn the_times_of_a_crash_are_corrected_although_a_later_report_has_the_right_time() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    world.set_clock_back(-TWO_HOURS);
    world.report_crash("web.1");

    world.set_clock_back(TWO_HOURS);
    world.report_healed("web.1");
    world.planner = Planner::new(&world.state);
    world.settle();

    assert!(world.newest("web.1").last_crash_at().is_some_and(|at| at <= world.now));
}

#[test]
fn an_update_keeps_its_delay_when_the_clock_is_set_back() {
    let delay = |spec: &mut ServiceSpec| {
        spec.update_config =
            Some(UpdateConfig { parallelism: 1, delay: 3_000_000_000, ..UpdateConfig::default() });
    };
    // The clock goes back while slots remain, or while the last slot is monitored.
    for seconds_before in [4, 10] {
        let mut world = World::with_nodes(2).service_with("web", 3, delay).settled();
        world.image("web", "image:2");
        world.settle_for(seconds_before);
        assert_eq!(world.update_status("web"), "updating: update in progress");
        world.set_clock_back(TWO_HOURS);
        world.settle_for(12);
        assert_eq!(world.update_status("web"), "completed: update completed");
        assert_eq!(world.running("web"), 3);
    }
}

#[test]
fn a_failure_counts_for_the_update_though_the_clock_was_set_back() {
    let mut world = World::with_nodes(2).service_with("web", 3, pausing(|_| {})).settled();
    world.image("web", "broken");
    world.settle();
    world.set_clock_back(TWO_HOURS);
    world.settle();
    world.report("web.3", TaskState::Failed);
    world.settle();
    assert!(world.update_status("web").starts_with("paused"), "{}", world.update_status("web"));
}

#[test]
fn tasks_stay_with_their_update_when_the_clock_is_set_back_by_a_minute_or_two() {
    let slowly = |spec: &mut ServiceSpec| {
        pausing(|config| {
            config.delay = 30_000_000_000;
            config.monitor = Some(100_000_000_000);
        })(spec);
    };
    // The update's start is either within the tolerated skew or already in the past.
    for (seconds_since, seconds_ahead, task) in [(65, 120, "web.3"), (95, 90, "web.2")] {
        let mut world = World::with_nodes(2).service_with("web", 5, slowly).settled();
        world.image("web", "image:2");
        world.settle_for(seconds_since);
        world.set_clock_back(seconds_ahead);
        world.settle();
        let started = world.get("web").rollout.as_ref().expect("the update is under way").started;
        assert!(world.newest(task).created_at >= started);
        world.report(task, TaskState::Failed);
        world.settle();
        assert!(
            world.update_status("web").starts_with("paused"),
            "{task}: {}",
            world.update_status("web")
        );
    }
}

#[test]
fn a_leader_with_a_slightly_slow_clock_still_monitors_the_update() {
    let mut world = World::with_nodes(2).service_with("web", 3, pausing(|_| {})).settled();
    world.advance(100);
    world.image("web", "image:2");
    world.step();
    world.set_clock_back(50);
    world.settle();
    world.report("web.3", TaskState::Failed);
    world.settle();
    assert!(world.update_status("web").starts_with("paused"), "{}", world.update_status("web"));
}

#[test]
fn timers_are_set_again_when_the_clock_goes_back_by_a_second() {
    let delay = |spec: &mut ServiceSpec| {
        spec.update_config =
            Some(UpdateConfig { parallelism: 1, delay: 3_000_000_000, ..UpdateConfig::default() });
    };
    let mut world = World::with_nodes(2).service_with("web", 3, delay).settled();
    world.image("web", "image:2");
    world.settle();
    world.advance(3);
    // The delay after the first slot has passed, and the second slot gets its new task.
    assert!(world.step().contains("prepare web."));
    assert_eq!(world.step(), "");
    world.set_clock_back(1);
    assert_eq!(world.plan().plan.next_pass_in, Some(std::time::Duration::from_secs(1)));
}

#[test]
fn many_timestamps_are_corrected_in_several_passes() {
    let mut world = World::with_nodes(3).service("web", 1500).settled();
    world.set_clock_back(TWO_HOURS);
    let plan = world.plan().plan;
    assert_eq!(
        (plan.changes.len(), plan.next_pass_in),
        (CHANGES_PER_PASS_MAX, Some(std::time::Duration::ZERO))
    );
    world.step();
    assert_eq!(world.plan().plan.changes.len(), 1500 - CHANGES_PER_PASS_MAX);
    world.step();
    assert_eq!(world.step(), "");
    // A skew of one minute is tolerated.
    world.set_clock_back(60);
    assert_eq!(world.step(), "");
}

#[test]
fn time_without_a_leader_does_not_count_against_a_stopping_predecessor() {
    let mut world = World::with_nodes(1).service("web", 1).settled();
    world.image("web", "image:2");
    world.step();
    world.run_agents();
    assert!(world.step().starts_with("stop web.1"));
    world.elect_leader_after(300);
    assert_eq!(world.step(), "");
    world.advance(60);
    assert_eq!(world.step(), "start web.1 on n1\n");
}

#[test]
fn time_without_a_leader_does_not_count_against_a_drain() {
    let mut world = World::with_nodes(2).service_with("web", 2, routed).settled();
    world.drain("n2");
    world.step();
    world.elect_leader_after(1200);
    assert_eq!(world.step(), "");
    world.advance(600);
    assert_eq!(world.step(), "stop web.2 on n2\n");
}

#[test]
fn time_without_a_leader_does_not_count_against_the_progress_deadline() {
    let roll_back = |spec: &mut ServiceSpec| {
        spec.update_config = Some(UpdateConfig {
            failure_action: Some(FailureAction::Rollback),
            ..UpdateConfig::default()
        });
    };
    let mut world = World::with_nodes(1).service_with("web", 1, roll_back).settled();
    world.image("web", "image:2");
    world.step();
    world.elect_leader_after(1200);
    world.settle_for(60);
    assert_eq!(world.update_status("web"), "completed: update completed");
}

#[test]
fn a_step_of_the_clock_orphans_no_task_at_once() {
    let mut world = World::with_nodes(2).service("web", 2).settled();
    let node = world.node_id("n1");
    let has_lost_task = |world: &World| {
        world.state.tasks_of_node(node).any(|task| task.status.state == TaskState::Running)
    };
    world.down("n1");
    world.settle_for(10);

    world.elect_leader_after(30 * 24 * 3600);
    world.settle_for(60);
    assert!(has_lost_task(&world));

    world.settle_for(61);
    assert!(!has_lost_task(&world));
}
