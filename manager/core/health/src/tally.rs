//! Counts the tasks of a view by service and by node. This is the only pass over all tasks that
//! most summaries need, so they share it.

use crate::{
    last_step::is_abandoned_job,
    progress::{find_failed_change, find_failed_start},
    relapses::is_relapsing,
    slots::{
        Fault, FaultKind, Health, PROBATION_MIN, Phase, SpecComparisons, last_ended, slot_holders,
        slot_key,
    },
    usage::{Usage, reservations},
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_access::View;
use swarm_specs::{
    predicates::{is_desired, is_on_node},
    service_status::{job_size, replicas},
};
use swarm_state::{IdMap, Service, State, Task};
use swarm_types::{
    NodeId, ServiceId, TaskId, Timestamp, UpdateState,
    deploy::{ProgressCause, ServiceProgress},
    schedule::{Run, is_scheduled},
    sidecar::is_sidecar,
};

#[derive(Debug, Default)]
pub struct Tally {
    /// Has every visible service.
    pub services: IdMap<ServiceId, ServiceTally>,
    nodes: IdMap<NodeId, NodeTally>,
    pub unplaced: Vec<Arc<Task>>,
    /// The failed tasks whose slots do not run again yet.
    pub open_failures: BTreeSet<TaskId>,
}

#[derive(Debug, Default)]
pub struct ServiceTally {
    pub health: Health,
    pub desired: u64,
    pub running: u64,
    /// The running tasks, except those that have just restarted in a crash loop.
    pub steady: u64,
    /// The running tasks with the current spec.
    pub updated: u64,
    /// The tasks that exited with code 0 and need no restart.
    pub completed: u64,
    /// The kept tasks whose health check fails. They may still serve.
    pub(crate) unhealthy: u64,
    pub(crate) fault: Option<Fault>,
    /// The failed verdict, unless the fault is an error by itself.
    pub(crate) failure: Option<ServiceProgress>,
    /// A task whose slot keeps failing after long runs.
    pub(crate) relapsing_task: Option<Arc<Task>>,
    /// A node that went down with a task of this service.
    pub(crate) lost_node: Option<NodeId>,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct NodeTally {
    pub running: u64,
    pub reserved: Usage,
    pub has_failure: bool,
    /// A task does not run, or awaits its turn in an update.
    pub is_changing: bool,
}

impl Tally {
    #[must_use]
    pub fn new(view: &View, now: Timestamp) -> Self {
        let mut tally = Self::default();
        let mut tasks = Vec::new();
        let has_taken_ports = view.state.nodes().any(|node| !node.causes.taken_ports.is_empty());
        for service in view.services() {
            tasks.clear();
            tasks.extend(view.state.tasks_of_service(service.id));
            tally.add_to_nodes(&view.state, service, &tasks);

            tasks.retain(|task| is_of_current_run(service, task));
            tally.add_service(view, service, &tasks, has_taken_ports, now);
        }

        tally
    }

    pub fn node(&self, id: NodeId) -> NodeTally {
        self.nodes.get(&id).copied().unwrap_or_default()
    }

    fn add_to_nodes(&mut self, state: &State, service: &Service, tasks: &[&Arc<Task>]) {
        // Most tasks share a template, so its reservations are computed once.
        let mut template = service.current.template;
        let mut reserved = reservations(&service.current.spec.task_template);

        for task in tasks.iter().filter(|task| !task.status.state.is_terminal()) {
            let Some(node) = task.node_id else {
                self.unplaced.push(Arc::clone(task));
                continue;
            };
            if template != task.spec {
                template = task.spec;
                reserved = state
                    .spec(template)
                    .map(|spec| reservations(&spec.template))
                    .unwrap_or_default();
            }

            let node = self.nodes.entry(node).or_default();
            let phase = Phase::of(task, state);
            node.running += u64::from(phase == Phase::Running);
            node.is_changing |= phase != Phase::Running
                || (service.is_updating() && task.spec != service.current.template);
            if is_on_node(task) && phase != Phase::Lost {
                node.reserved = node.reserved + reserved;
            }
        }
    }

    fn add_service(
        &mut self,
        view: &View,
        service: &Service,
        tasks: &[&Arc<Task>],
        has_taken_ports: bool,
        now: Timestamp,
    ) {
        let state = &view.state;
        let holders = slot_holders(tasks);
        let lost_node = tasks
            .iter()
            .filter(|task| is_on_node(task) && Phase::of(task, state) == Phase::Lost)
            .filter_map(|task| task.node_id)
            .max();
        let mut counts = ServiceTally {
            desired: count_desired(state, service, &holders),
            lost_node,
            ..ServiceTally::default()
        };

        // No slot has a fault for these causes.
        let mut suspected = Vec::new();
        if counts.lacks_node(service) {
            suspected.push(ProgressCause::NoNode);
        }
        if holders.iter().any(|task| task.status.has_failed_reload()) {
            suspected.push(ProgressCause::ReloadFailed);
        }
        if has_taken_ports {
            suspected.push(ProgressCause::PortTaken);
        }

        let mut slow = Vec::new();
        let mut comparisons = SpecComparisons::default();
        let ended = last_ended(tasks);
        for task in holders {
            let phase = Phase::of(task, state);
            let fault = Fault::find(state, task, ended.get(&slot_key(task)).copied(), now);

            let needs_no_restart = service.job.is_some() || !is_desired(task);
            if phase == Phase::Complete && fault.is_none() && needs_no_restart {
                counts.completed += 1;
            }
            counts.unhealthy += u64::from(phase == Phase::Unhealthy);
            if phase == Phase::Running {
                let is_steady = fault.is_none()
                    || task.up_since().is_none_or(|since| now.since(since) >= PROBATION_MIN);
                let is_updated =
                    task.spec == service.current.template || comparisons.is_up_to_date(state, task);
                counts.running += 1;
                counts.steady += u64::from(is_steady);
                counts.updated += u64::from(is_updated);
            }

            if is_desired(task) && is_relapsing(task, now) {
                counts.relapsing_task = Some(Arc::clone(task));
            }

            let Some(fault) = fault else { continue };
            if fault.kind == FaultKind::Slow {
                slow.push(Arc::clone(&fault.task));
            }
            if let Some(node) = fault.task.node_id
                && phase != Phase::Running
                && Phase::of(&fault.task, state) == Phase::Failed
            {
                self.open_failures.insert(fault.task.id);
                self.nodes.entry(node).or_default().has_failure = true;
            }
            counts.fault = counts
                .fault
                .into_iter()
                .chain([fault])
                .min_by_key(|fault| (fault.kind, slot_key(&fault.task)));
        }

        counts.failure = match counts.fault.as_ref().map(|fault| fault.kind) {
            None => find_failed_change(view, service, &suspected, now),
            Some(FaultKind::Slow) => find_failed_start(view, service, &slow, now),
            Some(_) => None,
        };

        let has_ended_badly = counts.has_error() && counts.running == 0;
        counts.health = if has_ended_badly && is_abandoned_job(state, service) {
            Health::Stopped
        } else {
            counts.rate_health(service)
        };
        self.services.insert(service.id, counts);
    }
}

impl ServiceTally {
    /// Returns the number that lists compare with `desired`.
    pub fn progress(&self, service: &Service) -> u64 {
        if service.job.is_some() { self.completed } else { self.running }
    }

    /// Returns the number of tasks that should run now, for sums over services.
    pub fn expected(&self, service: &Service) -> u64 {
        if service.job.is_some() {
            self.running
        } else {
            self.desired.saturating_sub(self.completed)
        }
    }

    /// Whether a sum over services counts this one as healthy. A start or an update may still
    /// succeed, but until a task is ready, the service serves nobody.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        match self.health {
            Health::Down | Health::Degraded => false,
            Health::Updating | Health::Starting => self.running > 0,
            Health::Healthy
            | Health::Scheduled
            | Health::Suspended
            | Health::Complete
            | Health::Stopped => true,
        }
    }

    /// Whether the service is global, and no node has a task of it.
    pub(crate) fn lacks_node(&self, service: &Service) -> bool {
        service.current.spec.mode.is_global() && service.schedule.is_none() && self.desired == 0
    }

    /// Whether more is wrong than a slow start that may still succeed.
    pub(crate) fn has_error(&self) -> bool {
        self.failure.is_some()
            || self.fault.as_ref().is_some_and(|fault| fault.kind != FaultKind::Slow)
    }

    fn rate_health(&self, service: &Service) -> Health {
        let has_error = self.has_error();
        let is_idle = is_scheduled(&service.current.spec) && self.completed >= self.desired;

        match service.update.as_ref().map(|update| update.state) {
            _ if failed_run(service).is_some() => Health::Degraded,
            _ if is_idle && is_suspended(service) => Health::Suspended,
            _ if is_idle => Health::Scheduled,
            _ if self.lacks_node(service) && has_error => Health::Down,
            _ if self.desired == 0 => Health::Stopped,
            _ if self.completed >= self.desired => Health::Complete,
            _ if self.unhealthy > 0 => Health::Degraded,
            _ if has_error && self.steady + self.completed == 0 => Health::Down,
            _ if has_error => Health::Degraded,
            Some(UpdateState::Paused | UpdateState::RollbackPaused) => Health::Degraded,
            _ if service.is_updating() => Health::Updating,
            _ if self.running + self.completed >= self.desired
                || (service.job.is_some() && self.running > 0) =>
            {
                Health::Healthy
            }
            _ => Health::Starting,
        }
    }
}

