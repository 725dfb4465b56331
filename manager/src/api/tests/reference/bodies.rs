//! Names the requests and responses for the signatures in the tables of endpoints.
#![expect(dead_code, reason = "only the schemas of these types are used")]

pub(in crate::api) use crate::{
    api::{
        services::UpdateResponse,
        users::sessions::{IssuedSession, SessionCreate, SessionKey},
        volume_archives::ImportedVolume,
    },
    logs::line::LogLine,
};
use schemars::JsonSchema;
pub(in crate::api) use swarm_types::{
    Finding, JoinRequest, NodeDiagnosis, NodeId, ServiceSpec, access::*, alerts::*, autoscale::*,
    backup_status::*, deploy::*, host_access::*, placement::*, routes::*, schedule::*, volumes::*,
};

#[derive(JsonSchema)]
#[schemars(inline, extend("contentMediaType" = "application/octet-stream"))]
pub(in crate::api) struct Binary(String);

#[derive(JsonSchema)]
#[schemars(inline, extend("contentMediaType" = "application/x-tar"))]
pub(in crate::api) struct Tar(String);

/// One object per line.
#[derive(JsonSchema)]
#[schemars(inline, extend("contentMediaType" = "application/x-ndjson"))]
pub(in crate::api) struct Lines<T>(T);

#[derive(JsonSchema)]
#[schemars(inline, untagged)]
pub(in crate::api) enum Either<A, B> {
    First(A),
    Second(B),
}
