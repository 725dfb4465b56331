//! Resolves the tag of an image to a digest and checks a login to a registry, through the engine of
//! this manager's host.

use crate::{
    Context,
    node_access::connect_own_node,
    port::request::PortRequest,
    registries::{check_image, check_registry},
    serve::current_state,
};
use axum::{body::Body, response::Response};
use http::{HeaderMap, Method, Request, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarm_access::{Principal, View, login_for_lookup};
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
use swarm_protocol::{Subject, headers, images::ImageName, node_stream::REGISTRY_ONLY_FLAG};
use swarm_types::{
    STACK_LABEL,
    access::Right,
    validate::{ImageReference, InvalidSpec},
};

pub(in crate::port) async fn inspect(call: PortRequest) -> ApiResult {
    let stack = Some(call.query.get("stack")).filter(|stack| !stack.is_empty());
    let distribution =
        resolve_image(&call.context, &call.view, &call.target, stack, call.http.headers());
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

async fn resolve_image(
    context: &Context,
    view: &View,
    image: &str,
    stack: Option<&str>,
    headers: &HeaderMap,
) -> ApiResult<Value> {
    let invalid = || InvalidSpec::Image(image.to_owned());
    let name = ImageName::parse(image).ok_or_else(invalid)?;
    let reference = ImageReference::parse(image).map_err(|_| invalid())?;
    let may_use_copy = check_image(view, &name, &reference)?;

    // The client's own credentials follow, because without a `stack` the login may be that of any
    // stack of the client.
    if let Some(login) = login_for_lookup(view, stack, &reference)
        && let Some(access) = &context.node_access
    {
        let result = match access.streams.helpers.credentials(login).await {
            Ok(auth) => query_own_node(context, view, &name, false, Some(auth.header())).await,
            Err(error) => Err(ApiError::with_status(StatusCode::BAD_GATEWAY, error)),
        };
        match result {
            Ok(distribution) => return Ok(distribution),
            Err(error) => {
                tracing::info!(image = %name, %error, "could not look up an image with a stored login")
            }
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
    let mut request =
        Request::get(format!("/distribution/{name}/json{query}")).header(header::HOST, "docker");
    if let Some(credentials) = credentials {
        request = request.header(headers::REGISTRY_AUTH, credentials);
    }
    let request = request.body(Body::empty()).map_err(ApiError::NodeRequest)?;

    let stream = connect_own_node(context, view).await?;
    read_json(send(stream, request).await?).await
}

/// Pins the changed image in a service update, for the clients that omit it. Returns a warning for
/// [`add_warning`].
///
/// It leaves every other request unchanged, and every refusal to the endpoint.
pub(in crate::port) async fn pin_update(
    context: &Context,
    subject: Subject,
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
    let view = View { principal: Principal::of(&state, subject, crate::now())?, state };
    let changed = changed_tag(&view, target, &spec)
        .filter(|(name, stored)| client.needs_lookup(name, stored));
    let Some((name, stored)) = changed else { return Ok(None) };

    let distribution = resolve_image(
        context,
        &view,
        &name,
        spec["Labels"][STACK_LABEL].as_str(),
        request.headers(),
    )
    .await;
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
