//! Runs worlds: many of them, some twice, and some with faults built in that have to be noticed.

use std::process::{Command, Output};

/// Worlds in each of the four tests of them: a thousand together.
const SEEDS: u64 = 250;
/// A fault has to be noticed within so many worlds.
const SEEDS_WITH_FAULT: u64 = 30;

/// At the lowest priority, because tests beside it wait for daemons and would take time for what worlds take of the processors.
fn simulate(args: &[&str]) -> Output {
    // `scripts/test.sh` has an optimized one.
    let optimized = std::env::var_os("SWARM_BIN_DIR").map(|dir| std::path::Path::new(&dir).join("swarm-simulation"));
    let program = optimized.unwrap_or_else(|| env!("CARGO_BIN_EXE_swarm-simulation").into());
    Command::new("nice").args(["-n", "19"]).arg(program).args(args).output().expect("the simulation starts")
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Lives in the worlds of one part of the seeds. In parts, so that none takes long enough to be taken for one that hangs.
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

/// Within some worlds with the fault one fails, and with such words.
#[track_caller]
fn is_noticed(fault: &str, words: &[&str]) {
    let output = simulate(&["--seeds", &format!("0..{SEEDS_WITH_FAULT}"), "--bug", fault, "--until-failure"]);
    let said = said(&output);
    assert!(!output.status.success(), "no world noticed the fault {fault}: {said}");
    assert!(words.iter().any(|word| said.contains(word)), "{fault} was not what failed: {said}");
}

#[test]
fn a_disk_that_forgets_what_it_has_synced_is_noticed() {
    // By what clients see, by the leader's own account of what followers have, or by what different managers applied.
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
