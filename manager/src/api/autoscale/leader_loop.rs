//! Samples the autoscaled services and commits their counts while this manager leads. A steady load causes no write.

use super::{
    limits::{Limit, plan_scaling},
    sampling::{INTERVAL_MIN, collect_sample},
};
use crate::{
    api::Context,
    blocking, epochs,
    node_reports::UsageLink,
    store::{ProposeError, Store},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_planner::{Autoscaler, UsageSample};
use swarm_state::{Service, State};
use swarm_types::{
    ServiceId, Version,
    autoscale::{AutoscalePolicy, AutoscaleStatus, ScalingDecision},
};
use tokio::time::{Instant, sleep, sleep_until};

/// A limited increase is tried again after this many samples, because each attempt reads all tasks of the cluster.
const RETRY_SAMPLES: u32 = 10;

/// Runs until Raft stops.
pub async fn run_autoscaler(context: Context, link: Arc<dyn UsageLink>) {
    let mut leadership = context.store.leadership();
    while let Ok(term) = leadership.wait_for(|current| current.is_own()).await.map(|current| current.clone()) {
        // A cancelled proposal may still commit. The version of its service keeps that safe.
        tokio::select! {
            biased;
            _ = leadership.wait_for(|current| *current != term) => context.autoscaling.replace(BTreeMap::new()),
            () = scale_while_leader(&context, &*link) => return,
        }
    }
}

async fn scale_while_leader(Context { store, autoscaling, .. }: &Context, link: &dyn UsageLink) {
    let mut states = store.watch_state();
    let mut scalers = BTreeMap::<ServiceId, ServiceScaler>::new();
    let leader_since = Instant::now();
    loop {
        let started = Instant::now();
        scalers = autoscaled_services(&store.state()).map(|id| (id, scalers.remove(&id).unwrap_or_default())).collect();
        let mut statuses = BTreeMap::new();
        if scalers.is_empty() {
            autoscaling.replace(statuses);
            sleep(INTERVAL_MIN).await;
            if states.changed().await.is_err() {
                return;
            }
            continue;
        }
        let sample = collect_sample(store.state(), link).await;
        for (id, scaler) in &mut scalers {
            statuses.extend(scaler.run_pass(store, *id, &sample, started - leader_since).await.map(|status| (*id, status)));
        }
        autoscaling.replace(statuses);
        sleep_until(started + sample.interval).await;
    }
}

fn autoscaled_services(state: &State) -> impl Iterator<Item = ServiceId> {
    let may_write = epochs::superseded(state).is_none();
    state.services().filter(move |service| may_write && AutoscalePolicy::of(&service.current.spec).is_some()).map(|service| service.id)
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
        let (mut status, decision) = self.autoscaler.observe(&state, &service, sample, crate::now(), elapsed)?;
        let is_increase = decision.as_ref().is_some_and(|decision| decision.to > decision.from);
        self.limit.take_if(|(retry_at, _)| !is_increase || *retry_at <= elapsed);
        if let Some(decision) = decision.filter(|_| self.limit.is_none()) {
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

async fn commit_decision(store: &Store, state: State, service: Arc<Service>, decision: ScalingDecision) -> Option<Limit> {
    let name = service.current.spec.name.clone();
    let planned = blocking::run(move || plan_scaling(state, &service, &decision)).await;
    let (batch, limit) =
        planned.inspect_err(|error| tracing::error!(service = name, %error, "could not plan the count of a service")).ok()?;
    let Some(batch) = batch else { return limit };
    match store.propose(batch).await {
        Ok(_) => return limit,
        // The next pass decides again.
        Err(ProposeError::Conflict(_)) => {}
        Err(error) => tracing::warn!(service = name, %error, "could not commit the count of an autoscaled service"),
    }
    None
}
