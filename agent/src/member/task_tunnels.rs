//! Leads each connection to the socket of a task to the manager that holds this node's session. The
//! agent parses none of its bytes.

use futures_util::TryStreamExt as _;
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use std::{io, sync::Arc, time::Duration};
use swarm_backend::ByteStream;
use swarm_host::{
    session::SessionState,
    streams::manager_dialer::{ChunkBody, ManagerDialer, chunk_body},
};
use swarm_protocol::paths;
use swarm_rpc::{
    ConnectOptions, Connection, RpcError,
    node_stream::{QUEUED_CHUNKS_MAX, node_stream},
};
use swarm_tasks::task_sockets::{TaskConnection, TaskSockets};
use swarm_types::TaskId;
use tokio::{
    io::{AsyncWriteExt as _, copy},
    sync::{Semaphore, mpsc, watch},
    task::JoinSet,
    time::{sleep, timeout},
};

/// Further connections wait. With the streams of remote access this stays below the manager's limit
/// on the connections of a node, so the session can always reconnect.
const TUNNELS_MAX: usize = 384;
/// Further tunnels wait, so that their TLS handshakes displace none of the session.
const CONCURRENT_DIALS_MAX: usize = 4;
/// Longer than a node needs to notice the loss of its manager and to open a session with another
/// one.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The task gets this long to see the end of the output. A close with unread input would reach it
/// as a reset.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

struct TunnelDialer {
    dialer: ManagerDialer,
    session: watch::Receiver<SessionState>,
    dial_permits: Semaphore,
}

type Tunnel = (Connection<ChunkBody>, Box<dyn ByteStream>);

/// Never returns. Dropping the future breaks all tunnels.
pub(super) async fn serve_task_sockets(
    sockets: &TaskSockets,
    dialer: ManagerDialer,
    session: watch::Receiver<SessionState>,
) {
    let dialer = Arc::new(TunnelDialer {
        dialer,
        session,
        dial_permits: Semaphore::new(CONCURRENT_DIALS_MAX),
    });

    let mut tunnels = JoinSet::new();
    loop {
        // Both are cancel-safe.
        tokio::select! {
            client = sockets.accept(), if tunnels.len() < TUNNELS_MAX => {
                tunnels.spawn(serve_client(Arc::clone(&dialer), client));
            }
            Some(ended) = tunnels.join_next() => match ended {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::trace!(%error, "a connection to the socket of a task broke");
                }
                Err(error) => tracing::error!(%error, "the tunnel of a task panicked"),
            },
        }
    }
}

async fn serve_client(dialer: Arc<TunnelDialer>, mut client: TaskConnection) -> io::Result<()> {
    let (mut from_task, mut to_task) = client.stream.split();
    let no_manager = |_| {
        Err((
            StatusCode::SERVICE_UNAVAILABLE,
            "the node of this task reaches no manager".to_owned(),
        ))
    };
    let (_connection, stream) =
        match timeout(OPEN_TIMEOUT, dialer.open(client.task)).await.unwrap_or_else(no_manager) {
            Ok(tunnel) => tunnel,
            Err((status, message)) => {
                return to_task.write_all(error_response(status, &message).as_bytes()).await;
            }
        };

    let (mut from_manager, mut to_manager) = tokio::io::split(stream);
    let input = async {
        // The rest of the output must arrive, also if the manager has stopped reading.
        let copied = copy(&mut from_task, &mut to_manager).await;
        let closed = to_manager.shutdown().await;
        if let Err(error) = copied.and(closed) {
            tracing::trace!(%error, "could not pass the input of a task to the manager");
        }
        std::future::pending().await
    };
    tokio::select! {
        copied = copy(&mut from_manager, &mut to_task) => copied?,
        never = input => never,
    };

    to_task.shutdown().await?;
    timeout(LINGER_TIMEOUT, copy(&mut from_task, &mut tokio::io::sink())).await?.map(drop)
}

fn error_response(status: StatusCode, message: &str) -> String {
    let body = serde_json::json!({"message": message}).to_string();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: \
         close\r\n\r\n{body}",
        body.len()
    )
}

impl TunnelDialer {
    /// Retries until a manager accepts or refuses. That is safe, because no byte of the task has
    /// been sent.
    async fn open(&self, task: TaskId) -> Result<Tunnel, (StatusCode, String)> {
        loop {
            let permit = self.dial_permits.acquire().await;
            let manager = self.session.borrow().manager.clone();
            if let Some(addr) = manager {
                match self.dial(&addr, task).await {
                    Ok(tunnel) => return Ok(tunnel),
                    Err(RpcError::Status { status, message, .. }) if status.is_client_error() => {
                        return Err((status, message));
                    }
                    Err(error) => {
                        tracing::debug!(
                            %task,
                            %error,
                            "could not open the tunnel of a task; retrying"
                        )
                    }
                }
            }

            drop(permit);
            sleep(RETRY_DELAY).await;
        }
    }

    async fn dial(&self, addr: &str, task: TaskId) -> Result<Tunnel, RpcError> {
        let mut connection = self.dialer.connect_to(addr, ConnectOptions::NODE_STREAM).await?;

        let (outgoing_tx, outgoing_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let path = format!("{}?task={task}", paths::TASK_SOCKET);
        let response = connection
            .send(Method::POST, &path, "application/octet-stream", chunk_body(outgoing_rx))
            .await?;

        let incoming = response.into_body().into_data_stream().map_err(io::Error::other);
        Ok((connection, node_stream(incoming, outgoing_tx, |_| ())))
    }
}
