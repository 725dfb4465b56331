//! Runs the scenarios and the tests of all crates, each in its own process. `scripts/test.sh`
//! builds them and starts this runner.
//!
//! For example, `make unit ONLY=drain REPEAT=20` selects the tests with `drain` in their names, and
//! runs each 20 times.
//!
//! A run passes only if it has run something, and nothing has failed or was skipped. It needs no
//! tool besides Cargo, so a fresh machine runs the same tests as that of a developer.
//!
//! # Where to look
//!
//! `size.rs` decides which target of `make` runs each test.

mod crate_tests;
mod results;
pub mod scenario;
mod scenarios;
mod size;

use std::process::ExitCode;
use std::sync::{Mutex, mpsc};
use std::time::Duration;
use std::{fs, io, iter, thread};

use clap::Parser;

use crate::scenario::{Outcome, Scenario, full_name};
use results::Results;
use size::{Selection, Size};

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
    /// Runs the tests and checks that these targets of `make` add to the next smaller one.
    #[arg(long, value_delimiter = ',', default_value = "unit,test,test-all,test-long")]
    sizes: Vec<Size>,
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
pub fn main(all: &[Scenario]) -> ExitCode {
    let options = Options::parse();
    let selection = Selection { filter: &options.filter, sizes: &options.sizes };
    if let Some(name) = &options.scenario {
        return scenarios::run_in_this_process(all, name, selection);
    }

    let selected: Vec<_> =
        all.iter().filter(|scenario| !scenario.select(selection).is_empty()).collect();
    if options.list {
        for scenario in selected {
            scenario
                .select(selection)
                .iter()
                .for_each(|check| println!("{}", full_name(scenario.name(), check)));
        }
        return ExitCode::SUCCESS;
    }

    let results = Results::default();
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let largest_size = options.sizes.iter().copied().max().unwrap_or(Size::TestAll);
    thread::scope(|scope| {
        if options.crates {
            // Many tests wait for timers. Beside all scenarios the cores are busy anyway.
            let jobs = if largest_size >= Size::TestAll { cores + 1 } else { 3 * cores };
            let (options, results) = (&options, &results);
            scope.spawn(move || run_crate_tests(options, jobs, results));
        }

        let jobs = options.jobs.unwrap_or_else(|| count_scenario_jobs(cores, read_available_kib()));
        let rounds = iter::repeat_n(&selected, options.repeat).flatten();
        run_in_parallel(rounds, jobs, |scenario| {
            scenarios::run_process(scenario, selection, &results)
        });
    });

    let summary = results.summarize(largest_size.make_target(), options.allow_skips);
    println!("\n{}", summary.text);
    if summary.has_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the tests of each program while Cargo builds the next ones.
fn run_crate_tests(options: &Options, jobs: usize, results: &Results) {
    // The channel has no bound, because a slow test must not stop Cargo.
    let (tests_tx, tests_rx) = mpsc::channel::<crate_tests::CrateTest>();

    let listing = thread::scope(|scope| {
        let rounds = tests_rx.into_iter().flat_map(|test| iter::repeat_n(test, options.repeat));
        scope.spawn(|| run_in_parallel(rounds, jobs, |test| test.run(results)));

        crate_tests::list(io::stdin().lock(), &options.sizes, move |test| {
            if test.full_name().contains(&options.filter) {
                tests_tx.send(test).expect("the receiver waits for the end of the listing");
            }
        })
    });

    if let Err(error) = listing {
        let outcome = Outcome::Failed(format!("{error:#}"));
        results.record("the tests of the crates".into(), outcome, Duration::ZERO);
    }
}

/// Starts the items in their order, `jobs` at a time.
fn run_in_parallel<T>(items: impl Iterator<Item = T> + Send, jobs: usize, run: impl Fn(T) + Sync) {
    let items = Mutex::new(items);
    let next_item = || items.lock().expect("no thread panics with the lock").next();

    thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| iter::from_fn(next_item).for_each(&run));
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
