//! Buffers a request up to a size limit, so that it can be retried or forwarded.

use crate::{
    ApiError,
    status::{ApiResult, BodyError},
};
use axum::body::Body;
use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Request, header, request::Parts};
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use std::time::Duration;
use swarm_access::{Principal, View, expiry_cutoff};
use swarm_engine_api::Query;
use swarm_protocol::{Caller, ExpiryGrace, Subject, headers};
use swarm_state::{Stack, State};
use swarm_types::{ApiVersion, access::Right, limits::REQUEST_BYTES_MAX};

/// The version of a request that names none: newer than any real one.
pub(crate) const UNVERSIONED: ApiVersion = ApiVersion::new(u16::MAX, 0);

/// An oversized body is read and discarded up to these limits. A client that is cut off while
/// sending would see a broken connection instead of the response.
const DISCARD_BYTES_MAX: usize = 512 << 20;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);
const BODY_TIMEOUT: Duration = Duration::from_secs(20);

/// A header that this type reads also needs a place in `agent/gateway/src/backends/manager.rs`.
#[derive(Clone)]
pub struct ApiRequest {
    /// The `{id}` segment of the path: an id, a name or an id prefix. Empty if the path has none.
    pub target: String,
    pub query: Query,
    pub version: ApiVersion,
    pub caller: Caller,
    pub subject: Subject,
    /// The name of the request in the audit log.
    pub action: &'static str,
    right: Right,
    parts: Parts,
    body: Bytes,
}

impl ApiRequest {
    pub async fn read(
        request: Request<Body>,
        action: &'static str,
        right: Right,
        target: String,
        path_version: Option<ApiVersion>,
    ) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        let query = Query::parse(
            parts.uri.query().unwrap_or_else(|| header_text(&parts.headers, headers::LONG_QUERY)),
        );

        let header_version =
            ApiVersion::parse_lenient(header_text(&parts.headers, headers::API_VERSION));
        let version = header_version.or(path_version).unwrap_or(UNVERSIONED);

        let connection =
            header_text(&parts.headers, headers::CONNECTION).parse().unwrap_or_default();
        let mut caller = Caller::from_header(header_text(&parts.headers, headers::CALLER))
            .on_connection(connection);
        if parts.headers.contains_key(headers::COMMAND_GRACE) {
            caller.grace = ExpiryGrace::Command;
        }

        let body = read_bounded(body).await?;
        let subject =
            Subject::from_header(parts.headers.get(headers::SUBJECT).map(|value| value.as_bytes()));
        Ok(Self { target, query, version, caller, subject, action, right, parts, body })
    }

    /// Returns the request on whose behalf the leader takes the steps of a deployment.
    pub(crate) fn of_deployment(stack: &Stack) -> Self {
        let author = &stack.deployment.author;
        // A member that fails after the start of the deployment only delays it.
        let query = if author.ignores_quorum { "quorum=ignore" } else { "quorum=wait" };

        Self {
            target: stack.name.clone(),
            query: Query::parse(query),
            version: UNVERSIONED,
            caller: Caller::from_header(&author.caller).with_grace(ExpiryGrace::Deployment),
            subject: Subject::from_header(Some(author.subject.as_bytes())),
            action: "stack.deploy",
            right: Right::Deploy,
            parts: Request::new(()).into_parts().0,
            body: Bytes::new(),
        }
    }

    /// Checks that the client has the endpoint's right in this state.
    pub fn authorize(&self, state: State) -> Result<View, ApiError> {
        let cutoff = expiry_cutoff(&self.caller, crate::now());
        let principal = Principal::of(&state, self.subject, cutoff)?;
        principal.require(self.right)?;
        Ok(View { state, principal })
    }

    /// Decodes the body. Absent fields get zero values.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        let content = header_text(&self.parts.headers, header::CONTENT_TYPE.as_str());
        let essence = content.split(';').next().unwrap_or_default().trim();
        let has_other_type =
            !essence.is_empty() && !essence.eq_ignore_ascii_case("application/json");

        if !self.body.is_empty() && has_other_type {
            return Err(BodyError::ContentType(content.to_owned()).into());
        }
        if self.body.is_empty() {
            return Err(BodyError::Missing.into());
        }

        Ok(swarm_engine_api::decode(&self.body)?)
    }

    /// Returns the encoded registry credentials, or an empty string.
    pub fn registry_auth(&self) -> &str {
        header_text(&self.parts.headers, headers::REGISTRY_AUTH)
    }

    /// Rebuilds the request for forwarding.
    pub fn to_request(&self) -> Request<Body> {
        let mut parts = self.parts.clone();
        parts.headers.remove(header::CONTENT_LENGTH);
        parts.headers.remove(header::EXPECT);
        Request::from_parts(parts, Body::from(self.body.clone()))
    }
}

/// Takes the body of a request that has no timeout of its own.
pub async fn read_in_time(body: &mut Body) -> Result<Bytes, ApiError> {
    let read = read_bounded(std::mem::take(body));
    match tokio::time::timeout(BODY_TIMEOUT, read).await {
        Ok(bytes) => Ok(bytes?),
        Err(_) => Err(ApiError::Deadline),
    }
}

async fn read_bounded(mut body: Body) -> Result<Bytes, BodyError> {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| BodyError::Broken(error.to_string()))?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() + data.len() > REQUEST_BYTES_MAX {
            discard_in_time(body).await;
            return Err(BodyError::TooLarge);
        }
        bytes.extend_from_slice(data);
    }

    Ok(bytes.freeze())
}

pub async fn discard_in_time(body: Body) {
    drop(tokio::time::timeout(DISCARD_TIMEOUT, discard(body)).await);
}

async fn discard(mut body: Body) {
    let mut total = 0;
    while let Some(Ok(frame)) = body.frame().await {
        total += frame.data_ref().map_or(0, Bytes::len);
        if total > DISCARD_BYTES_MAX {
            return;
        }
    }
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

pub fn parse_number(request: &ApiRequest, name: &str) -> ApiResult<Option<u64>> {
    let text = request.query.get(name);
    if text.is_empty() {
        return Ok(None);
    }

    let number: u64 = text.parse().map_err(|_| {
        ApiError::invalid_stack(format!("the parameter {name} must be a number, not {text:?}"))
    })?;
    Ok(Some(number))
}
