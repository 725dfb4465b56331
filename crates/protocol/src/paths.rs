//! The paths that [`calls`](crate::calls) cannot declare: streams, prefixes, and the calls whose
//! bodies are openraft's. The method is `POST`.
//!
//! The route table in `manager/src/server/mod.rs` holds the permissions.

// Agent to manager. Messages are MessagePack.

/// Frames of `FromAgent` → frames of `FromManager`.
pub const SESSION: &str = "/session";
/// `LogSubscriptionQuery` and frames of `LogMessage` → frames of `LogCommand`.
pub const LOGS: &str = "/logs";
/// `AcceptStreamQuery` and the chunks of the node → the chunks of the caller.
pub const STREAM: &str = "/node-stream";
/// `TaskSocketQuery` and the chunks of a connection to that task's socket → the chunks of the
/// manager.
pub const TASK_SOCKET: &str = "/task-socket";
/// `FetchImageRequest` → the bytes that the source sends.
pub const IMAGES_FETCH: &str = "/images/fetch";

// Manager to manager. Messages are MessagePack.

/// The common prefix of all Raft paths.
pub const RAFT_PREFIX: &str = "/raft/";
/// The path of the manager's call `AppendEntries`.
pub const RAFT_APPEND: &str = "/raft/append";
/// The path of the manager's call `RequestVote`.
pub const RAFT_VOTE: &str = "/raft/vote";
/// `TargetMember` and a snapshot stream → openraft's result.
pub const RAFT_SNAPSHOT: &str = "/raft/snapshot";
/// Precedes the path of an Engine API request that a follower forwards to the leader.
pub const FORWARD_PREFIX: &str = "/forward";

// The manager's private socket, which also serves the cluster endpoints of the Engine API.

/// `OpenStreamQuery` and the chunks of the caller → the chunks of the node.
pub const INTERNAL_STREAM: &str = "/internal/stream";
