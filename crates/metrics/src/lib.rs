//! Encodes the response to one Prometheus scrape, for the agent, the manager and the proxy.
//!
//! For example, `add_gauge("nodes", "The nodes of the cluster", 3_u64)` yields:
//!
//! ```text
//! # HELP swarm_nodes The nodes of the cluster.
//! # TYPE swarm_nodes gauge
//! swarm_nodes 3
//! ```
//!
//! Each scrape builds a new [`Exposition`] from the current state. The series of a removed service
//! or task therefore disappear with it.
//!
//! Invariants:
//! - No label has the id of a task or a container, so restarts create no series.

use prometheus_client::{
    encoding::{
        EncodeCounterValue, EncodeGaugeValue, EncodeMetric, MetricEncoder, NoLabelSet, text,
    },
    metrics::{MetricType, histogram::exponential_buckets},
    registry::Registry,
};
use std::{fmt, sync::Arc, time::Duration};

pub use prometheus_client::metrics::{counter::Counter, histogram::Histogram};

pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The labels of one series. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LabelSet(Arc<[(&'static str, String)]>);

impl LabelSet {
    #[must_use]
    pub fn new(labels: &[(&'static str, &str)]) -> Self {
        Self(labels.iter().map(|(name, value)| (*name, (*value).to_owned())).collect())
    }
}

/// The value of a counter or a gauge: `u64`, `usize` or `f64`.
pub trait Value:
    EncodeCounterValue + EncodeGaugeValue + fmt::Debug + Send + Sync + 'static
{
}

impl<T: EncodeCounterValue + EncodeGaugeValue + fmt::Debug + Send + Sync + 'static> Value for T {}

/// The metrics of one scrape. Each name gets the prefix `swarm_`, a counter the suffix `_total`,
/// and each help text a final period.
#[derive(Debug)]
pub struct Exposition(Registry);

impl Default for Exposition {
    fn default() -> Self {
        Self(Registry::with_prefix("swarm"))
    }
}

impl Exposition {
    pub fn add_gauge(&mut self, name: &str, help: &str, value: impl Value) {
        self.add_gauges(name, help, [(LabelSet::default(), value)]);
    }

    pub fn add_counter(&mut self, name: &str, help: &str, value: impl Value) {
        self.add_counters(name, help, [(LabelSet::default(), value)]);
    }

    /// The label sets must be distinct.
    pub fn add_gauges(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (LabelSet, impl Value)>,
    ) {
        let family = MetricFamily { kind: MetricType::Gauge, series: series.into_iter().collect() };
        self.0.register(name, help, family);
    }

    /// The label sets must be distinct.
    pub fn add_counters(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (LabelSet, impl Value)>,
    ) {
        let family =
            MetricFamily { kind: MetricType::Counter, series: series.into_iter().collect() };
        self.0.register(name, help, family);
    }

    pub fn add_histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.0.register(name, help, histogram.clone());
    }

    /// The label sets must be distinct.
    pub fn add_histograms(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (LabelSet, Histogram)>,
    ) {
        self.0.register(name, help, HistogramFamily(series.into_iter().collect()));
    }

    /// Returns the text in the format [`CONTENT_TYPE`].
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = String::new();
        text::encode(&mut text, &self.0)
            .expect("a string accepts every write, and no gauge exceeds 63 bits");
        text
    }
}

/// Creates a histogram of seconds with seven buckets. Each bound is four times the previous one.
#[must_use]
pub fn duration_histogram(first_bound: Duration) -> Histogram {
    Histogram::new(exponential_buckets(first_bound.as_secs_f64(), 4.0, 7))
}

/// Keeps the order of its series, unlike the library's `Family`.
#[derive(Debug)]
struct MetricFamily<V> {
    kind: MetricType,
    series: Vec<(LabelSet, V)>,
}

impl<V: Value> EncodeMetric for MetricFamily<V> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let encode_value = |encoder: &mut MetricEncoder<'_>, value: &V| match self.kind {
            MetricType::Counter => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            _ => encoder.encode_gauge(value),
        };

        self.series.iter().try_for_each(|(labels, value)| match &*labels.0 {
            [] => encode_value(&mut encoder, value),
            labels => encode_value(&mut encoder.encode_family(&labels)?, value),
        })
    }

    fn metric_type(&self) -> MetricType {
        self.kind
    }
}

#[derive(Debug)]
struct HistogramFamily(Vec<(LabelSet, Histogram)>);

impl EncodeMetric for HistogramFamily {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(labels, histogram)| {
            histogram.encode(encoder.encode_family(&&*labels.0)?)
        })
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_completed_and_label_values_are_escaped() {
        let mut exposition = Exposition::default();
        exposition.add_gauge("a", "A", 0.5);
        exposition.add_counters("b", "B", [(LabelSet::new(&[("stack", "x\"\\\ny")]), 3_u64)]);
        let expected = r#"# HELP swarm_a A.
# TYPE swarm_a gauge
swarm_a 0.5
# HELP swarm_b B.
# TYPE swarm_b counter
swarm_b_total{stack="x\"\\\ny"} 3
# EOF
"#;
        assert_eq!(exposition.encode(), expected);
    }
}
