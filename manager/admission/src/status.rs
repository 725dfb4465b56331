//! Defines the API's errors, and maps them to status codes and messages.

use crate::{
    ca::new_root::RotationError, json_chunks::JsonChunks, resolve::ResolveError,
    unsupported::UnsupportedFeature,
};
use GrpcCode::*;
use WireFormat::{Plain, Rpc};
use axum::{
    body::Body,
    response::{IntoResponse, Response},
};
use http::{HeaderValue, StatusCode, header};
use serde::Serialize;
use std::fmt::Display;
use swarm_access::{Denial, InvalidCredential, PolicyError};
use swarm_data::volumes::{UnresolvedVolume, VolumeError};
use swarm_deploy::RevisionError;
use swarm_engine_api::{DecodeError, FilterError, QueryError};
use swarm_nodes::streams::{EntryError, OpenError, locate::AmbiguousPrefix};
use swarm_pki::ClockFault;
use swarm_planner::{
    allocator::{CreateNetworkError, NetworkInUse},
    canary::CanaryError,
    cron::{RunError, ScheduleError},
    rebalance::RebalanceRunning,
    sidecars::SidecarError,
};
use swarm_protocol::{NO_LEADER, headers};
use swarm_specs::ConstraintError;
use swarm_store::{BatchTooLarge, call::CallError, version_gate::FeatureUnavailable};
use swarm_summary::SummaryError;
use swarm_types::{
    ApiVersion, MalformedLabel, NodeId, ServiceId,
    access::Right,
    limits::REQUEST_BYTES_MAX,
    placement::AffinityError,
    validate::{
        InvalidNetwork, InvalidPayload, InvalidReference, InvalidSpec, InvalidSwarmSpec,
        MalformedSpec, PortInUse,
    },
};

/// A gRPC status code. Docker includes its name in messages and derives the HTTP status from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrpcCode {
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
            Self::ResourceExhausted | Self::DeadlineExceeded | Self::Internal | Self::Unknown => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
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
    #[error("{0} must be a time in RFC 3339, such as 2026-01-02T03:04:05Z")]
    Time(&'static str),
    #[error("until and follow exclude each other")]
    FollowUntil,
    #[error(transparent)]
    Pattern(#[from] swarm_protocol::logs::InvalidPattern),
    #[error("exactly one of the parameters stack, service and task is required")]
    Source,
}

#[derive(Debug, thiserror::Error)]
pub enum UserError {
    #[error(
        "the name of a user has up to 63 lower-case letters, digits, '.', '@' and '-', and starts \
         with a letter or a digit"
    )]
    Name,
    #[error("user {0} already exists")]
    Exists(String),
    #[error("a role applies either to the whole cluster or to between 1 and {0} stacks")]
    Scope(usize),
    #[error(
        "invalid stack {0:?} for this role: use up to 63 lower-case letters, digits and '-', and \
         start with a letter or a digit"
    )]
    Stack(String),
    #[error(
        "the name of stack {0} differs only in case from that of a stack with grants or a quota"
    )]
    StackCase(String),
    #[error(
        "the right '{0}' comes only with a role; env, configs and logs can be allowed separately"
    )]
    Right(Right),
    #[error("the expiry of a credential must be positive and at most 10 years")]
    Expiry,
    #[error("a user can have at most {0} valid credentials; rotate without --keep to revoke them")]
    Credentials(usize),
    #[error(
        "user {0} gets its rights and credentials from single sign-on; see `swarm sso rules`, or \
         end its access with `swarm user rm {0}`"
    )]
    SingleSignOn(String),
}

