//! Asks the engine of this manager's host about a registry, because the engine has the operator's
//! proxies and certificates. `manifests` reads from the registry what the engine does not tell.

mod manifests;
mod referrals;

pub use manifests::{ManifestError, RegistryClient};

use crate::{
    ApiError,
    node_request::{read_json, send},
    status::ApiResult,
};
use axum::body::Body;
use http::{Request, StatusCode, header};
use serde_json::{Value, json};
use std::time::Duration;
use swarm_nodes::streams::NodeStreams;
use swarm_rpc::node_stream::ByteStream;
use swarm_types::{NodeId, RegistryAuth, server_address};
use tokio::time::timeout;

/// A login runs a helper first, and both must end within the timeout of a request.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
/// Depending on its version and on the registry, the engine reports a refusal only in the text of
/// status 500.
const REFUSALS: [&str; 5] =
    ["unauthorized", "forbidden", "denied:", "incorrect username", "authentication required"];

/// The way to the engine of this manager's host, through its agent.
#[derive(Clone)]
pub struct LocalEngine {
    /// `None` in tests without nodes.
    streams: Option<NodeStreams>,
    node_id: NodeId,
}

impl LocalEngine {
    pub fn new(streams: Option<NodeStreams>, node_id: NodeId) -> Self {
        Self { streams, node_id }
    }

    async fn connect(&self) -> ApiResult<Box<dyn ByteStream>> {
        let streams = self.streams.as_ref().ok_or(ApiError::NotReady)?;
        // The request reports a broken stream.
        Ok(streams.connect_own_node(self.node_id, |_| {}).await?)
    }
}

pub enum LoginVerdict {
    Accepted,
    Refused(String),
    /// The registry or the engine gave no verdict, for this reason.
    Unknown(String),
}

/// Logs in without reading a manifest, which some registries count as a pull.
pub async fn check_login(
    engine: &LocalEngine,
    registry: &str,
    auth: &RegistryAuth,
) -> LoginVerdict {
    let username = auth.field("username").unwrap_or_default();
    let password = auth.field("password").unwrap_or_default();
    let identitytoken = auth.field("identitytoken").unwrap_or_default();
    if password.is_empty() && identitytoken.is_empty() {
        return LoginVerdict::Unknown(
            "the engine cannot check this kind of credentials".to_owned(),
        );
    }

    let login = json!({
        "username": username,
        "password": password,
        "identitytoken": identitytoken,
        "serveraddress": server_address(registry),
    });
    let request = Request::post("/auth")
        .header(header::HOST, "docker")
        .header(header::CONTENT_TYPE, "application/json");
    let request = request.body(Body::from(login.to_string())).expect("the parts are valid");

    let check = async {
        let stream = engine.connect().await?;
        match send(stream, request).await {
            Ok(_) => Ok(LoginVerdict::Accepted),
            Err(error) if is_refusal(&error) => Ok(LoginVerdict::Refused(error.to_string())),
            Err(error) => Err(error),
        }
    };
    let verdict = timeout(CHECK_TIMEOUT, check).await.unwrap_or(Err(ApiError::Deadline));
    verdict.unwrap_or_else(|error| LoginVerdict::Unknown(error.to_string()))
}

fn is_refusal(error: &ApiError) -> bool {
    let text = error.to_string().to_lowercase();
    error.status() == StatusCode::FORBIDDEN || REFUSALS.iter().any(|words| text.contains(words))
}

/// Whether the operator lets the engine reach the registry without TLS.
async fn is_insecure_registry(engine: &LocalEngine, registry: &str) -> ApiResult<bool> {
    let request = Request::get("/info")
        .header(header::HOST, "docker")
        .body(Body::empty())
        .expect("the parts are valid");
    let info: Value = read_json(send(engine.connect().await?, request).await?).await?;

    let config = &info["RegistryConfig"];
    if let Some(is_secure) = config["IndexConfigs"][registry]["Secure"].as_bool() {
        return Ok(!is_secure);
    }

    let subnets = config["InsecureRegistryCIDRs"].as_array().into_iter().flatten();
    let subnets: Vec<ipnet::IpNet> =
        subnets.filter_map(|subnet| subnet.as_str()?.parse().ok()).collect();

    let has_port = registry.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let host_port = if has_port { registry.to_owned() } else { format!("{registry}:443") };
    // The request to the registry reports a name that does not resolve.
    let addresses = tokio::net::lookup_host(host_port).await;
    Ok(addresses
        .into_iter()
        .flatten()
        .any(|address| subnets.iter().any(|subnet| subnet.contains(&address.ip()))))
}
