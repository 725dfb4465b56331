//! Tests jobs on a schedule. Each world starts at 22:13:20 UTC.

use crate::world::{World, constrain, label, restart};
use proptest::prelude::*;
use std::{collections::BTreeMap, time::Duration};
use swarm_planner::cron::{RunError, next_run_at, run_job, schedule_status, suspend_job};
use swarm_specs::{predicates::is_stop_final, service_status::service_status};
use swarm_types::{schedule::*, *};

const MINUTELY: &str = "* * * * *";
const HOUR: u64 = 3600;
const YEAR: u64 = 365 * 24 * HOUR;
const MISSED: &str = "no leader was ready in time, or the clock went forward";

fn replicated(concurrent: u64, total: u64) -> ServiceMode {
    let job = ReplicatedJob { max_concurrent: Some(concurrent), total_completions: Some(total) };
    ServiceMode { replicated_job: Some(job), ..ServiceMode::default() }
}

fn global() -> ServiceMode {
    ServiceMode { global_job: Some(GlobalJob {}), ..ServiceMode::default() }
}

fn scheduled(mode: ServiceMode, expression: &str) -> World {
    let mut world = World::with_nodes(2);
    world.add_service("job", mode, label(SCHEDULE_LABEL, expression));
    world.settled()
}

fn wait(world: &mut World, seconds: u64) {
    world.advance(seconds);
    world.settle();
}

fn end_tasks(world: &mut World, state: TaskState) {
    let running: Vec<_> = world
        .state
        .tasks()
        .filter(|task| task.status.state == TaskState::Running)
        .cloned()
        .collect();
    running.iter().for_each(|task| world.report_task(task, state));
    world.settle();
}

fn run_by_hand(world: &mut World) -> Result<(), RunError> {
    run_job(world.get("job"), world.now)
        .map(|(_, change)| world.commit(Actor::Operator, vec![change]))
}

fn suspend(world: &mut World, suspends: bool) -> Result<(), RunError> {
    suspend_job(world.get("job"), suspends, world.now)
        .map(|change| world.commit(Actor::Operator, vec![change]))
}

fn status(world: &World) -> ScheduleStatus {
    schedule_status(&world.state, world.get("job")).expect("the job has a schedule")
}

/// Lists the history, oldest first.
fn history(world: &World) -> Vec<String> {
    let describe = |RunStatus { run, .. }: &RunStatus| {
        let time =
            run.scheduled_at.map_or("hand".to_owned(), |at| at.to_string()[11..16].to_owned());
        let count = if run.skipped > 1 { format!(" {}x", run.skipped) } else { String::new() };
        format!("{time} {}{count} {}", run.state, run.message).trim_end().to_owned()
    };
    status(world).runs.iter().rev().map(describe).collect()
}

fn counts(world: &World) -> (u64, u64) {
    let status = service_status(&world.state, world.get("job"));
    (status.running_tasks, status.desired_tasks)
}

#[test]
fn an_occurrence_and_its_tasks_are_one_batch_that_no_leader_repeats() {
    let mut world = scheduled(replicated(2, 3), "@hourly");
    assert_eq!(
        (counts(&world), world.plan().plan.next_pass_in),
        ((0, 0), Some(Duration::from_secs(2800)))
    );
    world.advance(2800);
    assert_eq!(world.step(), "create job.1 on n1\ncreate job.2 on n2\nservice job: notes\n");
    world.settle();
    end_tasks(&mut world, TaskState::Complete);
    assert_eq!(counts(&world), (1, 1));
    end_tasks(&mut world, TaskState::Complete);
    world.set_clock_back(30);
    world.elect_leader_after(0);
    world.settle_for(60);
    assert_eq!(history(&world), ["23:00 succeeded"]);
}

