//! The request and response bodies of Docker's remote network driver protocol.
//!
//! Every call is a POST with a JSON body. An error response also has status 200 and carries its
//! message in `Err`. Unused fields are omitted.

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio::net::UnixStream;

/// The first call of each dockerd process.
pub(super) const ACTIVATE: &str = "/Plugin.Activate";
const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.1+json";
/// dockerd's requests have a few hundred bytes.
const CALL_BYTES_MAX: usize = 1 << 20;
/// The key under which dockerd passes a network's driver options.
const GENERIC: &str = "com.docker.network.generic";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CreateNetwork {
    #[serde(rename = "NetworkID")]
    pub(super) network_id: String,
    #[serde(default)]
    options: Option<Map<String, Value>>,
}

impl CreateNetwork {
    pub(super) fn option(&self, name: &str) -> Option<&str> {
        self.options.as_ref()?.get(GENERIC)?.get(name)?.as_str()
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct DeleteNetwork {
    #[serde(rename = "NetworkID")]
    pub(super) network_id: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CreateEndpoint {
    #[serde(rename = "NetworkID")]
    pub(super) network_id: String,
    #[serde(rename = "EndpointID")]
    pub(super) endpoint_id: String,
    /// The values that dockerd has already chosen.
    #[serde(default)]
    pub(super) interface: Option<Interface>,
    #[serde(default)]
    options: Option<Map<String, Value>>,
}

impl CreateEndpoint {
    pub(super) fn option(&self, name: &str) -> Option<&str> {
        self.options.as_ref()?.get(name)?.as_str()
    }
}

/// A container's interface. Addresses are in CIDR notation, and an empty field is unset.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Interface {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) address: String,
    #[serde(rename = "AddressIPv6", skip_serializing_if = "String::is_empty")]
    pub(super) address_ipv6: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) mac_address: String,
}

/// Contains only the fields that dockerd left unset.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CreateEndpointResponse {
    pub(super) interface: Interface,
}

/// The common part of `/NetworkDriver.Join`, `Leave` and `DeleteEndpoint`.
#[derive(Debug, Deserialize)]
pub(super) struct Endpoint {
    #[serde(rename = "EndpointID")]
    pub(super) endpoint_id: String,
    /// The path of the container's network namespace. Only `Join` has it.
    #[serde(rename = "SandboxKey", default)]
    pub(super) sandbox_key: Option<std::path::PathBuf>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct JoinResponse {
    pub(super) interface_name: InterfaceName,
    /// The default gateway. If it is empty, dockerd adds its own unless `disable_gateway_service`
    /// is set.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) gateway: String,
    #[serde(rename = "GatewayIPv6", skip_serializing_if = "String::is_empty")]
    pub(super) gateway_ipv6: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) static_routes: Vec<StaticRoute>,
    pub(super) disable_gateway_service: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct StaticRoute {
    pub(super) destination: String,
    /// 0: via `next_hop`. 1: directly connected.
    pub(super) route_type: u8,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) next_hop: String,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InterfaceName {
    /// The device's name in the host namespace.
    pub(super) src_name: String,
    /// The prefix of the device's name in the container.
    pub(super) dst_prefix: &'static str,
    /// The device's whole name in the container. Older engines ignore it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) dst_name: Option<String>,
}

/// Answers the calls whose response depends on no state.
pub(super) fn constant_response(path: &str) -> Option<Value> {
    match path.trim_start_matches("/NetworkDriver.") {
        ACTIVATE => Some(json!({"Implements": ["NetworkDriver"]})),
        // The networks span hosts, but each dockerd stores them locally.
        "GetCapabilities" => Some(json!({"Scope": "local", "ConnectivityScope": "global"})),
        "EndpointOperInfo" => Some(json!({"Value": {}})),
        // The routing mesh or dockerd's bridge publishes the ports, and the list of nodes comes
        // from the managers.
        "ProgramExternalConnectivity"
        | "RevokeExternalConnectivity"
        | "DiscoverNew"
        | "DiscoverDelete" => Some(json!({})),
        _ => None,
    }
}

/// Passes the path and body of one call to `handle`. Closes the connection afterwards, so that the
/// next call reaches the process that owns the socket by then.
pub(super) async fn serve_call<F: Future<Output = Result<Value, String>>>(
    stream: UnixStream,
    handle: impl Fn(String, Bytes) -> F,
) {
    let handle = &handle;
    let service = service_fn(|request: Request<Incoming>| async move {
        let path = request.uri().path().to_owned();
        let body = Limited::new(request.into_body(), CALL_BYTES_MAX)
            .collect()
            .await
            .map_err(|error| error.to_string());
        let result = async { handle(path, body?.to_bytes()).await }.await;

        let text = result.unwrap_or_else(|error| json!({"Err": error})).to_string();
        Response::builder()
            .header(header::CONTENT_TYPE, MEDIA_TYPE)
            .body(Full::new(Bytes::from(text)))
    });

    if let Err(error) = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service)
        .await
    {
        tracing::trace!(%error, "a connection of the engine broke");
    }
}
