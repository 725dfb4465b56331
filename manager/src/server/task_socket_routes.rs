//! Serves the connections that agents lead here from the sockets of their tasks.

use axum::{
    Extension,
    body::Body,
    extract::{Query, State},
};
use http::StatusCode;
use swarm_api::Port;
use swarm_nodes::streams::{byte_stream, chunk_channel};
use swarm_pki::Peer;
use swarm_protocol::{Caller, Subject, node_stream::TaskSocketQuery};
use swarm_store::{
    Store,
    call::{CallError, caller, node_of},
};

/// A node speaks only for its own tasks. The port decides their rights on each request.
pub(super) async fn serve_task(
    State((store, port)): State<(Store, Port)>,
    Extension(peer): Extension<Peer>,
    Query(TaskSocketQuery { task }): Query<TaskSocketQuery>,
    from_task: Body,
) -> Result<Body, CallError> {
    let node = node_of(caller(&peer)?)?;

    // A task never changes its node, so only a refusal needs the newest state.
    let is_assigned =
        |state: swarm_state::State| state.task(task).is_some_and(|task| task.node_id == Some(node));
    if !is_assigned(store.state()) {
        let newest = store
            .linearizable()
            .await
            .map_err(|error| CallError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
        if !is_assigned(newest) {
            return Err(CallError::new(
                StatusCode::FORBIDDEN,
                format!("task {task} is not assigned to node {node}"),
            ));
        }
    }

    let (chunks_tx, to_task) = chunk_channel();
    let stream = byte_stream(from_task, chunks_tx.clone(), |_| ());
    tokio::spawn(async move {
        let task_caller = Caller::new(format!("task {task}"));
        tokio::select! {
            _ = port.serve_stream(stream, Subject::Task(task), task_caller) => {}
            () = chunks_tx.closed() => {}
        }
    });

    Ok(to_task)
}
