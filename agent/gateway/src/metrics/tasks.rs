//! Turns the usage and the health of the running tasks into one series per slot.
//!
//! During a start-first update a slot has two containers. Its gauges are then their sum. Its
//! counters are their maximum, because Prometheus would count the whole remainder of a sum again
//! when the old container exits.

use std::collections::BTreeMap;
use swarm_host::usage::{ContainerUsage, ReadError, UsageReader};
use swarm_metrics::{Exposition, LabelSet};
use swarm_tasks::{executor::Health, worker::RunningTask};
use swarm_types::STACK_LABEL;

/// The name, the help text and the value.
type UsageMetric = (&'static str, &'static str, fn(&ContainerUsage) -> Option<f64>);

const COUNTERS: [UsageMetric; 6] = [
    ("task_cpu_seconds", "Processor time of a task", |usage| usage.cpu_seconds),
    ("task_cpu_throttled_seconds", "Time in which the CPU limit paused a task", |usage| {
        usage.throttled_seconds
    }),
    ("task_disk_read_bytes", "Bytes that a task read from block devices", |usage| usage.read_bytes),
    ("task_disk_written_bytes", "Bytes that a task wrote to block devices", |usage| {
        usage.written_bytes
    }),
    ("task_network_received_bytes", "Bytes that a task received", |usage| usage.received_bytes),
    ("task_network_sent_bytes", "Bytes that a task sent", |usage| usage.sent_bytes),
];
const GAUGES: [UsageMetric; 3] = [
    ("task_memory_bytes", "Memory of a task without inactive file pages", |usage| {
        usage.memory_bytes
    }),
    ("task_memory_limit_bytes", "The memory limit of a task", |usage| usage.memory_limit_bytes),
    ("task_threads", "Threads in all processes of a task", |usage| usage.threads),
];

#[derive(Default)]
struct SlotContainers {
    usages: Vec<ContainerUsage>,
    /// Whether any container passes its health check. `None` without a health check.
    is_healthy: Option<bool>,
}

/// Omits the usage of the tasks that cannot be read, and returns the last of those errors.
pub(super) fn add_metrics(out: &mut Exposition, tasks: &[RunningTask]) -> Result<(), ReadError> {
    let reader = UsageReader::new("");
    let mut slots = BTreeMap::<LabelSet, SlotContainers>::new();
    let mut result = Ok(());

    for task in tasks {
        let stack = task.spec.service_labels.get(STACK_LABEL).map_or("", String::as_str);
        let labels = LabelSet::new(&[
            ("stack", stack),
            ("service", &task.spec.service_name),
            ("slot", &task.slot.to_string()),
        ]);
        let slot = slots.entry(labels).or_default();

        if task.status.health != Health::Unchecked {
            let is_healthy = task.status.health == Health::Healthy;
            slot.is_healthy = Some(is_healthy || slot.is_healthy == Some(true));
        }
        match reader.read_usage(task.status.pid, task.container.as_str()) {
            Ok(usage) => slot.usages.push(usage),
            Err(error) => result = Err(error),
        }
    }

    add_slots(out, &slots);
    result
}

fn add_slots(out: &mut Exposition, slots: &BTreeMap<LabelSet, SlotContainers>) {
    let series = |value: fn(&ContainerUsage) -> Option<f64>, merge: fn(f64, f64) -> f64| {
        slots.iter().filter_map(move |(labels, slot)| {
            let merged = slot.usages.iter().filter_map(value).reduce(merge)?;
            Some((labels.clone(), merged))
        })
    };

    for (name, help, value) in COUNTERS {
        out.add_counters(name, help, series(value, f64::max));
    }
    for (name, help, value) in GAUGES {
        out.add_gauges(name, help, series(value, |sum, value| sum + value));
    }

    let health = slots
        .iter()
        .filter_map(|(labels, slot)| Some((labels.clone(), u64::from(slot.is_healthy?))));
    out.add_gauges("task_healthy", "Whether a task passes its health check", health);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_containers_of_one_slot_share_their_series() {
        let usage = |value| ContainerUsage {
            cpu_seconds: Some(value),
            memory_bytes: Some(value),
            ..ContainerUsage::default()
        };
        let slot = SlotContainers { usages: vec![usage(5.0), usage(1.0)], is_healthy: None };
        let mut out = Exposition::default();
        add_slots(&mut out, &BTreeMap::from([(LabelSet::default(), slot)]));
        let text = out.encode();
        let series: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        assert_eq!(series, ["swarm_task_cpu_seconds_total 5.0", "swarm_task_memory_bytes 6.0"]);
    }
}
