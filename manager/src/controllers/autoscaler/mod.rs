//! Samples the autoscaled services and commits their counts. A steady load causes no write.

mod limits;
mod sampling;

use super::driver::{Controller, LeaderTerm, PassResult};
use limits::{Limit, plan_scaling};
use sampling::collect_sample;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_monitoring::AutoscaleStatuses;
use swarm_nodes::relay::Nodes;
use swarm_planner::autoscale::{Autoscaler, UsageSample};
use swarm_state::{Event, Key, Service, State};
use swarm_store::{ProposeError, Store, blocking};
use swarm_types::{
    ServiceId, Version,
    autoscale::{AutoscalePolicy, AutoscaleStatus, ScalingDecision},
};
use tokio::time::Instant;

/// A limited increase is tried again after this many samples, because each attempt reads all tasks
/// of the cluster.
const RETRY_SAMPLES: u32 = 10;

pub(crate) struct AutoscaleController {
    statuses: AutoscaleStatuses,
    nodes: Nodes,
    scalers: BTreeMap<ServiceId, ServiceScaler>,
}

impl AutoscaleController {
    pub(crate) fn new(statuses: AutoscaleStatuses, nodes: Nodes) -> Self {
        Self { statuses, nodes, scalers: BTreeMap::new() }
    }
}

impl Controller for AutoscaleController {
    const NAME: &str = "autoscaler";
    /// A pass reads the labels of all services.
    const PAUSE: Duration = Duration::from_millis(500);

    /// The samples of a running autoscaler keep their interval.
    fn wakes_on(&self, event: &Event) -> bool {
        self.scalers.is_empty() && matches!(event.key, Key::Service(_))
    }

    async fn pass(&mut self, LeaderTerm { store, started_at, .. }: &LeaderTerm) -> PassResult {
        let started = Instant::now();
        let state = store.state();
        let services =
            state.services().filter(|service| AutoscalePolicy::of(&service.current.spec).is_some());
        self.scalers = services
            .map(|service| (service.id, self.scalers.remove(&service.id).unwrap_or_default()))
            .collect();

        let mut statuses = BTreeMap::new();
        let mut next_pass_in = None;
        if !self.scalers.is_empty() {
            let sample = collect_sample(state, &self.nodes).await;
            for (id, scaler) in &mut self.scalers {
                if let Some(status) =
                    scaler.run_pass(store, *id, &sample, started - *started_at).await
                {
                    statuses.insert(*id, status);
                }
            }
            next_pass_in = Some(sample.interval.saturating_sub(started.elapsed()));
        }

        self.statuses.replace(statuses);
        Ok(next_pass_in)
    }
}

/// Only the leader knows the statuses.
impl Drop for AutoscaleController {
    fn drop(&mut self) {
        self.statuses.replace(BTreeMap::new());
    }
}

#[derive(Default)]
struct ServiceScaler {
    autoscaler: Autoscaler,
    /// With the time of the next attempt.
    limit: Option<(Duration, Limit)>,
}

impl ServiceScaler {
    async fn run_pass(
        &mut self,
        store: &Store,
        id: ServiceId,
        sample: &UsageSample,
        elapsed: Duration,
    ) -> Option<(Version, AutoscaleStatus)> {
        // The state includes what the other services have taken from the quota in this pass.
        let state = store.state();
        let service = Arc::clone(state.service(id)?);
        let (mut status, decision) =
            self.autoscaler.observe(&state, &service, sample, crate::now(), elapsed)?;

        // A limit holds back further increases until its next attempt is due.
        let is_increase = decision.as_ref().is_some_and(|decision| decision.to > decision.from);
        self.limit.take_if(|(retry_at, _)| !is_increase || *retry_at <= elapsed);
        if let Some(decision) = decision
            && self.limit.is_none()
        {
            let limit = commit_decision(store, state, Arc::clone(&service), decision).await;
            self.limit = limit.map(|limit| (elapsed + RETRY_SAMPLES * sample.interval, limit));
        }

        if let Some((_, (obstacle, message))) = &self.limit {
            status.obstacle = Some(*obstacle);
            status.message.clone_from(message);
        }

        Some((service.spec_version, status))
    }
}

async fn commit_decision(
    store: &Store,
    state: State,
    service: Arc<Service>,
    mut decision: ScalingDecision,
) -> Option<Limit> {
    // The service may have become sticky after its last update, which then had no warning.
    if decision.to > decision.from
        && let Some(warning) = swarm_data::volumes::autoscale_warning(&state, &service)
    {
        decision.reason = format!("{}; {warning}", decision.reason);
    }

    let name = service.current.spec.name.clone();
    let planned = blocking::run(move || plan_scaling(state, &service, &decision)).await;
    let (batch, limit) = match planned {
        Ok(plan) => plan,
        Err(error) => {
            tracing::error!(service = name, %error, "could not plan the count of a service");
            return None;
        }
    };
    let Some(batch) = batch else { return limit };

    match store.propose(batch).await {
        Ok(_) => return limit,
        // The next pass decides again.
        Err(ProposeError::Conflict(_)) => {}
        Err(error) => {
            tracing::warn!(
                service = name,
                %error,
                "could not commit the count of an autoscaled service"
            )
        }
    }
    None
}
