//! Turns the samples of one service into decisions.

use super::demand::{Demand, UsageSample, measure_demand};
use std::{collections::VecDeque, time::Duration};
use swarm_specs::service_status::replicas;
use swarm_state::{Service, State};
use swarm_types::{
    Timestamp,
    autoscale::{
        AutoscalePolicy, AutoscaleStatus, Metric, MetricFigures, Obstacle, ScalingDecision,
    },
};

/// An increase needs this many periods in a row above the target, and takes their median. One peak
/// therefore adds nothing.
const PERIODS: usize = 3;
/// A load of this multiple of the target is no noise, so each period is one sample.
const SURGE_RATIO: f64 = 1.5;
/// Throttled tasks hide the demand. It then counts as this multiple of the replicas.
const THROTTLED_GROWTH: f64 = 2.0;
/// The length of a period for a smaller excess.
const LONG_PERIOD: Duration = Duration::from_secs(5);
/// A shorter gap in the reports is normal after a start or an election.
const MISSING_SAMPLES_MAX: usize = 10;

/// Returns the status without the figures that only the leader has, or `None` if the service is not
/// autoscaled.
#[must_use]
pub fn autoscale_status(service: &Service) -> Option<AutoscaleStatus> {
    let AutoscalePolicy { min, max, targets, is_paused, .. } =
        AutoscalePolicy::of(&service.current.spec)?;
    let replicas = replicas(service);
    let message = match replicas {
        0 => "stopped until the service is scaled up",
        _ if is_paused => "paused",
        _ => "waits for measurements",
    };

    Some(AutoscaleStatus {
        min,
        max,
        replicas,
        paused: is_paused,
        metrics: targets
            .into_iter()
            .map(|(metric, target)| MetricFigures { metric, usage: None, target })
            .collect(),
        obstacle: None,
        message: message.to_owned(),
        decisions: service.scaling_decisions.clone(),
    })
}

/// The recent demand of one service.
#[derive(Debug, Default)]
pub struct Autoscaler {
    policy: Option<AutoscalePolicy>,
    count: u64,
    /// One series per metric, newest first, of at most [`PERIODS`] long periods.
    series: Vec<Vec<Demand>>,
    /// The needs of the window that no later one has reached, so the first is the highest.
    peaks: VecDeque<Peak>,
    missing_samples: usize,
}

#[derive(Debug, Clone, Copy)]
struct Peak {
    since: Duration,
    until: Duration,
    replicas: u64,
    figures: MetricFigures,
}

impl Autoscaler {
    /// Records a sample, and returns the status and a due decision. `elapsed` is a monotonic time.
    ///
    /// A decision that the caller does not store is returned again while the load lasts.
    pub fn observe(
        &mut self,
        state: &State,
        service: &Service,
        sample: &UsageSample,
        now: Timestamp,
        elapsed: Duration,
    ) -> Option<(AutoscaleStatus, Option<ScalingDecision>)> {
        let count = replicas(service);
        let policy = if count > 0 { AutoscalePolicy::of(&service.current.spec) } else { None };
        if self.policy != policy {
            *self = Self { policy: policy.clone(), ..Self::default() };
        }

        let mut status = autoscale_status(service)?;
        let Some(policy) = policy else { return Some((status, None)) };

        let demands = measure_demand(state, service, &policy, sample, now);
        let long_period = LONG_PERIOD
            .div_duration_f64(sample.interval.max(Duration::from_secs(1)))
            .ceil() as usize;
        self.record_demands(&demands, count, PERIODS * long_period);
        let holds_count = count > self.count || service.is_updating();
        let peak = self.record_peak(&policy, count, holds_count, elapsed);
        self.count = count;

        status.metrics = self.recent_demands().map(|demand| demand.figures).collect();
        if policy.is_paused {
            return Some((status, None));
        }

        let excess = self
            .find_excess(1, SURGE_RATIO)
            .or_else(|| self.find_excess(long_period, 1.0 + policy.tolerance));
        if let Some((obstacle, message)) = self.describe(&policy, service, excess, elapsed) {
            status.obstacle = obstacle;
            status.message = message;
        }

        let (need, figures, reason) = match excess {
            _ if !(policy.min..=policy.max).contains(&count) => {
                (count, None, "the count was outside of min and max".to_owned())
            }
            Some(Demand { low, figures, is_throttled, .. }) => (
                round_up(low),
                Some(figures),
                format!("{figures}{}", if is_throttled { ", throttled at the limit" } else { "" }),
            ),
            None => {
                let reason = format!(
                    "{}; no load of the last {}s needed more",
                    peak.figures,
                    policy.down_after.as_secs()
                );
                (peak.replicas.min(count), Some(peak.figures), reason)
            }
        };

        let to = need.clamp(policy.min, policy.max);
        if to == count {
            return Some((status, None));
        }
        Some((status, Some(ScalingDecision { at: now, from: count, to, reason, figures })))
    }

    fn record_demands(&mut self, demands: &[Demand], count: u64, length: usize) {
        // With a short window, the samples from before it would undo the decrease.
        if count < self.count {
            self.series.iter_mut().for_each(|series| series.truncate(PERIODS));
        }

        self.series.resize_with(demands.len(), Vec::new);
        for (series, demand) in self.series.iter_mut().zip(demands) {
            series.insert(0, *demand);
            series.truncate(length);
        }

        self.missing_samples = if demands.iter().any(|demand| demand.lacks_report) {
            self.missing_samples + 1
        } else {
            0
        };
    }

