//! Every path of port 2377 and of the manager's private socket, with its request and response. The
//! method is `POST` unless noted.
//!
//! The route table in `manager/src/server/mod.rs` holds the permissions.

// Certificate authority. Bodies are JSON.

/// `GET`: returns the root certificates as PEM.
pub const CA_ROOT: &str = "/ca/root";
/// `IssueRequest` → `IssueResponse`: admits a node.
pub const CA_ISSUE: &str = "/ca/issue";
/// `RenewRequest` → `RenewResponse`.
pub const CA_RENEW: &str = "/ca/renew";
/// `RenewExpiredRequest` → `RenewResponse`. The caller presents no certificate.
pub const CA_RENEW_EXPIRED: &str = "/ca/renew-expired";

// Agent to manager. Bodies are MessagePack.

/// Frames of `FromAgent` → frames of `FromManager`.
pub const SESSION: &str = "/session";
/// `LogSubscriptionQuery` and frames of `LogMessage` → frames of `LogCommand`.
pub const LOGS: &str = "/logs";
/// `AcceptStreamQuery` and the chunks of the node → the chunks of the caller.
pub const STREAM: &str = "/node-stream";
/// `TaskSocketQuery` and the chunks of a connection to that task's socket → the chunks of the
/// manager.
pub const TASK_SOCKET: &str = "/task-socket";
/// `FindImageRequest` → `FindImageResponse`.
pub const IMAGES_FIND: &str = "/images/find";
/// `FetchImageRequest` → the bytes that the source sends.
pub const IMAGES_FETCH: &str = "/images/fetch";
/// `CredentialsRequest` → `Option<RegistryAuth>`.
pub const IMAGES_CREDENTIALS: &str = "/images/credentials";
/// A set of `ImageName` and image ids, as texts → those that a task, a service or a rollback needs.
pub const IMAGES_NEEDED: &str = "/images/needed";
/// No body: the calling node leaves the cluster.
pub const LEAVE: &str = "/leave";
/// A set of `NodeId` → the host names of those nodes that have a session, by id.
pub const CONNECTED_NODES: &str = "/connected-nodes";
/// `FindNetworkRequest` → `FindNetworkResponse`.
pub const NETWORKS_FIND: &str = "/networks/find";
/// `AttachRequest` → `AttachResponse`. Idempotent.
pub const NETWORKS_ATTACH: &str = "/networks/attach";
/// `DetachRequest` → `()`.
pub const NETWORKS_DETACH: &str = "/networks/detach";

// Manager to manager. Bodies are MessagePack.

