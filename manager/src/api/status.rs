//! Defines the API's errors, and maps them to status codes and messages.

use super::{
    filters::FilterError, go_json::DecodeError, later::Later, logs::LogsError, query::QueryError, request::BodyError, resolve::ResolveError,
};
use crate::{ca::rotation::RotationError, store::BatchTooLarge};
use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use http::{HeaderValue, StatusCode, header};
use serde::Serialize;
use swarm_pki::ClockFault;
use swarm_planner::{ConstraintError, CreateNetworkError, NetworkInUse};
use swarm_protocol::{NO_LEADER, headers};
use swarm_types::{
    NodeId, ServiceId,
    validate::{InvalidNetwork, InvalidPayload, InvalidReference, InvalidSpec, InvalidSwarmSpec, MalformedSpec, PortInUse},
};

/// A gRPC status code. Docker includes its name in messages and derives the HTTP status from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Code {
    InvalidArgument,
    AlreadyExists,
    FailedPrecondition,
    PermissionDenied,
    Unimplemented,
    ResourceExhausted,
    DeadlineExceeded,
    Internal,
    Unknown,
}

impl Code {
    fn status(self) -> StatusCode {
        match self {
            Self::InvalidArgument | Self::FailedPrecondition => StatusCode::BAD_REQUEST,
            Self::AlreadyExists => StatusCode::CONFLICT,
            Self::PermissionDenied => StatusCode::FORBIDDEN,
            Self::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Self::ResourceExhausted | Self::DeadlineExceeded | Self::Internal | Self::Unknown => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// The messages are Docker's where it has one.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("page not found")]
    NoSuchPage,
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error("`since` time ({since}) cannot be after `until` time ({until})")]
    EventTimes {
        since: String,
        until: String,
    },
    #[error(transparent)]
    Logs(#[from] LogsError),
    #[error(transparent)]
    Filter(#[from] FilterError),
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error(transparent)]
    Later(#[from] Later),
    #[error(transparent)]
    Malformed(#[from] MalformedSpec),
    #[error(transparent)]
    Invalid(#[from] InvalidSpec),
    #[error(transparent)]
    Constraint(#[from] ConstraintError),
    /// A template in the container spec cannot be expanded.
    #[error("{0}")]
    Template(String),
    #[error(transparent)]
    PortInUse(#[from] PortInUse),
    #[error(transparent)]
    Swarm(#[from] InvalidSwarmSpec),
    #[error("invalid {kind}: {word:?}")]
    NodeWord {
        kind: &'static str,
        word: String,
    },
    #[error("name conflicts with an existing object: service {0} already exists")]
    ServiceExists(String),
    #[error(transparent)]
    Network(#[from] InvalidNetwork),
    #[error(transparent)]
    CreateNetworkError(#[from] CreateNetworkError),
    #[error(transparent)]
    NetworkInUse(#[from] NetworkInUse),
    #[error("{found} matches found based on ID prefix: network {input} is ambiguous")]
    AmbiguousNetwork {
        input: String,
        found: usize,
    },
    #[error("Service cannot be explicitly attached to the ingress network {0:?}")]
    ExplicitIngress(String),
    #[error("service needs ingress network, but no ingress network is present")]
    NoIngress,
    #[error(transparent)]
    Payload(#[from] InvalidPayload),
    #[error(transparent)]
    Reference(#[from] InvalidReference),
    #[error("{kind}{} not found: {}", if names.len() == 1 { "" } else { "s" }, names.join(", "))]
    PayloadsMissing {
        kind: &'static str,
        names: Vec<String>,
    },
    #[error("{kind} {name} already exists")]
    PayloadExists {
        kind: &'static str,
        name: String,
    },
    #[error("{kind} '{name}' is in use by the following {}: {}", if services.len() == 1 { "service" } else { "services" }, services.join(", "))]
    PayloadInUse {
        kind: &'static str,
        name: String,
        services: Vec<String>,
    },
    #[error("only updates to Labels are allowed")]
    OnlyLabels,
    #[error("invalid {0} version")]
    PayloadVersion(&'static str),
    /// The object changed since the version that the request names.
    #[error("update out of sequence")]
    OutOfSequence,
    #[error("renaming services is not supported")]
    Rename,
    #[error("service mode change is not allowed")]
    ModeChange,
    #[error("service {0} does not have a previous spec")]
    NoPreviousSpec(ServiceId),
    #[error("service does not have a previous spec")]
    NoPreviousAuth,
    #[error("unsupported registryAuthFrom value")]
    RegistryAuthFrom,
    #[error("unrecognized rollback option {0}")]
    RollbackOption(String),
    #[error("node {0} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal")]
    RemoveManager(NodeId),
    #[error("node {0} is not down and can't be removed")]
    RemoveReady(NodeId),
    #[error("attempting to demote the last manager of the swarm")]
    DemoteLast,
    /// With its wrong clock, the node could not obtain or keep a manager certificate.
    #[error("node {0} cannot be promoted, it reports: {1}")]
    PromoteClock(NodeId, String),
    #[error("can't remove member from the raft: this would result in a loss of quorum")]
    DemoteQuorum,
    #[error("error loading cluster rootCA for update")]
    RootCa,
    #[error(transparent)]
    Rotation(#[from] RotationError),
    /// There is no cluster object yet.
    #[error("This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster.")]
    NotReady,
    #[error("{}", NO_LEADER)]
    NoLeader,
    /// This manager has no leader because its clock is wrong.
    #[error("{0}")]
    Clock(ClockFault),
    /// The leader lost its quorum or leadership during a write, which may still commit.
    #[error("{} It is not known whether this change was stored; it may still be", NO_LEADER)]
    Unconfirmed,
    /// This manager is not the leader, and the request had no effect.
    #[error("{}", NO_LEADER)]
    NotLeading,
    #[error("the connection to the leader was lost, and it is not known whether the request was carried out: {0}")]
    LeaderLost(String),
    #[error("context deadline exceeded")]
    Deadline,
    /// The batch exceeds the size limit. Nothing was stored.
    #[error(transparent)]
    TooLarge(Box<BatchTooLarge>),
    /// The leader's disk is full. Nothing was stored.
    #[error("{0}")]
    DiskFull(String),
    /// The manager is stopping, or its storage failed.
    #[error("{0}")]
    Closed(String),
    #[error("could not encode the answer: {0}")]
    Encode(String),
}

/// An error is sent either with a gRPC prefix and the matching status, or unchanged.
enum Told {
    Rpc(Code),
    Plain(StatusCode),
}

impl ApiError {
    fn told(&self) -> Told {
        use Code::{
            AlreadyExists, DeadlineExceeded, FailedPrecondition, Internal, InvalidArgument, PermissionDenied, ResourceExhausted,
            Unimplemented, Unknown,
        };
        match self {
            Self::NoSuchPage => Told::Plain(StatusCode::NOT_FOUND),
            Self::Body(BodyError::TooLarge) | Self::TooLarge(_) => Told::Plain(StatusCode::PAYLOAD_TOO_LARGE),
            Self::Resolve(ResolveError::NotFound { .. }) => Told::Plain(StatusCode::NOT_FOUND),
            Self::Later(_) => Told::Plain(StatusCode::NOT_IMPLEMENTED),
            Self::NotReady => Told::Plain(StatusCode::SERVICE_UNAVAILABLE),
            Self::Body(_)
            | Self::Decode(_)
            | Self::Query(_)
            | Self::Filter(_)
            | Self::EventTimes { .. }
            | Self::Logs(_)
            | Self::Resolve(ResolveError::Ambiguous { .. })
            | Self::AmbiguousNetwork { .. }
            | Self::Malformed(_)
            | Self::NodeWord { .. }
            | Self::PayloadVersion(_)
            | Self::NoPreviousAuth
            | Self::RegistryAuthFrom
            | Self::RollbackOption(_)
            | Self::Swarm(InvalidSwarmSpec::Name)
            | Self::Rotation(RotationError::Protocol(_)) => Told::Plain(StatusCode::BAD_REQUEST),
            Self::Reference(_) | Self::PayloadsMissing { .. } | Self::Payload(_) | Self::PayloadInUse { .. } | Self::OnlyLabels => {
                Told::Rpc(InvalidArgument)
            }
            Self::Invalid(_) | Self::Constraint(_) | Self::Template(_) | Self::PortInUse(_) => Told::Rpc(InvalidArgument),
            Self::Swarm(InvalidSwarmSpec::CertExpiry | InvalidSwarmSpec::Heartbeat | InvalidSwarmSpec::JoinTimeout) => {
                Told::Rpc(InvalidArgument)
            }
            Self::ServiceExists(_) | Self::PayloadExists { .. } => Told::Rpc(AlreadyExists),
            Self::Network(error) => match error {
                InvalidNetwork::Predefined(_) => Told::Plain(StatusCode::FORBIDDEN),
                InvalidNetwork::PredefinedLabel => Told::Rpc(PermissionDenied),
                InvalidNetwork::IngressDriver => Told::Rpc(Unimplemented),
                _ => Told::Rpc(InvalidArgument),
            },
            Self::CreateNetworkError(error) => match error {
                CreateNetworkError::NameTaken(_) => Told::Plain(StatusCode::CONFLICT),
                CreateNetworkError::IngressPresent(_) => Told::Rpc(AlreadyExists),
                CreateNetworkError::Overlap | CreateNetworkError::VniTaken { .. } => Told::Rpc(InvalidArgument),
                CreateNetworkError::NoSubnet(_) | CreateNetworkError::NoVni => Told::Rpc(FailedPrecondition),
            },
            Self::ExplicitIngress(_) => Told::Rpc(InvalidArgument),
            Self::NetworkInUse(_) | Self::NoIngress => Told::Rpc(FailedPrecondition),
            Self::Rename | Self::ModeChange => Told::Rpc(Unimplemented),
            Self::NoPreviousSpec(_)
            | Self::RemoveManager(_)
            | Self::RemoveReady(_)
            | Self::DemoteLast
            | Self::DemoteQuorum
            | Self::PromoteClock(..) => Told::Rpc(FailedPrecondition),
            // The shared "no leader" message already has the prefix.
            Self::NoLeader | Self::Clock(_) | Self::Unconfirmed | Self::NotLeading => Told::Plain(StatusCode::INTERNAL_SERVER_ERROR),
            Self::OutOfSequence | Self::LeaderLost(_) => Told::Rpc(Unknown),
            Self::Deadline => Told::Rpc(DeadlineExceeded),
            Self::DiskFull(_) => Told::Rpc(ResourceExhausted),
            Self::Rotation(RotationError::Present(_)) => Told::Rpc(Internal),
            Self::Rotation(_) => Told::Rpc(InvalidArgument),
            Self::RootCa | Self::Closed(_) | Self::Encode(_) => Told::Rpc(Internal),
        }
    }

    #[must_use]
    pub fn status(&self) -> StatusCode {
        match self.told() {
            Told::Rpc(code) => code.status(),
            Told::Plain(status) => status,
        }
    }

    /// Returns the message, with the gRPC prefix where Docker has it.
    #[must_use]
    pub fn message(&self) -> String {
        match self.told() {
            Told::Rpc(code) => format!("rpc error: code = {code:?} desc = {self}"),
            Told::Plain(_) => self.to_string(),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        #[derive(Serialize)]
        struct Message {
            message: String,
        }
        let status = self.status();
        if status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED {
            tracing::debug!(%status, error = %self, "a request failed");
        }
        let mut response = match json(status, &Message { message: self.message() }) {
            Ok(response) => response,
            Err(_) => status.into_response(),
        };
        if matches!(self, Self::NotLeading) {
            response.headers_mut().insert(headers::NOT_LEADER, HeaderValue::from_static("1"));
        }
        response
    }
}

/// Builds a JSON response. The body ends with a newline, like Go's encoder output.
pub(super) fn json<T: Serialize>(status: StatusCode, value: &T) -> Result<Response, ApiError> {
    let mut bytes = serde_json::to_vec(value).map_err(|e| ApiError::Encode(e.to_string()))?;
    bytes.push(b'\n');
    let mut response = Response::new(Body::from(bytes));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

pub(super) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}