#[test]
fn no_change_of_the_spec_starts_or_stops_a_run() {
    let changes: [fn(&mut World); 6] = [
        |world| world.image("job", "image:2"),
        |world| world.rollback("job"),
        |world| world.update("job", |spec| spec.mode = replicated(3, 3)),
        |world| world.update("job", label(TIMEOUT_LABEL, "1s")),
        |world| world.update("job", label(SCHEDULE_LABEL, "20 * * * *")),
        |world| world.update("job", |spec| spec.labels.clear()),
    ];
    for is_running in [false, true] {
        let mut world = scheduled(replicated(1, 1), "@daily");
        if is_running {
            run_by_hand(&mut world).unwrap();
        }
        wait(&mut world, 600);
        let before = (world.tasks("job"), history(&world));
        for change in changes {
            change(&mut world);
            wait(&mut world, 5);
            assert_eq!((world.tasks("job"), history(&world)), before);
        }
        end_tasks(&mut world, TaskState::Complete);
        world.image("job", "image:3");
        world.settle();
        assert_eq!(
            (counts(&world), &world.get("job").schedule),
            ((3, 3), &None),
            "it is an ordinary job again"
        );
        world.update("job", label(SCHEDULE_LABEL, "@daily"));
        world.settle();
        assert_eq!((counts(&world), history(&world)), ((3, 3), vec!["hand running".to_owned()]));
    }
}

#[test]
fn a_hanging_run_skips_occurrences_until_the_default_timeout() {
    let mut world = scheduled(replicated(1, 1), "@hourly");
    (0..13).for_each(|_| wait(&mut world, HOUR));
    assert_eq!(
        history(&world),
        [
            "23:00 timed-out it did not end within 12h",
            "00:00 skipped 11x run 1 has not ended",
            "11:00 running"
        ]
    );
    assert_eq!(
        run_by_hand(&mut world).unwrap_err().to_string(),
        "cannot start a run of job: run 2 has not ended"
    );
}

#[test]
fn a_replacing_run_waits_for_the_old_tasks_of_all_slots() {
    let mut world = scheduled(replicated(1, 2), MINUTELY);
    world.update("job", label(OVERLAP_LABEL, "replace"));
    wait(&mut world, 60);
    end_tasks(&mut world, TaskState::Complete);
    world.advance(60);
    world.step();
    assert_eq!(
        (world.step().as_str(), world.newest("job.1").desired_state),
        ("", TaskState::Ready)
    );
    world.settle();
    assert_eq!(history(&world), ["22:14 replaced run 2 has replaced it", "22:15 running"]);
    assert_eq!(counts(&world), (1, 1));
}

#[test]
fn a_corrected_constraint_frees_a_waiting_run() {
    let mut world = scheduled(replicated(1, 1), MINUTELY);
    world.update("job", constrain(&["node.hostname==none"]));
    wait(&mut world, 60);
    world.rollback("job");
    world.settle();
    assert_eq!(world.tasks("job"), "job.1 on n1 running, desired complete\n");
}

#[test]
fn overlapping_runs_are_bounded() {
    let mut world = scheduled(replicated(2, 2), MINUTELY);
    world.update("job", label(OVERLAP_LABEL, "allow"));
    (0..7).for_each(|_| wait(&mut world, 60));
    assert_eq!(history(&world)[4..], ["22:18 running", "22:19 skipped 2x 5 runs have not ended"]);
    assert_eq!(counts(&world), (10, 10));
}

#[test]
fn retries_are_bounded_and_good_runs_displace_no_failure() {
    for (condition, max_attempts, tasks) in [
        (RestartCondition::Any, 0, 3),
        (RestartCondition::OnFailure, 4, 5),
        (RestartCondition::None, 0, 1),
    ] {
        let mut world = scheduled(replicated(1, 1), "@hourly");
        world.history_limit(0);
        world.update("job", restart(condition, Duration::from_secs(5), max_attempts));
        wait(&mut world, HOUR);
        for attempt in 0..9 {
            end_tasks(&mut world, TaskState::Failed);
            assert_eq!(counts(&world).0, 0, "a retry waits for the delay");
            world.image("job", &format!("image:{attempt}"));
            wait(&mut world, 5);
        }
        for _ in 0..9 {
            wait(&mut world, HOUR);
            end_tasks(&mut world, TaskState::Complete);
        }
        assert_eq!(
            history(&world)[..2],
            ["23:00 failed its task did not complete", "04:00 succeeded"]
        );
        assert_eq!(world.state.tasks().count(), tasks + 5);
    }
}

