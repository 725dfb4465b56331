//! Converts one sample to the number of replicas that would carry the load at the target.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_specs::{
    predicates::{is_live, is_unschedulable},
    service_status::replicas,
};
use swarm_state::{Service, State};
use swarm_types::{
    NodeId, ServiceId, TaskId, Timestamp,
    autoscale::{AutoscalePolicy, Metric, MetricFigures},
};

/// One task asks for at most this many replicas, whatever its node reports.
const TASK_DEMAND_MAX: f64 = 10.0;
/// Tasks that use this fraction of their CPU limit are throttled.
const THROTTLED_FRACTION: f64 = 0.95;

/// The recent reports of all nodes.
#[derive(Debug, Clone, Default)]
pub struct UsageSample {
    /// The time between two samples.
    pub interval: Duration,
    /// With the node that reported the task.
    pub tasks: BTreeMap<(TaskId, NodeId), TaskSample>,
    /// The sums over the proxies, per second. `None` if no proxy reported.
    pub requests: Option<BTreeMap<ServiceId, f64>>,
    /// The nodes that should run a proxy and did not report its requests.
    pub silent_proxies: usize,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct TaskSample {
    pub age: Duration,
    pub cores: f64,
    pub memory_bytes: f64,
}

/// The replicas that one metric needs. The bounds differ if a part of the usage is unknown.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Demand {
    pub(super) low: f64,
    pub(super) high: f64,
    pub(super) figures: MetricFigures,
    /// Whether all replicas are at their CPU limit.
    pub(super) is_throttled: bool,
    /// Whether a report is absent. A task that starts or warms up owes none.
    pub(super) lacks_report: bool,
}

/// Returns the demand of each metric, in the order of the policy.
pub(super) fn measure_demand(
    state: &State,
    service: &Service,
    policy: &AutoscalePolicy,
    sample: &UsageSample,
    now: Timestamp,
) -> Vec<Demand> {
    let slots = SlotUsage::of(state, service, policy.warmup, sample, now);
    let measure = |(&metric, &target)| {
        let figures = MetricFigures { metric, usage: None, target };
        if metric == Metric::Requests {
            measure_requests(service, figures, sample)
        } else {
            slots.measure(service, policy, figures)
        }
    };
    policy.targets.iter().map(measure).collect()
}

fn measure_requests(service: &Service, figures: MetricFigures, sample: &UsageSample) -> Demand {
    let count = replicas(service) as f64;
    let total =
        sample.requests.as_ref().map(|rates| rates.get(&service.id).copied().unwrap_or(0.0));
    let low = total.unwrap_or(0.0) / figures.target;
    let lacks_report = total.is_none() || sample.silent_proxies > 0;

    let figures = MetricFigures { usage: total.map(|total| total / count), ..figures };
    Demand {
        low,
        high: if lacks_report { low.max(count) } else { low },
        figures,
        is_throttled: false,
        lacks_report,
    }
}

#[derive(Default)]
struct SlotUsage {
    /// A slot with two tasks has the higher values.
    measured: BTreeMap<u64, TaskSample>,
    /// The other slots carry the load of these.
    unschedulable: BTreeSet<u64>,
    lacks_report: bool,
}

impl SlotUsage {
    fn of(
        state: &State,
        service: &Service,
        warmup: Duration,
        sample: &UsageSample,
        now: Timestamp,
    ) -> Self {
        let mut slots = Self::default();
        for task in
            state.tasks_of_service(service.id).filter(|task| is_live(task) && !task.is_canary())
        {
            if is_unschedulable(task) {
                slots.unschedulable.insert(task.slot);
            }
            if !task.is_running() {
                continue;
            }
            let Some(node) = task.node_id else { continue };

            let since = task.available_since().unwrap_or(task.created_at);
            // A start in the far future precedes a backward step of the clock.
            let uptime = now.since(since).max(since.since(now));
            match sample.tasks.get(&(task.id, node)) {
                // The report is an average over the interval before it.
                Some(usage) if uptime >= warmup + usage.age + sample.interval => {
                    let slot = slots.measured.entry(task.slot).or_default();
                    slot.cores = slot.cores.max(usage.cores);
                    slot.memory_bytes = slot.memory_bytes.max(usage.memory_bytes);
                }
                Some(_) => {}
                None => slots.lacks_report |= uptime >= warmup,
            }
        }

        slots.unschedulable.retain(|slot| !slots.measured.contains_key(slot));
        slots
    }

    fn measure(
        &self,
        service: &Service,
        policy: &AutoscalePolicy,
        figures: MetricFigures,
    ) -> Demand {
        let count = replicas(service) as f64;
        if self.measured.is_empty() {
            return Demand {
                high: count,
                figures,
                lacks_report: self.lacks_report,
                ..Demand::default()
            };
        }

        let is_cpu = figures.metric == Metric::Cpu;
        let limit = figures
            .metric
            .limit(&service.stable().unwrap_or(&service.current).spec)
            .unwrap_or(f64::INFINITY);
        let amounts = self
            .measured
            .values()
            .map(|usage| if is_cpu { usage.cores } else { usage.memory_bytes }.min(limit));
        let measured = self.measured.len() as f64;
        let usage = amounts.clone().sum::<f64>() / measured;

        let low: f64 = amounts.map(|amount| (amount / figures.target).min(TASK_DEMAND_MAX)).sum();
        let is_throttled = is_cpu
            && usage >= (limit * THROTTLED_FRACTION).max(figures.target * (1.0 + policy.tolerance));
        let unknown = (count - measured - self.unschedulable.len() as f64).max(0.0);
        let high = if is_throttled { low.max(count) } else { low + unknown };

        // The load of a missing slot may be what throttles the others.
        let is_throttled = is_throttled && measured == count && !service.is_updating();
        Demand {
            low,
            high,
            figures: MetricFigures { usage: Some(usage), ..figures },
            is_throttled,
            lacks_report: self.lacks_report,
        }
    }
}
