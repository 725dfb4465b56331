//! Collects the outcomes of a run, and decides whether it has passed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use crate::scenario::Outcome;

/// The number of scenarios and tests in the summary's list of the slowest.
const SLOWEST_COUNT: usize = 15;
/// The summary repeats this much of each failure, because CI may show only the end of a run.
const FAILURE_LINES: usize = 6;
const FAILURE_LINE_CHARS: usize = 400;
const UNPOISONED: &str = "no thread panics with the lock";

#[derive(Default)]
pub(super) struct Results {
    outcomes: Mutex<Vec<(String, Outcome)>>,
    times: Mutex<Vec<(Duration, String)>>,
}

pub(super) struct Summary {
    pub(super) text: String,
    pub(super) has_passed: bool,
}

impl Results {
    /// Also prints the outcome, with the whole text of a failure.
    pub(super) fn record(&self, name: String, outcome: Outcome, took: Duration) {
        let seconds = took.as_secs_f32();
        match &outcome {
            Outcome::Passed => println!("        PASS [{seconds:>8.3}s] {name}"),
            Outcome::Skipped(reason) => {
                println!("        SKIP [{seconds:>8.3}s] {name}: {}", reason.trim())
            }
            Outcome::Failed(text) => {
                println!("        FAIL [{seconds:>8.3}s] {name}\n{}\n", text.trim_end())
            }
        }
        self.outcomes.lock().expect(UNPOISONED).push((name, outcome));
    }

    /// Records the time of a test, or of a scenario with its setup.
    pub(super) fn record_time(&self, name: String, took: Duration) {
        self.times.lock().expect(UNPOISONED).push((took, name));
    }

    /// Lists the slowest parts, the reasons of skips, the start of each failure with the command
    /// that repeats it, and the totals.
    pub(super) fn summarize(self, make_target: &str, allow_skips: bool) -> Summary {
        let mut passed = 0;
        let mut failures = BTreeMap::<String, Vec<String>>::new();
        let mut skips = BTreeMap::<String, usize>::new();
        for (name, outcome) in self.outcomes.into_inner().expect(UNPOISONED) {
            match outcome {
                Outcome::Passed => passed += 1,
                Outcome::Failed(text) => failures.entry(name).or_default().push(text),
                Outcome::Skipped(reason) => *skips.entry(reason).or_default() += 1,
            }
        }
        let failed: usize = failures.values().map(Vec::len).sum();
        let skipped: usize = skips.values().sum();
        if passed + failed + skipped == 0 {
            return Summary {
                text: format!(
                    "No test and no check of `make {make_target}` has such a name. `make test-all` \
                     selects among all."
                ),
                has_passed: false,
            };
        }

        let mut times = self.times.into_inner().expect(UNPOISONED);
        times.sort_by_key(|(took, _)| Reverse(*took));
        let mut lines = vec!["The slowest scenarios and tests:".to_owned()];
        lines.extend(
            times
                .iter()
                .take(SLOWEST_COUNT)
                .map(|(took, name)| format!("{:>6} s  {name}", took.as_secs())),
        );
        lines.extend(
            skips.iter().map(|(reason, count)| format!("SKIPPED {count}x: {}", reason.trim())),
        );
        for (name, texts) in &failures {
            lines.push(format!(
                "FAILED {}x: {name}\n    make {make_target} ONLY='{}'",
                texts.len(),
                name.replace('\'', "'\\''")
            ));
            let cause =
                texts[0].find("panicked at ").map_or(texts[0].as_str(), |at| &texts[0][at..]);
            let start = cause.lines().filter(|line| !line.trim().is_empty()).take(FAILURE_LINES);
            lines.extend(start.map(|line| format!("    | {line:.FAILURE_LINE_CHARS$}")));
        }
        let has_passed = failed == 0 && (skipped == 0 || allow_skips);
        if failed == 0 && !has_passed {
            lines.push("A skipped check fails the run. ALLOW_SKIPS=yes allows it.".into());
        }
        lines.push(format!("{passed} passed, {failed} failed, {skipped} skipped"));
        Summary { text: lines.join("\n"), has_passed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summarize(outcomes: &[Outcome], allow_skips: bool) -> Summary {
        let results = Results::default();
        outcomes
            .iter()
            .for_each(|outcome| results.record("a check".into(), outcome.clone(), Duration::ZERO));
        results.summarize("test", allow_skips)
    }

    #[test]
    fn a_skip_fails_the_run_unless_the_caller_allows_it() {
        let outcomes = [Outcome::Passed, Outcome::Skipped("no client".into())];
        let strict = summarize(&outcomes, false);
        assert!(
            !strict.has_passed && strict.text.contains("SKIPPED 1x: no client"),
            "{}",
            strict.text
        );
        assert!(summarize(&outcomes, true).has_passed);
    }

    #[test]
    fn a_failure_or_an_empty_run_never_passes() {
        let failed = summarize(&[Outcome::Passed, Outcome::Failed("\nthe cause".into())], true);
        assert!(!failed.has_passed && failed.text.contains("| the cause\n"), "{}", failed.text);
        assert!(!summarize(&[], true).has_passed);
    }

    #[test]
    fn the_summary_shows_a_panic_after_long_output() {
        let output =
            "progress\n".repeat(FAILURE_LINES) + "thread 'test' panicked at a.rs:1:1:\nthe cause";
        assert!(summarize(&[Outcome::Failed(output)], false).text.contains("| the cause\n"));
    }
}
