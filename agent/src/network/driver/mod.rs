//! A remote network driver for dockerd. It connects a container to its cluster networks before the container's first process runs.
//!
//! dockerd finds the driver's socket in its plugin directory and calls it for each network, endpoint and link. Invariants:
//! - The effect of a completed call is saved in the [`state`]. An interrupted call may be repeated.
//! - A link belongs to the endpoint that joined last with its address, so a late call for an older endpoint removes nothing.
//! - Containers keep running while the agent is down. dockerd waits up to 15 s for each call and then fails the operation.

mod calls;
mod interface_name;
mod protocol;
pub(in crate::network) mod state;

use super::{
    attachments::{AttachError, Attachments},
    dataplane_loop::Request,
};
use crate::error_chain::chain;
use bytes::Bytes;
use http::{Request as HttpRequest, Response, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use protocol::{CreateEndpoint, CreateNetwork, DeleteNetwork, Endpoint, ErrorResponse, MEDIA_TYPE};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use state::DriverState;
use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    net::UnixListener,
    sync::{mpsc, watch},
    time::sleep,
};

/// dockerd's requests have a few hundred bytes.
const CALL_BYTES_MAX: usize = 1 << 20;
/// Delay after `bind` or `accept` fails.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Only root may connect; dockerd runs as root.
const SOCKET_MODE: u32 = 0o600;

