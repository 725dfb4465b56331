//! The handle of the engine: its address, what is known about it, and the limits of one caller.

use crate::{
    error::{EngineError, EngineFuture},
    monitor::Monitor,
    negotiation::{Connection, Negotiator},
    patience::{Patience, ping_engine, unless_engine_hangs},
    settings::SettingsCache,
};
use std::{error::Error, fmt, sync::Arc, time::Duration};
use swarm_backend::{ByteStream, Endpoint};
use swarm_types::ApiVersion;

const DEFAULT_PORT: u16 = 2375;
/// Holds the list of some ten thousand containers.
const DEFAULT_RESPONSE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, thiserror::Error)]
#[error("container engine address {0:?} is neither unix:///path nor tcp://host:port")]
pub struct InvalidEngineAddress(pub String);

/// Cheap to clone. Clones share what they know about the engine, and each has its own limits.
/// Displays as the engine's address.
#[derive(Clone)]
pub struct Engine {
    pub(crate) endpoint: Arc<Endpoint>,
    negotiator: Arc<Negotiator>,
    monitor: Arc<Monitor>,
    pub(crate) settings: Arc<SettingsCache>,
    pub(crate) patience: Patience,
    pub(crate) response_bytes_max: usize,
    pub(crate) negotiates: bool,
}

/// An open socket for one request of the gateway's client.
pub struct PassThroughSocket {
    pub endpoint: Endpoint,
    pub stream: Box<dyn ByteStream>,
    /// Precedes the path: `/v1.41`, or nothing.
    pub prefix: String,
}

impl Engine {
    /// Does not connect, because the engine may start later. Requests wait
    /// [`Patience::WhileResponsive`], and buffer up to 64 MiB.
    #[must_use]
    pub fn new(endpoint: Endpoint) -> Self {
        Self {
            monitor: Monitor::new(endpoint.clone()),
            endpoint: Arc::new(endpoint),
            negotiator: Arc::default(),
            settings: Arc::default(),
            patience: Patience::WhileResponsive,
            response_bytes_max: DEFAULT_RESPONSE_BYTES_MAX,
            negotiates: false,
        }
    }

    /// Like [`Self::new`], for `unix:///path` or `tcp://host:port`.
    pub fn at(address: &str) -> Result<Self, InvalidEngineAddress> {
        match Endpoint::parse(address, DEFAULT_PORT) {
            // Only a listener may omit both host and port.
            Ok(endpoint) if address != "tcp://" => Ok(Self::new(endpoint)),
            _ => Err(InvalidEngineAddress(address.to_owned())),
        }
    }

    #[must_use]
    pub fn with_patience(&self, patience: Patience) -> Self {
        Self { patience, ..self.clone() }
    }

    /// A longer response fails its request. Streams have no limit.
    #[must_use]
    pub fn with_size_limit(&self, response_bytes_max: usize) -> Self {
        Self { response_bytes_max, ..self.clone() }
    }

    /// Each request of the new handle begins with [`Self::connect`]. So the 404 of a proxy whose
    /// engine has not started never counts as a missing container. A request that loses the engine
    /// ends the connection, and fails with [`EngineError::Unreachable`].
    #[must_use]
    pub fn with_negotiation(&self) -> Self {
        Self { negotiates: true, ..self.clone() }
    }

    /// Whether the engine shares this host's file system.
    #[must_use]
    pub fn is_local(&self) -> bool {
        matches!(*self.endpoint, Endpoint::Unix(_))
    }

    #[must_use]
    pub fn monitor(&self) -> &Arc<Monitor> {
        &self.monitor
    }

    /// Returns the current connection or negotiates a new one.
    pub fn connect(&self) -> EngineFuture<Connection> {
        let engine = self.clone();
        Box::pin(async move { engine.negotiator.connect(&engine.endpoint).await })
    }

    /// Needs no negotiation. Times out only after a period of `time_limit` in which the engine has
    /// made no progress.
    pub fn ping(&self, time_limit: Duration) -> EngineFuture<()> {
        let endpoint = Arc::clone(&self.endpoint);
        Box::pin(async move {
            let pinged = ping_engine(&endpoint, time_limit).await;
            pinged.map_err(|error| EngineError::unreachable(&endpoint, error))
        })
    }

    /// Runs `work` to its end, unless the engine leaves a ping unanswered. No time limit fits all
    /// work, because a prune may take minutes.
    pub async fn unless_hanging<T, E: From<EngineError>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        match unless_engine_hangs(&self.endpoint, work).await {
            Ok(result) => result,
            Err(error) => Err(EngineError::unreachable(&self.endpoint, error).into()),
        }
    }

    /// Only for the gateway, whose clients may send any path. `version` is that of the client.
    pub fn open_pass_through(
        &self,
        version: Option<ApiVersion>,
    ) -> EngineFuture<PassThroughSocket> {
        let endpoint = Endpoint::clone(&self.endpoint);
        let monitor = Arc::clone(&self.monitor);

        Box::pin(async move {
            let prefix = monitor.prefix_for_client(version).await?;
            let stream = swarm_backend::connect(&endpoint).await?;
            Ok(PassThroughSocket { endpoint, stream, prefix })
        })
    }

    /// Takes the failed read of a [`LogSocket`](crate::LogSocket), and ends the current connection.
    pub fn report_broken_socket(&self, error: std::io::Error) -> EngineError {
        match self.negotiator.current() {
            Some(connection) => self.disconnect(connection, error),
            None => EngineError::unreachable(&self.endpoint, error),
        }
    }

    pub(crate) fn disconnect(
        &self,
        lost: Connection,
        cause: impl Error + Send + Sync + 'static,
    ) -> EngineError {
        self.negotiator.disconnect(lost);
        EngineError::unreachable(&self.endpoint, cause)
    }

    /// Ends the connection of a request if its error shows that the engine is lost.
    pub(crate) fn detect_loss(&self, used: Option<Connection>, error: EngineError) -> EngineError {
        match used {
            Some(connection) if error.ends_connection() => self.disconnect(connection, error),
            _ => error,
        }
    }
}

impl fmt::Display for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.endpoint)
    }
}
