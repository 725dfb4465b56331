//! Defines the labels of autoscaling, its decisions and its status.

use crate::{
    ServiceSpec, Timestamp, members::MemberSettings, period::parse_period, text_enum::text_enum,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

pub const AUTOSCALE_LABEL: &str = "swarm.autoscale";
/// The value `true` freezes the count.
pub const AUTOSCALE_PAUSED_LABEL: &str = "swarm.autoscale.paused";

const MEBIBYTE: f64 = 1024.0 * 1024.0;

text_enum! {
    /// The units are cores, bytes, and requests per second.
    #[derive(Default)]
    Metric as "metric" { #[default] Cpu = "cpu", Memory = "memory", Requests = "requests" }
}

text_enum! {
    /// The reason why a service may have fewer replicas than its load needs.
    #[derive(Default)]
    Obstacle as "obstacle" { #[default] Max = "max", Quota = "quota", Capacity = "capacity", NoMetric = "no-metric" }
}

#[derive(Debug, Clone, PartialEq)]
pub struct AutoscalePolicy {
    /// From 1 to `max`.
    pub min: u64,
    pub max: u64,
    /// The desired usage of one replica. Never empty, and each value is positive.
    pub targets: BTreeMap<Metric, f64>,
    /// A usage within this fraction of the target changes nothing.
    pub tolerance: f64,
    /// The count decreases to the highest need of this period.
    pub down_after: Duration,
    /// The CPU and the memory of a younger task do not count.
    pub warmup: Duration,
    pub is_paused: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AutoscaleError {
    #[error(
        "unknown option {0:?}: expected min, max, cpu, memory, requests, tolerance, down-after or \
         warmup"
    )]
    UnknownOption(String),
    #[error("{0} is set twice")]
    Duplicate(String),
    #[error("{option:?} needs {expected}")]
    Value { option: String, expected: &'static str },
    #[error("it needs max and one of cpu, memory and requests, as in min=2,max=10,cpu=70%")]
    Incomplete,
    #[error("min is above max")]
    Bounds,
    #[error("only a replicated service can be autoscaled")]
    Mode,
    #[error(
        "a service with swarm.primary or swarm.quorum cannot be autoscaled, because each replica \
         must join and leave its cluster: scale it by hand"
    )]
    Members,
    #[error(
        "a percentage of {0} needs a reservation or a limit: set --reserve-{0} or --limit-{0}, or \
         write an amount"
    )]
    NoBase(Metric),
    #[error(
        "the target for {0} plus the tolerance must be below the limit, because no task can use \
         more"
    )]
    AboveLimit(Metric),
    #[error("requests are counted at the proxy, so the service needs a route")]
    NoRoute,
}

impl AutoscalePolicy {
    /// Returns `None` unless the spec has a valid label.
    #[must_use]
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        Self::parse(spec.labels.get(AUTOSCALE_LABEL)?, spec).ok()
    }

    /// Parses the value of [`AUTOSCALE_LABEL`]. Percentages refer to the resources of `spec`.
    pub fn parse(text: &str, spec: &ServiceSpec) -> Result<Self, AutoscaleError> {
        let mut policy = Self {
            min: 1,
            max: 0,
            targets: BTreeMap::new(),
            tolerance: 0.1,
            down_after: Duration::from_secs(300),
            warmup: Duration::from_secs(30),
            is_paused: spec.labels.get(AUTOSCALE_PAUSED_LABEL).is_some_and(|value| value == "true"),
        };

        let mut keys = BTreeSet::new();
        for option in text.split(',').map(str::trim).filter(|option| !option.is_empty()) {
            let (key, value) = option.split_once('=').unwrap_or((option, ""));
            policy.set_option(key, value, spec)?;
            if !keys.insert(key) {
                return Err(AutoscaleError::Duplicate(key.to_owned()));
            }
        }

        if policy.max == 0 || policy.targets.is_empty() {
            return Err(AutoscaleError::Incomplete);
        }
        if policy.min > policy.max {
            return Err(AutoscaleError::Bounds);
        }
        if spec.mode.replicated.is_none() {
            return Err(AutoscaleError::Mode);
        }
        if MemberSettings::from_labels(&spec.labels).has_members() {
            return Err(AutoscaleError::Members);
        }

        let is_unreachable = |metric: &Metric| {
            metric
                .limit(spec)
                .is_some_and(|limit| policy.targets[metric] * (1.0 + policy.tolerance) >= limit)
        };
        match policy.targets.keys().copied().find(is_unreachable) {
            Some(metric) => Err(AutoscaleError::AboveLimit(metric)),
            None => Ok(policy),
        }
    }

    fn set_option(
        &mut self,
        key: &str,
        value: &str,
        spec: &ServiceSpec,
    ) -> Result<(), AutoscaleError> {
        let invalid =
            |expected| AutoscaleError::Value { option: format!("{key}={value}"), expected };
        let count = || {
            value
                .parse()
                .ok()
                .filter(|count| (1..=100_000).contains(count))
                .ok_or_else(|| invalid("a count from 1 to 100000"))
        };

        let fraction =
            value.strip_suffix('%').and_then(parse_amount).map(|percent| percent / 100.0);
        let mut set_target = |metric: Metric, amount: Option<f64>, expected| {
            let target = match fraction {
                Some(fraction) if metric != Metric::Requests => {
                    let base = metric.reservation(spec).or(metric.limit(spec));
                    fraction * base.ok_or(AutoscaleError::NoBase(metric))?
                }
                _ => amount.ok_or_else(|| invalid(expected))?,
            };
            self.targets.insert(metric, target);
            Ok::<_, AutoscaleError>(())
        };

        match key {
            "min" => self.min = count()?,
            "max" => self.max = count()?,
            "cpu" => set_target(
                Metric::Cpu,
                parse_amount(value),
                "a percentage or cores, such as 70% or 0.5",
            )?,
            "memory" => set_target(
                Metric::Memory,
                parse_size(value),
                "a percentage or a size, such as 80% or 256M",
            )?,
            "requests" => set_target(
                Metric::Requests,
                parse_amount(value),
                "the requests per second of one replica, such as 50",
            )?,
            "tolerance" => {
                self.tolerance = fraction
                    .filter(|part| (0.01..=0.5).contains(part))
                    .ok_or_else(|| invalid("a value from 1% to 50%"))?;
            }
            "down-after" => {
                self.down_after = parse_period(value)
                    .filter(|time| time.as_secs() > 0)
                    .ok_or_else(|| invalid("a duration from 1s to 24h"))?;
            }
            "warmup" => {
                self.warmup =
                    parse_period(value).ok_or_else(|| invalid("a duration from 0s to 24h"))?
            }
            _ => return Err(AutoscaleError::UnknownOption(key.to_owned())),
        }
        Ok(())
    }
}

