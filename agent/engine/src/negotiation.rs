//! Finds the API version for the agent's own requests.
//!
//! For example, the operator upgrades dockerd from 20.10 to 29. A request fails during the restart
//! and ends the connection. The next one negotiates anew, and new containers use the newer API.
//!
//! `monitor` describes the engine to the gateway's clients, and guesses what the engine does not
//! tell. A container must not be created from a guess, so a negotiation fails instead.

use crate::{error::EngineError, patience::REQUEST_TIMEOUT};
use futures_util::{
    FutureExt as _, TryFutureExt as _,
    future::{BoxFuture, Shared},
};
use http::Method;
use serde::de::Error as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use swarm_backend::Endpoint;
use swarm_engine_api::ApiRange;
use swarm_types::ApiVersion;

pub(crate) const VERSION_PATH: &str = "/version";
pub(crate) const VERSION_BYTES_MAX: usize = 1 << 20;

/// The result of a negotiation. It holds no socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connection {
    /// The engine's version that is closest to [`ApiVersion::NEWEST`].
    pub api: ApiVersion,
    /// Counts the negotiations. With another number, the engine may have other settings.
    pub serial: u64,
}

/// Never locked across an await, because a caller may stop polling during a negotiation.
#[derive(Default)]
pub(crate) struct Negotiator(Mutex<ConnectionSlot>);

#[derive(Default)]
struct ConnectionSlot {
    connection: Option<Connection>,
    /// All callers share one request, and none cancels it, because the engine starts processes for
    /// it.
    negotiation: Option<Negotiation>,
    serial: u64,
}

type Negotiation = Shared<BoxFuture<'static, Result<ApiVersion, Arc<EngineError>>>>;

impl Negotiator {
    pub(crate) async fn connect(&self, endpoint: &Endpoint) -> Result<Connection, EngineError> {
        if let Some(connection) = self.current() {
            return Ok(connection);
        }

        let start = || negotiate(endpoint.clone()).map_err(Arc::new).boxed().shared();
        let negotiation = self.slot().negotiation.get_or_insert_with(start).clone();
        let result = negotiation.clone().await;

        // Of the callers that share the negotiation, only the first one stores the connection.
        let mut slot = self.slot();
        let is_first = slot.negotiation.take_if(|pending| pending.ptr_eq(&negotiation)).is_some();
        let api = result.map_err(|error| EngineError::unreachable(endpoint, error))?;

        slot.serial += u64::from(is_first);
        let connection = Connection { api, serial: slot.serial };
        if is_first {
            tracing::debug!(host = %endpoint, %api, "connected to the container engine");
            slot.connection = Some(connection);
        }
        Ok(connection)
    }

    pub(crate) fn current(&self) -> Option<Connection> {
        self.slot().connection
    }

    /// A late error does not end a newer connection.
    pub(crate) fn disconnect(&self, lost: Connection) {
        self.slot().connection.take_if(|current| current.serial == lost.serial);
    }

    fn slot(&self) -> MutexGuard<'_, ConnectionSlot> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn negotiate(endpoint: Endpoint) -> Result<ApiVersion, EngineError> {
    let response = swarm_backend::fetch(
        &endpoint,
        Method::GET,
        VERSION_PATH,
        REQUEST_TIMEOUT,
        VERSION_BYTES_MAX,
    )
    .await?;
    if !response.status.is_success() {
        return Err(EngineError::refusal(&response));
    }

    match ApiRange::of_engine(&serde_json::from_slice(&response.body)?) {
        Some(versions) => Ok(versions.closest(ApiVersion::NEWEST)),
        None => Err(serde_json::Error::custom("the engine names no valid API version").into()),
    }
}

/// Takes the version of a [`Connection`]. Without a prefix, an engine responds in its newest form,
/// and that of a later engine may lack what the agent reads.
pub(crate) fn default_prefix(api: ApiVersion) -> String {
    if api < ApiVersion::NEWEST { String::new() } else { format!("/v{api}") }
}
