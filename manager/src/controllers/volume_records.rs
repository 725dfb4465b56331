//! Asks the nodes for the volumes that tasks wait for, and for the newer copies of a host that has
//! joined again or of a forced cluster. Deletes surplus records.

use super::driver::{Controller, LeaderTerm, PassResult};
use futures_util::{StreamExt as _, stream};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use swarm_data::volumes::{
    awaits_copy_search, awaits_volume_search, confirm_copies, end_copy_search,
    list_copies_to_confirm, prune_volume_records, record_search, release_unused_copies,
    volumes_to_search,
};
use swarm_nodes::streams::volumes::orders::{CopyError, VolumeCopier};
use swarm_state::{Event, Object};
use swarm_store::{ProposeError, Store};
use swarm_types::{
    Actor, NodeId, NodeState,
    claims::{CopyCondition, is_bind_path},
};
use tokio::time::{Instant, sleep, timeout};

const CONCURRENT_NODES_MAX: usize = 64;
/// A node that is silent for this long counts as one without the volumes. Otherwise one worker
/// could block every new volume.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter than [`NODE_TIMEOUT`], because the question is repeated, and delays the next search.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);
/// The delay after an interrupted request.
const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(super) struct VolumeRecords {
    copier: Arc<dyn VolumeCopier>,
    pruned_at: Instant,
    /// What each node was last asked, so that a new host with an old name is asked only once.
    checked_copies: BTreeMap<NodeId, Vec<String>>,
}

impl VolumeRecords {
    pub(super) fn new(copier: Arc<dyn VolumeCopier>) -> Self {
        Self { copier, pruned_at: Instant::now(), checked_copies: BTreeMap::new() }
    }

    /// A node that does not respond is asked again in the next pass.
    async fn find_returned_copies(&mut self, store: &Store) -> Result<(), ProposeError> {
        let state = store.state();
        let unconfirmed = list_copies_to_confirm(&state);
        self.checked_copies.retain(|node, names| {
            unconfirmed.get(node) == Some(names) && !awaits_copy_search(&state, *node)
        });

        for (node, names) in unconfirmed {
            if self.checked_copies.contains_key(&node) {
                continue;
            }

            let response =
                timeout(CONFIRMATION_TIMEOUT, find_copies(store, &*self.copier, node, &names));
            let present = match response.await.unwrap_or_else(|elapsed| Err(elapsed.to_string())) {
                Ok(present) => present,
                Err(error) => {
                    tracing::warn!(%node, ?names, error, "could not search a node for newer copies");
                    continue;
                }
            };

            let changes = confirm_copies(&store.state(), node, &present);
            if !changes.is_empty() {
                store.propose_in_parts(Actor::Planner, changes).await?;
            }

            // A search that has started meanwhile has further names for this node.
            if awaits_copy_search(&state, node) {
                let ended = end_copy_search(&store.state(), node);
                if let Some(change) = ended {
                    store.propose_in_parts(Actor::Planner, vec![change]).await?;
                }
            }
            self.checked_copies.insert(node, names);
        }

        Ok(())
    }
}

impl Controller for VolumeRecords {
    const NAME: &str = "records of volumes";

    fn wakes_on(&self, event: &Event) -> bool {
        let task = event.new.as_ref().and_then(Object::as_task);
        let is_service_removed =
            matches!((&event.old, &event.new), (Some(Object::Service(_)), None));
        let has_node_registered = match (&event.old, &event.new) {
            (Some(Object::Node(old)), Some(Object::Node(new))) => {
                old.api.status.state != NodeState::Ready && new.api.status.state == NodeState::Ready
            }
            _ => false,
        };
        let has_unknown_move = match &event.new {
            Some(Object::Volume(volume)) => volume
                .current_copies()
                .any(|(_, copy)| matches!(copy.condition, CopyCondition::Superseded(_))),
            _ => false,
        };
        let has_unsearched_nodes = match &event.new {
            Some(Object::Cluster(cluster)) => !cluster.unsearched_nodes.is_empty(),
            _ => false,
        };

        task.is_some_and(|task| awaits_volume_search(task))
            || is_service_removed
            || has_node_registered
            || has_unknown_move
            || has_unsearched_nodes
    }

    async fn pass(&mut self, LeaderTerm { store, .. }: &LeaderTerm) -> PassResult {
        if self.pruned_at.elapsed() >= PRUNE_INTERVAL {
            self.pruned_at = Instant::now();
            let changes = prune_volume_records(&store.state());
            if !changes.is_empty() {
                store.propose_in_parts(Actor::Planner, changes).await?;
            }
        }

        let releases = release_unused_copies(&store.state());
        if !releases.is_empty() {
            store.propose_in_parts(Actor::Planner, releases).await?;
        }

        let names = volumes_to_search(&store.state());
        if names.is_empty() {
            self.find_returned_copies(store).await?;
            return Ok(Some(PRUNE_INTERVAL.saturating_sub(self.pruned_at.elapsed())));
        }

        let reports = search_nodes(store, &*self.copier, &names).await;
        let changes = record_search(&store.state(), &names, &reports);
        store.propose_in_parts(Actor::Planner, changes).await?;
        Ok(Some(Duration::ZERO))
    }
}

async fn search_nodes(
    store: &Store,
    copier: &dyn VolumeCopier,
    names: &[String],
) -> BTreeMap<NodeId, Vec<String>> {
    let nodes: Vec<NodeId> = store.state().nodes().map(|node| node.id()).collect();
    let requests = stream::iter(nodes).map(|node| async move {
        let result = timeout(NODE_TIMEOUT, ask_node(store, copier, node, names))
            .await
            .unwrap_or_else(|elapsed| Err(elapsed.to_string()));
        let result = result.inspect_err(
            |error| tracing::warn!(%node, ?names, error, "could not search a node for new volumes"),
        );
        (node, result.unwrap_or_default())
    });

    requests.buffer_unordered(CONCURRENT_NODES_MAX).collect().await
}

/// A node lists only volumes. Each bind counts as present, because a needless warning does less harm
/// than a forgotten database.
async fn find_copies(
    store: &Store,
    copier: &dyn VolumeCopier,
    node: NodeId,
    names: &[String],
) -> Result<Vec<String>, String> {
    let (mut present, volumes): (Vec<_>, Vec<_>) =
        names.iter().cloned().partition(|name| is_bind_path(name));

    if !volumes.is_empty() {
        present.extend(ask_node(store, copier, node, &volumes).await?);
    }
    Ok(present)
}

async fn ask_node(
    store: &Store,
    copier: &dyn VolumeCopier,
    node: NodeId,
    names: &[String],
) -> Result<Vec<String>, String> {
    while store.state().node(node).is_some_and(|node| node.api.status.state != NodeState::Down) {
        match copier.find(node, names).await {
            Err(CopyError::Interrupted(error)) => {
                tracing::debug!(%node, error, "a search for volumes was interrupted")
            }
            result => return result.map_err(|error| error.to_string()),
        }
        sleep(RETRY_DELAY).await;
    }

    Ok(Vec::new())
}