#[derive(Debug, thiserror::Error)]
pub enum SsoError {
    #[error(
        "single sign-on needs the API port, which is off; open it with `swarm update --api=on`"
    )]
    PortOff,
    #[error(
        "the name of a provider has up to {0} lower-case letters, digits and '-', and is not \
         'service'"
    )]
    Name(usize),
    #[error("an issuer is a URL that starts with https://, without a login or a query")]
    Issuer,
    #[error(
        "the issuer, the client id, the secret and the scope are each one line of up to {0} \
         bytes"
    )]
    Text(usize),
    #[error("the CA file must have only certificates, and at most {0} bytes")]
    Roots(usize),
    #[error("a client secret and a scope need --client-id")]
    NoClient,
    #[error("the scopes must include openid")]
    Scope,
    #[error("a login lasts at most 24 hours for a person, and 1 hour for a job")]
    Expiry,
    #[error(
        "provider {0} cannot change its issuer, or between people (--client-id) and jobs; choose \
         another name, or run `swarm sso rm {0}`"
    )]
    OtherIssuer(String),
    #[error("provider {0} already serves the jobs of this issuer")]
    IssuerTaken(String),
    #[error("a cluster has at most {0} providers")]
    Providers(usize),
    #[error("the provider already has {0} such rules; remove one with `swarm sso revoke`")]
    Rules(usize),
    #[error("rule {rule} admits deployers to stack {stack}; run `swarm sso revoke {rule}` first")]
    AdmitsDeployers { stack: String, rule: swarm_types::SsoRuleId },
    #[error("the public key is no PEM key of the type ECDSA, Ed25519 or RSA")]
    PublicKey,
}

pub type ApiResult<T = Response> = Result<T, ApiError>;

