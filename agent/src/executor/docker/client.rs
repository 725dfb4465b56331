//! Connects to the engine on demand, and classifies its errors.
//!
//! The agent may start before the engine, and a restarted engine may have another version. Each new
//! connection therefore negotiates the API version.

use super::super::ExecutorError;
use crate::{
    Endpoint,
    backend::{ENGINE_REQUEST_TIMEOUT, ping_engine, unless_engine_hangs},
};
use bollard::{
    API_DEFAULT_VERSION, ClientVersion, Docker, errors::Error as BollardError,
    models::ContainerInspectResponse, query_parameters::InspectContainerOptions,
};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use swarm_types::ApiVersion;

const DEFAULT_PORT: u16 = 2375;

#[derive(Debug, thiserror::Error)]
#[error("container engine address {0:?} is neither unix:///path nor tcp://host:port")]
pub struct InvalidEngineAddress(pub String);

/// A negotiated connection. Each call opens its own socket, so calls can run concurrently.
#[derive(Clone)]
pub(super) struct Engine {
    docker: Docker,
    pub(super) api: ApiVersion,
    /// Identifies the connection, so that a late error does not drop a newer one.
    pub(super) serial: u64,
}

impl Engine {
    pub(super) fn docker(&self) -> &Docker {
        &self.docker
    }

    /// Returns a client for operations that block for up to `duration_max`.
    pub(super) fn slow_client(&self, duration_max: Duration) -> Docker {
        self.docker.clone().with_timeout(duration_max + ENGINE_REQUEST_TIMEOUT)
    }
}

#[derive(Clone)]
pub(super) struct EngineClient {
    host: Arc<str>,
    /// For requests that bypass bollard.
    pub(super) endpoint: Endpoint,
    /// Never locked across an await, because a caller may stop polling during a negotiation.
    current: Arc<Mutex<ConnectionSlot>>,
}

#[derive(Default)]
struct ConnectionSlot {
    engine: Option<Engine>,
    /// All callers share one request, and none cancels it, because the engine starts processes for
    /// it.
    negotiation: Option<Negotiation>,
    serial: u64,
}

type Negotiation = Shared<BoxFuture<'static, Result<Docker, Arc<BollardError>>>>;

impl EngineClient {
    pub(super) fn new(host: &str) -> Result<Self, InvalidEngineAddress> {
        let has_known_scheme = ["unix://", "tcp://"]
            .iter()
            .any(|scheme| host.strip_prefix(scheme).is_some_and(|rest| !rest.is_empty()));

        match Endpoint::parse(host, DEFAULT_PORT) {
            Ok(endpoint) if has_known_scheme => {
                Ok(Self { host: host.into(), endpoint, current: Arc::default() })
            }
            _ => Err(InvalidEngineAddress(host.to_owned())),
        }
    }

    /// Whether the engine shares this host's file system.
    pub(super) fn is_local(&self) -> bool {
        self.host.starts_with("unix://")
    }

    /// Returns the current connection or negotiates a new one.
    pub(super) async fn engine(&self) -> Result<Engine, ExecutorError> {
        if let Some(engine) = self.current().engine.clone() {
            return Ok(engine);
        }

        let negotiation =
            self.current().negotiation.get_or_insert_with(|| self.negotiate()).clone();
        let result = negotiation.clone().await;

        // Of the callers that share the negotiation, only the first one stores the connection.
        let mut current = self.current();
        let is_first =
            current.negotiation.take_if(|pending| pending.ptr_eq(&negotiation)).is_some();
        let docker = result.map_err(|error| self.unreachable(error))?;
        let ClientVersion { major_version, minor_version } = docker.client_version();
        let api = ApiVersion::new(
            major_version.try_into().unwrap_or(u16::MAX),
            minor_version.try_into().unwrap_or(u16::MAX),
        );

        current.serial += u64::from(is_first);
        let engine = Engine { docker, api, serial: current.serial };
        if is_first {
            tracing::debug!(host = %self.host, %api, "connected to the container engine");
            current.engine = Some(engine.clone());
        }
        Ok(engine)
    }

    /// Needs no negotiation.
    pub(super) async fn ping(&self, time_limit: Duration) -> Result<(), ExecutorError> {
        ping_engine(&self.endpoint, time_limit).await.map_err(|error| self.unreachable(error))
    }

    /// For the first request of a caller that must not wait for an engine that hangs.
    pub(super) async fn unless_hanging<T>(
        &self,
        request: impl Future<Output = Result<T, ExecutorError>>,
    ) -> Result<T, ExecutorError> {
        unless_engine_hangs(&self.endpoint, request)
            .await
            .map_err(|error| self.unreachable(error))?
    }