/// A failed driver call. The text passes through dockerd into the task's status.
#[derive(Debug, thiserror::Error)]
pub(in crate::network) enum DriverError {
    #[error("networks of this driver can only be created by the swarm agent")]
    ForeignNetwork,
    #[error("the swarm agent does not know network {0}")]
    NoNetwork(String),
    #[error("the swarm has not given this container an address")]
    NoAddress,
    #[error("address already in use: the task of this container has ended, and another task has the address {0}")]
    AddressReused(std::net::IpAddr),
    #[error(transparent)]
    Attach(#[from] AttachError),
    #[error("invalid hardware address {0:?}")]
    Mac(String),
    #[error("the swarm agent does not know endpoint {0}")]
    NoEndpoint(String),
    /// The dataplane failed to create or remove the link.
    #[error("{0}")]
    Link(String),
    #[error("could not save the network driver's state")]
    SaveState(#[from] io::Error),
    #[error("the request is invalid")]
    Call(#[from] serde_json::Error),
    #[error("the swarm agent does not implement {0}")]
    UnknownCall(String),
    #[error("the swarm agent is stopping")]
    Stopping,
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(in crate::network) struct Driver {
    state: Arc<Mutex<DriverState>>,
    requests: mpsc::Sender<Request>,
    attachments: Arc<Attachments>,
    /// The endpoints that existed at `Plugin.Activate`, which dockerd calls once per process.
    endpoints_at_activation: Arc<watch::Sender<BTreeSet<String>>>,
}

fn lock_state(state: &Mutex<DriverState>) -> MutexGuard<'_, DriverState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Driver {
    pub(in crate::network) fn new(state: Arc<Mutex<DriverState>>, requests: mpsc::Sender<Request>, attachments: Arc<Attachments>) -> Self {
        Self { state, requests, attachments, endpoints_at_activation: Arc::default() }
    }

    /// Locks the state. The guard must not be held across an await.
    pub(in crate::network) fn state(&self) -> MutexGuard<'_, DriverState> {
        lock_state(&self.state)
    }

    /// The endpoints of a previous dockerd process. None of them belongs to a starting container.
    pub(in crate::network) fn endpoints_at_activation(&self) -> watch::Receiver<BTreeSet<String>> {
        self.endpoints_at_activation.subscribe()
    }

    /// Serves dockerd on the `inherited` listener, or binds `socket` and retries until that succeeds. Dropping the future aborts the calls
    /// in progress.
    pub(in crate::network) async fn serve(self, socket: PathBuf, mut inherited: Option<std::os::unix::net::UnixListener>) {
        let mut has_warned = false;
        let listener = loop {
            match inherited.take().map_or_else(|| bind(&socket), adopt_listener) {
                Ok(listener) => break listener,
                Err(error) if has_warned => tracing::debug!(%error, "still cannot bind the network driver's socket"),
                Err(error) => {
                    has_warned = true;
                    let socket = socket.display();
                    tracing::warn!(%error, %socket, "could not bind the network driver's socket; containers cannot join cluster networks");
                }
            }
            sleep(RETRY_AFTER).await;
        };
        let mut connections = tokio::task::JoinSet::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => drop(connections.spawn(self.clone().serve_stream(stream))),
                    Err(error) => {
                        tracing::warn!(%error, "could not accept a connection from the engine");
                        sleep(RETRY_AFTER).await;
                    }
                },
                Some(_) = connections.join_next() => {}
            }
        }
    }

    async fn serve_stream(self, stream: tokio::net::UnixStream) {
        let service = service_fn(|request| async { Ok::<_, std::convert::Infallible>(self.respond(request).await) });
        if let Err(error) = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await {
            tracing::trace!(%error, "a connection of the engine broke");
        }
    }

    async fn respond(&self, request: HttpRequest<Incoming>) -> Response<Full<Bytes>> {
        let path = request.uri().path().to_owned();
        let body = match Limited::new(request.into_body(), CALL_BYTES_MAX).collect().await {
            Ok(body) => body.to_bytes(),
            Err(error) => return json_response(&ErrorResponse { err: &error.to_string() }),
        };
        match self.call(&path, &body).await {
            Ok(value) => json_response(&value),
            Err(error) => {
                let err = chain(&error);
                tracing::warn!(path, error = err, "a network driver call failed");
                json_response(&ErrorResponse { err: &err })
            }
        }
    }

    pub(in crate::network) async fn call(&self, path: &str, body: &[u8]) -> Result<Value, DriverError> {
        let name = path.trim_start_matches('/');
        if name == "Plugin.Activate" {
            let known = self.state().endpoints().keys().cloned().collect();
            self.endpoints_at_activation.send_replace(known);
            return Ok(json!({"Implements": ["NetworkDriver"]}));
        }
        let nothing = || json!({});
        match name.strip_prefix("NetworkDriver.").unwrap_or_default() {
            // The networks span hosts, but each dockerd stores them locally.
            "GetCapabilities" => Ok(json!({"Scope": "local", "ConnectivityScope": "global"})),
            "CreateNetwork" => self.create_network(read::<CreateNetwork>(body)?).await.map(|()| nothing()),
            "DeleteNetwork" => self.delete_network(&read::<DeleteNetwork>(body)?.network_id).map(|()| nothing()),
            "CreateEndpoint" => Ok(serde_json::to_value(self.create_endpoint(&read::<CreateEndpoint>(body)?).await?)?),
            "Join" => {
                let call = read::<Endpoint>(body)?;
                self.record_sandbox(&call)?;
                Ok(serde_json::to_value(self.join(&call.endpoint_id).await?)?)
            }
            "Leave" => self.leave(&read::<Endpoint>(body)?.endpoint_id).await.map(|()| nothing()),
            "DeleteEndpoint" => {
                self.delete_endpoint(&read::<Endpoint>(body)?.endpoint_id).await?;
                self.attachments.wait_for_release().await;
                Ok(nothing())
            }
            "EndpointOperInfo" => self.ensure_interface_name(&read::<Endpoint>(body)?.endpoint_id).await.map(|()| json!({"Value": {}})),
            // The routing mesh or dockerd's bridge publishes the ports, and the list of nodes comes from the managers.
            "ProgramExternalConnectivity" | "RevokeExternalConnectivity" | "DiscoverNew" | "DiscoverDelete" => Ok(nothing()),
            _ => Err(DriverError::UnknownCall(name.to_owned())),
        }
    }
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, DriverError> {
    Ok(serde_json::from_slice(body)?)
}

fn json_response(body: &impl serde::Serialize) -> Response<Full<Bytes>> {
    let bytes = serde_json::to_vec(body).expect("the response serializes to JSON");
    let mut response = Response::new(Full::new(bytes.into()));
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(MEDIA_TYPE));
    response
}

fn adopt_listener(inherited: std::os::unix::net::UnixListener) -> io::Result<UnixListener> {
    inherited.set_nonblocking(true)?;
    UnixListener::from_std(inherited)
}

/// Listens on `socket`. An existing file is stale, because only one agent runs per state directory.
fn bind(socket: &Path) -> io::Result<UnixListener> {
    if let Some(dir) = socket.parent() {
        fs::create_dir_all(dir)?;
    }
    match fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(socket)?;
    fs::set_permissions(socket, fs::Permissions::from_mode(SOCKET_MODE))?;
    Ok(listener)
}

#[cfg(test)]
mod tests;