pub(crate) fn is_suspended(service: &Service) -> bool {
    service
        .schedule
        .as_ref()
        .is_some_and(|schedule| swarm_planner::cron::is_suspended(schedule, &service.current.spec))
}

/// Returns the last run of a scheduled job, unless it succeeded.
pub(crate) fn failed_run(service: &Service) -> Option<&Run> {
    service.schedule.as_ref()?.last_verdict().filter(|run| run.state.is_failure())
}

/// The runs of a scheduled job may overlap. A service that is no job has one endless run.
fn is_of_current_run(service: &Service, task: &Task) -> bool {
    match &service.schedule {
        Some(schedule) => task
            .job_iteration
            .is_some_and(|iteration| schedule.active.contains_key(&(iteration.index + 1))),
        None => task.job_iteration == service.job.map(|job| job.job_iteration),
    }
}

/// Unlike `service ls`, it counts the node of a global service whose task has ended for good.
fn count_desired(state: &State, service: &Service, holders: &[&Arc<Task>]) -> u64 {
    let owner = state.primary_of(&service.current.spec).map_or(service, |primary| primary);
    let spec = &owner.current.spec;
    if spec.mode.is_global() {
        return holders.iter().map(|task| (task.node_id, ())).collect::<IdMap<_, _>>().len() as u64;
    }

    match (&owner.schedule, &spec.mode.replicated_job) {
        (Some(schedule), _) => schedule.active.values().map(|run| run.completions).sum(),
        (None, Some(job)) => job_size(job).1,
        (None, None) if is_sidecar(&spec.labels) => 0,
        (None, None) => replicas(owner),
    }
}
