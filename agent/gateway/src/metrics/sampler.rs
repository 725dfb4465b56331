//! Builds a usage report from two readings of the counters of the kernel and of the proxy. Nothing
//! runs between two requests.

use super::storage::StorageCache;
use futures_util::future::BoxFuture;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_engine::Engine;
use swarm_host::{
    blocking::run_blocking,
    session::UsageSource,
    usage::{ContainerUsage, ReadError, UsageReader},
};
use swarm_network::Networks;
use swarm_protocol::{
    proxy::RequestCount,
    usage::{RequestRates, ResourceUsage, UsageReport, UsageSelection, VolumeList},
};
use swarm_tasks::worker::WorkerHandle;
use swarm_types::{ServiceId, TaskId, error_chain::chain};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

/// Separates the two readings for the first sample of a task or of the host.
const FIRST_INTERVAL: Duration = Duration::from_millis(500);
/// An average since an older reading would not describe the present.
const READING_AGE_MAX: Duration = Duration::from_secs(60);
/// The response of a slower engine is part of the next report.
const ENGINE_WAIT: Duration = Duration::from_millis(500);

pub struct UsageSampler {
    worker: WorkerHandle,
    networks: Networks,
    storage: Arc<StorageCache>,
    previous: Mutex<Counters>,
    previous_selection: Mutex<Option<(Instant, Counters)>>,
}

#[derive(Default)]
struct Counters {
    host: Option<Reading>,
    tasks: BTreeMap<TaskId, Reading>,
    /// `None` if the proxy did not respond.
    requests: Option<(Instant, Vec<RequestCount>)>,
}

#[derive(Clone, Copy)]
struct Reading {
    at: Instant,
    cpu_seconds: f64,
    memory_bytes: f64,
}

impl UsageSampler {
    pub fn new(worker: WorkerHandle, networks: Networks, engine: &Engine) -> Self {
        Self {
            worker,
            networks,
            storage: Arc::new(StorageCache::new(engine)),
            previous: Mutex::default(),
            previous_selection: Mutex::default(),
        }
    }

    async fn build_report(&self) -> Option<UsageReport> {
        let mut previous = self.previous.try_lock().ok()?;
        if previous.host.is_none_or(|reading| reading.at.elapsed() > READING_AGE_MAX) {
            *previous = Counters::default();
        }

        let mut current = self.read_counters(None).await;
        let has_new_tasks = current.tasks.keys().any(|id| !previous.tasks.contains_key(id));
        let refresh = tokio::spawn(Arc::clone(&self.storage).refresh(has_new_tasks));

        // A rate needs two readings.
        if has_new_tasks || previous.host.is_none() {
            previous.add_missing(current);
            sleep(FIRST_INTERVAL).await;
            current = self.read_counters(None).await;
        }

        if timeout(ENGINE_WAIT, refresh).await.is_err() {
            tracing::debug!("the engine did not list its volumes in time for this usage report");
        }
        let canaries = self.networks.proxy.count_canary_requests().await;
        let canaries = canaries.inspect_err(|error| {
            tracing::debug!(error = chain(error), "could not count the requests of canaries")
        });

        let report = UsageReport {
            disk: self.storage.disk(),
            canaries: canaries.unwrap_or_default(),
            ..current.report_since(&previous)
        };
        *previous = current;
        Some(report)
    }

    async fn build_selected_report(&self, selection: UsageSelection) -> Option<UsageReport> {
        let mut previous = self.previous_selection.try_lock().ok()?;
        // Delayed requests arrive together, and a rate over such a short time is noise.
        if previous.as_ref().is_some_and(|(at, _)| at.elapsed() < FIRST_INTERVAL) {
            return None;
        }

        let current = self.read_counters(Some(&selection)).await;
        let earlier = match previous.take() {
            Some((at, counters)) if at.elapsed() <= READING_AGE_MAX => counters,
            _ => Counters::default(),
        };

        let mut report = current.report_since(&earlier);
        // The counters include all routes, or a newly selected one would report all its past
        // requests.
        report.requests.retain(|(service, _)| selection.routes_of.contains(service));

        *previous = Some((Instant::now(), current));
        Some(report)
    }

    async fn count_requests(&self) -> Option<(Instant, Vec<RequestCount>)> {
        let counts = self.networks.proxy.count_requests().await;
        let counts = counts.inspect_err(|error| {
            tracing::debug!(error = chain(error), "could not count the requests of the proxy")
        });
        counts.ok().map(|counts| (Instant::now(), counts))
    }

    async fn read_counters(&self, selection: Option<&UsageSelection>) -> Counters {
        let is_for_autoscaler = selection.is_some();
        let reads_proxy = selection.is_none_or(|selection| !selection.routes_of.is_empty());
        let requests = if reads_proxy { self.count_requests().await } else { None };

        let mut running = self.worker.running_tasks().await;
        if let Some(selection) = selection {
            running.retain(|task| {
                task.spec.service_id.is_some_and(|id| selection.tasks_of.contains(&id))
            });
        }

        run_blocking(move || {
            let reader = UsageReader::new("");
            let mut tasks = BTreeMap::new();
            for task in &running {
                let usage = reader.read_usage(task.status.pid, task.container.as_str());
                let usage = if is_for_autoscaler { usage.map(without_caches) } else { usage };
                tasks.extend(Reading::of(usage).map(|reading| (task.id, reading)));
            }

            let host = if is_for_autoscaler { None } else { Reading::of(reader.read_host_usage()) };
            Counters { host, tasks, requests }
        })
        .await
    }
}