/// The messages are Docker's where it has one.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// An error on which only the client acts. A handler needs no variant of its own for it.
    #[error("{message}")]
    Response { format: WireFormat, message: String },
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
    #[error(
        "the request was ended because its rights changed, the API port closed, or the manager \
         lost the quorum"
    )]
    AccessEnded,
    #[error("this path needs a WebSocket of version 13 over HTTP/1.1")]
    NoWebSocket,
    #[error("the web UI needs the API port, which is off; open it with `swarm update --api=on`")]
    PortOff,
    #[error(
        "service '{service}' has a route for {host}; remove that route or choose another name \
         with --ui-host"
    )]
    UiHostRouted { host: String, service: String },
    #[error("client version {0} is too old. Minimum supported API version is {oldest}, please \
        upgrade your client to a newer version", oldest = ApiVersion::OLDEST)]
    VersionTooOld(ApiVersion),
    #[error("client version {0} is too new. Maximum supported API version is {newest}", newest = ApiVersion::NEWEST)]
    VersionTooNew(ApiVersion),
    #[error(
        "the API needs port {port}, which service '{service}' publishes; remove that port or \
         choose another with --api-port"
    )]
    ApiPortPublished { port: u16, service: String },
    #[error("`since` time ({since}) cannot be after `until` time ({until})")]
    EventTimes { since: String, until: String },
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error("invalid label swarm.autoscale: {0}")]
    Autoscale(swarm_types::autoscale::AutoscaleError),
    #[error(
        "host access cannot be turned {setting} while services have labels for it: {services}; \
         remove the labels or the services, and let their updates complete"
    )]
    HostAccessInUse { setting: &'static str, services: String },
    #[error("encryption stays off, because it could cut off these nodes:\n{}", obstacles.join("\n"))]
    EncryptionUnavailable { obstacles: Vec<String> },
    /// A stack cannot be deployed. The message names the objects at fault.
    #[error("{message}")]
    Stack { status: StatusCode, message: String },
    /// The write would stop a member that its service cannot spare.
    #[error("{0}")]
    MemberNeeded(String),
    #[error("the request has more than {limit} {items}")]
    TooManyItems { items: &'static str, limit: usize },
    #[error(transparent)]
    PortInUse(#[from] PortInUse),
    #[error("name conflicts with an existing object: service {0} already exists")]
    ServiceExists(String),
    #[error(transparent)]
    NetworkInUse(#[from] NetworkInUse),
    #[error("Service cannot be explicitly attached to the ingress network {0:?}")]
    ExplicitIngress(String),
    #[error("{}", .0.join("; "))]
    Routes(Vec<String>),
    #[error(
        "the proxy needs port {port}, which service '{service}' publishes; remove that port or \
         choose other ports for the proxy{advice}"
    )]
    ProxyPort { port: u32, service: String, advice: &'static str },
    #[error("{kind}{} not found: {}", if names.len() == 1 { "" } else { "s" }, names.join(", "))]
    PayloadsMissing { kind: &'static str, names: Vec<String> },
    #[error("{kind} '{name}' is in use by the following {}: {}{hint}", if services.len() == 1 { "service" } else { "services" }, services.join(", "))]
    PayloadInUse { kind: &'static str, name: String, services: Vec<String>, hint: &'static str },
    #[error("the template driver of a {0} cannot change; use a new name")]
    TemplatingChange(&'static str),
    #[error(
        "a secret with the label swarm.certificate must hold a certificate chain and its key, but \
         {0}"
    )]
    CertificateSecret(swarm_pki::InvalidServerCertificate),
    /// The object changed since the version that the request names.
    #[error("update out of sequence")]
    OutOfSequence,
    #[error("renaming services is not supported")]
    Rename,
    #[error("service mode change is not allowed")]
    ModeChange,
    #[error("service {0} does not have a previous spec")]
    NoPreviousSpec(ServiceId),
    #[error(
        "node {0} is a cluster manager and is a member of the raft cluster. It must be demoted to \
         worker before removal"
    )]
    RemoveManager(NodeId),
    #[error("error loading cluster rootCA for update")]
    RootCa,
    /// There is no cluster object yet.
    #[error(
        "This node is not a swarm manager. Manager is being prepared or has trouble connecting to \
         the cluster."
    )]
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
    #[error(
        "the connection to the leader was lost, and it is not known whether the request was \
         carried out: {0}"
    )]
    LeaderLost(String),
    #[error(
        "the leader could not store the audit record (status {0}); `swarm doctor` shows the cause"
    )]
    AuditRecord(StatusCode),
    #[error("No such {kind}: {input}")]
    NoSuch { kind: &'static str, input: String },
    #[error("could not pass the request to the node: {0}")]
    NodeRequest(http::Error),
    #[error("the response of the node is incomplete or invalid")]
    NodeResponse,
    #[error("the connection to the node broke; the request may have taken effect")]
    NodeLost,
    #[error("no such volume: {0}")]
    NoSuchVolume(String),
    #[error("the parameter {0:?} is missing or invalid")]
    VolumeParameter(&'static str),
    #[error(
        "the label swarm.api gives each task its own socket at {0}; remove the mount with this \
         target, or the label"
    )]
    SocketMount(String),
    #[error("context deadline exceeded")]
    Deadline,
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
#[derive(Debug, Clone, Copy)]
pub enum WireFormat {
    Rpc(GrpcCode),
    Plain(StatusCode),
}

const BAD_REQUEST: WireFormat = Plain(StatusCode::BAD_REQUEST);
const NOT_FOUND: WireFormat = Plain(StatusCode::NOT_FOUND);
const CONFLICT: WireFormat = Plain(StatusCode::CONFLICT);

/// Lets `?` convert the errors of the features. The patterns in braces are exceptions to the format
/// of their row.
macro_rules! convert_errors {
    ($($($source:ty $({ $($pattern:pat => $exception:expr),+ })?),+ => $format:expr;)*) => {$($(
        impl From<$source> for ApiError {
            fn from(error: $source) -> Self {
                $($(if matches!(error, $pattern) { return Self::new($exception, error); })+)?
                Self::new($format, error)
            }
        }
    )+)*};
}

