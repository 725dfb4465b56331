//! The connection to the engine: made when it is needed, made anew after the engine was gone.
//!
//! The agent outlives its engine and may be started before it, so the socket need not exist, and an engine that comes
//! back may be of another version: the API version is negotiated with each new connection.

use super::super::ExecutorError;
use crate::{Endpoint, InvalidEndpoint};
use bollard::{
    API_DEFAULT_VERSION, ClientVersion, Docker, errors::Error as BollardError, models::ContainerInspectResponse,
    query_parameters::InspectContainerOptions,
};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use swarm_types::ApiVersion;

/// Where an engine without TLS listens if its address names no port.
const DEFAULT_PORT: u16 = 2375;

/// Longest wait for the engine to answer the first question of a new connection.
const NEGOTIATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest wait for answers that need no work in the engine. A busy two-core machine has needed five seconds.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The address of an engine cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("container engine address {0:?} is neither unix:///path nor tcp://host:port")]
pub struct InvalidEngineAddress(pub String);

/// A negotiated connection. Each call opens a socket of its own, so it can be used from many loops at once.
#[derive(Clone)]
pub(super) struct Engine {
    docker: Docker,
    pub(super) api: ApiVersion,
    /// Tells connections apart, so that a late error does not drop a newer connection.
    serial: u64,
}

impl Engine {
    /// For calls that are answered at once.
    pub(super) fn docker(&self) -> &Docker {
        &self.docker
    }

    /// For calls that the engine answers only when their work is done, which takes `duration_max` at most.
    pub(super) fn slow_client(&self, duration_max: Duration) -> Docker {
        self.docker.clone().with_timeout(duration_max + RESPONSE_TIMEOUT)
    }
}

/// Where the engine is, and the present connection.
#[derive(Clone)]
pub(super) struct EngineClient {
    host: Arc<str>,
    /// Never held while waiting: a loop may turn to something else in the middle of a negotiation.
    current: Arc<Mutex<ConnectionSlot>>,
}

#[derive(Default)]
struct ConnectionSlot {
    engine: Option<Engine>,
    serial: u64,
}

impl EngineClient {
    pub(super) fn new(host: &str) -> Result<Self, InvalidEngineAddress> {
        let known = ["unix://", "tcp://"].iter().any(|scheme| host.strip_prefix(scheme).is_some_and(|rest| !rest.is_empty()));
        if !known {
            return Err(InvalidEngineAddress(host.to_owned()));
        }
        Ok(Self { host: host.into(), current: Arc::default() })
    }

    /// Whether paths of the engine's host are paths of this host.
    pub(super) fn is_local(&self) -> bool {
        self.host.starts_with("unix://")
    }

    /// The present connection, or a new one.
    pub(super) async fn engine(&self) -> Result<Engine, ExecutorError> {
        if let Some(engine) = self.current().engine.clone() {
            return Ok(engine);
        }
        let docker = self.negotiate().await.map_err(|error| self.unreachable(error))?;
        let ClientVersion { major_version, minor_version } = docker.client_version();
        let api = ApiVersion::new(major_version.try_into().unwrap_or(u16::MAX), minor_version.try_into().unwrap_or(u16::MAX));
        tracing::debug!(host = %self.host, %api, "connected to the container engine");
        let mut current = self.current();
        current.serial += 1;
        let serial = current.serial;
        // Several loops may have negotiated at once; all their connections are good, and the last is kept.
        Ok(current.engine.insert(Engine { docker, api, serial }).clone())
    }

    /// Where the engine answers, for calls that the client library cannot make.
    pub(super) fn endpoint(&self) -> Result<Endpoint, InvalidEndpoint> {
        Endpoint::parse(&self.host, DEFAULT_PORT)
    }