    /// Returns `None` if no container has this id or name.
    pub(super) async fn inspect_container(
        &self,
        engine: &Engine,
        name: &str,
    ) -> Result<Option<ContainerInspectResponse>, ExecutorError> {
        let inspected = engine.docker().inspect_container(name, None::<InspectContainerOptions>);
        match inspected.await {
            Ok(inspected) => Ok(Some(inspected)),
            Err(error) if status_of(&error) == Some(404) => Ok(None),
            Err(error) => Err(self.classify_error(engine, error)),
        }
    }

    fn current(&self) -> MutexGuard<'_, ConnectionSlot> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn negotiate(&self) -> Negotiation {
        let connect =
            if self.is_local() { Docker::connect_with_unix } else { Docker::connect_with_http };
        let docker = connect(&self.host, ENGINE_REQUEST_TIMEOUT.as_secs(), API_DEFAULT_VERSION);
        async move { Ok(docker?.negotiate_version().await?) }.boxed().shared()
    }

    /// Converts a bollard error, and drops the connection if it is lost.
    pub(super) fn classify_error(&self, engine: &Engine, error: BollardError) -> ExecutorError {
        let class = ErrorClass::of(&error);
        if class == ErrorClass::ConnectionLost {
            self.drop_connection(engine);
        }

        match (class, error) {
            (ErrorClass::Rejected, BollardError::DockerResponseServerError { message, .. }) => {
                ExecutorError::Rejected(message)
            }
            (ErrorClass::Transient, error) => ExecutorError::Transient {
                what: "the container engine could not complete the request".into(),
                source: Some(Box::new(error)),
            },
            (_, error) => self.unreachable(error),
        }
    }

    /// Converts the transport error of a request that bypassed bollard, and drops the shared
    /// connection.
    pub(super) fn connection_lost(
        &self,
        engine: &Engine,
        error: Box<dyn std::error::Error + Send + Sync>,
    ) -> ExecutorError {
        self.drop_connection(engine);
        ExecutorError::Unreachable { host: self.host.to_string(), source: error }
    }

    fn drop_connection(&self, engine: &Engine) {
        let mut current = self.current();
        if current.engine.as_ref().is_some_and(|held| held.serial == engine.serial) {
            current.engine = None;
        }
    }

    fn unreachable(&self, error: impl std::error::Error + Send + Sync + 'static) -> ExecutorError {
        ExecutorError::Unreachable { host: self.host.to_string(), source: Box::new(error) }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum ErrorClass {
    Rejected,
    /// The response is unusable, but a retry may succeed.
    Transient,
    /// The engine may have stopped or been replaced.
    ConnectionLost,
}

impl ErrorClass {
    fn of(error: &BollardError) -> Self {
        match error {
            BollardError::DockerResponseServerError { status_code: 400, message }
                if message.contains("API version") =>
            {
                // "client version 1.53 is too new" means that the engine was replaced.
                Self::ConnectionLost
            }
            // These come from a proxy, or from an engine that is shutting down.
            BollardError::DockerResponseServerError { status_code: 502..=504, .. } => {
                Self::Transient
            }
            BollardError::DockerResponseServerError { .. } => Self::Rejected,
            BollardError::JsonDataError { .. } | BollardError::RequestTimeoutError => {
                Self::Transient
            }
            // The rest are transport errors. A truncated response appears as a JSON error.
            _ => Self::ConnectionLost,
        }
    }
}

pub(super) fn status_of(error: &BollardError) -> Option<u16> {
    match error {
        BollardError::DockerResponseServerError { status_code, .. } => Some(*status_code),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status_code: u16, message: &str) -> BollardError {
        BollardError::DockerResponseServerError { status_code, message: message.into() }
    }

    #[test]
    fn only_unix_and_tcp_addresses_are_accepted() {
        for good in ["unix:///run/docker.sock", "tcp://10.0.0.1:2375"] {
            assert!(EngineClient::new(good).is_ok(), "{good}");
        }
        for bad in ["", "unix://", "npipe:////./pipe/docker", "ssh://host", "/run/docker.sock"] {
            assert!(EngineClient::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn errors_are_classified() {
        assert_eq!(ErrorClass::of(&response(404, "No such image: x")), ErrorClass::Rejected);
        assert_eq!(
            ErrorClass::of(&response(500, "port is already allocated")),
            ErrorClass::Rejected
        );
        assert_eq!(ErrorClass::of(&response(503, "")), ErrorClass::Transient);
        let old =
            response(400, "client version 1.53 is too new. Maximum supported API version is 1.41");
        assert_eq!(ErrorClass::of(&old), ErrorClass::ConnectionLost);
        let gone = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert_eq!(ErrorClass::of(&gone.into()), ErrorClass::ConnectionLost);
    }

    #[tokio::test]
    async fn an_absent_engine_is_a_temporary_error() {
        let client = EngineClient::new("unix:///nonexistent/docker.sock").expect("a good address");
        let error = client.engine().await.err().expect("the socket does not exist");
        assert!(error.is_temporary());
        assert_eq!(
            error.to_string(),
            "cannot reach the container engine at unix:///nonexistent/docker.sock"
        );
    }
}
