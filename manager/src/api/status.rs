//! Defines the API's errors, and maps them to status codes and messages.

use super::{json_chunks::JsonChunks, resolve::ResolveError, unsupported::UnsupportedFeature};
use crate::{
    ca::rotation::RotationError,
    call::CallError,
    node_streams::{OpenError, locate::AmbiguousPrefix},
    store::BatchTooLarge,
    version_gate::FeatureUnavailable,
};
use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use http::{HeaderValue, StatusCode, header};
use serde::Serialize;
use swarm_access::{Denial, InvalidCredential, PolicyError};
use swarm_deploy::RevisionError;
use swarm_engine_api::{DecodeError, FilterError, QueryError};
use swarm_pki::ClockFault;
use swarm_planner::{ConstraintError, CreateNetworkError, NetworkInUse};
use swarm_protocol::{NO_LEADER, headers};
use swarm_summary::SummaryError;
use swarm_types::{
    ApiVersion, MalformedLabel, NodeId, ServiceId,
    access::Right,
    limits::REQUEST_BYTES_MAX,
    validate::{InvalidNetwork, InvalidPayload, InvalidReference, InvalidSpec, InvalidSwarmSpec, MalformedSpec, PortInUse},
};

/// A gRPC status code. Docker includes its name in messages and derives the HTTP status from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GrpcCode {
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

impl GrpcCode {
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

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("the request body is larger than {} MiB", REQUEST_BYTES_MAX >> 20)]
    TooLarge,
    #[error("unsupported Content-Type header ({0}): must be 'application/json'")]
    ContentType(String),
    #[error("got EOF while reading request body")]
    Missing,
    #[error("could not read the request body: {0}")]
    Broken(String),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogsError {
    #[error("Bad parameters: you must choose at least one stream")]
    NoOutput,
    /// For example, a network attachment task.
    #[error("logs only supported on container tasks")]
    NoContainer,
    #[error("tail value must be a positive integer or \"all\"")]
    Tail,
    #[error("negative tail values not supported")]
    NegativeTail,
    #[error("could not parse since timestamp: strconv.ParseInt: parsing {0:?}: invalid syntax")]
    Since(String),
    #[error("since must be a time in RFC 3339, such as 2026-01-02T03:04:05Z")]
    SinceTime,
    #[error("exactly one of the parameters stack, service and task is required")]
    Source,
}

#[derive(Debug, thiserror::Error)]
pub enum UserError {
    #[error("the name of a user has up to 63 lower-case letters, digits, '.', '@' and '-', and starts with a letter or a digit")]
    Name,
    #[error("user {0} already exists")]
    Exists(String),
    #[error("a role applies either to the whole cluster or to between 1 and {0} stacks")]
    Scope(usize),
    #[error("invalid stack {0:?} for this role: use up to 63 lower-case letters, digits and '-', and start with a letter or a digit")]
    Stack(String),
    #[error("the name of stack {0} differs only in case from that of a stack with grants or a quota")]
    StackCase(String),
    #[error("the right '{0}' comes only with a role; env, configs and logs can be allowed separately")]
    Right(Right),
    #[error("the expiry of a credential must be positive and at most 10 years")]
    Expiry,
    #[error("a user can have at most {0} valid credentials; rotate without --keep to revoke them")]
    Credentials(usize),
}

pub(super) type ApiResult<T = Response> = Result<T, ApiError>;

