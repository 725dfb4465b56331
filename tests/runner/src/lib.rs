//! Runs the scenarios and the tests of all crates, each in its own process. `scripts/test.sh`
//! builds them and starts this runner.
//!
//! A run passes only if it has run something, and nothing has failed or was skipped. It needs no
//! tool besides Cargo, so a fresh machine runs the same tests as that of a developer.

mod crate_tests;
mod results;
pub mod scenario;
mod scenarios;

use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, io, thread};

use clap::Parser;

use crate::scenario::{Outcome, Scenario, full_name};
use crate_tests::Selection;
use results::Results;

/// A cluster spends CPU time on health checks and heartbeats while it exists, so more of them at
/// once only take longer.
const SCENARIOS_PER_TWO_CORES: usize = 3;
/// The largest scenarios, such as Galera on three hosts, use about this much memory.
const SCENARIO_KIB: usize = 2 << 20;
/// The hosts share limits of the kernel, such as the size of the neighbour table and the number of
/// inotify instances.
const SCENARIOS_MAX: usize = 12;

/// Runs checks on hosts made of namespaces, each with its own dockerd and agent.
#[derive(Debug, Parser)]
struct Options {
    /// Runs the tests and checks whose full name contains this, and the checks that they build on.
    #[arg(default_value = "")]
    filter: String,
    /// Prints the full names of the checks and runs nothing.
    #[arg(long)]
    list: bool,
    /// Also runs the tests of the crates. The standard input is the output of
    /// `cargo build --tests --message-format json`.
    #[arg(long)]
    crates: bool,
    /// Runs only the tests that `cargo test` runs, and no scenario.
    #[arg(long, requires = "crates")]
    unit: bool,
    /// The number of scenarios that run at the same time [default: as many as the cores and the
    /// memory allow].
    #[arg(long)]
    jobs: Option<usize>,
    /// Runs everything this many times.
    #[arg(long, default_value_t = 1)]
    repeat: usize,
    /// Passes although checks were skipped.
    #[arg(long)]
    allow_skips: bool,
    /// Runs the selected checks of one scenario in this process; for the runner itself.
    #[arg(long, hide = true)]
    scenario: Option<String>,
}

/// Runs what the command line selects. The longest scenarios should come first.
#[must_use]
pub fn main(all: &[Scenario]) -> ExitCode {
    let options = Options::parse();
    let filter = &options.filter;
    if let Some(name) = &options.scenario {
        return scenarios::run_in_this_process(all, name, filter);
    }
    let selected: Vec<_> = all
        .iter()
        .filter(|scenario| !options.unit && !scenario.select(filter).is_empty())
        .collect();
    if options.list {
        for scenario in selected {
            scenario
                .select(filter)
                .iter()
                .for_each(|check| println!("{}", full_name(scenario.name(), check)));
        }
        return ExitCode::SUCCESS;
    }
    let results = Results::default();
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        if options.crates {
            scope.spawn(|| run_crate_tests(&options, cores, &results));
        }
        let jobs = options.jobs.unwrap_or_else(|| count_scenario_jobs(cores, read_available_kib()));
        run_in_parallel(&selected, options.repeat, jobs, |scenario| {
            scenarios::run_process(scenario, filter, &results)
        });
    });
    let summary =
        results.summarize(if options.unit { "unit" } else { "test" }, options.allow_skips);
    println!("\n{}", summary.text);
    if summary.has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_crate_tests(options: &Options, cores: usize, results: &Results) {
    let selection = if options.unit { Selection::Unit } else { Selection::All };
    // Many tests wait for timers. Beside the scenarios the cores are busy anyway.
    let jobs = if options.unit { 3 * cores } else { cores + 1 };
    match crate_tests::list(io::stdin().lock(), selection) {
        Ok(mut tests) => {
            tests.retain(|test| test.full_name().contains(&options.filter));
            run_in_parallel(&tests, options.repeat, jobs, |test| test.run(results));
        }
        Err(error) => results.record(
            "the tests of the crates".into(),
            Outcome::Failed(format!("{error:#}")),
            Duration::ZERO,
        ),
    }
}

/// Starts the items in their order, `jobs` at a time.
fn run_in_parallel<T: Sync>(items: &[T], rounds: usize, jobs: usize, run: impl Fn(&T) + Sync) {
    let started = AtomicUsize::new(0);
    let next_index = || {
        Some(started.fetch_add(1, Ordering::Relaxed)).filter(|index| *index < rounds * items.len())
    };
    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                std::iter::from_fn(next_index).for_each(|index| run(&items[index % items.len()]))
            });
        }
    });
}

fn count_scenario_jobs(cores: usize, available_kib: Option<usize>) -> usize {
    let by_memory = available_kib.map_or(usize::MAX, |kib| kib / SCENARIO_KIB);
    (SCENARIOS_PER_TWO_CORES * cores / 2).min(by_memory).clamp(1, SCENARIOS_MAX)
}

fn read_available_kib() -> Option<usize> {
    fs::read_to_string("/proc/meminfo")
        .ok()?
        .split_once("MemAvailable:")?
        .1
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_cores_run_more_scenarios_while_the_memory_lasts() {
        let jobs = |cores, gib: usize| count_scenario_jobs(cores, Some(gib << 20));
        assert!(jobs(1, 64) < jobs(2, 64) && jobs(2, 64) < jobs(4, 64));
        assert_eq!([jobs(16, 1), jobs(16, 8)], [1, 4]);
    }
}
