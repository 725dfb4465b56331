//! The HTTP headers that agents and managers add to requests and responses.

/// Request: the Engine API version of the client. The agent strips the version from the path.
pub const API_VERSION: &str = "x-swarm-api-version";
/// Request: the [`Caller`](crate::Caller). The agent sets it, and drops the header of a client.
pub const CALLER: &str = "x-swarm-caller";
/// Request: the [connection](crate::Caller::connection) of the caller, in decimal digits. It is set
/// together with [`CALLER`].
pub const CONNECTION: &str = "x-swarm-connection";
/// Request: present with [`ExpiryGrace::Command`](crate::ExpiryGrace::Command). Only a manager sets
/// it.
pub const COMMAND_GRACE: &str = "x-swarm-command-grace";
/// Request: the [`Subject`](crate::Subject). Only a manager sets it.
pub const SUBJECT: &str = "x-swarm-subject";
/// Request: the encoded credentials for a registry, as Docker clients send them.
pub const REGISTRY_AUTH: &str = "x-registry-auth";
/// Request: an encoded query that is too long for a URI in hyper.
pub const LONG_QUERY: &str = "x-swarm-query";
/// Error response: an [`ErrorCode`](crate::ErrorCode).
pub const ERROR_CODE: &str = "x-swarm-error-code";
/// Error response of a follower: the address of the leader.
pub const LEADER: &str = "x-swarm-leader";
/// Response to a forwarded request: the receiver is not the leader and did nothing, so the sender
/// may retry.
pub const NOT_LEADER: &str = "x-swarm-not-leader";

/// The `Content-Type` of MessagePack bodies and of frame streams.
pub const MSGPACK: &str = "application/msgpack";
