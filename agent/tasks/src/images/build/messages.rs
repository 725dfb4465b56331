//! Declares the fields of BuildKit's messages that the agent reads or writes.

use prost::Message;

/// `moby.buildkit.v1.StatusResponse`.
#[derive(Message)]
pub(super) struct BuildStatus {
    #[prost(message, repeated, tag = 1)]
    pub(super) vertexes: Vec<Vertex>,
    #[prost(message, repeated, tag = 3)]
    pub(super) logs: Vec<VertexLog>,
    #[prost(message, repeated, tag = 4)]
    pub(super) warnings: Vec<VertexWarning>,
}

/// A step of a build.
#[derive(Message)]
pub(super) struct Vertex {
    #[prost(string, tag = 1)]
    pub(super) digest: String,
    /// Quotes the Dockerfile, which need not be UTF-8.
    #[prost(bytes = "vec", tag = 3)]
    pub(super) name: Vec<u8>,
    #[prost(bool, tag = 4)]
    pub(super) cached: bool,
    #[prost(message, optional, tag = 5)]
    pub(super) started: Option<()>,
}

#[derive(Message)]
pub(super) struct VertexLog {
    #[prost(string, tag = 1)]
    pub(super) vertex: String,
    #[prost(bytes = "vec", tag = 4)]
    pub(super) text: Vec<u8>,
}

#[derive(Message)]
pub(super) struct VertexWarning {
    #[prost(string, tag = 1)]
    pub(super) vertex: String,
    #[prost(bytes = "vec", tag = 3)]
    pub(super) text: Vec<u8>,
}

/// `moby.filesync.v1.CredentialsResponse`.
#[derive(Message)]
pub(super) struct CredentialsResponse {
    #[prost(string, tag = 1)]
    pub(super) username: String,
    #[prost(bytes = "vec", tag = 2)]
    pub(super) secret: Vec<u8>,
}
