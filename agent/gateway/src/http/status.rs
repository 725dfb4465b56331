//! Maps the gateway's errors to HTTP statuses. The statuses are Docker's, even where others would
//! fit better.

use super::{body::BodyError, version::UnsupportedVersion};
use http::StatusCode;
use swarm_backend::BackendError;
use swarm_engine::EngineError;
use swarm_host::membership::{
    InitError, JoinError, LOCKED, LeaveError, ManagerView, NodeView, UnlockError,
    UnsupportedFeature,
};
use swarm_types::{LocalNodeState, error_chain::chain};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    pub status: StatusCode,
    pub message: String,
}

impl ApiError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }
}

const NO_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker \
    swarm join\" to connect this node to swarm and try again.";
const WORKER: &str = "This node is not a swarm manager. Worker nodes can't be used to view or \
    modify cluster state. Please run this command on a manager node or promote the current node \
    to a manager.";
const NOT_READY: &str = "This node is not a swarm manager. Manager is being prepared or has \
    trouble connecting to the cluster.";
pub(crate) const EXPIRED: &str = "Swarm certificates have expired. To replace them, run `swarm ca \
    --renew-expired` on a manager, or leave the swarm and join again.";

pub(crate) fn invalid_path() -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, "invalid request path")
}

pub(crate) fn page_not_found() -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "page not found")
}

/// Explains why this host cannot serve cluster requests.
pub(crate) fn no_manager(view: &NodeView) -> ApiError {
    let has_trouble = view.state == LocalNodeState::Error || view.manager == ManagerView::NotReady;
    if has_trouble && let Some(fault) = view.clock_fault {
        return ApiError::new(StatusCode::SERVICE_UNAVAILABLE, fault.to_string());
    }

    let message = match (view.state, view.manager) {
        (_, ManagerView::Locked) => LOCKED,
        _ if view.is_expired => EXPIRED,
        (_, ManagerView::NotReady | ManagerView::Ready) => NOT_READY,
        (LocalNodeState::Inactive, _) => NO_SWARM,
        // After a failed join the host is not in a swarm.
        _ if view.node_id.is_none() => NO_SWARM,
        _ => WORKER,
    };
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

/// Also logs an engine that does not respond.
impl From<EngineError> for ApiError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Transport(error) => engine_failure(&error),
            // The gateway never negotiates, so a ping has timed out.
            EngineError::Unreachable { .. } => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "the node's Docker daemon does not respond",
            ),
            EngineError::Refused { status, message } => Self::new(status, message),
            EngineError::InvalidRequest(_) => invalid_path(),
            EngineError::Failed(_) | EngineError::Stalled(_) | EngineError::Malformed(_) => {
                Self::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
            }
        }
    }
}

fn engine_failure(error: &BackendError) -> ApiError {
    tracing::warn!(error = %chain(error), "the engine does not respond");

    match error {
        BackendError::Connect { endpoint, .. } => ApiError::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!(
                "Cannot connect to the Docker daemon at {endpoint}. Is the docker daemon running?"
            ),
        ),
        BackendError::Broken { endpoint, .. }
        | BackendError::Timeout { endpoint, .. }
        | BackendError::TooLong { endpoint, .. } => ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("the Docker daemon at {endpoint} did not complete the request: {error}"),
        ),
    }
}

impl From<UnsupportedVersion> for ApiError {
    fn from(error: UnsupportedVersion) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error.to_string())
    }
}

impl From<UnsupportedFeature> for ApiError {
    fn from(error: UnsupportedFeature) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, error.to_string())
    }
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> Self {
        let status = match error {
            BodyError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            BodyError::Broken(_)
            | BodyError::Empty
            | BodyError::Json(_)
            | BodyError::InvalidValue(_) => StatusCode::BAD_REQUEST,
        };
        Self::new(status, error.to_string())
    }
}

impl From<InitError> for ApiError {
    fn from(error: InitError) -> Self {
        let status = match &error {
            InitError::Unsupported(unsupported) => return (*unsupported).into(),
            InitError::AlreadyInSwarm
            | InitError::NoManager(_)
            | InitError::NotConnected(_)
            | InitError::NoSwarm
            | InitError::NotManager
            | InitError::Locked
            | InitError::Interrupted(_) => StatusCode::SERVICE_UNAVAILABLE,
            InitError::Address(_) | InitError::Spec(_) => StatusCode::BAD_REQUEST,
            InitError::Pool(_)
            | InitError::Settings(_)
            | InitError::Manager(_)
            | InitError::State(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<JoinError> for ApiError {
    fn from(error: JoinError) -> Self {
        let status = match &error {
            JoinError::AlreadyInSwarm
            | JoinError::Timeout
            | JoinError::Unavailable(_)
            | JoinError::Interrupted(_) => StatusCode::SERVICE_UNAVAILABLE,
            JoinError::Address(_) | JoinError::NoRemote | JoinError::Token(_) => {
                StatusCode::BAD_REQUEST
            }
            JoinError::Refused { status, .. } => {
                StatusCode::from_u16(*status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
            }
            JoinError::NotManager(_)
            | JoinError::OutdatedManager
            | JoinError::Clock(_)
            | JoinError::State(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<UnlockError> for ApiError {
    fn from(error: UnlockError) -> Self {
        let status = match &error {
            UnlockError::Refused { status, .. } => {
                StatusCode::from_u16(*status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
            }
            UnlockError::Unavailable(_) | UnlockError::Exited(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.to_string())
    }
}

impl From<LeaveError> for ApiError {
    fn from(error: LeaveError) -> Self {
        let status = match &error {
            LeaveError::NoSwarm
            | LeaveError::Manager(_)
            | LeaveError::Locked
            | LeaveError::Stopping => StatusCode::SERVICE_UNAVAILABLE,
            LeaveError::Containers(_)
            | LeaveError::LeftWithContainers(_)
            | LeaveError::State(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}
