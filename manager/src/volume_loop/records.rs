//! Asks the nodes for the volumes that sticky tasks wait for, and deletes surplus records.

use super::{CopyError, RETRY_DELAY, VolumeCopier};
use crate::store::Store;
use futures_util::{StreamExt as _, stream};
use std::time::Duration;
use swarm_planner::{awaits_volume_search, prune_volume_records, record_search, volumes_to_search};
use swarm_state::{Event, Object};
use swarm_types::{Actor, NodeId, NodeState};
use tokio::{
    sync::broadcast::error::RecvError,
    time::{sleep, timeout},
};

const CONCURRENT_NODES_MAX: usize = 64;
/// A node that is silent for this long counts as one without the volumes. Otherwise one worker could block every new volume.
const NODE_TIMEOUT: Duration = Duration::from_secs(30);
const PRUNE_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn search(store: &Store, copier: &dyn VolumeCopier) {
    let starts_search = |event: &Event| event.new.as_ref().and_then(Object::as_task).is_some_and(|task| awaits_volume_search(task));
    loop {
        let mut changes_rx = store.subscribe_without_payloads();
        let names = volumes_to_search(&store.state());
        if !names.is_empty() {
            drop(changes_rx);
            search_nodes(store, copier, &names).await;
            continue;
        }
        loop {
            match changes_rx.recv().await {
                Ok(committed) if !committed.replaced && !committed.events.iter().any(starts_search) => {}
                Ok(_) | Err(RecvError::Lagged(_)) => break,
                Err(RecvError::Closed) => return,
            }
        }
    }
}

async fn search_nodes(store: &Store, copier: &dyn VolumeCopier, names: &[String]) {
    let nodes: Vec<NodeId> = store.state().nodes().map(|node| node.id()).collect();
    let requests = stream::iter(nodes).map(|node| async move {
        let result = timeout(NODE_TIMEOUT, ask_node(store, copier, node, names)).await.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
        let result = result.inspect_err(|error| tracing::warn!(%node, ?names, error, "could not search a node for new volumes"));
        (node, result.unwrap_or_default())
    });
    let reports = requests.buffer_unordered(CONCURRENT_NODES_MAX).collect().await;
    let changes = record_search(&store.state(), names, &reports, crate::now());
    if let Err(error) = store.propose_in_parts(Actor::Planner, changes).await {
        tracing::warn!(%error, "could not record new volumes; retrying");
        sleep(RETRY_DELAY).await;
    }
}

async fn ask_node(store: &Store, copier: &dyn VolumeCopier, node: NodeId, names: &[String]) -> Result<Vec<String>, String> {
    while store.state().node(node).is_some_and(|node| node.api.status.state != NodeState::Down) {
        match copier.find(node, names).await {
            Err(CopyError::Interrupted(error)) => tracing::debug!(%node, error, "a search for volumes was interrupted"),
            result => return result.map_err(|error| error.to_string()),
        }
        sleep(RETRY_DELAY).await;
    }
    Ok(Vec::new())
}

pub(super) async fn prune(store: &Store) {
    loop {
        sleep(PRUNE_INTERVAL).await;
        let changes = prune_volume_records(&store.state());
        if !changes.is_empty()
            && let Err(error) = store.propose_in_parts(Actor::Planner, changes).await
        {
            tracing::warn!(%error, "could not delete the records of unused volumes");
        }
    }
}
