//! Runs scenarios, several at a time and each in its own process, and reports every check by its full name.

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead as _, BufReader};
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;

use crate::scenario::{Outcome, Scenario, full_name};

/// Starts the result lines of a scenario's process. Other lines are output of the current check.
const RESULT_PREFIX: char = '\u{1}';

/// Runs checks on hosts made of namespaces, each with its own dockerd and agent.
#[derive(Debug, Parser)]
struct Options {
    /// Runs the checks whose full name contains this, and those that they build on.
    #[arg(default_value = "")]
    filter: String,
    /// Prints the full names and runs nothing.
    #[arg(long)]
    list: bool,
    /// The number of scenarios that run at the same time.
    #[arg(long, default_value_t = 3)]
    jobs: usize,
    /// Runs everything this many times.
    #[arg(long, default_value_t = 1)]
    repeat: usize,
    /// Runs the selected checks of one scenario in this process; for the runner itself.
    #[arg(long, hide = true)]
    scenario: Option<String>,
}

struct CheckResult {
    name: String,
    outcome: Outcome,
}

/// Runs the checks that the command line selects. The longest scenarios should come first.
#[must_use]
pub fn main(scenarios: &[Scenario]) -> ExitCode {
    let options = Options::parse();
    if let Some(name) = &options.scenario {
        return run_in_this_process(scenarios, name, &options.filter);
    }
    let selected: Vec<_> = scenarios.iter().filter(|scenario| !scenario.select(&options.filter).is_empty()).collect();
    if options.list {
        for scenario in selected {
            scenario.select(&options.filter).iter().for_each(|check| println!("{}", full_name(scenario.name(), check)));
        }
        return ExitCode::SUCCESS;
    }
    let started_at = Instant::now();
    let finished = run_all(&selected, &options);
    summarize(&finished, started_at.elapsed())
}

/// Runs one scenario and reports to the runner over standard output.
fn run_in_this_process(scenarios: &[Scenario], name: &str, filter: &str) -> ExitCode {
    let Some(scenario) = scenarios.iter().find(|scenario| scenario.name() == name) else {
        eprintln!("there is no scenario {name:?}");
        return ExitCode::FAILURE;
    };
    scenario.run(&scenario.select(filter), &mut |check, outcome, took| {
        let (word, text) = match outcome {
            Outcome::Passed => ("passed", String::new()),
            Outcome::Failed(text) => ("failed", text),
            Outcome::Skipped(text) => ("skipped", text),
        };
        if !text.is_empty() {
            println!("{text}");
        }
        println!("{RESULT_PREFIX}{word} {} {check}", took.as_millis());
    });
    ExitCode::SUCCESS
}

fn run_all(selected: &[&Scenario], options: &Options) -> Vec<CheckResult> {
    let queue: VecDeque<_> = (0..options.repeat).flat_map(|_| selected.iter().copied()).collect();
    let queue = Mutex::new(queue);
    let finished = Mutex::new(Vec::new());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
    thread::scope(|scope| {
        for _ in 0..options.jobs.max(1) {
            scope.spawn(|| {
                while let Some(scenario) = next() {
                    let checks = run_process(scenario, &options.filter);
                    finished.lock().unwrap_or_else(PoisonError::into_inner).extend(checks);
                }
            });
        }
    });
    finished.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a scenario in a child process. The first check that it does not report has failed, and the rest are skipped.
fn run_process(scenario: &Scenario, filter: &str) -> Vec<CheckResult> {
    let mut finished = Vec::new();
    let mut unreported: VecDeque<_> = scenario.select(filter).into();
    let mut output = String::new();
    let ended = read_reports(scenario.name(), filter, |line| {
        let Some((word, took, check)) = parse(line) else {
            output.push_str(line);
            output.push('\n');
            return;
        };
        unreported.retain(|name| *name != check);
        let text = std::mem::take(&mut output);
        let outcome = match word {
            "passed" => Outcome::Passed,
            "skipped" => Outcome::Skipped(text),
            _ => Outcome::Failed(text),
        };
        finished.push(print_result(full_name(scenario.name(), check), outcome, took));
    });
    for (position, check) in unreported.into_iter().enumerate() {
        let reason = ended.as_ref().err().map_or_else(|| "its process ended".to_owned(), |error| format!("{error:#}"));
        let outcome = match position {
            0 => Outcome::Failed(format!("{output}{reason}")),
            _ => Outcome::Skipped(reason),
        };
        finished.push(print_result(full_name(scenario.name(), check), outcome, Duration::ZERO));
    }
    finished
}

/// Starts the process and passes each line of its output to `on_line`.
fn read_reports(scenario: &str, filter: &str, mut on_line: impl FnMut(&str)) -> Result<()> {
    let (reader, writer) = std::io::pipe()?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["--scenario", scenario, "--", filter]).stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    let mut child = command.spawn().context("could not start the scenario")?;
    // The command holds the write ends of the pipe. The reader sees EOF only after they are closed.
    drop(command);
    for line in BufReader::new(reader).split(b'\n') {
        on_line(&String::from_utf8_lossy(&line?));
    }
    let status = child.wait()?;
    ensure!(status.success(), "its process ended with {status}");
    Ok(())
}

/// Parses a result line into the outcome, the duration and the name of the check.
fn parse(line: &str) -> Option<(&str, Duration, &str)> {
    let (word, rest) = line.strip_prefix(RESULT_PREFIX)?.split_once(' ')?;
    let (millis, check) = rest.split_once(' ')?;
    Some((word, Duration::from_millis(millis.parse().ok()?), check))
}

/// Prints a result as soon as it is known, with the whole text of a failure.
fn print_result(name: String, outcome: Outcome, took: Duration) -> CheckResult {
    let seconds = took.as_secs_f32();
    match &outcome {
        Outcome::Passed => println!("        PASS [{seconds:>8.3}s] {name}"),
        Outcome::Skipped(reason) => println!("        SKIP [{seconds:>8.3}s] {name}: {}", reason.trim()),
        Outcome::Failed(text) => println!("        FAIL [{seconds:>8.3}s] {name}\n{}\n", text.trim_end()),
    }
    CheckResult { name, outcome }
}

/// Prints the totals, and each failure with the command that repeats it.
fn summarize(finished: &[CheckResult], took: Duration) -> ExitCode {
    let count = |is: fn(&Outcome) -> bool| finished.iter().filter(|check| is(&check.outcome)).count();
    let mut failures = BTreeMap::<&str, usize>::new();
    for check in finished.iter().filter(|check| matches!(check.outcome, Outcome::Failed(_))) {
        *failures.entry(&check.name).or_default() += 1;
    }
    println!("\nchecks on hosts took {:.0} s", took.as_secs_f32());
    for (name, times) in &failures {
        println!("FAILED {times}x: {name}\n    make test ONLY='{}'", name.replace('\'', "'\\''"));
    }
    let [passed, failed, skipped] = [
        count(|outcome| *outcome == Outcome::Passed),
        count(|outcome| matches!(outcome, Outcome::Failed(_))),
        count(|outcome| matches!(outcome, Outcome::Skipped(_))),
    ];
    println!("{passed} passed, {failed} failed, {skipped} skipped");
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
