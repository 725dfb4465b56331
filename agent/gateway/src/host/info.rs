//! Serves `/_ping` and `/info`, which combine the engine's data with this node's swarm state.

use super::HostApi;
use crate::backends::engine::PassThrough as _;
use crate::http::{
    reply::{self, Body},
    status::{self, ApiError},
    target::Target,
};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use std::time::Duration;
use swarm_engine::Engine;
use swarm_host::membership::{ManagerView, NodeView};
use swarm_protocol::{ManagerPhase, ManagerStatus, NO_LEADER};
use swarm_types::{LocalNodeState, SwarmInfo};
use tokio::{sync::watch, task::JoinHandle, time::timeout};

const INFO_BYTES_MAX: usize = 16 << 20;
/// A busy engine responds within this time.
const ENGINE_WAIT_MAX: Duration = Duration::from_secs(5);

const SWARM: HeaderName = HeaderName::from_static("swarm");

const TWO_MANAGERS: &str =
    "WARNING: Running Swarm in a two-manager configuration. This configuration provides
         no fault tolerance, and poses a high risk to lose control over the cluster.
         Refer to https://docs.docker.com/engine/swarm/admin_guide/ to configure the
         Swarm for fault-tolerance.";

impl HostApi {
    pub(crate) async fn ping(&self, is_head: bool) -> Response<Body> {
        // A ping succeeds while the engine is down, because the rest of the API still works.
        let info = self.engine.monitor().info_or_last().await;
        let mut response = if is_head {
            reply::ok()
        } else {
            Response::new(reply::full(Bytes::from_static(b"OK")))
        };

        let headers = response.headers_mut();
        let constants = [
            (header::CONTENT_TYPE, "text/plain; charset=utf-8"),
            (header::CACHE_CONTROL, "no-cache, no-store, must-revalidate"),
            (header::PRAGMA, "no-cache"),
            (SWARM, swarm_header(&self.membership.view())),
        ];
        headers.extend(constants.map(|(name, value)| (name, HeaderValue::from_static(value))));
        headers.extend(info.builder());
        response
    }

    /// Replaces the `Swarm` section of the engine's response.
    pub(crate) async fn info(
        &self,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let read = read_engine_info(self.engine.clone(), request, target.clone());
        let is_manager = self.membership.view().manager == ManagerView::Ready;
        let response =
            if is_manager { self.info_cache.read_or_recall(read).await } else { read.await? };
        let (mut head, body) = response.into_parts();
        if !head.status.is_success() {
            return Ok(Response::from_parts(head, reply::full(body)));
        }

        let mut info: serde_json::Map<String, serde_json::Value> =
            serde_json::from_slice(&body).map_err(|error| unreadable(&error.to_string()))?;
        let swarm = self.swarm_info().await;

        // `docker info` prints only the top-level warnings. dockerd also copies its swarm warnings
        // there.
        if !swarm.warnings.is_empty() {
            let mut warnings =
                info.get("Warnings").and_then(|list| list.as_array().cloned()).unwrap_or_default();
            warnings.extend(swarm.warnings.iter().map(|warning| warning.as_str().into()));
            info.insert("Warnings".to_owned(), warnings.into());
        }

        let swarm = serde_json::to_value(swarm).map_err(|error| unreadable(&error.to_string()))?;
        info.insert("Swarm".to_owned(), swarm);
        let text = serde_json::to_vec(&info).map_err(|error| unreadable(&error.to_string()))?;
        head.headers.remove(header::CONTENT_LENGTH);
        Ok(Response::from_parts(head, reply::full(text)))
    }

    async fn swarm_info(&self) -> SwarmInfo {
        let view = self.membership.view();
        let manager = match view.manager {
            ManagerView::None | ManagerView::Locked => None,
            ManagerView::NotReady | ManagerView::Ready => self.membership.manager_status().await,
        };
        swarm_info(&view, manager)
    }
}

async fn read_engine_info(
    engine: Engine,
    request: Request<Incoming>,
    target: Target,
) -> InfoResult {
    let (head, body) = engine.forward(request, &target).await?.into_parts();
    let body = Limited::new(body, INFO_BYTES_MAX)
        .collect()
        .await
        .map_err(|error| unreadable(&error.to_string()))?;
    Ok(Response::from_parts(head, body.to_bytes()))
}

type InfoResult = Result<Response<Bytes>, ApiError>;

/// Lets a manager answer without its engine. The docker CLI requests `/info` for `node ls`.
#[derive(Default)]
pub(crate) struct InfoCache {
    last: watch::Sender<Bytes>,
    /// No further request reaches the engine before this one ends.
    overdue: watch::Sender<Option<JoinHandle<InfoResult>>>,
}

impl InfoCache {
    async fn read_or_recall(
        &self,
        read: impl Future<Output = InfoResult> + Send + 'static,
    ) -> Response<Bytes> {
        const SLOW: &str = "it is slow or hangs";
        if self.overdue.borrow().as_ref().is_some_and(|overdue| !overdue.is_finished()) {
            return self.recall(SLOW);
        }

        let last = self.last.clone();
        let mut reading = tokio::spawn(async move {
            let response = read.await?;
            if response.status().is_success() {
                last.send_replace(response.body().clone());
            }
            Ok(response)
        });

        match timeout(ENGINE_WAIT_MAX, &mut reading).await {
            Ok(Ok(Ok(response))) => response,
            Ok(Ok(Err(ApiError { message, .. }))) => self.recall(&message),
            Ok(Err(panic)) => self.recall(&panic.to_string()),
            Err(_) => {
                self.overdue.send_replace(Some(reading));
                self.recall(SLOW)
            }
        }
    }

