//! Collects the outcomes of a run, and decides whether it has passed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use crate::scenario::Outcome;

/// The number of scenarios and tests in the summary's list of the slowest.
const SLOWEST_COUNT: usize = 15;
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
            Outcome::Skipped(reason) => println!("        SKIP [{seconds:>8.3}s] {name}: {}", reason.trim()),
            Outcome::Failed(text) => println!("        FAIL [{seconds:>8.3}s] {name}\n{}\n", text.trim_end()),
        }
        self.outcomes.lock().expect(UNPOISONED).push((name, outcome));
    }

    /// Records the time of a test, or of a scenario with its setup.
    pub(super) fn record_time(&self, name: String, took: Duration) {
        self.times.lock().expect(UNPOISONED).push((took, name));
    }

    /// Lists the slowest parts, the reasons of skips, each failure with the `make` command that repeats it, and the totals.
    pub(super) fn summarize(self, make_target: &str, allow_skips: bool) -> Summary {
        let mut passed = 0;
        let mut failures = BTreeMap::<String, usize>::new();
        let mut skips = BTreeMap::<String, usize>::new();
        for (name, outcome) in self.outcomes.into_inner().expect(UNPOISONED) {
            match outcome {
                Outcome::Passed => passed += 1,
                Outcome::Failed(_) => *failures.entry(name).or_default() += 1,
                Outcome::Skipped(reason) => *skips.entry(reason).or_default() += 1,
            }
        }
        let [failed, skipped] = [&failures, &skips].map(|counts| counts.values().sum::<usize>());
        if passed + failed + skipped == 0 {
            return Summary { text: "No test and no check has such a name.".into(), has_passed: false };
        }

        let mut times = self.times.into_inner().expect(UNPOISONED);
        times.sort_by_key(|(took, _)| Reverse(*took));
        let mut lines = vec!["The slowest scenarios and tests:".to_owned()];
        lines.extend(times.iter().take(SLOWEST_COUNT).map(|(took, name)| format!("{:>6} s  {name}", took.as_secs())));
        lines.extend(skips.iter().map(|(reason, count)| format!("SKIPPED {count}x: {}", reason.trim())));
        for (name, count) in &failures {
            lines.push(format!("FAILED {count}x: {name}\n    make {make_target} ONLY='{}'", name.replace('\'', "'\\''")));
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
        outcomes.iter().for_each(|outcome| results.record("a check".into(), outcome.clone(), Duration::ZERO));
        results.summarize("test", allow_skips)
    }

    #[test]
    fn a_skip_fails_the_run_unless_the_caller_allows_it() {
        let outcomes = [Outcome::Passed, Outcome::Skipped("no client".into())];
        let strict = summarize(&outcomes, false);
        assert!(!strict.has_passed && strict.text.contains("SKIPPED 1x: no client"), "{}", strict.text);
        assert!(summarize(&outcomes, true).has_passed);
    }

    #[test]
    fn a_failure_or_an_empty_run_never_passes() {
        assert!(!summarize(&[Outcome::Passed, Outcome::Failed(String::new())], true).has_passed);
        assert!(!summarize(&[], true).has_passed);
    }
}