convert_errors! {
    DecodeError, QueryError, FilterError, LogsError, MalformedSpec, AmbiguousPrefix, PolicyError => BAD_REQUEST;
    AffinityError, CanaryError, SidecarError, ScheduleError, UnresolvedVolume, swarm_data::backups::BackupError => BAD_REQUEST;
    InvalidSpec, InvalidPayload, InvalidReference, MalformedLabel, ConstraintError => Rpc(InvalidArgument);
    BodyError { BodyError::TooLarge => Plain(StatusCode::PAYLOAD_TOO_LARGE) } => BAD_REQUEST;
    Box<BatchTooLarge> => Plain(StatusCode::PAYLOAD_TOO_LARGE);
    Box<FeatureUnavailable> => Rpc(FailedPrecondition);
    UnsupportedFeature => Plain(StatusCode::NOT_IMPLEMENTED);
    swarm_pki::IssueError => Rpc(Internal);
    SsoError, swarm_access::sso::InvalidRule => BAD_REQUEST;
    swarm_access::sso::LoginRefusal => Plain(StatusCode::UNAUTHORIZED);
    RebalanceRunning => CONFLICT;
    RunError { RunError::NoSchedule(_) => BAD_REQUEST } => CONFLICT;
    UserError { UserError::Exists(_) => CONFLICT } => BAD_REQUEST;
    VolumeError { VolumeError::Unknown(_) | VolumeError::NoBackup(_) => NOT_FOUND } => BAD_REQUEST;
    swarm_protocol::volumes::VolumeError { swarm_protocol::volumes::VolumeError::Refused(_) => CONFLICT } => Plain(StatusCode::SERVICE_UNAVAILABLE);
    InvalidSwarmSpec { InvalidSwarmSpec::Name => BAD_REQUEST } => Rpc(InvalidArgument);
    RotationError { RotationError::Protocol(_) => BAD_REQUEST, RotationError::CurrentRoot(_) => Rpc(Internal) } => Rpc(InvalidArgument);
    RevisionError {
        RevisionError::NoHistory(_) | RevisionError::Unknown { .. } | RevisionError::UnknownOfService { .. } => NOT_FOUND
    } => BAD_REQUEST;
    InvalidNetwork {
        InvalidNetwork::Predefined(_) | InvalidNetwork::ConfigFromConflict(_) => Plain(StatusCode::FORBIDDEN),
        InvalidNetwork::WithoutIpv4 => BAD_REQUEST,
        InvalidNetwork::PredefinedLabel => Rpc(PermissionDenied),
        InvalidNetwork::IngressDriver => Rpc(Unimplemented),
        InvalidNetwork::PluginNotFound(_) => NOT_FOUND
    } => Rpc(InvalidArgument);
    CreateNetworkError {
        CreateNetworkError::NameTaken(_) => CONFLICT,
        CreateNetworkError::IngressPresent(_) => Rpc(AlreadyExists),
        CreateNetworkError::NoSubnet(_) | CreateNetworkError::NoVni => Rpc(FailedPrecondition)
    } => Rpc(InvalidArgument);
}

impl ApiError {
    fn new(format: WireFormat, message: impl Display) -> Self {
        Self::Response { format, message: message.to_string() }
    }

    pub fn with_status(status: StatusCode, message: impl Display) -> Self {
        Self::new(Plain(status), message)
    }

    pub fn bad_request(message: impl Display) -> Self {
        Self::new(BAD_REQUEST, message)
    }

    pub(crate) fn invalid_argument(message: impl Display) -> Self {
        Self::new(Rpc(InvalidArgument), message)
    }

    pub fn failed_precondition(message: impl Display) -> Self {
        Self::new(Rpc(FailedPrecondition), message)
    }

    pub(crate) fn already_exists(message: impl Display) -> Self {
        Self::new(Rpc(AlreadyExists), message)
    }

    pub fn invalid_stack(message: String) -> Self {
        Self::Stack { status: StatusCode::BAD_REQUEST, message }
    }

