//! Creates and joins a swarm through the API of a host's agent.

use crate::error::HostError;
use crate::host::{Host, SCRIPT_TIMEOUT};
use crate::shell::with_timeout;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use swarm_client::Client;
use swarm_engine_api::decode_response;
use swarm_types::{InitRequest, JoinRequest, Labels, LocalNodeState, NodeId, SwarmInfo};
use tokio::time::{Instant, sleep};

pub(crate) const MANAGER_PORT: u16 = 2377;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct DaemonInfo {
    pub(crate) name: String,
    pub(crate) swarm: SwarmInfo,
}

/// Returns the id of the new node.
pub async fn init_swarm(
    host: &Host,
    address: IpAddr,
    is_encrypted: bool,
) -> Result<NodeId, HostError> {
    let mut request = InitRequest {
        listen_addr: listen_addr(address),
        advertise_addr: advertise_addr(address),
        ..InitRequest::default()
    };
    request.spec.encrypt_data_path = is_encrypted.then_some(true);

    enter_swarm(host, "/swarm/init", &request)
        .await
        .map_err(|error| host.error(format!("could not create the swarm: {error}")))
}

/// Returns the id of the new node.
pub async fn join_swarm(
    host: &Host,
    address: IpAddr,
    managers: &[SocketAddr],
    token: &str,
) -> Result<NodeId, HostError> {
    let request = JoinRequest {
        listen_addr: listen_addr(address),
        advertise_addr: advertise_addr(address),
        remote_addrs: managers.iter().map(ToString::to_string).collect(),
        join_token: token.into(),
        ..JoinRequest::default()
    };

    enter_swarm(host, "/swarm/join", &request)
        .await
        .map_err(|error| host.error(format!("could not join: {error}")))
}

fn listen_addr(address: IpAddr) -> String {
    format!("{}:{MANAGER_PORT}", if address.is_ipv4() { "0.0.0.0" } else { "[::]" })
}

fn advertise_addr(address: IpAddr) -> String {
    SocketAddr::new(address, MANAGER_PORT).to_string()
}

async fn enter_swarm(host: &Host, path: &str, request: &impl Serialize) -> io::Result<NodeId> {
    // A slow join returns an error and continues in the background.
    if let Err(error) = post(host.agent(), path, request).await {
        let info = read_info(host.agent()).await;
        let is_pending =
            info.is_ok_and(|info| info.swarm.local_node_state == LocalNodeState::Pending);
        if !is_pending {
            return Err(error);
        }
    }

    let swarm = read_settled_info(host).await?.swarm;
    match swarm.local_node_state {
        LocalNodeState::Active => swarm.node_id.parse().map_err(io::Error::other),
        state => Err(io::Error::other(format!("the node's state is {state}. {}", swarm.error))),
    }
}

/// Like [`ensure_ready_with_labels`], through the agent of `manager`.
pub async fn ensure_node_labels(
    manager: &Host,
    node_id: NodeId,
    labels: &Labels,
) -> Result<(), HostError> {
    ensure_ready_with_labels(manager.agent(), node_id, labels).await
}

/// Waits until the node is ready in its role, and adds `labels` unless it has them.
pub async fn ensure_ready_with_labels(
    manager: &Client,
    node_id: NodeId,
    labels: &Labels,
) -> Result<(), HostError> {
    let path = format!("/nodes/{node_id}");
    let update = retry(async || {
        // An untyped spec keeps the fields of a newer manager.
        let node: Value = get(manager, &path).await?;
        let mut spec = node["Spec"].as_object().cloned().unwrap_or_default();

        let has_role = node["Spec"]["Role"] != "manager"
            || node["ManagerStatus"]["Reachability"] == "reachable";
        if node["Status"]["State"] != "ready" || !has_role {
            return Err(io::Error::other(
                "it is not ready; see `journalctl -u swarm-agent` on its host",
            ));
        }

        let stored = node["Spec"]["Labels"].as_object().cloned().unwrap_or_default();
        let mut merged = stored.clone();
        merged.extend(labels.iter().map(|(key, value)| (key.clone(), value.as_str().into())));
        if merged == stored {
            return Ok(());
        }

        spec.insert("Labels".into(), merged.into());
        post(manager, &format!("{path}/update?version={}", node["Version"]["Index"]), &spec).await
    });

    update.await.map_err(|error| HostError::new(format!("node {node_id}"), error))
}

pub(crate) async fn read_info(client: &Client) -> io::Result<DaemonInfo> {
    get(client, "/info").await
}

/// Waits while the node is pending, and returns that state if it lasts.
pub(crate) async fn read_settled_info(host: &Host) -> io::Result<DaemonInfo> {
    let deadline = Instant::now() + SCRIPT_TIMEOUT;
    loop {
        let info = read_info(host.agent()).await?;
        if info.swarm.local_node_state != LocalNodeState::Pending || Instant::now() > deadline {
            return Ok(info);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the last error if no attempt succeeds in time.
pub(crate) async fn retry<T>(attempt: impl AsyncFn() -> io::Result<T>) -> io::Result<T> {
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(_) if started.elapsed() < SCRIPT_TIMEOUT => {
                sleep(POLL_INTERVAL + started.elapsed() / 20).await
            }
            result => return result,
        }
    }
}

pub(crate) async fn get<T: DeserializeOwned>(client: &Client, path: &str) -> io::Result<T> {
    let request = async { client.get(path).unversioned().send().await?.bytes().await };
    let body =
        with_timeout(SCRIPT_TIMEOUT, async { request.await.map_err(io::Error::other) }).await?;
    decode_response(&body).map_err(io::Error::other)
}

async fn post(client: &Client, path: &str, body: &impl Serialize) -> io::Result<()> {
    with_timeout(SCRIPT_TIMEOUT, async {
        client.post(path).unversioned().json(body).finish().await.map_err(io::Error::other)
    })
    .await
}
