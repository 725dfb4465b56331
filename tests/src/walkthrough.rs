//! Runs the commands in a guide or an example's README, and compares their output with the text.
//!
//! Commands are in fenced `console` blocks. The prompt names a host (`h1$ `) or an external client
//! (`outside$ `). A trailing backslash continues a command. The lines up to the next prompt are the
//! expected output, ignoring trailing spaces. `…` within a line matches any text, and a line of
//! only `…` matches any lines.
//!
//! A command in a `console wait` block is retried until its output matches. Every other command
//! runs once and must succeed. Each command has a shell of its own, which first reads [`PROFILE`].

use std::fs;
use std::ops::Range;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use swarm_testkit::{Cluster, Output, repository_root, run_with_timeout, target_dir, until};

pub use swarm_testkit::{build_images, load_image};

/// An optional script in the home directory of the testbed. It sets the variables whose values a
/// document leaves to its reader.
pub const PROFILE: &str = ".walkthrough";

const COMMAND_TIMEOUT: Duration = Duration::from_secs(400);
/// How long a command of a `console wait` block is retried. Beside the other tests the examples run
/// up to five times slower.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);
/// The shorter limit after an earlier command has failed.
const RETRY_TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Location {
    Host(u8),
    Outside,
}

#[derive(Debug, PartialEq, Eq)]
struct Step {
    /// The line number in the README, from 1.
    line: usize,
    location: Location,
    command: String,
    expected_output: Vec<String>,
    /// Whether the command is retried until its output matches.
    wait: bool,
}

/// Runs all commands of a document of the repository on a cluster. The error lists every failed
/// command.
///
/// A failed `console wait` command does not stop the run, because it only observes. Any other
/// failure does.
pub fn run_walkthrough(cluster: &Cluster, document: &str) -> Result<()> {
    run_lines(cluster, document, &read_document(document)?, 0..usize::MAX)
}

/// Like [`run_walkthrough`], from the heading `first` to just before the heading `end`.
pub fn run_sections(
    cluster: &Cluster,
    document: &str,
    first: &str,
    end: Option<&str>,
) -> Result<()> {
    let text = read_document(document)?;
    let find_heading = |title: &str| {
        text.lines()
            .position(|line| line.strip_prefix("## ") == Some(title))
            .with_context(|| format!("{document} has no section {title}"))
    };
    run_lines(
        cluster,
        document,
        &text,
        find_heading(first)?..end.map_or(Ok(usize::MAX), find_heading)?,
    )
}

fn read_document(document: &str) -> Result<String> {
    fs::read_to_string(repository_root().join(document))
        .with_context(|| format!("could not read {document}"))
}

fn run_lines(cluster: &Cluster, document: &str, text: &str, lines: Range<usize>) -> Result<()> {
    let mut steps = parse_steps(text).with_context(|| format!("in {document}"))?;
    steps.retain(|step| lines.contains(&step.line));
    ensure!(!steps.is_empty(), "{document} has no commands");
    let mut failures = Vec::new();
    for step in &steps {
        let start = Instant::now();
        let done = check_step(
            cluster,
            step,
            if failures.is_empty() { RETRY_TIMEOUT } else { RETRY_TIMEOUT_AFTER_FAILURE },
        );
        println!(
            "{document}:{}: {:?}: {}",
            step.line,
            start.elapsed(),
            step.command.lines().next().unwrap_or_default()
        );
        if let Err(error) = done {
            failures.push(format!("{document}:{}: {error:#}", step.line));
            if !step.wait {
                break;
            }
        }
    }
    ensure!(failures.is_empty(), "{}\n{}", failures.join("\n"), cluster.logs());
    Ok(())
}

fn check_step(cluster: &Cluster, step: &Step, wait: Duration) -> Result<()> {
    let once = || -> Result<()> {
        let output = run_step(cluster, step)?;
        let printed: Vec<_> = output.stdout.lines().map(str::trim_end).collect();
        let expected: Vec<_> = step.expected_output.iter().map(String::as_str).collect();
        ensure!(
            output.status.success() && output_matches(&expected, &printed),
            "should have printed:\n{}\nnot: {output}",
            expected.join("\n")
        );
        Ok(())
    };
    if step.wait { until("the expected output", wait, once) } else { once() }
}

