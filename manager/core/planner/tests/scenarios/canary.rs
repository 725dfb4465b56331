//! Tests canaries: their tasks, and the verdicts on automatic ones.

use crate::world::{World, constrain, label};
use std::{collections::BTreeSet, time::Duration};
use swarm_planner::canary::{CanaryError, CanaryJudge, ProxyReport};
use swarm_specs::predicates::is_desired;
use swarm_types::{
    canary::{CanaryCounts, ResponseCounts},
    *,
};

/// Returns three replicas of version 1, and an update to version 2 that is not planned yet.
fn start_canary(auto: &str) -> World {
    let mut world =
        World::with_nodes(3).service_with("web", 3, label("swarm.canary", "1")).settled();
    world.update("web", label("swarm.canary.auto", auto));
    world.image("web", "image:2");
    world
}

/// Settles, and lists the versions of the desired tasks by slot. A canary task has a star.
fn versions(world: &mut World) -> String {
    world.settle_for(6);
    let mut tasks: Vec<_> = world.state.tasks().filter(|task| is_desired(task)).collect();
    assert_eq!(world.running("web"), tasks.len(), "{}", world.tasks("web"));
    tasks.sort_by_key(|task| task.slot);
    let versions = tasks.iter().map(|task| {
        let container = world
            .state
            .spec(task.spec)
            .and_then(|spec| spec.template.container_spec.as_ref())
            .expect("a container");
        container.image.replace("image:", if task.is_canary() { "*" } else { "" })
    });
    Vec::from_iter(versions).join(" ")
}

fn replica_ids(world: &World) -> BTreeSet<TaskId> {
    world
        .state
        .tasks()
        .filter(|task| !task.is_canary() && is_desired(task))
        .map(|task| task.id)
        .collect()
}

#[test]
fn a_canary_waits_and_serves_until_its_promotion_has_replaced_all_replicas() {
    let mut world = start_canary("0");
    assert_eq!(world.step(), "create web.4 on n1\n");
    assert_eq!(world.promote("web"), Err(CanaryError::NotRunning { running: 0, desired: 1 }));
    world.settle();
    world.elect_leader_after(100_000);
    assert_eq!(world.step(), "");
    world.promote("web").unwrap();
    while !world.step().is_empty() || world.run_agents() {
        assert!(world.running("web") >= 3, "{}", world.tasks("web"));
    }
    assert_eq!(versions(&mut world), "2 2 2");
    assert_eq!(world.update_status("web"), "completed: update completed");
    assert!(!world.tasks("web").contains("web.4"));
    world.rollback("web");
    assert_eq!(versions(&mut world), "1 1 1");
}

#[test]
fn each_task_keeps_its_version_over_failures_and_drains() {
    let mut world = start_canary("0").settled();
    world.report("web.2", TaskState::Failed);
    world.report("web.4", TaskState::Failed);
    assert_eq!(versions(&mut world), "1 1 1 *2");
    assert_eq!(
        world.promote("web"),
        Err(CanaryError::NotRunning { running: 0, desired: 1 }),
        "it has just restarted"
    );
    world.drain("n1");
    assert_eq!(versions(&mut world), "1 1 1 *2");
    world.down("n2");
    assert_eq!(versions(&mut world), "1 1 1 *2");
    assert_eq!(world.spread("web"), [0, 0, 4]);
}

#[test]
fn a_rollback_after_scaling_and_a_second_update_keeps_the_count_and_the_replicas() {
    let mut world = start_canary("0").settled();
    for (replicas, expected) in [(1, "1 *2"), (0, ""), (3, "1 1 1 *2"), (4, "1 1 1 *2 1")] {
        world.scale("web", replicas);
        assert_eq!(versions(&mut world), expected);
    }
    let replicas = replica_ids(&world);
    let first = world.newest("web.4").id;
    world.update("web", label("swarm.canary", "2"));
    assert_eq!(versions(&mut world), "1 1 1 *2 1 *2");
    assert_eq!(world.newest("web.4").id, first);
    world.image("web", "image:3");
    assert_eq!(versions(&mut world), "1 1 1 *3 1 *3");
    world.rollback("web");
    assert_eq!(versions(&mut world), "1 1 1 1");
    assert_eq!(replica_ids(&world), replicas);
    assert!(
        swarm_planner::commands::rollback_service(world.get("web"), world.now).is_err(),
        "a second rollback would spread the rejected spec"
    );
}

#[test]
fn the_stable_spec_or_a_count_of_zero_ends_the_canary_and_a_restart_starts_none() {
    let mut world = start_canary("0").settled();
    world.image("web", "image:1");
    assert_eq!(versions(&mut world), "1 1 1");
    world.update("web", |spec| spec.task_template.force_update += 1);
    assert_eq!(versions(&mut world), "1 1 1");
    world.image("web", "image:3");
    world.update("web", |spec| spec.task_template.force_update += 1);
    assert_eq!(versions(&mut world), "1 1 1 *3");
    world.update("web", label("swarm.canary", "0"));
    assert_eq!(versions(&mut world), "3 3 3");
    world.rollback("web");
    assert_eq!(versions(&mut world), "1 1 1");
}