    fn recent_demands(&self) -> impl Iterator<Item = Demand> {
        self.series.iter().filter_map(|series| series.chunks(PERIODS).next().map(average))
    }

    /// Returns the highest need of the window.
    fn record_peak(
        &mut self,
        policy: &AutoscalePolicy,
        count: u64,
        holds_count: bool,
        at: Duration,
    ) -> Peak {
        let demand = self
            .recent_demands()
            .max_by(|one, other| one.high.total_cmp(&other.high))
            .expect("a policy has a metric");

        // A leader that was suspended for a whole window knows nothing about it.
        let has_gap = self.peaks.back().is_none_or(|last| {
            at.saturating_sub(last.until) > policy.down_after.max(6 * LONG_PERIOD)
        });
        let is_low =
            !holds_count && !has_gap && demand.high < count as f64 * (1.0 - policy.tolerance);
        let replicas = if is_low { round_up(demand.high).max(policy.min) } else { count };

        self.peaks.retain(|peak| {
            peak.replicas > replicas && at.saturating_sub(peak.until) < policy.down_after
        });
        // The average passes through several counts when the load drops. The higher one stands for
        // them, so that one step follows.
        let merge_period = LONG_PERIOD.min(policy.down_after / 2);
        match self.peaks.back_mut() {
            Some(peak) if at.saturating_sub(peak.since) < merge_period => peak.until = at,
            _ => self.peaks.push_back(Peak {
                since: at,
                until: at,
                replicas,
                figures: demand.figures,
            }),
        }

        self.peaks[0]
    }

    /// Returns the highest demand among the metrics that were above `ratio` times their target in
    /// each of the last periods.
    fn find_excess(&self, period: usize, ratio: f64) -> Option<Demand> {
        let excesses = self.series.iter().filter_map(|series| {
            let mut periods: Vec<_> =
                series.get(..PERIODS * period)?.chunks(period).map(average).collect();
            // Short bursts at the limit must not count double, because the added replicas would end
            // them and be removed again.
            if periods.iter().all(|demand| demand.is_throttled) {
                periods.iter_mut().for_each(|demand| {
                    demand.low = demand.low.max(self.count as f64 * THROTTLED_GROWTH)
                });
            }

            periods.sort_by(|one, other| one.low.total_cmp(&other.low));
            let is_always_above = periods[0].low > self.count as f64 * ratio;
            if is_always_above { Some(periods[PERIODS / 2]) } else { None }
        });
        excesses.max_by(|one, other| one.low.total_cmp(&other.low))
    }

    /// Returns `None` while a metric has no measurement yet.
    fn describe(
        &self,
        policy: &AutoscalePolicy,
        service: &Service,
        excess: Option<Demand>,
        elapsed: Duration,
    ) -> Option<(Option<Obstacle>, String)> {
        let unreported = self
            .recent_demands()
            .find(|demand| demand.lacks_report && self.missing_samples > MISSING_SAMPLES_MAX);
        let is_above = |demand: Demand| demand.low > self.count as f64 * (1.0 + policy.tolerance);

        let message = match (excess, unreported) {
            (Some(excess), _) if self.count >= policy.max => {
                let need = round_up(excess.low);
                let message = format!("the load needs {need} replicas, and max is {}", policy.max);
                return Some((Some(Obstacle::Max), message));
            }
            (_, Some(Demand { figures, .. })) => {
                let message = match (figures.metric, figures.usage) {
                    (Metric::Requests, None) => {
                        "no proxy reports requests; `swarm update --proxy=on` starts the proxies"
                            .to_owned()
                    }
                    (Metric::Requests, Some(_)) => {
                        "the proxy of a node does not report, so the count does not decrease"
                            .to_owned()
                    }
                    (metric, _) => {
                        format!("a node does not report the {metric} usage of its tasks")
                    }
                };
                return Some((Some(Obstacle::NoMetric), message));
            }
            _ if self.recent_demands().any(is_above) => "the load is above the target".to_owned(),
            _ if service.is_updating() => "only adds replicas during the update".to_owned(),
            _ if self.recent_demands().any(|demand| demand.figures.usage.is_none()) => return None,
            _ if self.peaks.back()?.replicas < self.count => {
                let left = (self.peaks[0].until + policy.down_after).saturating_sub(elapsed);
                format!("removes replicas in {}s if the load stays low", left.as_secs())
            }
            _ => "the count fits the load".to_owned(),
        };
        Some((None, message))
    }
}

fn average(samples: &[Demand]) -> Demand {
    let mean = |value: fn(&Demand) -> Option<f64>| {
        let values = samples.iter().filter_map(value);
        Some(values.clone().reduce(|sum, value| sum + value)? / values.count() as f64)
    };

    Demand {
        low: mean(|demand| Some(demand.low)).unwrap_or_default(),
        high: mean(|demand| Some(demand.high)).unwrap_or_default(),
        figures: MetricFigures { usage: mean(|demand| demand.figures.usage), ..samples[0].figures },
        is_throttled: samples.iter().all(|demand| demand.is_throttled),
        lacks_report: samples[0].lacks_report,
    }
}

/// A rounding error of the sum adds no replica.
fn round_up(demand: f64) -> u64 {
    (demand - 1e-6).ceil() as u64
}