/// Runs a command in the repository root. Test hosts cannot power themselves off, so `poweroff` is
/// done from outside.
fn run_step(cluster: &Cluster, step: &Step) -> Result<Output> {
    if let (Location::Host(number), "poweroff") = (step.location, step.command.as_str()) {
        cluster.host(number).power_off()?;
        return swarm_testkit::run(Command::new("true"));
    }
    let mut command = match step.location {
        Location::Host(number) => {
            let mut command = cluster.host(number).command("sh");
            command.env("DOCKER_HOST", cluster.agent(number).url());
            command
        }
        Location::Outside => cluster.testbed().outside_command("sh"),
    };
    // Hosts cannot reach a package mirror. They find the built images in the target directory.
    command.env("CARGO_TARGET_DIR", target_dir());

    let read_profile = format!("[ ! -e ~/{PROFILE} ] || . ~/{PROFILE}");
    let script = format!("cd '{}'; {read_profile}\n{}", repository_root().display(), step.command);
    command.args(["-c", &script]);
    run_with_timeout(command, COMMAND_TIMEOUT, None)
}

/// Parses the commands of a README.
fn parse_steps(text: &str) -> Result<Vec<Step>> {
    let mut steps: Vec<Step> = Vec::new();
    let mut block = None;
    let mut is_continued = false;
    for (line, text) in (1..).zip(text.lines()) {
        if let Some(info) = text.strip_prefix("```") {
            let mut words = info.split_whitespace();
            block = match (block, words.next()) {
                (None, kind) => Some((kind == Some("console"), words.next() == Some("wait"))),
                (Some(_), _) => None,
            };
            is_continued = false;
            continue;
        }
        let Some((true, wait)) = block else { continue };
        if is_continued {
            let step =
                steps.last_mut().context("a continuation line precedes the first command")?;
            step.command.push('\n');
            step.command.push_str(text);
            is_continued = text.ends_with('\\');
        } else if let Some((location, command)) = parse_prompt(text) {
            steps.push(Step {
                line,
                location,
                command: command.to_owned(),
                expected_output: Vec::new(),
                wait,
            });
            is_continued = command.ends_with('\\');
        } else {
            let Some(step) = steps.last_mut() else {
                bail!("line {line} is printed by no command")
            };
            step.expected_output.push(text.trim_end().to_owned());
        }
    }
    Ok(steps)
}

fn parse_prompt(line: &str) -> Option<(Location, &str)> {
    let (location, command) = line.split_once("$ ")?;
    let location = match location {
        "outside" => Location::Outside,
        host => Location::Host(host.strip_prefix('h')?.parse().ok()?),
    };
    Some((location, command))
}

/// Whether the printed lines match the README's patterns.
fn output_matches(expected: &[&str], printed: &[&str]) -> bool {
    match (expected, printed) {
        ([], []) => true,
        (["…", rest @ ..], _) => {
            (0..=printed.len()).any(|skipped| output_matches(rest, &printed[skipped..]))
        }
        ([first, expected @ ..], [line, printed @ ..]) => {
            line_matches(first, line) && output_matches(expected, printed)
        }
        _ => false,
    }
}

fn line_matches(expected: &str, line: &str) -> bool {
    match expected.split_once('…') {
        None => expected == line,
        Some((start, rest)) => line.strip_prefix(start).is_some_and(|line| {
            let ends = line.char_indices().map(|(at, _)| at).chain([line.len()]);
            ends.into_iter().any(|at| line_matches(rest, &line[at..]))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_read_with_what_they_print() {
        let text = "# A\n```sh\nh1$ no\n```\n```console\nh1$ a \\\n    b\nc\n…\noutside$ d\n```\n```console wait\nh12$ e\n```\n";
        let step = |line, location, command: &str, expected_output: &[&str], wait| {
            let expected_output = expected_output.iter().map(|line| (*line).to_owned()).collect();
            Step { line, location, command: command.to_owned(), expected_output, wait }
        };
        let expected = [
            step(6, Location::Host(1), "a \\\n    b", &["c", "…"], false),
            step(10, Location::Outside, "d", &[], false),
            step(13, Location::Host(12), "e", &[], true),
        ];
        assert_eq!(parse_steps(text).unwrap(), expected);
        assert!(parse_steps("```console\nnobody prints this\n```").is_err());
    }

    #[test]
    fn an_ellipsis_stands_for_any_text_and_any_lines() {
        for (expected, printed, fit) in [
            (&["a"][..], &["a"][..], true),
            (&["a"], &["a", "b"], false),
            (&["a", "…"], &["a", "b", "c"], true),
            (&["…", "c"], &["a", "b", "c"], true),
            (&["…", "b"], &["a", "b", "c"], false),
            (&["on … of …"], &["on 1 of 2"], true),
            (&["on … of …"], &["on 1 or 2"], false),
            (&["…ö"], &["äö"], true),
            (&["…"], &[], true),
            (&[], &["a"], false),
        ] {
            assert_eq!(output_matches(expected, printed), fit, "{expected:?} {printed:?}");
        }
    }
}
