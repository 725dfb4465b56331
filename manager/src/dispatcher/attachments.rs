//! Containers that attach to networks by themselves. Each request is decided on the leader, beside its loop; which network is meant,
//! any manager tells.

use super::{leader::TRIES_MAX, leader::now, networks};
use crate::store::{ProposeError, Store};
use swarm_planner::{AttachError, AttachPlan, ContainerAttachment, attach_container, attachable_network, detach_containers};
use swarm_protocol::{
    AttachRequest, AttachResponse, DetachRequest, FindNetworkRequest, FindNetworkResponse, LeaderResponse, TaskAttachment,
};
use swarm_state::Batch;
use swarm_types::{Actor, NodeId};
use tokio::sync::oneshot;

/// Attaches a container and tells when that is stored.
pub(super) fn attach(store: Store, node: NodeId, request: AttachRequest, answer: oneshot::Sender<LeaderResponse>) {
    // Whoever asked may be gone; it asks again, and gets what was stored.
    tokio::spawn(async move { drop(answer.send(LeaderResponse::Attached(Box::new(try_attach(&store, node, request).await)))) });
}

/// Forgets containers and tells when that is stored.
pub(super) fn detach(store: Store, node: NodeId, request: DetachRequest, answer: oneshot::Sender<LeaderResponse>) {
    tokio::spawn(async move { drop(answer.send(try_detach(&store, node, &request).await)) });
}

/// The network that is meant, by the newest state: it may have been made a moment ago, by another manager.
pub(super) async fn find(store: &Store, request: &FindNetworkRequest) -> FindNetworkResponse {
    let state = match store.linearizable().await {
        Ok(state) => state,
        Err(error) => return FindNetworkResponse::Unavailable(error.to_string()),
    };
    match attachable_network(&state, &request.network) {
        Ok(network) => FindNetworkResponse::Found(Box::new(networks::node_network(network))),
        Err(AttachError::NotFound(_)) => FindNetworkResponse::Missing,
        Err(ambiguous @ AttachError::Ambiguous { .. }) => FindNetworkResponse::Ambiguous(ambiguous.to_string()),
        Err(refused) => FindNetworkResponse::Refused(refused.to_string()),
    }
}

async fn try_attach(store: &Store, node: NodeId, request: AttachRequest) -> AttachResponse {
    let AttachRequest { container, name, network, addresses, aliases } = request;
    let asked = ContainerAttachment { container, name, network, addresses, aliases };
    for _ in 0..TRIES_MAX {
        let plan = match attach_container(&store.state(), node, &asked, now(), &mut rand::random::<[u8; 16]>) {
            Ok(plan) => plan,
            // A leader that lost its office without knowing may lack the very network that is asked for.
            Err(refused) => match store.linearizable().await {
                Ok(newest) => match attach_container(&newest, node, &asked, now(), &mut rand::random::<[u8; 16]>) {
                    Ok(plan) => plan,
                    Err(refused) => return AttachResponse::Refused(refused.to_string()),
                },
                Err(error) => return AttachResponse::Unavailable(format!("{refused}, but that is not certain: {error}")),
            },
        };
        let batch = Batch { by: Actor::Planner, guards: plan.guards.clone(), changes: plan.changes.clone() };
        if batch.changes.is_empty() {
            return attached(plan, &asked);
        }
        match store.propose(batch).await {
            Ok(_) => return attached(plan, &asked),
            Err(ProposeError::Conflict(conflict)) => tracing::debug!(%conflict, "an attachment was overtaken; deciding anew"),
            Err(error) => return AttachResponse::Unavailable(error.to_string()),
        }
    }
    AttachResponse::Unavailable("the network kept changing".into())
}

fn attached(plan: AttachPlan, asked: &ContainerAttachment) -> AttachResponse {
    let attachment = TaskAttachment {
        network: plan.network.id,
        addresses: plan.attachment.addresses,
        aliases: asked.aliases.clone(),
        driver_opts: std::collections::BTreeMap::new(),
    };
    AttachResponse::Attached { task: plan.task, attachment, network: Box::new(networks::node_network(&plan.network)) }
}

async fn try_detach(store: &Store, node: NodeId, request: &DetachRequest) -> LeaderResponse {
    for _ in 0..TRIES_MAX {
        let changes = detach_containers(&store.state(), node, |task| match request {
            DetachRequest::One(gone) => task == *gone,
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
