//! Scenarios: hosts that are set up once, and the checks that run on them.
//!
//! Setting up hosts takes longer than most checks, so the checks of one subject share them. Each
//! check has a name and a result of its own. The runner starts every scenario in its own process.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use swarm_testkit::{Cluster, MissingPrerequisite, Testbed};

use crate::size::Selection;

/// A check that takes longer has hung.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(1200);

/// A named check on hosts.
pub type Check<T> = (&'static str, fn(&T) -> Result<()>);

/// The hosts and other resources that the checks of a scenario share.
pub trait Fixture: Sync {
    /// A check on this fixture that takes longer has hung.
    const CHECK_TIMEOUT: Duration = CHECK_TIMEOUT;

    /// The end of every daemon's log, shown when a check fails.
    fn logs(&self) -> String;

    /// The last check also fails if one of these hosts has lost a route.
    fn testbed(&self) -> Option<&Testbed>;
}

impl Fixture for Cluster {
    fn logs(&self) -> String {
        Self::logs(self)
    }

    fn testbed(&self) -> Option<&Testbed> {
        Some(Self::testbed(self))
    }
}

/// For scenarios that need no hosts.
impl Fixture for () {
    fn logs(&self) -> String {
        String::new()
    }

    fn testbed(&self) -> Option<&Testbed> {
        None
    }
}

/// How the checks of a scenario depend on each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckOrder {
    /// Each check can run alone. A failure does not stop the others.
    Independent,
    /// Each check builds on the previous ones. A failure skips the rest.
    Sequence,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Passed,
    /// The error, followed by the logs of the hosts.
    Failed(String),
    /// The machine lacks a prerequisite, or an earlier check of the sequence failed.
    Skipped(String),
}

