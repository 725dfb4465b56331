//! Resolves a service's update or rollback configuration into the limits and timeouts that all
//! replacements follow.

use super::reach::Reach;
use crate::planning_pass::PlanningPass;
use std::time::Duration;
use swarm_data::volumes::mounts::group_claims;
use swarm_specs::{
    defaults::{PROGRESS_DEADLINE, STOP_GRACE, UPDATE_MONITOR, UPDATE_PARALLELISM, duration},
    predicates::{active_update_config, awaits_verdict, has_fixed_address, starts_first},
    service_status::replicas,
};
use swarm_state::{Service, State, Task};
use swarm_types::{HealthConfig, Timestamp, readiness::read_ready_timeout};

/// The engine's defaults for a health check.
const HEALTH_INTERVAL: Duration = Duration::from_secs(30);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(30);
const HEALTH_RETRIES: u32 = 3;

/// The update or rollback configuration that currently applies to a service.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct UpdateSettings {
    pub parallelism: usize,
    pub(crate) delay: Duration,
    pub(crate) monitor: Duration,
    /// The monitor period without what a health check or the delay adds.
    pub(crate) plain_monitor: Duration,
    pub(crate) max_failure_ratio: f32,
    pub start_first: bool,
    /// A new task must run within this time.
    pub progress_timeout: Duration,
}

impl UpdateSettings {
    pub fn of(service: &Service) -> Self {
        let spec = &service.current.spec;
        let config = active_update_config(service).cloned();
        let parallelism = config.as_ref().map_or(UPDATE_PARALLELISM, |c| c.parallelism);
        let config = config.unwrap_or_default();
        let delay = duration(Some(config.delay)).unwrap_or_default();

        let container = spec.task_template.container_spec.as_ref();
        let health = container
            .and_then(|c| c.healthcheck.as_ref())
            .filter(|h| h.test.first().is_none_or(|word| word != "NONE"));
        let detection_time = health.map_or(Duration::ZERO, failure_detection_time);
        // The first passed check ends the start period, and only then the task runs and its monitor
        // period begins.
        let start_time = duration(health.map(|h| h.start_period))
            .unwrap_or_default()
            .saturating_add(detection_time);

        // The docker CLI sends the default as soon as any update flag is set, so the default value
        // counts as unset.
        let chosen = duration(config.monitor).filter(|m| !m.is_zero() && *m != UPDATE_MONITOR);
        let monitor = chosen.unwrap_or_else(|| UPDATE_MONITOR.max(detection_time));
        let grace = duration(container.and_then(|c| c.stop_grace_period)).unwrap_or(STOP_GRACE);

        Self {
            parallelism: if parallelism == 0 {
                usize::MAX
            } else {
                usize::try_from(parallelism).unwrap_or(usize::MAX)
            },
            delay,
            // A monitor period shorter than the delay would miss failures during the delay.
            monitor: if delay >= monitor { delay + Duration::from_secs(1) } else { monitor },
            plain_monitor: chosen.unwrap_or(UPDATE_MONITOR),
            max_failure_ratio: config.max_failure_ratio,
            start_first: starts_first(service),
            // The old task may take two periods: one for its open requests, and one after its stop
            // signal.
            progress_timeout: ready_timeout(service)
                .max(grace.saturating_mul(2))
                .saturating_add(start_time)
                .saturating_add(grace),
        }
    }

    /// Returns the settings for a task that only changes its node. Without an update policy the
    /// successors of a server start first, unless a slot is the only writer of its storage.
    pub(crate) fn for_move(state: &State, service: &Service) -> Self {
        let settings = Self::of(service);
        if service.current.spec.update_config.is_some()
            || has_fixed_address(service)
            || group_claims(state, service).any(|claim| claim.has_single_writer(replicas(service)))
        {
            return settings;
        }

        match Reach::of(state, service) {
            Reach::Server => Self { parallelism: usize::MAX, start_first: true, ..settings },
            // The other replicas answer the calls by name meanwhile.
            Reach::NetworkOnly => settings,
            Reach::Unreachable => Self { parallelism: usize::MAX, ..settings },
        }
    }

    /// Returns the time by which the task must run and be healthy. It counts from the start of this
    /// leadership at the earliest.
    pub(crate) fn progress_deadline(self, task: &Task, planning: &PlanningPass<'_>) -> Timestamp {
        let of_start = self.start_deadline(task, planning.leader_since);
        task.unhealthy_deadline(planning.leader_since).unwrap_or(of_start)
    }

    /// Returns the time by which a new task must be ready. It counts from `not_before` at the
    /// earliest.
    #[must_use]
    pub fn start_deadline(self, task: &Task, not_before: Timestamp) -> Timestamp {
        // The agent gives the first start on new data a time of its own.
        let container = task.status.container_status.as_ref();
        let first_start = container.map_or(0, |container| container.first_start_seconds);
        let timeout = self.progress_timeout.saturating_add(Duration::from_secs(first_start.into()));

        task.created_at.max(not_before).after(timeout)
    }

    pub(crate) fn is_overdue(self, task: &Task, planning: &PlanningPass<'_>) -> bool {
        awaits_verdict(task) && planning.now >= self.progress_deadline(task, planning)
    }
}

/// Returns the time that a new task has to become ready, without the periods that its spec adds.
pub(crate) fn ready_timeout(service: &Service) -> Duration {
    read_ready_timeout(&service.current.spec.labels).unwrap_or(PROGRESS_DEADLINE)
}

/// Whether the update policy says `stop-first`, and each task has an identity of its own. Such a
/// task never runs beside its successor. Neither does one with a fixed address.
pub(crate) fn is_stop_first_singleton(service: &Service) -> bool {
    if has_fixed_address(service) {
        return true;
    }

    let has_policy = service.current.spec.update_config.is_some();
    has_identity(service) && has_policy && !UpdateSettings::of(service).start_first
}

/// Whether a rebalance stops the old task before its successor starts. For a task with an identity
/// that serves no clients, that needs no update policy.
pub(crate) fn stops_first_in_rebalance(state: &State, service: &Service) -> bool {
    let is_lone_worker = has_identity(service) && Reach::of(state, service) != Reach::Server;
    is_stop_first_singleton(service) || is_lone_worker && !starts_first(service)
}

/// Whether each task is the only replica, the task of a node, or has a template such as
/// `{{.Task.Slot}}` in its environment.
fn has_identity(service: &Service) -> bool {
    let spec = &service.current.spec;
    let mut identities = spec
        .task_template
        .container_spec
        .iter()
        .flat_map(|container| container.env.iter().chain([&container.hostname]));

    spec.mode.replicated.is_none()
        || replicas(service) == 1
        || identities.any(|text| text.contains("{{"))
}

/// Returns the time that the spec's health check needs to declare a healthy container unhealthy.
/// The planner does not know the health check of the image.
fn failure_detection_time(health: &HealthConfig) -> Duration {
    let or = |span, default| duration(Some(span)).filter(|s| !s.is_zero()).unwrap_or(default);
    let retries = u32::try_from(health.retries).ok().filter(|n| *n > 0).unwrap_or(HEALTH_RETRIES);
    let rounds = or(health.interval, HEALTH_INTERVAL).saturating_mul(retries);
    rounds.saturating_add(or(health.timeout, HEALTH_TIMEOUT))
}
