//! Connects a WebSocket with the TTY of an exec.

use super::{
    exec::{add_upgrade, find_exec, inspect},
    node_request::new_request,
};
use crate::{
    node_access::enter_task,
    port::{
        request::PortRequest,
        websocket::{WebSocket, WebSocketUpgrade},
    },
};
use axum::BoxError;
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use http::Method;
use hyper::upgrade::{self, Upgraded};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::time::Duration;
use swarm_access::proofs::TaskProof;
use swarm_admission::{
    ApiError,
    node_request::{read_json, send},
    status::ApiResult,
};
use swarm_state::State;
use tokio::{
    io::{self, AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};
use tokio_tungstenite::tungstenite::{
    Message,
    protocol::{CloseFrame, frame::coding::CloseCode},
};

const OUTPUT_BUFFER_BYTES: usize = 16 << 10;
/// Keeps an idle terminal open through load balancers.
const PING_INTERVAL: Duration = Duration::from_secs(25);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The engine can neither signal an exec nor close its TTY. Ctrl-C and Ctrl-D end a command and its
/// shell, three levels deep.
const HANG_UP_KEYS: &[u8] = b"\x03\x04\x03\x04\x03\x04";
/// A shell drops its input while it handles Ctrl-C.
const KEY_INTERVAL: Duration = Duration::from_millis(500);

type NodeStream = TokioIo<Upgraded>;

pub(in crate::port) async fn start(mut call: PortRequest) -> ApiResult {
    let (container, path) = find_exec(&call.view, call.subject, &call.target, "start")?;
    let proof = TaskProof::for_client(&call.view, container.task)?;
    let upgrade = WebSocketUpgrade::new(&mut call)?;

    let mut request =
        new_request(&call, Method::POST, &path, &[], json!({"Tty": true}).to_string().into())?;
    add_upgrade(request.headers_mut());

    let stream = enter_task(&call.context, &call.view, &proof, Some(call.target.clone())).await?;
    let response = send(stream, request).await?;
    let upgraded = upgrade::on(response).await.map_err(|_| ApiError::NodeResponse)?;
    let terminal = Terminal(Some(TokioIo::new(upgraded)));

    // An open terminal must not keep an old state in memory.
    call.view.state = State::default();
    Ok(upgrade.accept(async move |socket| {
        if let Err(error) = serve(call, terminal, socket).await {
            tracing::debug!(%error, "a terminal broke");
        }
    }))
}

async fn serve(
    call: PortRequest,
    mut terminal: Terminal,
    mut socket: WebSocket,
) -> Result<(), BoxError> {
    relay(terminal.0.as_mut().expect("only the drop takes the stream"), &mut socket).await?;

    let frame = match has_ended(call).await {
        Ok(true) => CloseFrame { code: CloseCode::Normal, reason: "the process ended".into() },
        Ok(false) | Err(_) => CloseFrame {
            code: CloseCode::Error,
            reason: "the connection to the process broke".into(),
        },
    };

    // Unread input would reset the connection before the client has the last output.
    let close = async {
        socket.close(Some(frame)).await?;
        socket.try_for_each(async |_| Ok(())).await
    };
    Ok(timeout(CLOSE_TIMEOUT, close).await??)
}

/// Succeeds when the stream of the node ends, and fails when that of the client does.
async fn relay(node: &mut NodeStream, socket: &mut WebSocket) -> Result<(), BoxError> {
    let (mut from_node, mut to_node) = io::split(node);
    let (mut to_client, mut from_client) = socket.split();

    let input = async {
        // A process may exit without reading its input. The rest of its output must still arrive.
        let mut is_open = true;
        while let Some(message) = from_client.try_next().await? {
            if is_open && (message.is_binary() || message.is_text()) {
                is_open = to_node.write_all(&message.into_data()).await.is_ok()
                    && to_node.flush().await.is_ok();
            }
        }
        Err("the client left".into())
    };

    let output = async {
        let mut buffer = vec![0; OUTPUT_BUFFER_BYTES];
        loop {
            let message = match timeout(PING_INTERVAL, from_node.read(&mut buffer)).await {
                Ok(Ok(0) | Err(_)) => return Ok(()),
                Ok(Ok(length)) => Message::Binary(Bytes::copy_from_slice(&buffer[..length])),
                Err(_) => Message::Ping(Bytes::new()),
            };
            to_client.send(message).await?;
        }
    };

    tokio::select! {
        result = input => result,
        result = output => result,
    }
}

async fn has_ended(mut call: PortRequest) -> ApiResult<bool> {
    call.view.state = call.context.store.state();
    let exec: Value = read_json(inspect(call).await?).await?;
    Ok(exec["Running"] == false)
}

/// Asks the process to end when it is dropped, also after a revocation.
struct Terminal(Option<NodeStream>);

impl Drop for Terminal {
    fn drop(&mut self) {
        if let Some(node) = self.0.take() {
            tokio::spawn(async { timeout(CLOSE_TIMEOUT, hang_up(node)).await });
        }
    }
}

/// An error means that the stream has already ended.
async fn hang_up(mut node: NodeStream) -> io::Result<()> {
    for key in HANG_UP_KEYS {
        node.write_u8(*key).await?;
        node.flush().await?;
        if timeout(KEY_INTERVAL, io::copy(&mut node, &mut io::sink())).await.is_ok() {
            break;
        }
    }
    Ok(())
}
