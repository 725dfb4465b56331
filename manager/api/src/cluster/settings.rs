//! Asks the nodes and the managers whether they have applied the settings of the cluster.
//!
//! For example, `swarm update --proxy=on` is stored at once, but nginx holds port 80 on `h2`. The
//! state does not say which settings a node has, so the leader asks, and the command names `h2`.

use crate::{Context, context::PortStatus};
use axum::body::{Body, to_bytes};
use futures_util::future::join_all;
use http::{Request, StatusCode};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use swarm_access::View;
use swarm_admission::{
    commit::require_cluster,
    status::{ApiResult, json},
};
use swarm_health::node_name;
use swarm_protocol::questions::{
    AppliedSettings, DesiredSettings, ObservedSettings, Presence, Selection,
};
use swarm_routes::{runs_on, web_ui};
use swarm_state::{Node, State};
use swarm_store::Peer;
use swarm_types::{
    NodeId, NodeState, RemoteManager,
    limits::truncate_status_text,
    settings::{NodeSettingsProgress, SettingPhase, SettingStatus},
};
use tokio::time::timeout;

pub(crate) const PORT_PROGRESS_PATH: &str = "/swarm/settings/port-progress";
/// The client asks again, so a slow manager only counts as pending.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const OLD_RELEASE: &str = "its release does not report the settings";

pub(crate) async fn read_progress(context: &Context, view: &View) -> ApiResult {
    let state = &view.state;
    require_cluster(state)?;

    let (with_proxy, without_proxy, mut of_managers) = tokio::join!(
        ask_nodes(context, state, true),
        ask_nodes(context, state, false),
        ask_managers(context, state),
    );
    let mut of_nodes = BTreeMap::from_iter(with_proxy.into_iter().chain(without_proxy));

    let mut progress = Vec::new();
    for node in state.nodes() {
        let observed = match of_nodes.remove(&node.id()) {
            Some(observed) => observed,
            None if is_absent(node) => for_both(SettingPhase::Absent, "it is down"),
            None => for_both(SettingPhase::Pending, "it does not respond"),
        };

        progress.push(NodeSettingsProgress {
            node_id: node.id(),
            name: node_name(node).to_owned(),
            proxy: make_printable(observed.proxy),
            encryption: make_printable(observed.encryption),
            api: of_managers.remove(&node.id()),
        });
    }
    json(StatusCode::OK, &progress)
}

pub(crate) fn read_port_progress(context: &Context, view: &View) -> ApiResult {
    json(StatusCode::OK, &judge_own_port(context, &view.state))
}

/// A node that has only joined has no host name.
fn is_absent(node: &Node) -> bool {
    node.api.status.state == NodeState::Down || node.api.description.hostname.is_empty()
}

fn for_both(phase: SettingPhase, message: &str) -> ObservedSettings {
    let status = SettingStatus::new(phase, message);
    ObservedSettings { proxy: status.clone(), encryption: status }
}

/// A compromised worker may send any text.
fn make_printable(status: SettingStatus) -> SettingStatus {
    let mut message = status.message.replace(char::is_control, " ");
    truncate_status_text(&mut message);
    SettingStatus { message, ..status }
}

/// Asks the nodes that should run a proxy, or the others. Leaves out the silent ones.
async fn ask_nodes(
    context: &Context,
    state: &State,
    runs_proxy: bool,
) -> BTreeMap<NodeId, ObservedSettings> {
    let mut selected = BTreeSet::new();
    for node in state.nodes() {
        let has_proxy = state.proxy().is_some_and(|proxy| runs_on(proxy, node));
        if has_proxy == runs_proxy && !is_absent(node) {
            selected.insert(node.id());
        }
    }
    if selected.is_empty() {
        return BTreeMap::new();
    }

    let proxy = if runs_proxy { state.proxy().cloned() } else { None };
    let ui_host = web_ui(state).map(|(host, _)| host);
    let desired = DesiredSettings { encrypts_all: state.encrypts_data_path(), proxy, ui_host };
    let first = context.nodes.ask::<AppliedSettings>(Selection::Only(selected), &desired).await;
    let mut by_node = first.by_node;
    if first.silent.is_empty() {
        return by_node;
    }

    // An agent that has a session between two silences does not know the question.
    let present = context.nodes.ask::<Presence>(Selection::Only(first.silent), &()).await.by_node;
    if present.is_empty() {
        return by_node;
    }

    let selection = Selection::Only(present.into_keys().collect());
    let second = context.nodes.ask::<AppliedSettings>(selection, &desired).await;
    by_node.extend(second.by_node);
    for node in second.silent {
        by_node.insert(node, for_both(SettingPhase::Unreported, OLD_RELEASE));
    }
    by_node
}

async fn ask_managers(context: &Context, state: &State) -> BTreeMap<NodeId, SettingStatus> {
    let managers = context.store.peers();
    let mut requests = Vec::new();
    for manager in &managers {
        requests.push(ask_manager(context, state, manager));
    }
    let statuses = join_all(requests).await;

    managers.iter().map(|manager| manager.node_id).zip(statuses).collect()
}

async fn ask_manager(context: &Context, state: &State, manager: &Peer) -> SettingStatus {
    if manager.node_id == context.node_id {
        return judge_own_port(context, state);
    }
    if manager.reachable == Some(false) {
        return SettingStatus::new(SettingPhase::Absent, "its manager is unreachable");
    }

    let remote = RemoteManager { node_id: manager.node_id, addr: manager.addr.clone() };
    match timeout(MANAGER_TIMEOUT, fetch_port_progress(context, &remote)).await {
        Ok(Ok(status)) => status,
        Ok(Err(error)) => {
            SettingStatus { phase: SettingPhase::Pending, message: error.to_string() }
        }
        Err(_) => SettingStatus::new(SettingPhase::Pending, "its manager does not respond"),
    }
}

async fn fetch_port_progress(
    context: &Context,
    manager: &RemoteManager,
) -> Result<SettingStatus, axum::BoxError> {
    let request = Request::get(PORT_PROGRESS_PATH).body(Body::empty())?;
    let response = context.forward.send_to_manager(manager, request).await?;
    if response.status() == StatusCode::NOT_FOUND {
        return Ok(SettingStatus::new(SettingPhase::Unreported, OLD_RELEASE));
    }
    if !response.status().is_success() {
        return Err(format!("its manager responded with {}", response.status()).into());
    }

    let body = to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await?;
    Ok(serde_json::from_slice(&body)?)
}

fn judge_own_port(context: &Context, state: &State) -> SettingStatus {
    let observed = context.port_status_tx.borrow().clone();

    match (state.api_port().map(|api| api.port), observed) {
        (None, PortStatus::Closed) => SettingStatus::APPLIED,
        (Some(desired), PortStatus::Open(port)) if port == desired => SettingStatus::APPLIED,
        (Some(desired), PortStatus::Failed(port, message)) if port == desired => {
            SettingStatus { phase: SettingPhase::Failed, message }
        }
        _ => SettingStatus::new(SettingPhase::Pending, "its manager has not changed the port yet"),
    }
}
