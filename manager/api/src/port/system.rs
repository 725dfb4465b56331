//! Serves the login, and what clients ask of an engine before they use the cluster. The responses
//! come from the state, not from dockerd.

use super::request::PortRequest;
use crate::{cluster::cluster_info, serve::record};
use axum::response::{IntoResponse as _, Response};
use http::{HeaderValue, StatusCode, header};
use serde_json::json;
use std::sync::LazyLock;
use swarm_access::{Denial, InvalidCredential};
use swarm_admission::{
    ApiError,
    commit::require_cluster,
    status::{ApiResult, json},
};
use swarm_protocol::Subject;
use swarm_types::{ApiVersion, LocalNodeState, RemoteManager, SwarmInfo};

const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// A refusal has them too. Without a version, the docker CLI would reject its own command and not
/// print the refusal.
pub(super) fn add_server_headers(response: &mut Response) {
    static VERSION: LazyLock<String> = LazyLock::new(|| ApiVersion::NEWEST.to_string());

    let challenge =
        (response.status() == StatusCode::UNAUTHORIZED).then_some(("www-authenticate", "Bearer"));
    let constants = [
        ("api-version", VERSION.as_str()),
        ("ostype", "linux"),
        ("server", "Swarm"),
        ("x-content-type-options", "nosniff"),
    ];
    for (name, value) in constants.into_iter().chain(challenge) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }

    // Only the files of the web UI have other values.
    for (name, value) in [
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'; sandbox"),
    ] {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
}

pub(super) async fn ping() -> ApiResult {
    Ok(([("swarm", "active/manager"), ("docker-experimental", "false")], "OK").into_response())
}

pub(super) async fn version(request: PortRequest) -> ApiResult {
    let node = request.view.state.node(request.context.node_id).ok_or(ApiError::NotReady)?;
    let description = &node.api.description;
    let architecture = match &*description.platform.architecture {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };

    let mut version = json!({
        "ApiVersion": ApiVersion::NEWEST.to_string(),
        "MinAPIVersion": ApiVersion::OLDEST.to_string(),
        "Os": "linux",
        "Arch": architecture,
    });
    let engine = &description.engine.engine_version;
    version["Components"] = json!([
        {"Name": "Engine", "Version": engine, "Details": version},
        {"Name": "Swarm", "Version": RELEASE},
    ]);
    version["Version"] = json!(engine);
    version["Platform"] = json!({"Name": "Swarm"});

    json(StatusCode::OK, &version)
}

/// Only an admin of the cluster sees its settings, and a client of named stacks sees no address.
pub(super) async fn info(PortRequest { context, view, .. }: PortRequest) -> ApiResult {
    require_cluster(&view.state)?;
    let node = view.trim_node(&view.state.node(context.node_id).ok_or(ApiError::NotReady)?.api);
    let peers = context.store.peers();
    let (nodes, managers, cluster) = cluster_info(&view.state, &peers);

    let addresses =
        peers.into_iter().map(|peer| RemoteManager { node_id: peer.node_id, addr: peer.addr });
    let swarm = SwarmInfo {
        node_id: node.id.to_string(),
        node_addr: node.status.addr.clone(),
        local_node_state: LocalNodeState::Active,
        control_available: true,
        remote_managers: if view.principal.rights.cluster {
            Some(addresses.collect())
        } else {
            None
        },
        nodes,
        managers,
        cluster: if view.principal.is_cluster_admin() { cluster } else { None },
        ..SwarmInfo::default()
    };

    let description = &node.description;
    let info = json!({
        "ID": node.id,
        "Name": description.hostname,
        "OSType": "linux",
        "Architecture": description.platform.architecture,
        "NCPU": description.resources.nano_cpus / 1_000_000_000,
        "MemTotal": description.resources.memory_bytes,
        "ServerVersion": description.engine.engine_version,
        "SystemTime": crate::now(),
        "Swarm": swarm,
    });
    json(StatusCode::OK, &info)
}

pub(super) async fn login(request: PortRequest) -> ApiResult {
    let Subject::User(id, _) = request.subject else {
        return Err(Denial("only a user can log in".to_owned()).into());
    };
    let user = request.view.state.access().user(id).ok_or(InvalidCredential::Unknown)?;

    let login = request.new_record();
    record(&request.context, login).await?;

    let rights = request.view.principal.rights.clone();
    json(StatusCode::OK, &swarm_types::access::User { rights, ..user.api.clone() })
}

/// Clients look up each network of a service before they create it. Admission decides whether the
/// service may use this one.
pub(super) async fn engine_network(name: &str) -> ApiResult {
    json(StatusCode::OK, &json!({"Name": name, "Id": name, "Driver": name, "Scope": "swarm"}))
}