#[test]
fn an_automatic_canary_that_fails_or_never_starts_is_rolled_back() {
    let mut world = start_canary("1m").settled();
    let replicas = replica_ids(&world);
    world.report("web.4", TaskState::Failed);
    assert_eq!(versions(&mut world), "1 1 1");
    assert!(
        world
            .update_status("web")
            .starts_with("rollback_completed: canary rolled back due to failure")
    );
    assert!(world.tasks("web").contains("web.4 on n1 failed"));
    world.image("web", "image:3");
    world.update("web", constrain(&["node.hostname==none"]));
    world.settle();
    world.advance(3600);
    assert_eq!(versions(&mut world), "1 1 1");
    assert!(world.update_status("web").contains("did not run within"));
    assert_eq!(replica_ids(&world), replicas);
}

/// Returns whether the judge has decided.
fn run_judge(
    world: &mut World,
    judge: &mut CanaryJudge,
    second: u64,
    traffic: Option<&[ProxyReport]>,
) -> bool {
    let batch = judge
        .plan(&world.state, world.now, Duration::from_secs(second), |_| traffic.map(<[_]>::to_vec))
        .pop();
    batch.map(|batch| world.commit(batch.by, batch.changes)).is_some()
}

#[test]
fn the_period_starts_again_with_a_new_leader_or_a_new_task() {
    let mut world = start_canary("1m");
    let mut judge = CanaryJudge::default();
    assert_eq!([0, 100].map(|second| run_judge(&mut world, &mut judge, second, None)), [false; 2]);
    world.settle();
    assert_eq!(
        [100, 159].map(|second| run_judge(&mut world, &mut judge, second, None)),
        [false; 2]
    );
    judge = CanaryJudge::default();
    assert!(!run_judge(&mut world, &mut judge, 200, None));
    world.drain("n1");
    world.settle();
    assert_eq!(
        [300, 359, 360].map(|second| run_judge(&mut world, &mut judge, second, None)),
        [false, false, true]
    );
    assert_eq!(versions(&mut world), "2 2 2");
}

/// Each group has its requests, its failures, and its latency in milliseconds.
fn report(canary: [u32; 3], stable: [u32; 3]) -> ProxyReport {
    let [canary, stable] = [canary, stable].map(|[requests, failed, latency]| {
        let answered_within = ResponseCounts::LATENCY_BOUNDS_MS
            .map(|bound| if latency <= bound { requests } else { 0 });
        ResponseCounts { requests, failed, answered_within }
    });
    let counts = CanaryCounts {
        canary,
        stable,
        counted_for: Duration::from_secs(60),
        ..CanaryCounts::default()
    };
    ProxyReport { hostname: "n1".into(), age: Duration::from_secs(5), counts: Some(counts) }
}

#[test]
fn the_counts_of_the_proxies_decide_the_verdict_and_its_time() {
    let good = || report([100, 0, 9], [900, 0, 9]);
    let liar = || report([u32::MAX, 0, 1], [u32::MAX, u32::MAX, 99_999]);
    let few_failures = || report([4, 2, 9], [36, 0, 9]);
    let silent = "the proxy on n1 has not reported";
    for (traffic, second, message) in [
        (vec![good(), good()], 65, "promoted"),
        (vec![report([0; 3], [0; 3])], 65, "promoted"),
        (vec![report([100, 7, 90], [900, 45, 9])], 65, "promoted"),
        (vec![report([100, 0, 700], [900, 0, 500])], 65, "promoted"),
        (vec![report([1_000_000, 500, 9], [9_000_000, 0, 9])], 65, "promoted"),
        (
            vec![report([100, 10, 9], [900, 1, 9])],
            0,
            "10 of its 100 requests failed, against 1 of 900",
        ),
        (vec![report([20, 0, 500], [180, 0, 9])], 0, "20 of its 20 requests took over 100 ms"),
        (vec![liar(), few_failures(), few_failures()], 0, "4 of its 8 requests failed"),
        (vec![liar(), liar(), report([9, 9, 9], [81, 0, 9])], 0, "9 of its 9 requests failed"),
        (vec![report([1, 1, 9], [0; 3])], 420, "1 of its 1 requests failed"),
        (vec![report([0; 3], [50, 0, 9])], 420, "it got no request"),
        (vec![good(), ProxyReport { counts: None, ..good() }], 420, silent),
        (vec![ProxyReport { counts: Some(CanaryCounts::default()), ..good() }], 420, silent),
        (vec![ProxyReport { age: Duration::from_secs(31), ..good() }], 420, silent),
        (vec![], 420, "no node runs a proxy"),
    ] {
        let mut world = start_canary("1m").settled();
        let mut judge = CanaryJudge::default();
        assert_eq!(
            (0..500).find(|second| run_judge(&mut world, &mut judge, *second, Some(&traffic))),
            Some(second),
            "{traffic:?}"
        );
        assert!(world.update_status("web").contains(message), "{}", world.update_status("web"));
        assert_eq!(versions(&mut world), if message == "promoted" { "2 2 2" } else { "1 1 1" });
    }
}

#[test]
fn a_crash_in_place_delays_a_promotion_and_rolls_back_an_automatic_canary() {
    let mut manual = start_canary("0").settled();
    let mut automatic = start_canary("1m").settled();

    for world in [&mut manual, &mut automatic] {
        world.settle_for(10);
        world.report_crash("web.4");
        world.report_healed("web.4");
    }

    assert_eq!(manual.promote("web"), Err(CanaryError::NotRunning { running: 0, desired: 1 }));
    assert_eq!(versions(&mut automatic), "1 1 1");
}
