//! Resolves the tag of an image to a digest and checks a login to a registry, through the engine of
//! this manager's host.

use crate::{
    Context,
    node_access::connect_own_node,
    port::{client::Client, request::PortRequest},
    registries::{ImageAccess, check_registry, find_node_image, resolve_image},
    serve::current_state,
};
use axum::{body::Body, response::Response};
use http::{Method, Request, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_access::View;
use swarm_admission::{
    ApiError,
    node_request::{read_json, send},
    request::read_in_time,
    resolve,
    status::{ApiResult, json},
};
use swarm_engine_api::{
    Query, decode,
    pinning::{DockerCli, IMAGE_POINTER, pin_image},
};
use swarm_protocol::images::ImageName;
use swarm_types::{STACK_LABEL, access::Right, deploy::NODES_ONLY_FLAG};

pub(in crate::port) async fn inspect(call: PortRequest) -> ApiResult {
    let stack = Some(call.query.get("stack")).filter(|stack| !stack.is_empty());
    let access = ImageAccess::new(stack, call.http.headers());

    if call.query.get(NODES_ONLY_FLAG).is_empty() {
        let distribution = resolve_image(&call.context, &call.view, &call.target, access);
        json(StatusCode::OK, &distribution.await?)
    } else {
        let image = find_node_image(&call.context, &call.view, &call.target, access);
        json(StatusCode::OK, &image.await?)
    }
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct RegistryLogin {
    username: String,
    password: String,
    identitytoken: String,
    serveraddress: String,
}

/// Serves `docker login`, which precedes `--with-registry-auth`. The engine only asks the registry,
/// and the client stores the credentials.
pub(in crate::port) async fn login(mut call: PortRequest) -> ApiResult {
    let mut login: RegistryLogin = decode(&read_in_time(call.http.body_mut()).await?)?;
    if !login.serveraddress.is_empty() {
        login.serveraddress = check_registry(&call.view, &login.serveraddress)?;
    }

    let request = Request::post("/auth")
        .header(header::HOST, "docker")
        .header(header::CONTENT_TYPE, "application/json");
    let request = request.body(json!(login).to_string().into()).map_err(ApiError::NodeRequest)?;

    let response = send(connect_own_node(&call.context, &call.view).await?, request).await?;
    json(StatusCode::OK, &read_json::<Value>(response).await?)
}

/// Pins the changed image in a service update, for the clients that omit it. Returns a warning for
/// [`add_warning`].
///
/// It leaves every other request unchanged, and every refusal to the endpoint.
pub(in crate::port) async fn pin_update(
    context: &Context,
    sender: &Client,
    path: &str,
    request: &mut Request<Body>,
) -> ApiResult<Option<String>> {
    let Some(target) =
        path.strip_prefix("/services/").and_then(|rest| rest.strip_suffix("/update"))
    else {
        return Ok(None);
    };
    let client = request
        .headers()
        .get(header::USER_AGENT)
        .and_then(|agent| DockerCli::of_user_agent(agent.as_bytes()));
    let Some(client) = client else { return Ok(None) };
    if request.method() != Method::POST
        || Query::parse(request.uri().query().unwrap_or_default()).get("rollback") == "previous"
    {
        return Ok(None);
    }

    let bytes = read_in_time(request.body_mut()).await?;
    let mut spec: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    *request.body_mut() = bytes.into();

    let state = current_state(context).await?;
    let view = View { principal: sender.principal_in(&state)?, state };
    let changed = changed_tag(&view, target, &spec)
        .filter(|(name, stored)| client.needs_lookup(name, stored));
    let Some((name, stored)) = changed else { return Ok(None) };

    let access = ImageAccess::new(spec["Labels"][STACK_LABEL].as_str(), request.headers());
    let distribution = resolve_image(context, &view, &name, access).await;
    let distribution = distribution
        .inspect_err(|error| tracing::debug!(image = name, %error, "could not pin an image"));

    let warning = pin_image(
        client,
        &mut spec,
        &name,
        stored,
        distribution.ok().and_then(|value| serde_json::from_value(value).ok()),
    );
    *request.body_mut() = spec.to_string().into();
    Ok(warning)
}

/// Returns the image of the spec and the stored one, if the former has no digest, they differ, and
/// the client may change it.
fn changed_tag<'a>(view: &'a View, service: &str, spec: &Value) -> Option<(String, &'a str)> {
    let image = spec.pointer(IMAGE_POINTER)?.as_str()?;
    let name = ImageName::parse(image).filter(|name| name.digest().is_none())?;
    let service = resolve::service(view, service).ok()?;
    let stored = &service.current.spec.task_template.container_spec.as_ref()?.image;
    if stored == image || !view.principal.rights.has(Right::Deploy) {
        return None;
    }

    Some((name.to_string(), stored.as_str()))
}

pub(in crate::port) async fn add_warning(response: Response, warning: Option<String>) -> ApiResult {
    let Some(warning) = warning else { return Ok(response) };
    if !response.status().is_success() {
        return Ok(response);
    }

    let mut warnings =
        read_json::<Value>(response).await?["Warnings"].as_array().cloned().unwrap_or_default();
    warnings.push(warning.into());
    json(StatusCode::OK, &json!({"Warnings": warnings}))
}
