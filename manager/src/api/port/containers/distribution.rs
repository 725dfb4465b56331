//! Resolves the tag of an image to a digest and checks a login to a registry, through the engine of this manager's host.

use super::node_request::{connect_own_node, read_json, send};
use crate::api::{
    ApiError, Context,
    port::request::PortRequest,
    request::read_in_time,
    resolve,
    serve::current_state,
    status::{ApiResult, json},
};
use axum::{body::Body, response::Response};
use http::{HeaderMap, Method, Request, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_access::{Denial, Principal, View, login_for_lookup, missing_registry_grant};
use swarm_engine_api::{
    Query, decode,
    pinning::{DockerCli, IMAGE_POINTER, pin_image},
};
use swarm_protocol::{Subject, headers, images::ImageName, node_stream::REGISTRY_ONLY_FLAG, restriction::may_use_image_copy};
use swarm_types::{
    STACK_LABEL,
    access::{GrantKind, Grants, Right},
    validate::{ImageReference, InvalidSpec},
};

pub(in crate::api::port) async fn inspect(call: PortRequest) -> ApiResult {
    let stack = Some(call.query.get("stack")).filter(|stack| !stack.is_empty());
    let distribution = resolve_image(&call.context, &call.view, &call.target, stack, call.http.headers());
    json(StatusCode::OK, &distribution.await?)
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct RegistryLogin {
    username: String,
    password: String,
    identitytoken: String,
    serveraddress: String,
}

/// Serves `docker login`, which precedes `--with-registry-auth`. The engine only asks the registry, and the client stores the credentials.
pub(in crate::api::port) async fn login(mut call: PortRequest) -> ApiResult {
    let mut login: RegistryLogin = decode(&read_in_time(call.http.body_mut()).await?)?;
    if !login.serveraddress.is_empty() {
        login.serveraddress = check_registry(&call.view, &login.serveraddress)?;
    }
    let request = Request::post("/auth").header(header::HOST, "docker").header(header::CONTENT_TYPE, "application/json");
    let request = request.body(json!(login).to_string().into()).map_err(ApiError::NodeRequest)?;
    let response = send(connect_own_node(&call.context, &call.view).await?, request).await?;
    json(StatusCode::OK, &read_json::<Value>(response).await?)
}

/// Returns the host of the address, if a stack of the client may use a repository there.
pub(in crate::api) fn check_registry(view: &View, address: &str) -> ApiResult<String> {
    let host = address.split_once("://").map_or(address, |(_, rest)| rest).split('/').next().unwrap_or_default();
    let policies = view.state.access().policies().filter(|policy| view.principal.rights.covers(Some(&policy.name)));
    let mut granted = policies.flat_map(|policy| policy.grants.values(GrantKind::Registry).chain(policy.grants.values(GrantKind::Image)));
    let image = format!("{host}/any/any");
    // A word without a dot or a port would parse as a repository of the default registry, which needs no grant.
    let parsed = ImageName::parse(&image).zip(ImageReference::parse(&image).ok()).filter(|(_, reference)| reference.path == "any/any");
    let (name, reference) = parsed.ok_or_else(|| Denial("the address of a registry needs a host name with a dot or a port".to_owned()))?;
    if !granted.any(|prefix| prefix.split('/').next() == Some(host)) {
        check_image(view, &name, &reference)?;
    }
    Ok(host.to_owned())
}

async fn resolve_image(context: &Context, view: &View, image: &str, stack: Option<&str>, headers: &HeaderMap) -> ApiResult<Value> {
    let (name, reference) =
        ImageName::parse(image).zip(ImageReference::parse(image).ok()).ok_or_else(|| InvalidSpec::Image(image.to_owned()))?;
    let may_use_copy = check_image(view, &name, &reference)?;
    // The client's own credentials follow, because without a `stack` the login may be that of any stack of the client.
    if let Some((login, access)) = login_for_lookup(view, stack, &reference).zip(context.node_access.as_ref()) {
        let result = match access.streams.helpers.credentials(login).await {
            Ok(auth) => query_own_node(context, view, &name, false, Some(auth.header())).await,
            Err(error) => Err(ApiError::with_status(StatusCode::BAD_GATEWAY, error)),
        };
        match result {
            Ok(distribution) => return Ok(distribution),
            Err(error) => tracing::info!(image = %name, %error, "could not look up an image with a stored login"),
        }
    }
    let credentials = headers.get(headers::REGISTRY_AUTH).and_then(|value| value.to_str().ok());
    query_own_node(context, view, &name, may_use_copy, credentials).await
}

async fn query_own_node(
    context: &Context,
    view: &View,
    name: &ImageName,
    may_use_copy: bool,
    credentials: Option<&str>,
) -> ApiResult<Value> {
    let query = if may_use_copy { String::new() } else { format!("?{REGISTRY_ONLY_FLAG}=1") };
    let mut request = Request::get(format!("/distribution/{name}/json{query}")).header(header::HOST, "docker");
    if let Some(credentials) = credentials {
        request = request.header(headers::REGISTRY_AUTH, credentials);
    }
    let request = request.body(Body::empty()).map_err(ApiError::NodeRequest)?;
    read_json(send(connect_own_node(context, view).await?, request).await?).await
}

/// Checks that a stack of the client may name the registry. Returns whether one may also use the copy of a node.
fn check_image(view: &View, name: &ImageName, reference: &ImageReference) -> Result<bool, Denial> {
    let View { state, principal } = view;
    if principal.is_cluster_admin() {
        return Ok(true);
    }
    let no_grants = Grants::default();
    let policies = state.access().policies().filter(|policy| principal.rights.covers(Some(&policy.name)));
    let mut stacks: Vec<_> = policies.map(|policy| (policy.name.as_str(), &policy.grants)).collect();
    stacks.extend(principal.rights.stacks.iter().map(|stack| (stack.as_str(), &no_grants)));
    if let Some(grant) = missing_registry_grant(&no_grants, reference)
        && stacks.iter().all(|(_, grants)| missing_registry_grant(grants, reference).is_some())
    {
        let command = Grants([grant].into()).command(principal.rights.stacks.first().map_or("STACK", String::as_str));
        return Err(Denial(format!("{principal} may not use the registry {}; an admin grants it with `{command}`", reference.domain)));
    }
    // A deployer of the whole cluster may create the stack that owns the repository.
    Ok(principal.rights.cluster || stacks.iter().any(|(stack, grants)| may_use_image_copy(stack, grants, name)))
}

/// Pins the changed image in a service update, for the clients that omit it. Returns a warning for [`add_warning`].
///
/// It leaves every other request unchanged, and every refusal to the endpoint.
pub(in crate::api::port) async fn pin_update(
    context: &Context,
    subject: Subject,
    path: &str,
    request: &mut Request<Body>,
) -> ApiResult<Option<String>> {
    let Some(target) = path.strip_prefix("/services/").and_then(|rest| rest.strip_suffix("/update")) else { return Ok(None) };
    let client = request.headers().get(header::USER_AGENT).and_then(|agent| DockerCli::of_user_agent(agent.as_bytes()));
    let Some(client) = client else { return Ok(None) };
    if request.method() != Method::POST || Query::parse(request.uri().query().unwrap_or_default()).get("rollback") == "previous" {
        return Ok(None);
    }
    let bytes = read_in_time(request.body_mut()).await?;
    let mut spec: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    *request.body_mut() = bytes.into();
    let state = current_state(context).await?;
    let view = View { principal: Principal::of(&state, subject, crate::now())?, state };
    let changed = changed_tag(&view, target, &spec).filter(|(name, stored)| client.needs_lookup(name, stored));
    let Some((name, stored)) = changed else { return Ok(None) };
    let distribution = resolve_image(context, &view, &name, spec["Labels"][STACK_LABEL].as_str(), request.headers()).await;
    let distribution = distribution.inspect_err(|error| tracing::debug!(image = name, %error, "could not pin an image"));
    let warning = pin_image(client, &mut spec, &name, stored, distribution.ok().and_then(|value| serde_json::from_value(value).ok()));
    *request.body_mut() = spec.to_string().into();
    Ok(warning)
}

/// Returns the image of the spec and the stored one, if the former has no digest, they differ, and the client may change it.
fn changed_tag<'a>(view: &'a View, service: &str, spec: &Value) -> Option<(String, &'a str)> {
    let image = spec.pointer(IMAGE_POINTER)?.as_str()?;
    let name = ImageName::parse(image).filter(|name| name.digest().is_none())?;
    let stored = &resolve::service(view, service).ok()?.current.spec.task_template.container_spec.as_ref()?.image;
    (stored != image && view.principal.rights.has(Right::Deploy)).then(|| (name.to_string(), stored.as_str()))
}

pub(in crate::api::port) async fn add_warning(response: Response, warning: Option<String>) -> ApiResult {
    let Some(warning) = warning.filter(|_| response.status().is_success()) else { return Ok(response) };
    let mut warnings = read_json::<Value>(response).await?["Warnings"].as_array().cloned().unwrap_or_default();
    warnings.push(warning.into());
    json(StatusCode::OK, &json!({"Warnings": warnings}))
}
