//! Promotes or rolls back the automatic canaries.

use super::{
    canary_count, canary_policy, canary_tasks,
    commands::{promoted, roll_back_canary},
    comparison::{Comparison, compare},
    count_running_slots, is_running,
};
use crate::revisions::record_revision;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_specs::admission::SpecAdmission;
use swarm_state::{Batch, Change, Guard, Key, Object, Service, State, Task};
use swarm_types::{Actor, NodeState, ServiceId, TaskId, Timestamp, canary::CanaryCounts};

/// A canary without a verdict is rolled back this long after twice its period.
const EXTRA_TIME: Duration = Duration::from_secs(300);
/// Counts lag behind by up to one report. Older ones count as missing.
const REPORT_AGE_MAX: Duration = Duration::from_secs(30);

/// The newest report on one canary from a node that should run a proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProxyReport {
    pub hostname: String,
    pub age: Duration,
    /// `None` if the node has not reported this canary.
    pub counts: Option<CanaryCounts>,
}

/// A task, and the number of its restarts in place.
type TaskRun = (TaskId, u64);

/// Measures how long the canary tasks have run under this leader. A new leader starts each period
/// again, because the agents could report no failure before its election.
#[derive(Debug, Default)]
pub struct CanaryJudge {
    healthy_since: BTreeMap<(ServiceId, Vec<TaskRun>), Duration>,
    admission: SpecAdmission,
}

impl CanaryJudge {
    #[must_use]
    pub fn new(admission: SpecAdmission) -> Self {
        Self { admission, ..Self::default() }
    }

    /// Returns one batch per verdict. `clock` is monotonic, so a step of the time shortens no
    /// period. `traffic` returns `None` for a service that is not behind the proxy.
    pub fn plan(
        &mut self,
        state: &State,
        now: Timestamp,
        clock: Duration,
        traffic: impl Fn(&Service) -> Option<Vec<ProxyReport>>,
    ) -> Vec<Batch> {
        let earlier = std::mem::take(&mut self.healthy_since);
        let mut batches = Vec::new();
        for service in state.services() {
            let Some(period) = canary_policy(service).and_then(|policy| policy.auto_after) else {
                continue;
            };

            // The period begins again whenever the set of healthy tasks changes, or one restarts.
            let tasks = healthy_tasks(state, service);
            let runs = tasks.iter().map(|task| (task.id, task.status.restart_count()));
            let key = (service.id, runs.collect());
            let since = match earlier.get(&key) {
                Some(since) if !tasks.is_empty() => *since,
                _ => clock,
            };
            self.healthy_since.insert(key, since);

            let mut decision =
                decide(period, clock.saturating_sub(since), traffic(service).as_deref());
            if matches!(decision, CanaryDecision::Promote)
                && let Err(refusal) = self.admission.check(state, &service.current)
            {
                decision = CanaryDecision::RollBack(refusal);
            }

            let decided = match decision {
                CanaryDecision::Wait(_) => continue,
                CanaryDecision::Promote => promoted(service, now),
                CanaryDecision::RollBack(reason) => {
                    let mut service = Service::clone(service);
                    roll_back_canary(&mut service, &format!("because {reason}"), None, now);
                    record_revision(state, &mut service, "", now);
                    service
                }
            };

            let guards =
                tasks.iter().map(|task| Guard::At(Key::Task(task.id), task.version)).collect();
            batches.push(Batch {
                by: Actor::Planner,
                guards,
                changes: vec![Change::update(Object::Service(Arc::new(decided)))],
            });
        }

        batches
    }
}

/// Returns the canary tasks if all of them run on ready nodes, and none otherwise.
pub(super) fn healthy_tasks<'a>(state: &'a State, service: &Service) -> Vec<&'a Task> {
    let has_ready_node = |task: &Task| {
        task.node_id
            .and_then(|id| state.node(id))
            .is_some_and(|node| node.api.status.state == NodeState::Ready)
    };
    let tasks: Vec<_> = canary_tasks(state, service)
        .filter(|task| is_running(task) && has_ready_node(task))
        .collect();

    if count_running_slots(tasks.iter().copied()) == canary_count(service) {
        tasks
    } else {
        Vec::new()
    }
}

pub(super) enum CanaryDecision {
    Wait(String),
    Promote,
    RollBack(String),
}

pub(super) fn decide(
    period: Duration,
    healthy_for: Duration,
    traffic: Option<&[ProxyReport]>,
) -> CanaryDecision {
    let counts: Vec<_> = traffic.into_iter().flatten().filter_map(|report| report.counts).collect();
    let doubt = match compare(&counts) {
        Comparison::Worse(figures) => return CanaryDecision::RollBack(figures),
        Comparison::Doubtful(figures) => Some(figures),
        Comparison::NoWorse => None,
    };

    let Some(overtime) = healthy_for.checked_sub(period) else {
        return CanaryDecision::Wait(format!("it must stay healthy for {period:?}"));
    };

    let covers_period = |report: &ProxyReport| {
        report.age <= overtime.min(REPORT_AGE_MAX)
            && report.counts.is_some_and(|counts| counts.counted_for >= period)
    };
    let missing =
        traffic.and_then(|reports| match reports.iter().find(|report| !covers_period(report)) {
            Some(report) => {
                Some(format!("the proxy on {} has not reported the whole period", report.hostname))
            }
            None if reports.is_empty() => Some("no node runs a proxy".to_owned()),
            None => None,
        });

    match missing.or(doubt) {
        None => CanaryDecision::Promote,
        Some(reason) if overtime >= period + EXTRA_TIME => CanaryDecision::RollBack(reason),
        Some(reason) => CanaryDecision::Wait(reason),
    }
}
