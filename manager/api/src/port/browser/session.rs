//! Logs a browser in, and describes its session.

use super::headers::{cookie_name, is_cross_origin};
use crate::{
    endpoints::CREATE_SESSION_PATH,
    port::{
        Port,
        authentication::{find_session, refuse_attempt},
        request::PortRequest,
    },
    serve::serve_as,
    users::{
        credentials::SessionProof,
        sessions::{IssuedSession, SessionCreate, SessionKey},
    },
};
use axum::{
    body::{Body, to_bytes},
    response::IntoResponse as _,
};
use bytes::Bytes;
use http::{Request, StatusCode, header};
use serde::Serialize;
use std::{net::IpAddr, time::Duration};
use swarm_access::{Denial, InvalidCredential, View};
use swarm_admission::{
    ApiError,
    port_addresses::{host_of, join_host_port},
    status::{ApiResult, BodyError, json},
};
use swarm_engine_api::decode;
use swarm_protocol::{Caller, Subject};
use swarm_types::access::{Right, Rights};

pub(in crate::port) const SESSION_PATH: &str = "/swarm/session";
/// A stranger may send the body.
const BODY_BYTES_MAX: usize = 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub(in crate::port) struct Session {
    user: String,
    rights: Rights,
    /// Every right that follows from `Rights`.
    granted: Vec<Right>,
    /// The host name of the manager that responds.
    manager: String,
    has_quorum: bool,
    /// Empty for a client that sees only some stacks.
    managers: Vec<ManagerLink>,
}

#[derive(Serialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
struct ManagerLink {
    name: String,
    #[serde(rename = "URL")]
    url: String,
}

pub(super) async fn log_in(
    port: &Port,
    source: IpAddr,
    caller: &Caller,
    request: &mut Request<Body>,
) -> ApiResult {
    if is_cross_origin(request, true) {
        return Err(Denial(
            "a login needs the header Origin with the address of this page".to_owned(),
        )
        .into());
    }

    let body = read_small(std::mem::take(request.body_mut())).await?;
    let proof = SessionProof::of_code(&decode::<SessionCreate>(&body)?.code);
    let refuse = || {
        refuse_attempt(port, Some(source), Subject::Anonymous, caller, InvalidCredential::LoginLink)
    };
    let Some((link, _)) = find_session(port, source, &proof).await? else {
        return Err(refuse().await);
    };

    let create = Request::post(CREATE_SESSION_PATH).body(body.into()).expect("the path is valid");
    let response = serve_as(&port.context, Subject::Local, caller, create).await;
    match response.status() {
        StatusCode::CREATED => {}
        StatusCode::UNAUTHORIZED => return Err(refuse().await),
        _ => return Ok(response),
    }
    let issued = serde_json::from_slice(&read_small(response.into_body()).await?);
    let IssuedSession { key, cookie, expires_at } =
        issued.map_err(|error| ApiError::LeaderLost(error.to_string()))?;

    // The login has its audit record, so the first request needs none.
    port.limits.uses.add((Subject::Browser(link.id), source), 1);

    let seconds = expires_at.since(crate::now()).as_secs();
    let cookie = format!(
        "{}={cookie}; Max-Age={seconds}; Path=/; Secure; HttpOnly; SameSite=Strict",
        cookie_name(request)
    );
    Ok(([(header::SET_COOKIE, cookie)], json(StatusCode::OK, &SessionKey { key })?).into_response())
}

async fn read_small(body: Body) -> ApiResult<Bytes> {
    let bytes = tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, BODY_BYTES_MAX))
        .await
        .map_err(|_| ApiError::Deadline)?;
    Ok(bytes.map_err(|error| BodyError::Broken(error.to_string()))?)
}

pub(in crate::port) async fn inspect(
    PortRequest { context, view, watchdog, .. }: PortRequest,
) -> ApiResult {
    let has_quorum = watchdog.has_quorum().await;
    let View { state, principal } = view;
    let rights = &principal.rights;

    let managers = state.managers().filter_map(|node| {
        let address = join_host_port(host_of(node.manager_addr.as_ref()?), state.api_port()?.port);
        Some(ManagerLink {
            name: node.api.description.hostname.clone(),
            url: format!("https://{address}/ui/"),
        })
    });

    let session = Session {
        user: principal.name.to_string(),
        rights: rights.clone(),
        granted: Right::ALL.iter().copied().filter(|right| rights.has(*right)).collect(),
        manager: state
            .node(context.node_id)
            .map(|node| node.api.description.hostname.clone())
            .unwrap_or_default(),
        has_quorum,
        managers: if rights.cluster { managers.collect() } else { Vec::new() },
    };
    json(StatusCode::OK, &session)
}
