//! Checks that 1000 seeds pass, that a seed is deterministic, and that injected bugs are detected.

use std::process::{Command, Output};

/// Seeds per `worlds_heal` test.
const SEEDS: u64 = 250;
/// An injected bug must be detected within this many seeds.
const SEEDS_WITH_FAULT: u64 = 30;

/// Runs at the lowest priority, so that it does not delay the daemons of concurrent tests.
fn simulate(args: &[&str]) -> Output {
    // `scripts/test.sh` provides an optimized binary.
    let optimized = std::env::var_os("SWARM_BIN_DIR").map(|dir| std::path::Path::new(&dir).join("swarm-simulation"));
    let program = optimized.unwrap_or_else(|| env!("CARGO_BIN_EXE_swarm-simulation").into());
    Command::new("nice").args(["-n", "19"]).arg(program).args(args).output().expect("the simulation starts")
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Runs a quarter of the seeds, so that the test stays below the runner's timeout.
#[track_caller]
fn heal(part: u64) {
    let output = simulate(&["--seeds", &format!("{}..{}", part * SEEDS, (part + 1) * SEEDS)]);
    let said = said(&output);
    println!("{said}");
    assert!(output.status.success(), "some worlds failed, see above");
    assert!(said.contains(&format!("{SEEDS} worlds in ")), "not all worlds were lived in");
}

#[test]
fn worlds_heal_0() {
    heal(0);
}

#[test]
fn worlds_heal_1() {
    heal(1);
}

#[test]
fn worlds_heal_2() {
    heal(2);
}

#[test]
fn worlds_heal_3() {
    heal(3);
}

#[test]
fn a_seed_repeats_itself() {
    let seeds = ["3", "4", "5"];
    let traces = seeds.map(|seed| {
        let [one, two] = [(); 2].map(|()| said(&simulate(&["--seed", seed])));
        assert!(one.contains("trace "), "{one}");
        assert_eq!(one, two);
        one
    });
    assert_ne!(traces[0], traces[1]);
}

/// Asserts that a seed fails with one of `words` in its output.
#[track_caller]
fn is_noticed(fault: &str, words: &[&str]) {
    let output = simulate(&["--seeds", &format!("0..{SEEDS_WITH_FAULT}"), "--bug", fault, "--until-failure"]);
    let said = said(&output);
    assert!(!output.status.success(), "no world noticed the fault {fault}: {said}");
    assert!(words.iter().any(|word| said.contains(word)), "{fault} was not what failed: {said}");
}

#[test]
fn a_disk_that_forgets_what_it_has_synced_is_noticed() {
    // The clients, openraft's assertions or the comparison of applied entries may detect it first.
    is_noticed("lying-disk", &["which was stored or seen before", "is not linearizable", "openraft", "both lead in term", "applied"]);
}

#[test]
fn a_manager_that_drops_acknowledged_writes_is_noticed() {
    is_noticed("dropped-writes", &["which was stored or seen before", "is not linearizable"]);
}

#[test]
fn a_manager_that_reads_what_it_happens_to_have_is_noticed() {
    is_noticed("stale-reads", &["which was stored or seen before", "is not linearizable"]);
}

#[test]
fn a_demoted_manager_whose_certificate_is_believed_is_noticed() {
    let words =
        ["which was stored or seen before", "is not linearizable", "was reported by another node", "no leader", "openraft", "applied"];
    is_noticed("believed-certificate", &words);
}

#[test]
fn an_agent_that_stops_a_container_unasked_is_noticed() {
    is_noticed("nervous-agent", &["stopped the container of task"]);
}