    fn recall(&self, reason: &str) -> Response<Bytes> {
        let mut info: serde_json::Map<_, _> =
            serde_json::from_slice(&self.last.borrow()).unwrap_or_default();
        let warning = format!(
            "WARNING: only the section Swarm is current, because the Docker daemon does not \
             respond: {reason}"
        );
        info.insert("Warnings".to_owned(), [warning].into());
        info.insert("EngineError".to_owned(), reason.into());

        let mut response = Response::new(serde_json::Value::Object(info).to_string().into());
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }
}

fn unreadable(what: &str) -> ApiError {
    ApiError::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        format!("the Docker daemon's info cannot be read: {what}"),
    )
}

fn swarm_header(view: &NodeView) -> &'static str {
    match (view.state, view.manager) {
        (LocalNodeState::Active, ManagerView::Ready) => "active/manager",
        (
            LocalNodeState::Active,
            ManagerView::None | ManagerView::NotReady | ManagerView::Locked,
        ) => "active/worker",
        (state, _) => state.as_str(),
    }
}

fn swarm_info(view: &NodeView, manager: Option<ManagerStatus>) -> SwarmInfo {
    let mut info = SwarmInfo {
        node_id: view.node_id.map(|id| id.to_string()).unwrap_or_default(),
        node_addr: view.node_addr.clone(),
        local_node_state: view.state,
        error: if view.is_expired { status::EXPIRED.to_owned() } else { view.error.clone() },
        remote_managers: if view.managers.is_empty() { None } else { Some(view.managers.clone()) },
        ..SwarmInfo::default()
    };
    let mut clock_fault =
        view.clock_fault.map(|fault| fault.to_string()).filter(|fault| *fault != info.error);

    if let Some(manager) = manager.filter(|manager| manager.state == ManagerPhase::Ready) {
        info.control_available = true;
        info.nodes = manager.nodes;
        info.managers = manager.managers;
        info.cluster = manager.cluster;
        if let Some(cluster) = &mut info.cluster {
            cluster.join_tokens = None;
        }
        if !manager.remote_managers.is_empty() {
            info.remote_managers = Some(manager.remote_managers);
        }

        clock_fault = clock_fault.or(manager.clock_fault);
        if !manager.has_leader {
            info.error = clock_fault.take().unwrap_or_else(|| NO_LEADER.to_owned());
        }

        if manager.managers == 2
            && matches!(view.state, LocalNodeState::Active | LocalNodeState::Pending)
        {
            info.warnings.push(TWO_MANAGERS.to_owned());
        }
        info.warnings.extend(manager.warnings);
        info.warnings.extend(
            manager
                .findings
                .iter()
                .map(|finding| format!("WARNING: {}. {}", finding.message, finding.advice)),
        );
    }

    info.warnings.extend(clock_fault.map(|fault| format!("WARNING: {fault}")));
    info
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manager() -> ManagerStatus {
        serde_json::from_str(r#"{"state":"ready","has_leader":true,"nodes":3,"managers":1}"#)
            .expect("a status")
    }

    #[test]
    fn the_ping_header_has_dockers_words() {
        let word =
            |state, manager| swarm_header(&NodeView { state, manager, ..NodeView::default() });
        assert_eq!(word(LocalNodeState::Inactive, ManagerView::None), "inactive");
        assert_eq!(word(LocalNodeState::Pending, ManagerView::NotReady), "pending");
        assert_eq!(word(LocalNodeState::Error, ManagerView::None), "error");
        assert_eq!(word(LocalNodeState::Active, ManagerView::None), "active/worker");
        assert_eq!(word(LocalNodeState::Active, ManagerView::Ready), "active/manager");
    }

    #[test]
    fn outside_a_swarm_info_is_as_dockers() {
        let text =
            serde_json::to_string(&swarm_info(&NodeView::default(), None)).expect("serializes");
        assert_eq!(
            text,
            r#"{"NodeID":"","NodeAddr":"","LocalNodeState":"inactive","ControlAvailable":false,"Error":"","RemoteManagers":null}"#
        );
    }

    #[test]
    fn control_is_available_only_with_a_ready_manager() {
        let view = NodeView { state: LocalNodeState::Active, ..NodeView::default() };
        let info = swarm_info(&view, Some(manager()));
        assert_eq!((info.control_available, info.nodes, info.managers), (true, 3, 1));
        assert!(info.error.is_empty() && info.warnings.is_empty());
        let starting = ManagerStatus { state: ManagerPhase::Starting, ..manager() };
        assert!(!swarm_info(&view, Some(starting)).control_available);
        let leaderless = ManagerStatus { has_leader: false, ..manager() };
        assert_eq!(swarm_info(&view, Some(leaderless)).error, NO_LEADER);
        let two = ManagerStatus { managers: 2, ..manager() };
        assert_eq!(swarm_info(&view, Some(two)).warnings.len(), 1);
        let warned = ManagerStatus { warnings: vec!["slow".to_owned()], ..manager() };
        assert_eq!(swarm_info(&view, Some(warned)).warnings, ["slow"]);
    }
}
