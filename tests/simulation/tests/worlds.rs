//! Checks that a few seeds of each kind pass, that a seed is deterministic, and that injected bugs
//! are detected. `make test-long PART=seeds` runs many more seeds.

use std::ops::Range;
use std::process::{Command, Output};

/// An injected bug must be detected within this many seeds.
const SEEDS_WITH_BUG: usize = 30;
/// The first seed of `world/whole_stack.rs`.
const FIRST_WHOLE_STACK: usize = 6_000_000;
/// The first seed of `world/incidents.rs`.
const FIRST_INCIDENT: usize = 10_000_000;

/// Runs one seed at a time, because the tests run in parallel.
fn simulate(args: &[&str]) -> Output {
    // `scripts/test.sh` provides an optimized binary.
    let optimized = std::env::var_os("SWARM_BIN_DIR")
        .map(|dir| std::path::Path::new(&dir).join("swarm-simulation"));
    let program = optimized.unwrap_or_else(|| env!("CARGO_BIN_EXE_swarm-simulation").into());
    Command::new(program).args(["--jobs", "1"]).args(args).output().expect("the simulation starts")
}

fn output_text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

#[track_caller]
fn heal(seeds: Range<usize>) {
    let output = simulate(&["--seeds", &format!("{seeds:?}")]);
    let text = output_text(&output);
    assert!(output.status.success(), "{text}");
    assert!(text.contains(&format!("{} worlds in ", seeds.len())), "not all seeds ran: {text}");
}

#[test]
fn worlds_heal_from_seed_0() {
    heal(0..10);
}

#[test]
#[ignore = "needs an optimized build"]
fn worlds_heal_from_seed_10() {
    heal(10..13);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_seed_is_deterministic() {
    let seeds = ["3", "4", "5"];
    let traces = seeds.map(|seed| {
        let [one, two] = [(); 2].map(|()| output_text(&simulate(&["--seed", seed])));
        assert!(one.contains("trace "), "{one}");
        assert_eq!(one, two);
        one
    });
    assert_ne!(traces[0], traces[1]);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_moving_volume_is_never_written_on_two_nodes() {
    let output = simulate(&["--seeds", "7000000..7000004"]);
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
#[ignore = "needs an optimized build"]
fn all_features_work_together() {
    heal(FIRST_WHOLE_STACK..FIRST_WHOLE_STACK + 1);
}

#[test]
#[ignore = "needs an optimized build"]
fn a_connected_majority_works_during_a_partition() {
    // Each partition occurs once: with five idle managers, or with three that have clients.
    let output = simulate(&["--seeds", "8000005..8000014"]);
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
#[ignore = "needs an optimized build"]
fn distant_managers_keep_their_leader_and_replace_a_dead_one() {
    heal(9_000_000..9_000_004);
}

#[test]
#[ignore = "needs an optimized build"]
fn containers_outlast_absences_crashes_and_copies_of_hosts() {
    heal(FIRST_INCIDENT..FIRST_INCIDENT + 9);
}

/// Asserts that a seed fails with one of `words` in its output.
#[track_caller]
fn assert_detected(bug: &str, words: &[&str]) {
    assert_detected_in(0..SEEDS_WITH_BUG, bug, words);
}

#[track_caller]
fn assert_detected_in_incident(incident_index: usize, bug: &str, words: &str) {
    let seed = FIRST_INCIDENT + incident_index;
    assert_detected_in(seed..seed + 1, bug, &[words]);
}

#[track_caller]
fn assert_detected_in(seeds: Range<usize>, bug: &str, words: &[&str]) {
    let output = simulate(&["--seeds", &format!("{seeds:?}"), "--bug", bug, "--until-failure"]);
    let text = output_text(&output);
    assert!(!output.status.success(), "no world noticed the fault {bug}: {text}");
    assert!(words.iter().any(|word| text.contains(word)), "{bug} was not what failed: {text}");
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_a_disk_that_loses_synced_writes() {
    assert_detected("lying-disk", &["not on the disks of a majority"]);
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_dropped_writes() {
    assert_detected("dropped-writes", &["which was stored or seen before", "is not linearizable"]);
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_stale_reads() {
    assert_detected("stale-reads", &["which was stored or seen before", "is not linearizable"]);
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_trust_in_a_demoted_managers_certificate() {
    let words = [
        "which was stored or seen before",
        "is not linearizable",
        "was reported by another node",
        "no leader",
        "openraft",
        "applied",
    ];
    assert_detected("believed-certificate", &words);
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_an_unrequested_container_stop() {
    assert_detected("nervous-agent", &["stopped the container of task"]);
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_a_crash_that_waits_for_a_manager() {
    assert_detected_in_incident(0, "no-restarts", "a crash without a manager is not healed");
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_a_stop_for_an_absence_alone() {
    assert_detected_in_incident(1, "impatient-leader", "which nothing has replaced");
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_the_restart_of_a_replaced_writer() {
    assert_detected_in_incident(4, "unconfirmed-restart", "restarts beside its successor");
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_a_copy_that_gets_its_node() {
    assert_detected_in_incident(5, "silent-original", "a copy has the session or a task");
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_a_worker_that_follows_a_staging_manager() {
    assert_detected_in_incident(7, "forgotten-history", "follows a copy of its manager");
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_a_container_of_an_ended_task() {
    assert_detected_in_incident(8, "ignored-end", "runs a container for the ended task");
}

#[test]
#[ignore = "needs an optimized build"]
fn detects_a_task_that_starts_empty_while_its_data_exists() {
    // The first seed takes minutes, and does not detect the bug.
    let seeds = FIRST_WHOLE_STACK + 1..FIRST_WHOLE_STACK + SEEDS_WITH_BUG;
    assert_detected_in(seeds, "ignored-data", &["writes in volume notes"]);
}