/// `CertificateRecord` → `()`: the leader records a renewed certificate.
pub const CA_RECORD: &str = "/ca/record";
/// The caller's address → `bool`: whether the receiver has an older epoch than the caller's
/// certificate, and is now superseded.
pub const EPOCH_ANNOUNCE: &str = "/epoch/announce";
/// `LeaderMessage` → `LeaderResponse`.
pub const DISPATCH_LEADER_MESSAGE: &str = "/dispatch/leader-message";
/// `()` → `bool`: whether the receiver knows a leader.
pub const DISPATCH_HAS_LEADER: &str = "/dispatch/has-leader";
/// `DiagnoseRequest` → `Vec<NodeDiagnosis>`.
pub const DISPATCH_DIAGNOSE: &str = "/dispatch/diagnose";
/// `EndpointsRemoved` → `()`, once the receiver's agents have applied the removal.
pub const DISPATCH_ENDPOINTS_REMOVED: &str = "/dispatch/endpoints-removed";
/// `LogSubscriptionRelay` → `()`.
pub const DISPATCH_LOGS: &str = "/dispatch/logs";
/// `StreamCallRelay` → `CallDelivery`.
pub const DISPATCH_STREAM: &str = "/dispatch/stream";
/// `ImageSearchRequest` → `ImageSearch`, from the receiver's sessions.
pub const DISPATCH_FIND_IMAGE: &str = "/dispatch/find-image";
/// `UsageRequest` → `Vec<NodeReport>`.
pub const DISPATCH_USAGE: &str = "/dispatch/usage";
/// `AccessRecord` → `()`.
pub const ACCESS_RECORD: &str = "/access-record";
/// The common prefix of all Raft paths.
pub const RAFT_PREFIX: &str = "/raft/";
/// `TargetMember` and openraft's `AppendEntriesRequest` → its result.
pub const RAFT_APPEND: &str = "/raft/append";
/// `TargetMember` and openraft's `VoteRequest` → its result.
pub const RAFT_VOTE: &str = "/raft/vote";
/// `TargetMember` and a snapshot stream → openraft's result.
pub const RAFT_SNAPSHOT: &str = "/raft/snapshot";
/// `ReadIndexRequest` → `u64`.
pub const RAFT_READ_INDEX: &str = "/raft/read-index";
/// `TargetMember` and `()` → `MemberStatus`.
pub const RAFT_STATUS: &str = "/raft/status";
/// Raft id → `bool`.
pub const RAFT_IS_MEMBER: &str = "/raft/is-member";
/// Raft id → `()`: the leader notifies a member of its removal.
pub const RAFT_MEMBER_REMOVED: &str = "/raft/member-removed";
/// `RaftJoinRequest` → the address that the leader recorded.
pub const RAFT_JOIN: &str = "/raft/join";
/// `RaftJoinRequest` → `AnnounceResponse`: a member reports its current address.
pub const RAFT_ANNOUNCE: &str = "/raft/announce";
/// The caller's own `NodeId` → `()`.
pub const RAFT_LEAVE: &str = "/raft/leave";
/// Precedes the path of an Engine API request that a follower forwards to the leader.
pub const FORWARD_PREFIX: &str = "/forward";

// The manager's private socket, which also serves the cluster endpoints of the Engine API. Bodies
// are JSON.

/// `GET`: returns `ManagerStatus`.
pub const INTERNAL_STATUS: &str = "/internal/status";
/// `GET`: returns the metrics as OpenMetrics text.
pub const INTERNAL_METRICS: &str = "/internal/metrics";
/// `ManagerAddresses`: the agent reports the current addresses of the host.
pub const INTERNAL_ADDRESSES: &str = "/internal/addresses";
/// Stops the manager process.
pub const INTERNAL_STOP: &str = "/internal/stop";
/// Succeeds if the other managers can do without this one during a restart. A 409 has the reason as
/// text.
pub const INTERNAL_PREPARE_RESTART: &str = "/internal/prepare-restart";
/// Reloads the certificates from disk.
pub const INTERNAL_CERTS_CHANGED: &str = "/internal/certs-changed";
/// `RenewRequest` → `RenewResponse`, for the manager's own node.
pub const INTERNAL_RENEW: &str = "/internal/renew";
/// Removes the manager from the Raft membership.
pub const INTERNAL_LEAVE: &str = "/internal/leave";
/// `UnlockRequest`. Only a locked manager serves it.
pub const INTERNAL_UNLOCK: &str = "/internal/unlock";
/// `OpenStreamQuery` and the chunks of the caller → the chunks of the node.
pub const INTERNAL_STREAM: &str = "/internal/stream";
/// A name or an id → `Option<ContainerLocation>`.
pub const INTERNAL_TASK_CONTAINER: &str = "/internal/task-container";
/// `()` → `Vec<NodeSummary>`. Responds with 403 while remote access is off.
pub const INTERNAL_NODES: &str = "/internal/nodes";
/// Constraints → the `NodeId`s that satisfy them, whatever their state and availability.
pub const INTERNAL_MATCHING_NODES: &str = "/internal/matching-nodes";
/// `ContainerPlacement` → `NodeId`. A 409 says why no node fits.
pub const INTERNAL_PLACE_CONTAINER: &str = "/internal/place-container";
/// `(NodeId, ImageName)` → `Option<ImageGrant>`.
pub const INTERNAL_IMAGE_GRANT: &str = "/internal/image-grant";
/// `AccessRecord` → `()`.
pub const INTERNAL_ACCESS_RECORD: &str = "/internal/access-record";