#[test]
fn only_the_newest_missed_occurrence_is_caught_up() {
    for (catch_up, expected) in [
        ("1h", vec![format!("23:00 skipped 199x {MISSED}"), "06:00 running".to_owned()]),
        ("10m", vec![format!("23:00 skipped 200x {MISSED}")]),
    ] {
        let mut world = scheduled(replicated(1, 1), "@hourly");
        world.update("job", label(CATCH_UP_LABEL, catch_up));
        world.elect_leader_after(200 * HOUR);
        world.settle();
        assert_eq!(history(&world), expected);
    }
}

#[test]
fn a_run_that_ended_without_a_leader_neither_times_out_nor_blocks_the_next() {
    let mut world = scheduled(replicated(1, 1), "@hourly");
    world.update("job", label(TIMEOUT_LABEL, "10m"));
    wait(&mut world, HOUR);
    world.elect_leader_after(HOUR);
    world.settle_for(5);
    end_tasks(&mut world, TaskState::Complete);
    assert_eq!(history(&world), ["23:00 succeeded", "00:00 running"]);
}

#[test]
fn a_suspension_outlasts_updates_and_a_resumed_job_counts_from_now() {
    let mut world = scheduled(replicated(1, 1), "@hourly");
    suspend(&mut world, true).unwrap();
    world.update("job", label(SUSPENDED_LABEL, "true"));
    assert_eq!(suspend(&mut world, false), Err(RunError::SuspendedByLabel("job".to_owned())));
    world.update("job", label(SUSPENDED_LABEL, "false"));
    run_by_hand(&mut world).unwrap();
    wait(&mut world, 2 * HOUR);
    end_tasks(&mut world, TaskState::Complete);
    assert_eq!(status(&world).next_run_at, None);
    suspend(&mut world, false).unwrap();
    world.settle();
    wait(&mut world, HOUR);
    assert_eq!(history(&world), ["hand succeeded", "01:00 running"]);
}

#[test]
fn a_clock_that_was_a_year_ahead_does_not_silence_the_job() {
    let mut world = scheduled(replicated(1, 1), "@hourly");
    world.elect_leader_after(YEAR);
    world.settle();
    end_tasks(&mut world, TaskState::Complete);
    world.set_clock_back(YEAR.cast_signed());
    world.settle();
    assert_eq!(status(&world).last_success_at, Some(world.now));
    wait(&mut world, HOUR);
    let notice = "22:13 skipped the clock went back from 2024-11-13T22:13:20Z; the schedule continues from the new time";
    assert_eq!(history(&world)[1..], ["22:00 succeeded", notice, "23:00 running"]);
}

#[test]
fn a_clock_that_goes_back_repeats_no_run() {
    let mut world = scheduled(replicated(1, 1), "@hourly");
    for hour in 0..5 {
        if hour == 2 {
            world.set_clock_back(2 * 3600);
            world.settle();
        }
        wait(&mut world, HOUR);
        end_tasks(&mut world, TaskState::Complete);
    }
    let repeated = "23:00 skipped 2x the times until 2023-11-15T00:00:00Z were already due before the clock went back";
    assert_eq!(history(&world)[3..], [repeated, "01:00 succeeded"]);
}

#[test]
fn a_nightly_job_runs_once_in_both_nights_of_summer_time() {
    for (start, expected) in
        [("2025-03-29", ["01:30", "01:00", "00:30"]), ("2025-10-25", ["00:30", "00:30", "01:30"])]
    {
        let mut world = scheduled(replicated(1, 1), "30 2 * * *");
        world.now = Timestamp::parse(&format!("{start}T00:00:00Z")).unwrap();
        world.update("job", label(TIMEZONE_LABEL, "Europe/Berlin"));
        for _ in 0..3 * 96 {
            wait(&mut world, 900);
            end_tasks(&mut world, TaskState::Complete);
        }
        assert_eq!(history(&world), expected.map(|time| format!("{time} succeeded")));
    }
}