    fn wire_format(&self) -> WireFormat {
        match self {
            Self::Response { format, .. } => *format,
            Self::Stack { status, .. } => Plain(*status),
            Self::MemberNeeded(_) => Plain(StatusCode::CONFLICT),
            Self::PageNotFound
            | Self::Resolve(ResolveError::NotFound { .. })
            | Self::NoSuch { .. }
            | Self::NoSuchVolume(_) => NOT_FOUND,
            Self::Unauthenticated(_) => Plain(StatusCode::UNAUTHORIZED),
            Self::Denied(_) => Plain(StatusCode::FORBIDDEN),
            Self::TooManyFailures(_) | Self::TooMany(_) => Plain(StatusCode::TOO_MANY_REQUESTS),
            Self::AccessEnded | Self::NotReady | Self::AuditRecord(_) => {
                Plain(StatusCode::SERVICE_UNAVAILABLE)
            }
            Self::NodeResponse | Self::NodeLost => Plain(StatusCode::BAD_GATEWAY),
            Self::NoWebSocket
            | Self::PortOff
            | Self::NodeRequest(_)
            | Self::VolumeParameter(_)
            | Self::TooManyItems { .. } => BAD_REQUEST,
            Self::Resolve(ResolveError::Ambiguous { .. })
            | Self::Autoscale(_)
            | Self::EncryptionUnavailable { .. } => BAD_REQUEST,
            Self::UiHostRouted { .. }
            | Self::VersionTooOld { .. }
            | Self::VersionTooNew { .. }
            | Self::EventTimes { .. }
            | Self::HostAccessInUse { .. }
            | Self::SocketMount { .. } => BAD_REQUEST,
            Self::PayloadsMissing { .. }
            | Self::PayloadInUse { .. }
            | Self::CertificateSecret(_) => Rpc(InvalidArgument),
            Self::PortInUse(_)
            | Self::Routes(_)
            | Self::ApiPortPublished { .. }
            | Self::ExplicitIngress { .. }
            | Self::ProxyPort { .. }
            | Self::TemplatingChange { .. } => Rpc(InvalidArgument),
            Self::NetworkInUse(_)
            | Self::NoPreviousSpec(_)
            | Self::Superseded(_)
            | Self::RemoveManager { .. } => Rpc(FailedPrecondition),
            Self::ServiceExists(_) => Rpc(AlreadyExists),
            Self::Rename | Self::ModeChange => Rpc(Unimplemented),
            // The shared "no leader" message already has the prefix.
            Self::NoLeader | Self::Clock(_) | Self::Unconfirmed | Self::NotLeading => {
                Plain(StatusCode::INTERNAL_SERVER_ERROR)
            }
            Self::OutOfSequence | Self::LeaderLost(_) => Rpc(Unknown),
            Self::Deadline => Rpc(DeadlineExceeded),
            Self::DiskFull(_) => Rpc(ResourceExhausted),
            Self::RootCa | Self::Closed(_) | Self::Encode(_) => Rpc(Internal),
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
            SummaryError::InvalidParameter { .. } | SummaryError::MissingParameter(_) => {
                Self::bad_request(error)
            }
        }
    }
}

impl From<EntryError> for ApiError {
    fn from(error: EntryError) -> Self {
        match error {
            EntryError::Open(error) => error.into(),
            EntryError::Volumes(swarm_protocol::volumes::VolumeError::Refused(reason)) => {
                Denial(reason).into()
            }
            EntryError::Volumes(error) => error.into(),
        }
    }
}

impl From<OpenError> for ApiError {
    fn from(error: OpenError) -> Self {
        let CallError { status, message, .. } = error.into();
        if status == StatusCode::FORBIDDEN {
            Denial(message).into()
        } else {
            Self::with_status(status, message)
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
pub fn json<T: Serialize>(status: StatusCode, value: &T) -> Result<Response, ApiError> {
    let mut bytes = serde_json::to_vec(value).map_err(|e| ApiError::Encode(e.to_string()))?;
    bytes.push(b'\n');
    Ok(json_response(status, Body::from(bytes)))
}

/// Responds with a JSON array. A long array is encoded while the client reads it, so it is never in
/// memory as a whole.
pub fn json_list<T: Serialize>(
    items: impl Iterator<Item = T> + Send + 'static,
) -> Result<Response, ApiError> {
    let mut chunks = JsonChunks::new(items);
    let first =
        chunks.next().transpose().map_err(|e| ApiError::Encode(e.to_string()))?.unwrap_or_default();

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
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}
