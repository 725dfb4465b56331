//! Decides from the counts of the proxies whether canary tasks respond worse than the stable ones.
//!
//! The rates of failed and of slow requests are compared with a likelihood-ratio test (G-test). The
//! test runs on the sum of all proxies, on each proxy alone, and on the sum without each proxy. The
//! worst result counts, so invented counts of one node hide nothing that the other nodes have seen.

use swarm_types::canary::{CanaryCounts, ResponseCounts};

/// Equal versions reach this log-likelihood ratio in one of 20 comparisons.
const EVIDENCE_FOR_DOUBT: f64 = 1.35;
/// Equal versions reach this in one of 100,000 comparisons. It is strict because each report is
/// compared again.
const EVIDENCE_FOR_ROLLBACK: f64 = 9.1;
/// A large sample proves the smallest difference. So a rate is worse only above the stable rate
/// times this factor, plus a margin.
const TOLERATED_FACTOR: f64 = 1.25;
const FAILED_MARGIN: f64 = 0.001;
/// A new task has cold caches, and an open request counts as slow.
const SLOW_MARGIN: f64 = 0.1;
/// A request is slow if it takes twice the time within which the stable tasks answer this part of
/// theirs.
const USUAL_PART: f64 = 0.9;

/// Ordered from best to worst. The texts have the figures.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Comparison {
    NoWorse,
    /// The sample is too small for a decision.
    Doubtful(String),
    Worse(String),
}

pub(super) fn compare(proxies: &[CanaryCounts]) -> Comparison {
    let each =
        || proxies.iter().map(|counts| [Sample::of(&counts.canary), Sample::of(&counts.stable)]);
    let total = each().fold([Sample::default(); 2], |sum, one| {
        [0, 1].map(|group| sum[group].add(one[group], 1.0))
    });

    let without_one = each().map(|one| [0, 1].map(|group| total[group].add(one[group], -1.0)));
    let is_worse = |result: &Comparison| matches!(result, Comparison::Worse(_));
    // Among many proxies, chance makes some doubtful.
    let alone = each().map(compare_samples).filter(is_worse);
    let results: Vec<_> =
        std::iter::once(total).chain(without_one).map(compare_samples).chain(alone).collect();

    // The first result has the figures of all proxies.
    let worst = results
        .iter()
        .find(|result| is_worse(result))
        .or_else(|| results.iter().find(|result| **result != Comparison::NoWorse));
    match (worst, total) {
        (Some(worst), _) => worst.clone(),
        (None, [canary, stable]) if canary.requests == 0.0 && stable.requests > 0.0 => {
            Comparison::Doubtful(format!(
                "it got no request, and the old tasks got {}",
                stable.requests
            ))
        }
        (None, _) => Comparison::NoWorse,
    }
}

/// Sums of 32-bit counts are exact in these numbers.
#[derive(Clone, Copy, Default)]
struct Sample {
    requests: f64,
    failed: f64,
    slower_than: [f64; ResponseCounts::LATENCY_BOUNDS_MS.len()],
}

impl Sample {
    fn of(&ResponseCounts { requests, failed, answered_within }: &ResponseCounts) -> Self {
        let slower_than = answered_within.map(|answered| requests.saturating_sub(answered).into());
        Self { requests: requests.into(), failed: failed.min(requests).into(), slower_than }
    }

    fn add(self, other: Self, sign: f64) -> Self {
        Self {
            requests: self.requests + sign * other.requests,
            failed: self.failed + sign * other.failed,
            slower_than: std::array::from_fn(|index| {
                self.slower_than[index] + sign * other.slower_than[index]
            }),
        }
    }
}

fn compare_samples([canary, stable]: [Sample; 2]) -> Comparison {
    let compare_counts = |what: &str, of_canary, of_stable, margin| {
        let figures = || {
            format!(
                "{of_canary} of its {} requests {what}, against {of_stable} of {} for the old \
                 tasks",
                canary.requests, stable.requests
            )
        };

        // Without requests of the stable tasks, a flawless sample of the same size takes their
        // place.
        let stable_total = if stable.requests > 0.0 { stable.requests } else { canary.requests };
        let canary_rate = Rate { bad: of_canary, total: canary.requests };
        let stable_rate = Rate { bad: of_stable, total: stable_total };
        match weigh_evidence(canary_rate, stable_rate, margin) {
            EVIDENCE_FOR_ROLLBACK.. => Comparison::Worse(figures()),
            EVIDENCE_FOR_DOUBT.. => Comparison::Doubtful(figures()),
            _ => Comparison::NoWorse,
        }
    };

    let by_failures = compare_counts("failed", canary.failed, stable.failed, FAILED_MARGIN);
    if matches!(by_failures, Comparison::Worse(_)) {
        return by_failures;
    }

    let last = stable.slower_than.len() - 1;
    let usual =
        stable.slower_than.iter().position(|slower| *slower < stable.requests * (1.0 - USUAL_PART));
    let slow = usual.map_or(last, |usual| last.min(usual + 1));
    let what = format!("took over {} ms", ResponseCounts::LATENCY_BOUNDS_MS[slow]);
    let by_latency =
        compare_counts(&what, canary.slower_than[slow], stable.slower_than[slow], SLOW_MARGIN);
    by_failures.max(by_latency)
}

#[derive(Clone, Copy)]
struct Rate {
    bad: f64,
    total: f64,
}

impl Rate {
    fn log_likelihood(self) -> f64 {
        [self.bad, self.total - self.bad]
            .into_iter()
            .filter(|count| *count > 0.0)
            .map(|count| count * (count / self.total).ln())
            .sum()
    }
}

/// Returns how much better two rates explain the counts than a common one. Returns zero if the
/// canary's rate is tolerated.
fn weigh_evidence(canary: Rate, stable: Rate, margin: f64) -> f64 {
    if canary.total == 0.0
        || canary.bad / canary.total <= stable.bad / stable.total * TOLERATED_FACTOR + margin
    {
        return 0.0;
    }

    let common = Rate { bad: canary.bad + stable.bad, total: canary.total + stable.total };
    canary.log_likelihood() + stable.log_likelihood() - common.log_likelihood()
}
