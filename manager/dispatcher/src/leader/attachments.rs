//! Attaches standalone containers to cluster networks and detaches them. The leader handles each
//! request outside its main loop. Any manager resolves network names.

use crate::{networks, now};
use swarm_planner::attachments::{
    AttachError, AttachPlan, ContainerAttachment, attach_container, attachable_network,
    detach_containers,
};
use swarm_protocol::{
    AttachRequest, AttachResponse, DetachRequest, FindNetworkRequest, FindNetworkResponse,
    LeaderResponse, TaskAttachment,
};
use swarm_state::Batch;
use swarm_store::{CONFLICT_RETRIES_MAX, ProposeError, Store};
use swarm_types::{Actor, NodeId};
use tokio::sync::oneshot;

/// Attaches a container, and responds after the commit.
pub(crate) fn attach(
    store: Store,
    node: NodeId,
    request: AttachRequest,
    response_tx: oneshot::Sender<LeaderResponse>,
) {
    // A client that disconnected retries and receives the stored attachment.
    tokio::spawn(async move {
        let response = try_attach(&store, node, request).await;
        drop(response_tx.send(LeaderResponse::Attached(Box::new(response))))
    });
}

/// Detaches containers, and responds after the commit.
pub(crate) fn detach(
    store: Store,
    node: NodeId,
    request: DetachRequest,
    response_tx: oneshot::Sender<LeaderResponse>,
) {
    tokio::spawn(async move { drop(response_tx.send(try_detach(&store, node, &request).await)) });
}

/// Resolves a network with a linearizable read, because another manager may have just created it.
pub(crate) async fn find(store: &Store, request: &FindNetworkRequest) -> FindNetworkResponse {
    let state = match store.linearizable().await {
        Ok(state) => state,
        Err(error) => return FindNetworkResponse::Unavailable(error.to_string()),
    };

    match attachable_network(&state, &request.network) {
        Ok(network) => FindNetworkResponse::Found(Box::new(networks::node_network(network))),
        Err(AttachError::NotFound(_)) => FindNetworkResponse::Missing,
        Err(ambiguous @ AttachError::Ambiguous { .. }) => {
            FindNetworkResponse::Ambiguous(ambiguous.to_string())
        }
        Err(refused) => FindNetworkResponse::Refused(refused.to_string()),
    }
}

async fn try_attach(store: &Store, node: NodeId, request: AttachRequest) -> AttachResponse {
    let AttachRequest { container, name, network, addresses, aliases } = request;
    let requested = ContainerAttachment { container, name, network, addresses, aliases };

    for _ in 0..CONFLICT_RETRIES_MAX {
        let plan = match attach_container(
            &store.state(),
            node,
            &requested,
            now(),
            &mut rand::random::<[u8; 16]>,
        ) {
            Ok(plan) => plan,
            // A deposed leader that has not noticed may lack the requested network.
            Err(refused) => match store.linearizable().await {
                Ok(newest) => match attach_container(
                    &newest,
                    node,
                    &requested,
                    now(),
                    &mut rand::random::<[u8; 16]>,
                ) {
                    Ok(plan) => plan,
                    Err(refused) => return AttachResponse::Refused(refused.to_string()),
                },
                Err(error) => {
                    return AttachResponse::Unavailable(format!(
                        "{refused}, but that is not certain: {error}"
                    ));
                }
            },
        };

        let batch = Batch {
            by: Actor::Planner,
            guards: plan.guards.clone(),
            changes: plan.changes.clone(),
        };
        if batch.changes.is_empty() {
            return attached(plan, &requested);
        }

        match store.propose(batch).await {
            Ok(_) => return attached(plan, &requested),
            Err(ProposeError::Conflict(conflict)) => {
                tracing::debug!(%conflict, "an attachment conflicted with another write; retrying")
            }
            Err(error) => return AttachResponse::Unavailable(error.to_string()),
        }
    }

    AttachResponse::Unavailable("the network kept changing".into())
}

fn attached(plan: AttachPlan, requested: &ContainerAttachment) -> AttachResponse {
    let attachment = TaskAttachment {
        network: plan.network.id,
        addresses: plan.attachment.addresses,
        aliases: requested.aliases.clone(),
        driver_opts: std::collections::BTreeMap::new(),
        node_local: None,
    };
    AttachResponse::Attached {
        task: plan.task,
        attachment,
        network: Box::new(networks::node_network(&plan.network)),
    }
}

async fn try_detach(store: &Store, node: NodeId, request: &DetachRequest) -> LeaderResponse {
    for _ in 0..CONFLICT_RETRIES_MAX {
        let changes = detach_containers(&store.state(), node, |task| match request {
            DetachRequest::One(removed) => task == *removed,
            DetachRequest::AllBut(kept) => !kept.contains(&task),
        });
        if changes.is_empty() {
            return LeaderResponse::Done;
        }

        match store.propose_in_parts(Actor::Planner, changes).await {
            Ok(()) => return LeaderResponse::Done,
            Err(ProposeError::Conflict(_)) => {}
            Err(ProposeError::NotLeader(_)) => return LeaderResponse::NotLeader,
            Err(error) => return LeaderResponse::Failed(error.to_string()),
        }
    }

    LeaderResponse::Failed("the node's attachments kept changing".into())
}
