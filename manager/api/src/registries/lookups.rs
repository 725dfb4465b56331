//! Looks up what the name of an image stands for, through the agent of this manager's host. The
//! rights of the client choose the login, and decide whether the copies of the nodes count.

use super::check_image;
use crate::{Context, node_access::connect_own_node};
use axum::body::Body;
use http::{HeaderMap, Request, StatusCode, header};
use serde_json::Value;
use swarm_access::{View, login_for_lookup};
use swarm_admission::{
    ApiError,
    node_request::{read_json, send},
    status::ApiResult,
};
use swarm_protocol::{headers, images::ImageName, node_stream::REGISTRY_ONLY_FLAG};
use swarm_types::{
    deploy::{NODES_ONLY_FLAG, NodeImage},
    validate::{ImageReference, InvalidSpec},
};

/// The stack whose stored login applies to a look-up, and the client's own `X-Registry-Auth`.
#[derive(Clone, Copy)]
pub(crate) struct ImageAccess<'a> {
    pub(crate) stack: Option<&'a str>,
    pub(crate) credentials: Option<&'a str>,
}

impl<'a> ImageAccess<'a> {
    pub(crate) fn new(stack: Option<&'a str>, headers: &'a HeaderMap) -> Self {
        let credentials = headers.get(headers::REGISTRY_AUTH).and_then(|value| value.to_str().ok());
        Self { stack, credentials }
    }
}

/// Returns `None` if no node has the image, or the client may not use the copies of the nodes.
pub(crate) async fn find_node_image(
    context: &Context,
    view: &View,
    image: &str,
    access: ImageAccess<'_>,
) -> ApiResult<Option<NodeImage>> {
    let (name, reference) = parse_image(image)?;
    if !check_image(view, &name, &reference)? {
        return Ok(None);
    }

    // The agent asks the registry whether the containerd store has pulled the image.
    let mut stored = None;
    if let Some(login) = login_for_lookup(view, access.stack, &reference)
        && let Some(nodes) = &context.node_access
    {
        let auth = nodes.streams.helpers.credentials(login).await;
        stored = Some(auth.map_err(|error| ApiError::with_status(StatusCode::BAD_GATEWAY, error))?);
    }
    let credentials = stored.as_ref().map(|auth| auth.header()).or(access.credentials);

    let found = query_own_node(context, view, &name, Some(NODES_ONLY_FLAG), credentials).await?;
    serde_json::from_value(found).map_err(|_| ApiError::NodeResponse)
}

/// Returns the response of `/distribution`.
pub(crate) async fn resolve_image(
    context: &Context,
    view: &View,
    image: &str,
    ImageAccess { stack, credentials }: ImageAccess<'_>,
) -> ApiResult<Value> {
    let (name, reference) = parse_image(image)?;
    let may_use_copy = check_image(view, &name, &reference)?;

    // The client's own credentials follow, because without a `stack` the login may be that of any
    // stack of the client.
    if let Some(login) = login_for_lookup(view, stack, &reference)
        && let Some(access) = &context.node_access
    {
        let result = match access.streams.helpers.credentials(login).await {
            Ok(auth) => {
                query_own_node(context, view, &name, Some(REGISTRY_ONLY_FLAG), Some(auth.header()))
                    .await
            }
            Err(error) => Err(ApiError::with_status(StatusCode::BAD_GATEWAY, error)),
        };
        match result {
            Ok(distribution) => return Ok(distribution),
            Err(error) => {
                tracing::info!(image = %name, %error, "could not look up an image with a stored login")
            }
        }
    }

    let flag = if may_use_copy { None } else { Some(REGISTRY_ONLY_FLAG) };
    query_own_node(context, view, &name, flag, credentials).await
}

fn parse_image(image: &str) -> Result<(ImageName, ImageReference), InvalidSpec> {
    match (ImageName::parse(image), ImageReference::parse(image)) {
        (Some(name), Ok(reference)) => Ok((name, reference)),
        _ => Err(InvalidSpec::Image(image.to_owned())),
    }
}

async fn query_own_node(
    context: &Context,
    view: &View,
    name: &ImageName,
    flag: Option<&str>,
    credentials: Option<&str>,
) -> ApiResult<Value> {
    let query = flag.map(|flag| format!("?{flag}=1")).unwrap_or_default();
    let mut request =
        Request::get(format!("/distribution/{name}/json{query}")).header(header::HOST, "docker");
    if let Some(credentials) = credentials {
        request = request.header(headers::REGISTRY_AUTH, credentials);
    }
    let request = request.body(Body::empty()).map_err(ApiError::NodeRequest)?;

    let stream = connect_own_node(context, view).await?;
    read_json(send(stream, request).await?).await
}
