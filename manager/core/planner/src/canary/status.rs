//! Describes a canary for clients.

use super::{
    ProxyReport, canary_count, canary_policy, canary_share, canary_tasks, count_running_slots,
    judge::{CanaryDecision, decide, healthy_tasks},
};
use swarm_specs::service_status::replicas;
use swarm_state::{Service, State, StoredSpec};
use swarm_types::{
    Timestamp,
    canary::{CanaryCounts, ResponseCounts},
    deploy::{CanaryGroup, CanaryStatus},
};

/// Returns `None` without a canary. `traffic` is `None` for a service that is not behind the proxy.
#[must_use]
pub fn canary_status(
    state: &State,
    service: &Service,
    now: Timestamp,
    traffic: Option<&[ProxyReport]>,
) -> Option<CanaryStatus> {
    let policy = canary_policy(service)?;

    let group =
        |stored: &StoredSpec, running, desired, select: fn(CanaryCounts) -> ResponseCounts| {
            let counts =
                || traffic.into_iter().flatten().filter_map(|report| report.counts).map(select);
            CanaryGroup {
                image: stored
                    .spec
                    .task_template
                    .container_spec
                    .as_ref()
                    .map(|container| container.image.clone())
                    .unwrap_or_default(),
                running,
                desired,
                requests: counts().map(|counts| u64::from(counts.requests)).sum(),
                failed_requests: counts().map(|counts| u64::from(counts.failed)).sum(),
            }
        };

    let healthy_since =
        healthy_tasks(state, service).iter().filter_map(|task| task.available_since()).max();
    let message = match (healthy_since, policy.auto_after) {
        _ if replicas(service) == 0 => "waits until the service has replicas".to_owned(),
        (None, _) => "waits for its tasks to run".to_owned(),
        (Some(_), None) => "waits for a promotion or a rollback".to_owned(),
        (Some(since), Some(period)) => match decide(period, now.since(since), traffic) {
            CanaryDecision::Wait(reason) | CanaryDecision::RollBack(reason) => {
                format!("waits for the verdict: {reason}")
            }
            CanaryDecision::Promote => "waits for the verdict".to_owned(),
        },
    };
    let promotes_at = match (healthy_since, policy.auto_after) {
        (Some(since), Some(period)) => Some(since.after(period)),
        _ => None,
    };

    let stable_tasks =
        state.tasks_of_service(service.id).map(|task| &**task).filter(|task| !task.is_canary());
    Some(CanaryStatus {
        stable: group(
            service.stable()?,
            count_running_slots(stable_tasks),
            replicas(service),
            |counts| counts.stable,
        ),
        canary: group(
            &service.current,
            count_running_slots(canary_tasks(state, service)),
            canary_count(service),
            |counts| counts.canary,
        ),
        share_percent: traffic.and(canary_share(service)),
        promotes_at,
        tasks: canary_tasks(state, service).map(|task| task.id).collect(),
        is_automatic: policy.auto_after.is_some(),
        message,
    })
}
