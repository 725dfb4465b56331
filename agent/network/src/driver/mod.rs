//! A remote network driver for dockerd. It connects a container to its cluster networks before the
//! container's first process runs.
//!
//! dockerd finds the driver's socket in its plugin directory and calls it for each network,
//! endpoint and link. Invariants:
//! - The effect of a completed call is saved in the [`state`]. An interrupted call may be repeated.
//! - A link belongs to the endpoint that joined last with its address, so a late call for an older
//!   endpoint removes nothing.
//! - Containers keep running while the agent is down. The [`standby`] answers for a stopped agent.

mod calls;
mod hosts_file;
mod protocol;
mod socket;
pub(crate) mod standby;

use super::{
    dataplane_loop::Request,
    dns::redirects::DnsRedirects,
    isolation::TaskStarts,
    standalone::attachments::{AttachError, Attachments},
};
use crate::driver_state::DriverState;
use protocol::{
    ACTIVATE, CreateEndpoint, CreateNetwork, DeleteNetwork, Endpoint, constant_response,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use swarm_types::{error_chain::chain, standalone::NETWORK_UNAVAILABLE};
use tokio::sync::{mpsc, watch};

/// A failed driver call. The text passes through dockerd into the task's status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DriverError {
    #[error("networks of this driver can only be created by the swarm agent")]
    ForeignNetwork,
    #[error("the swarm agent does not know network {0}")]
    NoNetwork(String),
    #[error("the swarm has not given this container an address")]
    NoAddress,
    #[error(
        "address already in use: the task of this container has ended, and another task has the \
         address {0}"
    )]
    AddressReused(std::net::IpAddr),
    #[error(
        "only the swarm agent starts a task of a restricted stack; restart its service instead"
    )]
    RestrictedTask,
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

impl DriverError {
    /// Whether a later start of the container may succeed without the operator.
    fn is_temporary(&self) -> bool {
        match self {
            Self::Attach(error) => {
                !matches!(error, AttachError::InvalidOption(_) | AttachError::Refused(_))
            }
            Self::NoNetwork(_)
            | Self::NoEndpoint(_)
            | Self::Link(_)
            | Self::SaveState(_)
            | Self::Stopping => true,
            Self::ForeignNetwork
            | Self::RestrictedTask
            | Self::NoAddress
            | Self::AddressReused(_)
            | Self::Mac(_)
            | Self::Call(_)
            | Self::UnknownCall(_) => false,
        }
    }
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Driver {
    state: Arc<Mutex<DriverState>>,
    requests: mpsc::Sender<Request>,
    attachments: Arc<Attachments>,
    pub(crate) redirects: Arc<DnsRedirects>,
    pub starts: TaskStarts,
    /// The endpoints that existed at `Plugin.Activate`, which dockerd calls once per process.
    endpoints_at_activation: Arc<watch::Sender<BTreeSet<String>>>,
    engine_root_rx: watch::Receiver<Option<PathBuf>>,
}

fn lock_state(state: &Mutex<DriverState>) -> MutexGuard<'_, DriverState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Driver {
    pub(crate) fn new(
        state: Arc<Mutex<DriverState>>,
        requests: mpsc::Sender<Request>,
        attachments: Arc<Attachments>,
        redirects: Arc<DnsRedirects>,
    ) -> Self {
        Self {
            state,
            requests,
            attachments,
            redirects,
            starts: TaskStarts::default(),
            endpoints_at_activation: Arc::default(),
            engine_root_rx: watch::channel(None).1,
        }
    }

    /// Lets the driver find the `/etc/hosts` of the containers.
    pub(crate) fn with_engine_root(self, engine_root_rx: watch::Receiver<Option<PathBuf>>) -> Self {
        Self { engine_root_rx, ..self }
    }

    /// Locks the state. The guard must not be held across an await.
    pub(crate) fn state(&self) -> MutexGuard<'_, DriverState> {
        lock_state(&self.state)
    }

    /// The endpoints of a previous dockerd process. None of them belongs to a starting container.
    pub(crate) fn endpoints_at_activation(&self) -> watch::Receiver<BTreeSet<String>> {
        self.endpoints_at_activation.subscribe()
    }

    async fn respond(self, path: String, body: bytes::Bytes) -> Result<Value, String> {
        self.call(&path, &body).await.map_err(|error| {
            let text = chain(&error);
            // The agent's own check of the driver requests a foreign network.
            if !matches!(error, DriverError::ForeignNetwork) {
                tracing::warn!(path, error = text, "a network driver call failed");
            }

            if error.is_temporary() { format!("{NETWORK_UNAVAILABLE}: {text}") } else { text }
        })
    }

    pub(crate) async fn call(&self, path: &str, body: &[u8]) -> Result<Value, DriverError> {
        let name = path.trim_start_matches('/');
        if path == ACTIVATE {
            let known = self.state().endpoints().keys().cloned().collect();
            self.endpoints_at_activation.send_replace(known);
        }

        let nothing = || json!({});
        match name.strip_prefix("NetworkDriver.").unwrap_or_default() {
            "CreateNetwork" => {
                self.create_network(read::<CreateNetwork>(body)?).await.map(|()| nothing())
            }
            "DeleteNetwork" => {
                self.delete_network(&read::<DeleteNetwork>(body)?.network_id).map(|()| nothing())
            }
            "CreateEndpoint" => {
                let call = read::<CreateEndpoint>(body)?;
                let response = self.create_endpoint(&call).await?;
                Ok(serde_json::to_value(response)?)
            }
            "Join" => {
                let call = read::<Endpoint>(body)?;
                let response = self.join(&call.endpoint_id, call.sandbox_key).await?;
                Ok(serde_json::to_value(response)?)
            }
            "Leave" => self.leave(&read::<Endpoint>(body)?.endpoint_id).await.map(|()| nothing()),
            "DeleteEndpoint" => {
                self.delete_endpoint(&read::<Endpoint>(body)?.endpoint_id).await?;
                self.attachments.wait_for_release().await;
                Ok(nothing())
            }
            "EndpointOperInfo" => {
                let call = read::<Endpoint>(body)?;
                self.ensure_interface_name(&call.endpoint_id).await?;
                self.ensure_plain_host_address(&call.endpoint_id).await;
                Ok(json!({"Value": {}}))
            }
            _ => constant_response(path).ok_or_else(|| DriverError::UnknownCall(name.to_owned())),
        }
    }
}

fn read<T: DeserializeOwned>(body: &[u8]) -> Result<T, DriverError> {
    Ok(serde_json::from_slice(body)?)
}

#[cfg(test)]
mod tests;
