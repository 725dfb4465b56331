//! Names the requests and responses for the signatures in the tables of endpoints.
#![expect(dead_code, reason = "only the schemas of these types are used")]

pub(crate) use crate::{
    services::UpdateResponse,
    users::sessions::{IssuedSession, SessionCreate, SessionKey},
    volume_archives::ImportedVolume,
};
use schemars::JsonSchema;
pub(crate) use swarm_nodes::logs::line::LogLine;
pub(crate) use swarm_types::{
    Finding, JoinRequest, NodeDiagnosis, NodeId, ServiceSpec, access::*, alerts::*, autoscale::*,
    backups::status::*, deploy::*, host_access::*, placement::*, routes::*, schedule::*,
    volumes::*,
};

#[derive(JsonSchema)]
#[schemars(inline, extend("contentMediaType" = "application/octet-stream"))]
pub(crate) struct Binary(String);

#[derive(JsonSchema)]
#[schemars(inline, extend("contentMediaType" = "application/x-tar"))]
pub(crate) struct Tar(String);

/// One object per line.
#[derive(JsonSchema)]
#[schemars(inline, extend("contentMediaType" = "application/x-ndjson"))]
pub(crate) struct Lines<T>(T);

#[derive(JsonSchema)]
#[schemars(inline, untagged)]
pub(crate) enum Either<A, B> {
    First(A),
    Second(B),
}