/// Receives the name, the outcome and the duration of each check.
pub type Report<'a> = &'a mut dyn FnMut(&'static str, Outcome, Duration);
type RunChecks = dyn Fn(&[&'static str], Report<'_>) + Send + Sync;

/// Hosts and the checks that run on them, in order.
pub struct Scenario {
    name: &'static str,
    checks: Vec<&'static str>,
    order: CheckOrder,
    run: Box<RunChecks>,
}

impl Scenario {
    /// Describes a scenario. Nothing is set up before it [runs](Self::run).
    pub fn new<T: Fixture + 'static>(
        name: &'static str,
        order: CheckOrder,
        set_up: fn() -> Result<T>,
        checks: &[Check<T>],
    ) -> Self {
        let checks = checks.to_vec();
        let names = checks.iter().map(|(name, _)| *name).collect();
        let run = move |selected: &[&'static str], report: Report<'_>| {
            let selected: Vec<_> =
                checks.iter().filter(|(name, _)| selected.contains(name)).copied().collect();
            run_checks(set_up, order, &selected, report);
        };
        Self { name, checks: names, order, run: Box::new(run) }
    }

    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the checks of the selection, and the checks that they build on.
    pub(crate) fn select(&self, selection: Selection<'_>) -> Vec<&'static str> {
        let matches = |check: &&&'static str| selection.includes(self.name, check);
        match self.order {
            CheckOrder::Independent => self.checks.iter().filter(matches).copied().collect(),
            CheckOrder::Sequence => {
                let last = self.checks.iter().rposition(|check| matches(&check));
                self.checks[..last.map_or(0, |last| last + 1)].to_vec()
            }
        }
    }

    /// Sets the hosts up, runs the checks of these names and reports each.
    pub fn run(&self, selected: &[&'static str], report: Report<'_>) {
        (self.run)(selected, report);
    }
}

/// The name that a check is reported and selected by.
#[must_use]
pub fn full_name(scenario: &str, check: &str) -> String {
    format!("{scenario}: {check}")
}

fn run_checks<T: Fixture>(
    set_up: fn() -> Result<T>,
    order: CheckOrder,
    checks: &[Check<T>],
    report: Report<'_>,
) {
    let start = Instant::now();
    let fixture = match catch_panic(set_up) {
        Ok(fixture) => fixture,
        Err(error) => {
            let outcome = match error.downcast_ref::<MissingPrerequisite>() {
                Some(reason) => Outcome::Skipped(reason.to_string()),
                None => Outcome::Failed(format!("could not set up its hosts: {error:#}")),
            };
            for (name, _) in checks {
                report(name, outcome.clone(), start.elapsed());
            }
            return;
        }
    };

    let mut last_not_passed: Option<&'static str> = None;
    for (number, (name, check)) in (1..).zip(checks) {
        if let (CheckOrder::Sequence, Some(earlier)) = (order, last_not_passed) {
            let reason = format!("it builds on \"{earlier}\", which did not pass");
            report(name, Outcome::Skipped(reason), Duration::ZERO);
            continue;
        }

        let start = Instant::now();
        let mut result = run_check(&fixture, *check);
        let is_last = number == checks.len();
        if is_last && result.is_ok() {
            result = fixture.testbed().map_or(Ok(()), Testbed::check_routes);
        }

        if result.is_err() {
            last_not_passed = Some(name);
        }
        report(name, to_outcome(&fixture, result), start.elapsed());
    }
}

/// The outcome of a check with this result. A failure includes the logs of the fixture.
fn to_outcome(fixture: &impl Fixture, result: Result<()>) -> Outcome {
    let Err(error) = result else {
        return Outcome::Passed;
    };

    let text = format!("{error:#}");
    if error.is::<MissingPrerequisite>() {
        Outcome::Skipped(text)
    } else if text.contains("\n---- ") {
        // Many errors already include the logs.
        Outcome::Failed(text)
    } else {
        Outcome::Failed(format!("{text}\n{}", fixture.logs()))
    }
}

/// Runs a check on its own thread. A thread cannot be killed, so a check that hangs exits the
/// scenario's process.
fn run_check<T: Fixture>(fixture: &T, check: fn(&T) -> Result<()>) -> Result<()> {
    thread::scope(|scope| {
        let (done_tx, done_rx) = mpsc::channel();
        scope.spawn(move || done_tx.send(catch_panic(|| check(fixture))));
        done_rx.recv_timeout(T::CHECK_TIMEOUT).unwrap_or_else(|_| {
            println!("the check did not end within {:?}\n{}", T::CHECK_TIMEOUT, fixture.logs());
            std::process::exit(1)
        })
    })
}

/// Turns a panic into an error.
fn catch_panic<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied());
        Err(anyhow!("panicked: {}", text.unwrap_or("no message")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::size::Size;

    fn named(filter: &str) -> Selection<'_> {
        Selection { filter, sizes: &[Size::TestAll] }
    }

    fn passing_check((): &()) -> Result<()> {
        Ok(())
    }

    fn failing_check((): &()) -> Result<()> {
        panic!("seen 2, expected 1")
    }

    fn outcomes(scenario: &Scenario, filter: &str) -> Vec<String> {
        let mut all = Vec::new();
        scenario.run(&scenario.select(named(filter)), &mut |name, outcome, _| {
            all.push(format!("{name}: {outcome:?}"))
        });
        all
    }

    const CHECKS: &[Check<()>] = &[
        ("one", passing_check),
        ("two", failing_check),
        ("three", passing_check),
        ("four", passing_check),
    ];

    #[test]
    fn independent_checks_run_alone_and_after_failures() {
        let scenario = Scenario::new("numbers", CheckOrder::Independent, || Ok(()), CHECKS);
        assert_eq!(outcomes(&scenario, "four"), ["four: Passed"]);
        assert_eq!(
            outcomes(&scenario, "numbers: t"),
            [r#"two: Failed("panicked: seen 2, expected 1\n")"#, "three: Passed"]
        );
    }

    #[test]
    fn a_sequence_runs_what_a_check_builds_on_and_stops_at_a_failure() {
        let scenario = Scenario::new("numbers", CheckOrder::Sequence, || Ok(()), CHECKS);
        assert_eq!(scenario.select(named("three")), ["one", "two", "three"]);
        assert!(scenario.select(named("five")).is_empty());
        assert_eq!(
            outcomes(&scenario, "three")[2],
            r#"three: Skipped("it builds on \"two\", which did not pass")"#
        );
    }

    #[test]
    fn a_slow_check_runs_only_in_the_long_tests() {
        let slow = "one node runs the shop";
        let checks: &[Check<()>] = &[("one", passing_check), (slow, passing_check)];
        let scenario = Scenario::new("demo", CheckOrder::Independent, || Ok(()), checks);

        assert_eq!(scenario.select(named("")), ["one"]);
        assert_eq!(scenario.select(Selection { filter: "", sizes: &[Size::TestLong] }), [slow]);
    }

    #[test]
    fn a_missing_prerequisite_skips_all_checks() {
        let set_up = || Err::<(), _>(MissingPrerequisite("no docker client 28".into()).into());
        let scenario = Scenario::new("numbers", CheckOrder::Sequence, set_up, CHECKS);
        assert_eq!(outcomes(&scenario, "one"), [r#"one: Skipped("no docker client 28")"#]);
    }
}