fn parse_amount(text: &str) -> Option<f64> {
    text.parse().ok().filter(|amount| (0.001..=1e9).contains(amount))
}

/// A size needs a unit, because a bare number is a percentage without its sign.
fn parse_size(text: &str) -> Option<f64> {
    let text = text.to_ascii_lowercase();
    let text = text.strip_suffix("ib").or(text.strip_suffix('b')).unwrap_or(&text);
    ['k', 'm', 'g', 't'].into_iter().zip(1..).find_map(|(unit, power)| {
        Some(parse_amount(text.strip_suffix(unit)?)? * 1024_f64.powi(power))
    })
}

impl Metric {
    /// Returns the limit of one task.
    #[must_use]
    pub fn limit(self, spec: &ServiceSpec) -> Option<f64> {
        let limits = spec.task_template.resources.as_ref()?.limits.as_ref()?;
        self.select(limits.nano_cpus, limits.memory_bytes)
    }

    fn reservation(self, spec: &ServiceSpec) -> Option<f64> {
        let reserved = spec.task_template.resources.as_ref()?.reservations.as_ref()?;
        self.select(reserved.nano_cpus, reserved.memory_bytes)
    }

    fn select(self, nano_cpus: i64, memory_bytes: i64) -> Option<f64> {
        match self {
            Self::Cpu => (nano_cpus > 0).then_some(nano_cpus as f64 / 1e9),
            Self::Memory => (memory_bytes > 0).then_some(memory_bytes as f64),
            Self::Requests => None,
        }
    }

    fn format(self, amount: f64) -> String {
        let (number, unit) = match self {
            Self::Cpu => (format!("{amount:.3}"), " cores"),
            Self::Memory => (format!("{:.1}", amount / MEBIBYTE), "MiB"),
            Self::Requests => (format!("{amount:.2}"), "/s"),
        };
        format!("{}{unit}", number.trim_end_matches('0').trim_end_matches('.'))
    }
}

/// Both amounts are per replica, in the unit of the metric.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct MetricFigures {
    pub metric: Metric,
    pub usage: Option<f64>,
    pub target: f64,
}

impl fmt::Display for MetricFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let usage = match self.usage {
            Some(usage) => format!("{} per replica", self.metric.format(usage)),
            None => "not measured".to_owned(),
        };
        write!(f, "{} {usage}, target {}", self.metric, self.metric.format(self.target))
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ScalingDecision {
    pub at: Timestamp,
    pub from: u64,
    pub to: u64,
    /// Includes the figures.
    pub reason: String,
    /// `None` if the count was outside of its bounds.
    pub figures: Option<MetricFigures>,
}

/// The response of `GET /swarm/services/{id}/autoscale`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutoscaleStatus {
    pub min: u64,
    pub max: u64,
    pub replicas: u64,
    pub paused: bool,
    /// Per replica, in cores, bytes, or requests per second.
    pub metrics: Vec<MetricFigures>,
    pub obstacle: Option<Obstacle>,
    pub message: String,
    /// Oldest first.
    pub decisions: Vec<ScalingDecision>,
}

/// Whether this value of [`AUTOSCALE_LABEL`] is the switch of an autoscaler for Docker Swarm, which
/// uses the same name.
#[must_use]
pub fn is_external_switch(value: &str) -> bool {
    ["true", "false"].iter().any(|switch| value.eq_ignore_ascii_case(switch))
}

/// Explains why a client's count has no effect.
#[must_use]
pub fn explain_ignored_count(replicas: u64) -> String {
    format!(
        "the count stays at {replicas}, because the service is autoscaled: change min and max in \
         the label {AUTOSCALE_LABEL}, or scale to 0"
    )
}
