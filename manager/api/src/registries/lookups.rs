//! Looks up what the name of an image stands for, through the agent of this manager's host. The
//! rights of the client choose the login, and decide whether the copies of the nodes count.

use super::check_image;
use crate::{Context, node_access::connect_own_node};
use axum::body::Body;
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, ready},
};
use http::{HeaderMap, Request, StatusCode, header};
use serde_json::Value;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use swarm_access::{View, credentials_for_lookup};
use swarm_admission::{
    ApiError,
    node_request::{read_json, send},
    status::ApiResult,
};
use swarm_protocol::{headers, images::ImageName, node_stream::REGISTRY_ONLY_FLAG};
use swarm_types::{
    RegistryAuth,
    deploy::{NODES_ONLY_FLAG, NodeImage},
    registry_attempts::{RegistryCredentials, is_registry_refusal, try_credentials},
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

    /// Returns the candidates for [`try_credentials`]: the stored logins, and then the client's.
    pub(crate) fn list_credentials<'c>(
        self,
        context: &'c Context,
        view: &View,
        image: &'c ImageReference,
    ) -> Vec<BoxFuture<'c, RegistryCredentials>> {
        let logins = credentials_for_lookup(view, self.stack, image);
        let mut candidates = match &context.node_access {
            Some(nodes) => nodes.streams.helpers.resolve(&image.domain, logins),
            None => Vec::new(),
        };

        let of_client = self.credentials.and_then(RegistryCredentials::of_header);
        candidates.extend(of_client.map(|own| ready(own).boxed()));
        candidates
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

    // The agent asks the registry whether the containerd store has pulled the image. After a
    // refusal it takes the image for a build, so only the last attempt may say that.
    let name = &name;
    let candidates = access.list_credentials(context, view, &reference);
    let found = try_credentials(candidates, is_refusal, |auth| async move {
        let has_credentials = auth.is_some();
        let found = query_own_node(context, view, name, Some(NODES_ONLY_FLAG), auth).await?;

        match serde_json::from_value::<Option<NodeImage>>(found) {
            Ok(Some(image)) if image.is_built && has_credentials => {
                Err(ApiError::with_status(StatusCode::NOT_FOUND, "the registry lacks the image"))
            }
            Ok(image) => Ok(image),
            Err(_) => Err(ApiError::NodeResponse),
        }
    });
    found.await.map_err(|failure| failure.error)
}

/// Returns the response of `/distribution`.
pub(crate) async fn resolve_image(
    context: &Context,
    view: &View,
    image: &str,
    access: ImageAccess<'_>,
) -> ApiResult<Value> {
    let (name, reference) = parse_image(image)?;
    let may_use_copy = check_image(view, &name, &reference)?;

    // Without the flag the agent falls back on the copy of a node, so only the last attempt omits it.
    let name = &name;
    let has_asked_nodes = AtomicBool::new(false);
    let candidates = access.list_credentials(context, view, &reference);
    let lookup = try_credentials(candidates, is_refusal, |auth| {
        let asks_nodes = may_use_copy && auth.is_none();
        has_asked_nodes.store(asks_nodes, Ordering::Relaxed);
        let flag = if asks_nodes { None } else { Some(REGISTRY_ONLY_FLAG) };
        query_own_node(context, view, name, flag, auth)
    });

    match lookup.await {
        Ok(distribution) => Ok(distribution),
        // An unreachable registry has ended the attempts early.
        Err(_) if may_use_copy && !has_asked_nodes.load(Ordering::Relaxed) => {
            query_own_node(context, view, name, None, None).await
        }
        Err(failure) => Err(ApiError::with_status(failure.error.status(), failure)),
    }
}

/// The two statuses report a failure of the node, and not of the registry.
fn is_refusal(error: &ApiError) -> bool {
    !matches!(error.status(), StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE)
        && is_registry_refusal(&error.to_string())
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
    auth: Option<Arc<RegistryAuth>>,
) -> ApiResult<Value> {
    let query = flag.map(|flag| format!("?{flag}=1")).unwrap_or_default();
    let mut request =
        Request::get(format!("/distribution/{name}/json{query}")).header(header::HOST, "docker");
    if let Some(auth) = auth {
        request = request.header(headers::REGISTRY_AUTH, auth.header());
    }
    let request = request.body(Body::empty()).map_err(ApiError::NodeRequest)?;

    let stream = connect_own_node(context, view).await?;
    read_json(send(stream, request).await?).await
}
