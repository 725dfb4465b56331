//! Collects the usage of the autoscaled services from the nodes that run their tasks or their
//! proxies.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};
use swarm_nodes::relay::{CollectUsage, Nodes, Selection};
use swarm_planner::autoscale::{TaskSample, UsageSample};
use swarm_protocol::usage::{ClusterSelection, UsageRequest};
use swarm_routes::runs_on;
use swarm_state::State;
use swarm_summary::USAGE_STEP;
use swarm_types::{
    NodeState,
    autoscale::{AutoscalePolicy, Metric},
};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The interval grows with the reports and with their tasks and routes, so that they take a few
/// percent of a core at any size.
const INTERVAL_PER_NODE: Duration = Duration::from_millis(3);
const INTERVAL_PER_ENTRY: Duration = Duration::from_micros(100);
/// A report is one interval old when it is collected. If the next one is late, it counts for
/// another interval and this time.
const REPORT_GRACE: Duration = Duration::from_secs(3);

/// Returns the reports that the previous call has requested, and requests the next ones.
pub(super) async fn collect_sample(state: State, nodes: &Nodes) -> UsageSample {
    let (selection, interval) = select_usage(&state);
    drop(state);

    let mut silent_proxies = selection.proxies.clone();
    let request = UsageRequest { selection: Some(selection), ..UsageRequest::default() };
    let mut reports = nodes.ask::<CollectUsage>(Selection::All, &request).await;
    reports.retain(|report| report.age <= 2 * interval + REPORT_GRACE);
    // Two managers have a report of a node that has just moved. The newer one counts.
    reports.sort_by_key(|report| Reverse(report.age));

    let mut requests = None::<BTreeMap<_, f64>>;
    for report in reports.iter().rev().filter(|report| report.usage.has_requests) {
        let is_newest_of_proxy = silent_proxies.remove(&report.node);
        if !is_newest_of_proxy {
            continue;
        }

        let sums = requests.get_or_insert_default();
        for (service, rates) in &report.usage.requests {
            *sums.entry(*service).or_default() += f64::from(rates.requests_per_minute) / 60.0;
        }
    }

    let tasks = reports.iter().flat_map(|report| {
        report.usage.tasks.iter().map(|(task, usage)| {
            let sample = TaskSample {
                age: report.age,
                cores: usage.nano_cpus as f64 / 1e9,
                memory_bytes: usage.memory_bytes as f64,
            };
            ((*task, report.node), sample)
        })
    });
    UsageSample { interval, tasks: tasks.collect(), requests, silent_proxies: silent_proxies.len() }
}

fn select_usage(state: &State) -> (ClusterSelection, Duration) {
    let mut selection = ClusterSelection::default();
    let mut entries = 0;
    for service in state.services() {
        let Some(policy) = AutoscalePolicy::of(&service.current.spec) else { continue };
        let id = service.id;

        selection.routes_of.extend(policy.targets.contains_key(&Metric::Requests).then_some(id));
        if policy.targets.keys().any(|metric| *metric != Metric::Requests) {
            let running = state.tasks_of_service(id).filter(|task| task.is_running());
            for node in running.filter_map(|task| task.node_id) {
                selection.tasks_of.entry(node).or_default().insert(id);
                entries += 1;
            }
        }
    }

    if let Some(proxy) = state.proxy()
        && !selection.routes_of.is_empty()
    {
        let nodes = state
            .nodes()
            .filter(|node| node.api.status.state != NodeState::Down && runs_on(proxy, node));
        selection.proxies = nodes.map(|node| node.id()).collect();
    }

    entries += selection.proxies.len() * selection.routes_of.len();
    let nodes = selection.tasks_of.len().max(selection.proxies.len());
    let interval =
        INTERVAL_PER_NODE.mul_f64(nodes as f64) + INTERVAL_PER_ENTRY.mul_f64(entries as f64);
    (selection, interval.clamp(INTERVAL_MIN, USAGE_STEP))
}