impl UsageSource for UsageSampler {
    fn sample(&self) -> BoxFuture<'_, Option<UsageReport>> {
        Box::pin(self.build_report())
    }

    fn sample_selection(&self, selection: UsageSelection) -> BoxFuture<'_, Option<UsageReport>> {
        Box::pin(self.build_selected_report(selection))
    }

    fn volumes(&self) -> Option<Arc<VolumeList>> {
        self.storage.volumes()
    }
}

impl Counters {
    fn add_missing(&mut self, mut newer: Self) {
        newer.tasks.append(&mut self.tasks);
        *self = Self {
            host: self.host.or(newer.host),
            tasks: newer.tasks,
            requests: self.requests.take().or(newer.requests),
        };
    }

    fn report_since(&self, earlier: &Self) -> UsageReport {
        let host = match (&self.host, &earlier.host) {
            (Some(reading), Some(earlier)) => Some(reading.usage_since(earlier)),
            _ => None,
        };
        let tasks = self.tasks.iter().filter_map(|(id, reading)| {
            let earlier = earlier.tasks.get(id)?;
            Some((*id, reading.usage_since(earlier)))
        });
        let requests = match (&earlier.requests, &self.requests) {
            (Some((start, old)), Some((end, new))) => Some(compute_rates(old, new, *end - *start)),
            _ => None,
        };

        UsageReport {
            host,
            disk: None,
            is_selection: false,
            has_requests: requests.is_some(),
            canaries: Vec::new(),
            tasks: tasks.collect(),
            requests: requests.unwrap_or_default(),
        }
    }
}

impl Reading {
    /// The memory is zero on a kernel without that controller.
    fn of(usage: Result<ContainerUsage, ReadError>) -> Option<Self> {
        let usage = usage
            .inspect_err(|error| {
                tracing::debug!(error = chain(error), "the usage report is incomplete")
            })
            .ok()?;

        Some(Self {
            at: Instant::now(),
            cpu_seconds: usage.cpu_seconds?,
            memory_bytes: usage.memory_bytes.unwrap_or(0.0),
        })
    }

    fn usage_since(&self, earlier: &Self) -> ResourceUsage {
        let cpus = (self.cpu_seconds - earlier.cpu_seconds) / (self.at - earlier.at).as_secs_f64();
        ResourceUsage { nano_cpus: (cpus * 1e9) as u64, memory_bytes: self.memory_bytes as u64 }
    }
}

/// The page cache is no load: it stays after a task has read a file, and more replicas lower none
/// of it.
fn without_caches(usage: ContainerUsage) -> ContainerUsage {
    ContainerUsage { memory_bytes: usage.allocated_bytes, ..usage }
}

fn compute_rates(
    old: &[RequestCount],
    new: &[RequestCount],
    interval: Duration,
) -> Vec<(ServiceId, RequestRates)> {
    let old: BTreeMap<_, _> = old.iter().map(|count| (&count.route, count)).collect();
    let per_minute = |count: u64| (count as f64 * 60.0 / interval.as_secs_f64()).round() as u32;

    let mut services = BTreeMap::<ServiceId, RequestRates>::new();
    for count in new {
        let (requests, errors) = match old.get(&count.route) {
            Some(old) if count.requests >= old.requests && count.errors >= old.errors => {
                (count.requests - old.requests, count.errors - old.errors)
            }
            // The route is new, or a counter has decreased because the proxy restarted.
            _ => (count.requests, count.errors),
        };

        if requests > 0 {
            let rates = services.entry(count.service).or_default();
            rates.requests_per_minute =
                rates.requests_per_minute.saturating_add(per_minute(requests));
            rates.errors_per_minute = rates.errors_per_minute.saturating_add(per_minute(errors));
        }
    }

    services.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_task_does_not_shorten_the_average_of_the_others() {
        let start = Instant::now();
        let counters = |seconds, cpu_seconds: &[f64]| {
            let at = start + Duration::from_secs(seconds);
            let readings = cpu_seconds.iter().map(|&cpu_seconds| Reading {
                at,
                cpu_seconds,
                memory_bytes: 0.0,
            });
            Counters {
                tasks: (1..9)
                    .map(|number| TaskId::from_random([number; 16]))
                    .zip(readings)
                    .collect(),
                ..Counters::default()
            }
        };
        let mut previous = counters(0, &[1.0]);
        previous.add_missing(counters(9, &[6.0, 70.0]));
        let report = counters(10, &[6.0, 72.0, 5.0]).report_since(&previous);
        assert_eq!(
            Vec::from_iter(report.tasks.iter().map(|(_, usage)| usage.nano_cpus)),
            [500_000_000, 2_000_000_000]
        );
    }

    #[test]
    fn a_removed_route_and_a_restart_of_the_proxy_cause_no_peak() {
        let service = ServiceId::from_random([1; 16]);
        let count = |route: &str, requests, errors| RequestCount {
            route: route.into(),
            service,
            requests,
            errors,
        };
        let old = [count("kept", 1000, 50), count("removed", 500, 0), count("restarted", 900, 0)];
        let new = [count("kept", 1010, 51), count("added", 3, 0), count("restarted", 2, 1)];
        let interval = Duration::from_secs(10);
        assert_eq!(
            compute_rates(&old, &new, interval),
            [(service, RequestRates { requests_per_minute: 90, errors_per_minute: 12 })]
        );
        assert_eq!(compute_rates(&new, &new, interval), []);
    }
}