/// The messages are Docker's where it has one.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("page not found")]
    PageNotFound,
    #[error(transparent)]
    Unauthenticated(#[from] InvalidCredential),
    #[error(transparent)]
    Denied(#[from] Denial),
    #[error("too many failed attempts from this address: {0}")]
    TooManyFailures(InvalidCredential),
    #[error("this client or its stack has too many {0}; close some and try again")]
    TooMany(&'static str),
    #[error("the request was ended because its rights changed, the API port closed, or the manager lost the quorum")]
    AccessEnded,
    #[error("this path needs a WebSocket of version 13 over HTTP/1.1")]
    NoWebSocket,
    #[error("the web UI needs the API port, which is off; open it with `swarm update --api=on`")]
    PortOff,
    #[error("service '{service}' has a route for {host}; remove that route or choose another name with --ui-host")]
    UiHostRouted { host: String, service: String },
    #[error("client version {0} is too old. Minimum supported API version is {oldest}, please upgrade your client to a newer version", oldest = ApiVersion::OLDEST)]
    VersionTooOld(ApiVersion),
    #[error("client version {0} is too new. Maximum supported API version is {newest}", newest = ApiVersion::NEWEST)]
    VersionTooNew(ApiVersion),
    #[error(transparent)]
    User(#[from] UserError),
    #[error(transparent)]
    Issue(#[from] swarm_pki::IssueError),
    #[error("port '{0}' is already in use by the API of the managers")]
    PortOfApi(u16),
    #[error("the API needs port {port}, which service '{service}' publishes; remove that port or choose another with --api-port")]
    ApiPortPublished { port: u16, service: String },
    /// Replaces an error that would name the other service.
    #[error("{0} is in use outside of your stacks")]
    InUseElsewhere(String),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error("`since` time ({since}) cannot be after `until` time ({until})")]
    EventTimes { since: String, until: String },
    #[error(transparent)]
    Logs(#[from] LogsError),
    #[error(transparent)]
    Filter(#[from] FilterError),
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error(transparent)]
    SummaryParameter(SummaryError),
    #[error(transparent)]
    Unsupported(#[from] UnsupportedFeature),
    #[error(transparent)]
    Malformed(#[from] MalformedSpec),
    #[error(transparent)]
    Invalid(#[from] InvalidSpec),
    #[error(transparent)]
    Constraint(#[from] ConstraintError),
    #[error(transparent)]
    Affinity(#[from] swarm_types::placement::AffinityError),
    #[error(transparent)]
    RebalanceRunning(#[from] swarm_planner::RebalanceRunning),
    #[error(transparent)]
    Label(#[from] MalformedLabel),
    #[error("the label swarm.api needs a stack: add the label com.docker.stack.namespace, or write ROLE:cluster")]
    AccountWithoutStack,
    #[error("invalid label swarm.autoscale: {0}")]
    Autoscale(swarm_types::autoscale::AutoscaleError),
    #[error(transparent)]
    Volume(#[from] swarm_planner::VolumeError),
    #[error(transparent)]
    UnresolvedVolume(#[from] swarm_planner::UnresolvedVolume),
    #[error("{0} needs host access, which is off; an admin turns it on with `swarm update --host-access=on`")]
    HostAccessOff(String),
    #[error(
        "host access cannot be turned {setting} while services have labels for it: {services}; \
         remove the labels or the services, and let their updates complete"
    )]
    HostAccessInUse { setting: &'static str, services: String },
    #[error("encryption stays off, because it could cut off these nodes:\n{}", obstacles.join("\n"))]
    EncryptionUnavailable { obstacles: Vec<String> },
    #[error(transparent)]
    Canary(#[from] swarm_planner::CanaryError),
    #[error(transparent)]
    Sidecar(#[from] swarm_planner::SidecarError),
    #[error(transparent)]
    Policy(#[from] PolicyError),
    #[error(transparent)]
    Schedule(#[from] swarm_planner::ScheduleError),
    #[error(transparent)]
    Run(#[from] swarm_planner::RunError),
    #[error(transparent)]
    Revision(#[from] RevisionError),
    /// A stack cannot be deployed. The message names the objects at fault.
    #[error("{message}")]
    Stack { status: StatusCode, message: String },
    #[error("the request has more than {limit} {items}")]
    TooManyItems { items: &'static str, limit: usize },
    #[error(transparent)]
    Unavailable(Box<FeatureUnavailable>),
    /// A template in the container spec cannot be expanded.
    #[error("{0}")]
    Template(String),
    #[error(transparent)]
    PortInUse(#[from] PortInUse),
    #[error(transparent)]
    Swarm(#[from] InvalidSwarmSpec),
    #[error("invalid {kind}: {word:?}")]
    InvalidNodeField { kind: &'static str, word: String },
    #[error("name conflicts with an existing object: service {0} already exists")]
    ServiceExists(String),
    #[error(transparent)]
    Network(#[from] InvalidNetwork),
    #[error(transparent)]
    CreateNetwork(#[from] CreateNetworkError),
    #[error(transparent)]
    NetworkInUse(#[from] NetworkInUse),
    #[error("{found} matches found based on ID prefix: network {input} is ambiguous")]
    AmbiguousNetwork { input: String, found: usize },
    #[error("Service cannot be explicitly attached to the ingress network {0:?}")]
    ExplicitIngress(String),
    #[error("service needs ingress network, but no ingress network is present")]
    NoIngress,
    #[error("{}", .0.join("; "))]
    Routes(Vec<String>),
    #[error("the proxy needs port {port}, which service '{service}' publishes; remove that port or choose other ports for the proxy")]
    ProxyPort { port: u32, service: String },
    #[error(transparent)]
    Payload(#[from] InvalidPayload),
    #[error(transparent)]
    Reference(#[from] InvalidReference),
    #[error("{kind}{} not found: {}", if names.len() == 1 { "" } else { "s" }, names.join(", "))]
    PayloadsMissing { kind: &'static str, names: Vec<String> },
    #[error("{kind} {name} already exists")]
    PayloadExists { kind: &'static str, name: String },
    #[error("{kind} '{name}' is in use by the following {}: {}", if services.len() == 1 { "service" } else { "services" }, services.join(", "))]
    PayloadInUse { kind: &'static str, name: String, services: Vec<String> },
    #[error("only updates to Labels are allowed")]
    OnlyLabels,
    #[error("the template driver of a {0} cannot change; use a new name")]
    TemplatingChange(&'static str),
    #[error("a secret with the label swarm.certificate must hold a certificate chain and its key, but {0}")]
    CertificateSecret(swarm_pki::InvalidServerCertificate),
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
    /// A newer epoch of the cluster exists.
    #[error("{0}")]
    Superseded(String),
    /// The leader lost its quorum or leadership during a write, which may still commit.
    #[error("{} It is not known whether this change was stored; it may still be", NO_LEADER)]
    Unconfirmed,
    /// This manager is not the leader, and the request had no effect.
    #[error("{}", NO_LEADER)]
    NotLeading,
    #[error("the connection to the leader was lost, and it is not known whether the request was carried out: {0}")]
    LeaderLost(String),
    #[error("the leader could not store the audit record (status {0}); `swarm doctor` shows the cause")]
    AuditRecord(StatusCode),
    #[error("No such {kind}: {input}")]
    NoSuch { kind: &'static str, input: String },
    #[error(transparent)]
    AmbiguousContainer(#[from] AmbiguousPrefix),
    /// A node is unreachable, or has responded with an error.
    #[error("{message}")]
    Node { status: StatusCode, message: String },
    #[error("could not pass the request to the node: {0}")]
    NodeRequest(http::Error),
    #[error("the response of the node is incomplete or invalid")]
    NodeResponse,
    #[error("the connection to the node broke; the request may have taken effect")]
    NodeLost,
    #[error(transparent)]
    VolumeData(#[from] swarm_volumes::VolumeError),
    #[error("no such volume: {0}")]
    NoSuchVolume(String),
    #[error("the parameter {0:?} is missing or invalid")]
    VolumeParameter(&'static str),
    #[error("the label swarm.api gives each task its own socket at {0}; remove the mount with this target, or the label")]
    SocketMount(String),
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
    #[error("could not encode the response: {0}")]
    Encode(String),
}

/// An error is sent either with a gRPC prefix and the matching status, or unchanged.
enum WireFormat {
    Rpc(GrpcCode),
    Plain(StatusCode),
}

impl ApiError {
    pub(super) fn invalid_stack(message: String) -> Self {
        Self::Stack { status: StatusCode::BAD_REQUEST, message }
    }

    fn wire_format(&self) -> WireFormat {
        use GrpcCode::{
            AlreadyExists, DeadlineExceeded, FailedPrecondition, Internal, InvalidArgument, PermissionDenied, ResourceExhausted,
            Unimplemented, Unknown,
        };
        match self {
            Self::PageNotFound => WireFormat::Plain(StatusCode::NOT_FOUND),
            Self::Unauthenticated(_) => WireFormat::Plain(StatusCode::UNAUTHORIZED),
            Self::Denied(_) => WireFormat::Plain(StatusCode::FORBIDDEN),
            Self::TooManyFailures(_) | Self::TooMany(_) => WireFormat::Plain(StatusCode::TOO_MANY_REQUESTS),
            Self::AccessEnded => WireFormat::Plain(StatusCode::SERVICE_UNAVAILABLE),
            Self::Affinity(_) | Self::NoWebSocket | Self::PortOff | Self::UiHostRouted { .. } => WireFormat::Plain(StatusCode::BAD_REQUEST),
            Self::Schedule(_) | Self::Run(swarm_planner::RunError::NoSchedule(_)) => WireFormat::Plain(StatusCode::BAD_REQUEST),
            Self::Run(_) => WireFormat::Plain(StatusCode::CONFLICT),
            Self::User(UserError::Exists(_)) | Self::RebalanceRunning(_) => WireFormat::Plain(StatusCode::CONFLICT),
            Self::User(_) | Self::VersionTooOld(_) | Self::VersionTooNew(_) => WireFormat::Plain(StatusCode::BAD_REQUEST),
            Self::PortOfApi(_) | Self::ApiPortPublished { .. } => WireFormat::Rpc(InvalidArgument),
            Self::InUseElsewhere(_) => WireFormat::Plain(StatusCode::BAD_REQUEST),
            Self::Body(BodyError::TooLarge) | Self::TooLarge(_) => WireFormat::Plain(StatusCode::PAYLOAD_TOO_LARGE),
            Self::Resolve(ResolveError::NotFound { .. }) => WireFormat::Plain(StatusCode::NOT_FOUND),
            Self::Revision(RevisionError::NoHistory(_) | RevisionError::Unknown { .. } | RevisionError::UnknownOfService { .. }) => {
                WireFormat::Plain(StatusCode::NOT_FOUND)
            }
            Self::Revision(_) => WireFormat::Plain(StatusCode::BAD_REQUEST),
            Self::NoSuch { .. } => WireFormat::Plain(StatusCode::NOT_FOUND),
            Self::AmbiguousContainer(_) | Self::NodeRequest(_) | Self::SocketMount(_) => WireFormat::Plain(StatusCode::BAD_REQUEST),
            Self::Node { status, .. } | Self::Stack { status, .. } => WireFormat::Plain(*status),
            Self::Volume(swarm_planner::VolumeError::Unknown(_)) => WireFormat::Plain(StatusCode::NOT_FOUND),
            Self::Volume(_) | Self::UnresolvedVolume(_) => WireFormat::Plain(StatusCode::BAD_REQUEST),
            Self::VolumeData(swarm_volumes::VolumeError::Refused(_)) => WireFormat::Plain(StatusCode::CONFLICT),
            Self::VolumeData(swarm_volumes::VolumeError::Interrupted(_)) => WireFormat::Plain(StatusCode::SERVICE_UNAVAILABLE),
            Self::NoSuchVolume(_) => WireFormat::Plain(StatusCode::NOT_FOUND),
            Self::VolumeParameter(_) => WireFormat::Plain(StatusCode::BAD_REQUEST),
            Self::NodeResponse | Self::NodeLost => WireFormat::Plain(StatusCode::BAD_GATEWAY),
            Self::Unsupported(_) => WireFormat::Plain(StatusCode::NOT_IMPLEMENTED),
            Self::NotReady | Self::AuditRecord(_) => WireFormat::Plain(StatusCode::SERVICE_UNAVAILABLE),
            Self::Body(_)
            | Self::Decode(_)
            | Self::Query(_)
            | Self::SummaryParameter(_)
            | Self::Filter(_)
            | Self::EventTimes { .. }
            | Self::Logs(_)
            | Self::Resolve(ResolveError::Ambiguous { .. })
            | Self::AmbiguousNetwork { .. }
            | Self::Malformed(_)
            | Self::Sidecar(_)
            | Self::AccountWithoutStack
            | Self::Autoscale(_)
            | Self::HostAccessOff(_)
            | Self::HostAccessInUse { .. }
            | Self::EncryptionUnavailable { .. }
            | Self::Canary(_)
            | Self::Policy(_)
            | Self::TooManyItems { .. }
            | Self::InvalidNodeField { .. }
            | Self::PayloadVersion(_)
            | Self::NoPreviousAuth
            | Self::RegistryAuthFrom
            | Self::RollbackOption(_)
            | Self::Swarm(InvalidSwarmSpec::Name)
            | Self::Rotation(RotationError::Protocol(_)) => WireFormat::Plain(StatusCode::BAD_REQUEST),
            Self::Reference(_)
            | Self::PayloadsMissing { .. }
            | Self::Payload(_)
            | Self::PayloadInUse { .. }
            | Self::OnlyLabels
            | Self::TemplatingChange(_)
            | Self::CertificateSecret(_) => WireFormat::Rpc(InvalidArgument),
            Self::Invalid(_) | Self::Label(_) | Self::Constraint(_) | Self::Template(_) | Self::PortInUse(_) => {
                WireFormat::Rpc(InvalidArgument)
            }
            Self::Swarm(
                InvalidSwarmSpec::CertExpiry
                | InvalidSwarmSpec::Heartbeat
                | InvalidSwarmSpec::JoinTimeout
                | InvalidSwarmSpec::Proxy(_)
                | InvalidSwarmSpec::Api(_)
                | InvalidSwarmSpec::PortHandover,
            ) => WireFormat::Rpc(InvalidArgument),
            Self::ServiceExists(_) | Self::PayloadExists { .. } => WireFormat::Rpc(AlreadyExists),
            Self::Network(error) => match error {
                InvalidNetwork::Predefined(_) => WireFormat::Plain(StatusCode::FORBIDDEN),
                InvalidNetwork::WithoutIpv4 => WireFormat::Plain(StatusCode::BAD_REQUEST),
                InvalidNetwork::PredefinedLabel => WireFormat::Rpc(PermissionDenied),
                InvalidNetwork::IngressDriver => WireFormat::Rpc(Unimplemented),
                InvalidNetwork::ConfigFromConflict(_) => WireFormat::Plain(StatusCode::FORBIDDEN),
                InvalidNetwork::PluginNotFound(_) => WireFormat::Plain(StatusCode::NOT_FOUND),
                _ => WireFormat::Rpc(InvalidArgument),
            },
            Self::CreateNetwork(error) => match error {
                CreateNetworkError::NameTaken(_) => WireFormat::Plain(StatusCode::CONFLICT),
                CreateNetworkError::IngressPresent(_) => WireFormat::Rpc(AlreadyExists),
                CreateNetworkError::Overlap | CreateNetworkError::VniTaken { .. } => WireFormat::Rpc(InvalidArgument),
                CreateNetworkError::NoSubnet(_) | CreateNetworkError::NoVni => WireFormat::Rpc(FailedPrecondition),
            },
            Self::ExplicitIngress(_) | Self::Routes(_) | Self::ProxyPort { .. } => WireFormat::Rpc(InvalidArgument),
            Self::NetworkInUse(_) | Self::NoIngress | Self::Unavailable(_) => WireFormat::Rpc(FailedPrecondition),
            Self::Rename | Self::ModeChange => WireFormat::Rpc(Unimplemented),
            Self::NoPreviousSpec(_)
            | Self::RemoveManager(_)
            | Self::RemoveReady(_)
            | Self::DemoteLast
            | Self::DemoteQuorum
            | Self::Superseded(_)
            | Self::PromoteClock(..) => WireFormat::Rpc(FailedPrecondition),
            // The shared "no leader" message already has the prefix.
            Self::NoLeader | Self::Clock(_) | Self::Unconfirmed | Self::NotLeading => WireFormat::Plain(StatusCode::INTERNAL_SERVER_ERROR),
            Self::OutOfSequence | Self::LeaderLost(_) => WireFormat::Rpc(Unknown),
            Self::Deadline => WireFormat::Rpc(DeadlineExceeded),
            Self::DiskFull(_) => WireFormat::Rpc(ResourceExhausted),
            Self::Rotation(RotationError::CurrentRoot(_)) => WireFormat::Rpc(Internal),
            Self::Rotation(_) => WireFormat::Rpc(InvalidArgument),
            Self::RootCa | Self::Issue(_) | Self::Closed(_) | Self::Encode(_) => WireFormat::Rpc(Internal),
        }
    }

    #[must_use]
    pub fn status(&self) -> StatusCode {
        match self.wire_format() {
            WireFormat::Rpc(code) => code.status(),
            WireFormat::Plain(status) => status,
        }
    }

    /// Returns the message, with the gRPC prefix where Docker has it.
    #[must_use]
    pub fn message(&self) -> String {
        match self.wire_format() {
            WireFormat::Rpc(code) => format!("rpc error: code = {code:?} desc = {self}"),
            WireFormat::Plain(_) => self.to_string(),
        }
    }
}

impl From<SummaryError> for ApiError {
    fn from(error: SummaryError) -> Self {
        match error {
            SummaryError::Resolve(error) => error.into(),
            SummaryError::Denied(denial) => denial.into(),
            SummaryError::InvalidParameter { .. } | SummaryError::MissingParameter(_) => Self::SummaryParameter(error),
        }
    }
}

impl From<OpenError> for ApiError {
    fn from(error: OpenError) -> Self {
        let CallError { status, message, .. } = error.into();
        if status == StatusCode::FORBIDDEN { Denial(message).into() } else { Self::Node { status, message } }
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
    Ok(json_response(status, Body::from(bytes)))
}

/// Responds with a JSON array. A long array is encoded while the client reads it, so it is never in memory as a whole.
pub(super) fn json_list<T: Serialize>(items: impl Iterator<Item = T> + Send + 'static) -> Result<Response, ApiError> {
    let mut chunks = JsonChunks::new(items);
    let first = chunks.next().transpose().map_err(|e| ApiError::Encode(e.to_string()))?.unwrap_or_default();
    let body = if chunks.is_finished() {
        Body::from(first)
    } else {
        Body::from_stream(futures_util::stream::iter([Ok(first)].into_iter().chain(chunks)))
    };
    Ok(json_response(StatusCode::OK, body))
}

fn json_response(status: StatusCode, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(super) fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}
