//! Attaches standalone containers to cluster networks and detaches them. The leader handles each
//! request outside its main loop. Any manager resolves network names.

use super::write_result::to_response;
use crate::{networks, now};
use swarm_planner::attachments::{
    AttachError, AttachPlan, ContainerAttachment, attach_container, attachable_network,
    detach_containers,
};
use swarm_protocol::{
    AttachRequest, AttachResponse, DetachRequest, FindNetworkRequest, FindNetworkResponse,
    LeaderResponse, TaskAttachment,
};
use swarm_state::{Batch, State};
use swarm_store::{ProposeError, Store, Update};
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

    match store.update_async(|state| plan_attachment(store, state, node, &requested)).await {
        Ok(response) => response,
        Err(ProposeError::Conflict(_)) => {
            AttachResponse::Unavailable("the network kept changing".into())
        }
        Err(error) => AttachResponse::Unavailable(error.to_string()),
    }
}

async fn plan_attachment(
    store: &Store,
    state: State,
    node: NodeId,
    requested: &ContainerAttachment,
) -> Result<Update<AttachResponse>, ProposeError> {
    let plan_on = |state: State| {
        attach_container(&state, node, requested, now(), &mut rand::random::<[u8; 16]>)
    };
    let planned = match plan_on(state) {
        Ok(plan) => Ok(plan),
        // A deposed leader that has not noticed may lack the requested network.
        Err(refused) => match store.linearizable().await {
            Ok(newest) => plan_on(newest),
            Err(error) => {
                let reason = format!("{refused}, but that is not certain: {error}");
                return Ok(Update::Done(AttachResponse::Unavailable(reason)));
            }
        },
    };
    let plan = match planned {
        Ok(plan) => plan,
        Err(refused) => return Ok(Update::Done(AttachResponse::Refused(refused.to_string()))),
    };

    if plan.changes.is_empty() {
        return Ok(Update::Done(attached(plan, requested)));
    }

    let batch =
        Batch { by: Actor::Planner, guards: plan.guards.clone(), changes: plan.changes.clone() };
    Ok(Update::Commit(batch, attached(plan, requested)))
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
    let update = store.update(|state| {
        let changes = detach_containers(state, node, |task| match request {
            DetachRequest::One(removed) => task == *removed,
            DetachRequest::AllBut(kept) => !kept.contains(&task),
        });
        Ok(Update::in_parts(Actor::Planner, changes))
    });
    to_response(update.await, "the node's attachments")
}