    /// A container as the engine tells of it; `None` if there is none of this id or name.
    pub(super) async fn inspect_container(&self, engine: &Engine, name: &str) -> Result<Option<ContainerInspectResponse>, ExecutorError> {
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

    async fn negotiate(&self) -> Result<Docker, BollardError> {
        let connect = if self.is_local() { Docker::connect_with_unix } else { Docker::connect_with_http };
        let docker = connect(&self.host, RESPONSE_TIMEOUT.as_secs(), API_DEFAULT_VERSION)?;
        tokio::time::timeout(NEGOTIATION_TIMEOUT, docker.negotiate_version()).await.unwrap_or(Err(BollardError::RequestTimeoutError))
    }

    /// What an error of `engine` means. Forgets the connection if it is of no use any more.
    pub(super) fn classify_error(&self, engine: &Engine, error: BollardError) -> ExecutorError {
        let class = ErrorClass::of(&error);
        if class == ErrorClass::ConnectionLost {
            self.drop_connection(engine);
        }
        match (class, error) {
            (ErrorClass::Rejected, BollardError::DockerResponseServerError { message, .. }) => ExecutorError::Rejected(message),
            (ErrorClass::Transient, error) => {
                ExecutorError::Transient { what: "the container engine did not do what it was asked".into(), source: Some(Box::new(error)) }
            }
            (_, error) => self.unreachable(error),
        }
    }

    /// What an error of a connection of one's own to `engine` means: the connection that others use is of no use any more.
    pub(super) fn lost(&self, engine: &Engine, error: Box<dyn std::error::Error + Send + Sync>) -> ExecutorError {
        self.drop_connection(engine);
        ExecutorError::Unreachable { host: self.host.to_string(), source: error }
    }

    fn drop_connection(&self, engine: &Engine) {
        let mut current = self.current();
        if current.engine.as_ref().is_some_and(|held| held.serial == engine.serial) {
            current.engine = None;
        }
    }

    fn unreachable(&self, error: BollardError) -> ExecutorError {
        ExecutorError::Unreachable { host: self.host.to_string(), source: Box::new(error) }
    }
}

/// What an error of the client library says about the engine.
#[derive(Debug, PartialEq, Eq)]
enum ErrorClass {
    /// The engine understood and said no.
    Rejected,
    /// The engine answered something that cannot be used; asking again may help.
    Transient,
    /// The engine may be gone, or be another one than before.
    ConnectionLost,
}

impl ErrorClass {
    fn of(error: &BollardError) -> Self {
        match error {
            BollardError::DockerResponseServerError { status_code: 400, message } if message.contains("API version") => {
                // "client version 1.53 is too new": another engine answers at this address now.
                Self::ConnectionLost
            }
            // A proxy before the engine, or an engine that is going down.
            BollardError::DockerResponseServerError { status_code: 502..=504, .. } => Self::Transient,
            BollardError::DockerResponseServerError { .. } => Self::Rejected,
            BollardError::JsonDataError { .. } | BollardError::RequestTimeoutError => Self::Transient,
            // The rest are failures of the transport; an answer cut short shows as one of JSON.
            _ => Self::ConnectionLost,
        }
    }
}

/// Status of an answer that refuses, if `error` is one.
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
    fn only_unix_and_tcp_addresses_are_taken() {
        for good in ["unix:///run/docker.sock", "tcp://10.0.0.1:2375"] {
            assert!(EngineClient::new(good).is_ok(), "{good}");
        }
        for bad in ["", "unix://", "npipe:////./pipe/docker", "ssh://host", "/run/docker.sock"] {
            assert!(EngineClient::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn verdicts() {
        assert_eq!(ErrorClass::of(&response(404, "No such image: x")), ErrorClass::Rejected);
        assert_eq!(ErrorClass::of(&response(500, "port is already allocated")), ErrorClass::Rejected);
        assert_eq!(ErrorClass::of(&response(503, "")), ErrorClass::Transient);
        let old = response(400, "client version 1.53 is too new. Maximum supported API version is 1.41");
        assert_eq!(ErrorClass::of(&old), ErrorClass::ConnectionLost);
        let gone = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        assert_eq!(ErrorClass::of(&gone.into()), ErrorClass::ConnectionLost);
    }

    #[tokio::test]
    async fn an_absent_engine_is_a_temporary_error() {
        let client = EngineClient::new("unix:///nonexistent/docker.sock").expect("a good address");
        let error = client.engine().await.err().expect("nobody is there");
        assert!(error.is_temporary());
        assert_eq!(error.to_string(), "cannot reach the container engine at unix:///nonexistent/docker.sock");
    }
}
