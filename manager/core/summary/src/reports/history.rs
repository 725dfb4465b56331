//! Keeps the samples of the last hour in a table with one row per step, and one column per node,
//! service and stack.
//!
//! A column takes 360 × 16 bytes, so 1,000 nodes and 3,000 services take 23 MB. A new object reuses
//! the column of a removed one.

use super::USAGE_STEP;
use crate::{Parameters, SummaryError, Usage};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_access::View;
use swarm_protocol::usage::RequestRates;
use swarm_state::State;
use swarm_types::{NodeId, ServiceId, Timestamp, access::stack_of};

const HISTORY_SECONDS: u64 = 3600;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Series {
    /// The sum of all services.
    Total,
    Stack(String),
    Service(ServiceId),
    Node(NodeId),
}

/// Billionths of a core, bytes, requests per second, and errors per second.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample([f32; 4]);

impl Sample {
    /// An `Option` would take a quarter more memory.
    const ABSENT: Self = Self([f32::NAN; 4]);

    fn is_present(&self) -> bool {
        !self.0[0].is_nan()
    }

    pub(super) fn add(&mut self, other: impl Into<Self>) {
        self.0.iter_mut().zip(other.into().0).for_each(|(sum, value)| *sum += value);
    }
}

impl Serialize for Sample {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let [cpu, memory, requests, errors] = self.0;
        let round = |rate: f32| (f64::from(rate) * 100.0).round() / 100.0;
        (cpu as u64, memory as u64, round(requests), round(errors)).serialize(serializer)
    }
}

impl From<Usage> for Sample {
    fn from(usage: Usage) -> Self {
        Self([usage.nano_cpus as f32, usage.memory_bytes as f32, 0.0, 0.0])
    }
}

impl From<RequestRates> for Sample {
    fn from(RequestRates { requests_per_minute, errors_per_minute }: RequestRates) -> Self {
        Self([
            0.0,
            0.0,
            requests_per_minute as f32 / 60.0,
            errors_per_minute.min(requests_per_minute) as f32 / 60.0,
        ])
    }
}

#[derive(Debug, Clone, Default)]
pub struct UsageHistory {
    /// By Unix seconds, which are multiples of the step.
    rows: BTreeMap<u64, Arc<[Sample]>>,
    columns: BTreeMap<Series, Column>,
}

#[derive(Debug, Clone, Copy)]
struct Column {
    index: usize,
    /// In earlier rows, the column belongs to another series.
    since: u64,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UsageSummary {
    /// In seconds.
    step: u64,
    /// CPU, memory, and requests and errors (5xx) per second, by their time in Unix seconds.
    #[schemars(with = "BTreeMap<String, (u64, u64, f64, f64)>")]
    samples: BTreeMap<u64, Sample>,
}

impl UsageHistory {
    /// Computes the summary `usage`.
    pub fn summarize(
        &self,
        view: &View,
        parameters: &Parameters,
    ) -> Result<UsageSummary, SummaryError> {
        let rights = &view.principal.rights;
        let selected =
            match (parameters.service(view)?, parameters.get("stack"), parameters.node(view)?) {
                (Some(service), ..) => vec![Series::Service(service.id)],
                (_, Some(stack), _) if rights.covers(Some(stack)) => {
                    vec![Series::Stack(stack.to_owned())]
                }
                (_, None, Some(node)) if rights.cluster => vec![Series::Node(node.id())],
                // The client may not see this stack or this node.
                (_, Some(_), _) | (.., Some(_)) => Vec::new(),
                _ if rights.cluster => vec![Series::Total],
                _ => rights.stacks.iter().cloned().map(Series::Stack).collect(),
            };

        let mut samples = BTreeMap::<u64, Sample>::new();
        for column in selected.iter().filter_map(|series| self.columns.get(series)) {
            for (time, row) in self.rows.range(column.since..) {
                if let Some(sample) = row.get(column.index).filter(|sample| sample.is_present()) {
                    samples.entry(*time).or_default().add(*sample);
                }
            }
        }

        Ok(UsageSummary { step: USAGE_STEP.as_secs(), samples })
    }

    /// Replaces the row of this step, and drops later rows, which exist after a backward step of
    /// the clock.
    pub(super) fn record(
        &mut self,
        state: &State,
        now: Timestamp,
        samples: BTreeMap<Series, Sample>,
    ) {
        let seconds = now.since(Timestamp::default()).as_secs();
        let time = seconds - seconds % USAGE_STEP.as_secs();
        self.rows.retain(|earlier, _| *earlier < time && time - earlier < HISTORY_SECONDS);
        self.columns.values_mut().for_each(|column| column.since = column.since.min(time));

        let stacks: BTreeSet<_> =
            state.services().filter_map(|service| stack_of(&service.current.spec.labels)).collect();
        self.columns.retain(|series, _| match series {
            Series::Total => true,
            Series::Stack(name) => stacks.contains(name.as_str()),
            Series::Service(id) => state.service(*id).is_some(),
            Series::Node(id) => state.node(*id).is_some(),
        });

        let used: BTreeSet<_> = self.columns.values().map(|column| column.index).collect();
        let mut free =
            (0..).filter(|index| !used.contains(index)).map(|index| Column { index, since: time });

        let mut row = Vec::new();
        for (series, sample) in samples {
            let index = self
                .columns
                .entry(series)
                .or_insert_with(|| free.next().expect("the range has no end"))
                .index;
            row.resize(row.len().max(index + 1), Sample::ABSENT);
            row[index] = sample;
        }
        self.rows.insert(time, row.into());
    }
}
