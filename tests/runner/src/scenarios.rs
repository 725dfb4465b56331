//! Runs a scenario in its own process, and reports each of its checks.

use std::collections::VecDeque;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::results::Results;
use crate::scenario::{Outcome, Scenario, full_name};
use crate::size::Selection;

/// Starts the result lines of a scenario's process. Other lines are output of the current check.
const RESULT_PREFIX: char = '\u{1}';

/// Runs one scenario and reports to the runner over standard output.
pub(super) fn run_in_this_process(
    scenarios: &[Scenario],
    name: &str,
    selection: Selection<'_>,
) -> ExitCode {
    let Some(scenario) = scenarios.iter().find(|scenario| scenario.name() == name) else {
        eprintln!("there is no scenario {name:?}");
        return ExitCode::FAILURE;
    };
    swarm_testkit::back_off_slow_probes();
    scenario.run(&scenario.select(selection), &mut |check, outcome, took| {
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

/// Runs a scenario in a child process. The first check that it does not report has failed, and the
/// rest are skipped.
pub(super) fn run_process(scenario: &Scenario, selection: Selection<'_>, results: &Results) {
    let started_at = Instant::now();
    let mut unreported: VecDeque<_> = scenario.select(selection).into();
    let mut output = String::new();
    let ended = read_reports(scenario.name(), selection, |line| {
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
        results.record(full_name(scenario.name(), check), outcome, took);
    });
    if let Err(error) = &ended
        && unreported.is_empty()
    {
        results.record(
            full_name(scenario.name(), ""),
            Outcome::Failed(format!("{output}{error:#}")),
            Duration::ZERO,
        );
    }
    for (position, check) in unreported.into_iter().enumerate() {
        let reason = ended
            .as_ref()
            .err()
            .map_or_else(|| "its process ended".to_owned(), |error| format!("{error:#}"));
        let outcome = match position {
            0 => Outcome::Failed(format!("{output}{reason}")),
            _ => Outcome::Skipped(reason),
        };
        results.record(full_name(scenario.name(), check), outcome, Duration::ZERO);
    }
    results.record_time(format!("scenario {}", scenario.name()), started_at.elapsed());
}

/// Starts the process and passes each line of its output to `on_line`.
fn read_reports(
    scenario: &str,
    selection: Selection<'_>,
    mut on_line: impl FnMut(&str),
) -> Result<()> {
    let (reader, writer) = std::io::pipe()?;
    // In its own session the scenario gets the same share of the CPU as each of its daemons.
    let mut command = Command::new("setsid");
    command.arg(std::env::current_exe()?);
    command
        .args(selection.sizes.iter().map(|size| format!("--sizes={}", size.name())))
        .args(["--scenario", scenario, "--", selection.filter])
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer);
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