#[test]
fn a_global_run_awaits_a_reconnecting_node_and_fails_with_a_lost_one() {
    let mut world = scheduled(global(), MINUTELY);
    world.node_state("n2", NodeState::Unknown);
    wait(&mut world, 60);
    end_tasks(&mut world, TaskState::Complete);
    world.node_state("n2", NodeState::Ready);
    world.add_node("n3");
    world.settle();
    assert_eq!(counts(&world), (1, 1), "a new node waits for the next run");
    end_tasks(&mut world, TaskState::Complete);
    wait(&mut world, 60);
    world.drain("n3");
    world.update("job", constrain(&["node.hostname==none"]));
    world.settle();
    end_tasks(&mut world, TaskState::Complete);
    wait(&mut world, 60);
    let failures = [
        "22:15 failed 1 of its 3 tasks did not complete",
        "22:16 failed no active node satisfies its constraints",
    ];
    assert_eq!(history(&world), [&["22:14 succeeded"], &failures[..]].concat());
}

#[test]
fn a_run_waits_for_an_absent_task_until_the_next_one_is_due() {
    for (absence, expected) in [(600, "23:00 succeeded"), (HOUR, "23:00 failed")] {
        let mut world = World::with_nodes(1);
        world.add_service("job", global(), label(SCHEDULE_LABEL, "@hourly"));
        world.settle();
        wait(&mut world, 2800);

        world.down("n1");
        wait(&mut world, 200);
        wait(&mut world, absence - 200);
        world.node_state("n1", NodeState::Ready);
        end_tasks(&mut world, TaskState::Complete);

        assert!(history(&world)[0].starts_with(expected), "{:?}", history(&world));
    }
}

fn disturb(world: &mut World, operation: u8, amount: u64) {
    match operation {
        0 => world.elect_leader_after(amount),
        1 => {
            world.set_clock_back(amount.cast_signed());
            world.elect_leader_after(0);
        }
        2 => end_tasks(world, TaskState::Complete),
        3 => end_tasks(world, TaskState::Failed),
        4 => world.image("job", &format!("image:{amount}")),
        5 => world.node_state("n1", if amount < 150 { NodeState::Down } else { NodeState::Ready }),
        6 => assert!(matches!(run_by_hand(world), Ok(()) | Err(RunError::Blocked { .. }))),
        7 => drop(world.run_agents()),
        _ => world.advance(amount / 4),
    }
}

proptest! {
    #![proptest_config(crate::random::cases(48))]

    #[test]
    fn no_occurrence_gets_two_runs(
        is_global in any::<bool>(),
        overlap in prop::sample::select(Overlap::ALL),
        steps in prop::collection::vec((0..12_u8, 0..300_u64), 40),
    ) {
        let mut world = scheduled(if is_global { global() } else { replicated(2, 3) }, MINUTELY);
        world.update("job", label(OVERLAP_LABEL, overlap.as_str()));
        world.update("job", label(TIMEOUT_LABEL, "5m"));
        let tasks_max = 2 * SchedulePolicy::of(&world.get("job").current.spec).runs_max();
        let mut numbers = BTreeMap::new();
        for (operation, amount) in steps {
            disturb(&mut world, operation, amount);
            // The correction of a clock takes a pass of its own, and so does the deletion of a
            // template.
            prop_assert!((0..6).any(|_| world.step().is_empty()));
            prop_assert!(counts(&world).1 <= tasks_max);
            prop_assert!(next_run_at(world.get("job")).unwrap().since(world.now).as_secs() <= 120);
            for RunStatus { run, tasks } in status(&world).runs {
                let is_open = |task: &RunTask| task.state != TaskState::Complete && !is_stop_final(world.state.task(task.id).unwrap());
                prop_assert_eq!(tasks.iter().any(is_open), run.state == RunState::Running);
                if let Some((at, number)) = run.scheduled_at.zip(run.number) {
                    prop_assert_eq!(*numbers.entry(at).or_insert(number), number);
                }
            }
        }
    }
}
