//! Finishes a rotation of the root certificate when the last node has renewed its own.

use super::driver::{Controller, LeaderTerm, PassResult};
use crate::ca::rotation::plan_completion;
use std::sync::Arc;
use swarm_pki::RootBundle;
use swarm_state::{Batch, Change, Event, Key, Object};
use swarm_types::Actor;

pub(super) struct RootRotation;

impl Controller for RootRotation {
    const NAME: &str = "root certificate rotation";

    fn wakes_on(&self, event: &Event) -> bool {
        matches!(event.key, Key::Cluster | Key::Node(_))
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let Some(cluster) = plan_completion(&term.store.state(), crate::now())? else {
            return Ok(None);
        };

        let digest = RootBundle::from_pem(&cluster.api.tls_info.trust_root)?.digest().hex();
        let changes = vec![Change::update(Object::Cluster(Arc::new(cluster)))];
        term.store.propose(Batch { by: Actor::Operator, guards: Vec::new(), changes }).await?;

        tracing::info!(digest, "the cluster has a new root certificate");
        Ok(None)
    }
}
