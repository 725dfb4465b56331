//! Passes requests for the containers of other nodes to those nodes.
//!
//! A name is resolved by this host's engine first, then by the tasks in the manager's state, then
//! by the engines of all other nodes.
//!
//! Invariants:
//! - On the ordinary socket, a request for a container of this host never waits for the manager or
//!   for another node.
//! - A name that cannot be resolved stays "not found", so that the tools of this host work during
//!   an outage of the cluster.
//! - The manager records an operation before the node receives it.

mod exec_id;

use self::exec_id::{remote_exec_id, split_remote_exec_id};
use super::{
    backends::nodes::{NodeClient, error_of},
    containers::ContainerApi,
    http::{
        body,
        reply::{self, Body, parse_success, relay},
        status::ApiError,
        target::{Target, query_pairs},
    },
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::{Value, json};
use std::time::Duration;
use swarm_backend::{BufferedResponse, ByteStream};
use swarm_host::membership::{ManagerView, Membership};
use swarm_protocol::{
    Caller, calls,
    node_stream::{ContainerLocation, NodeSummary},
};
use swarm_types::private_values::program_of;
use tokio::time::{Instant, timeout_at};

/// A search skips the nodes that have not responded by then. A mistyped name takes this long while
/// a node is cut off.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Further nodes wait. The manager limits the concurrent TLS handshakes.
pub(crate) const CONCURRENT_NODES_MAX: usize = 128;
/// Short names such as `db` are also hexadecimal, and would match the id of an unrelated container
/// in a large cluster.
const PREFIX_CHARS_MIN: usize = 4;
/// A prefix of this length is unique, so its search ends at the first match.
pub(crate) const SHORT_ID_CHARS: usize = 12;

/// The access of one caller to the containers of all nodes.
pub(crate) struct RemoteAccess<'a> {
    pub containers: &'a ContainerApi,
    pub(crate) nodes: &'a NodeClient,
    pub membership: &'a dyn Membership,
    pub(crate) caller: &'a Caller,
    pub(crate) is_cluster_socket: bool,
}

/// A request whose path names a container or an exec.
pub(crate) struct NamedRequest<'a> {
    pub request: Request<Incoming>,
    pub(crate) target: &'a Target,
    pub name: &'a str,
    /// The path after the name, such as `/json`.
    pub(crate) suffix: &'a str,
}

pub(crate) enum Delivery {
    /// Has the id of the container's node as an extension.
    Response(Response<Body>),
    /// The request is for this host. The path has the id of the container, if the manager has
    /// resolved the name.
    ThisHost(Box<Request<Incoming>>, Target),
}

impl RemoteAccess<'_> {
    /// `operation` names the request in the events.
    pub(crate) async fn deliver_to_container(
        &self,
        named: NamedRequest<'_>,
        operation: Option<&str>,
    ) -> Result<Delivery, ApiError> {
        let NamedRequest { request, target, name, suffix } = named;
        let is_manager =
            matches!(self.membership.view().manager, ManagerView::Ready | ManagerView::NotReady);
        let container = if is_manager { self.find_unless_local(name).await } else { Ok(None) };
        let container = container.map_err(|error| match error.status {
            // `docker rm --force` takes "not found" for success, although a silent node may have
            // the container.
            StatusCode::NOT_FOUND if request.method() == Method::DELETE => ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                error.message.replacen("No such container:", "could not find container", 1),
            ),
            _ => error,
        })?;

        // The engine words the error for an unknown name.
        let Some(container) = container else {
            return Ok(Delivery::ThisHost(request.into(), target.clone()));
        };

        let target = target
            .at(format!("/containers/{}{}", container.container_id, suffix.trim_end_matches('/')))
            .with_query(&target.query);
        if suffix == "/rename" {
            self.nodes.forget_created(&container.container_id);
        }
        if suffix == "/json" && container.task.is_some() {
            return self.inspect_task(&container, &target).await.map(Delivery::Response);
        }
        if self.nodes.is_this_node(container.node) {
            return Ok(Delivery::ThisHost(request.into(), target));
        }

        let stream = self.nodes.open(container.node, true, None).await?;
        if suffix == "/exec" {
            let config = body::read(request.into_body()).await?;
            return self
                .create_exec(stream, config, &target, &container, operation)
                .await
                .map(Delivery::Response);
        }

        let arguments = query_pairs(&target.query)
            .into_iter()
            .filter(|(key, _)| key == "path" || key == "signal");
        self.nodes.record_access(self.caller, &container, operation, arguments.collect()).await?;
        self.nodes
            .forward_on(container.node, stream, request, &target)
            .await
            .map(Delivery::Response)
    }

    pub(crate) async fn deliver_to_exec(
        &self,
        named: NamedRequest<'_>,
    ) -> Result<Delivery, ApiError> {
        let NamedRequest { request, target, name, suffix } = named;
        let Some((id, node)) = split_remote_exec_id(name) else {
            return Ok(Delivery::ThisHost(request.into(), target.clone()));
        };
        if self.nodes.is_exec_broken(id) {
            let message = format!(
                "the connection to node {node} broke during the exec; the command may still be \
                 running"
            );
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message));
        }

        let target = target.at(format!("/exec/{id}{suffix}")).with_query(&target.query);
        let started_exec = if suffix == "/start" { Some(id.to_owned()) } else { None };
        let stream = self.nodes.open(node, true, started_exec).await?;
        self.nodes.forward_on(node, stream, request, &target).await.map(Delivery::Response)
    }

    /// Returns `None` if the name is left to this host's engine.
    pub(crate) async fn find_unless_local(
        &self,
        name: &str,
    ) -> Result<Option<ContainerLocation>, ApiError> {
        let response = self.containers.engine.inspect_container(name).response().await?;
        if response.status == StatusCode::NOT_FOUND {
            return self.find_container(name).await;
        }

        let is_prefix = || {
            name.len() < SHORT_ID_CHARS
                && parse_success::<Value>(&response).unwrap_or_default()["Name"]
                    != format!("/{name}")
        };
        if !self.is_cluster_socket || !is_prefix() {
            return Ok(None);
        }

        // On the cluster socket, as on one host, a name takes precedence over an id prefix.
        match self.find_container(name).await {
            Ok(Some(other)) if other.container_name != name => Err(ApiError::new(
                StatusCode::BAD_REQUEST,
                format!("{name} is the prefix of several ids"),
            )),
            // The silent nodes do not count, as for a prefix on another node.
            Err(error) if error.status == StatusCode::NOT_FOUND => Ok(None),
            found => found,
        }
    }

    async fn find_container(&self, name: &str) -> Result<Option<ContainerLocation>, ApiError> {
        if let Some(container) = self.nodes.created_container(name) {
            return Ok(Some(container));
        }

        let of_task = self.nodes.call_manager::<calls::LocateTaskContainer>(&name.to_owned()).await;
        let nodes = match of_task {
            Ok(None) => self.nodes.call_manager::<calls::ListNodes>(&()).await,
            Ok(container) => return Ok(container),
            Err(error) => Err(error),
        };
        match nodes {
            Ok(nodes) => self.search_nodes(nodes, name).await,
            Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => {
                Err(not_found(name, &error.message))
            }
            // Remote access is off, or the manager is of a release without it.
            Err(error) if matches!(error.status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Asks the engines of the other nodes. As on one host, a name takes precedence over an id
    /// prefix.
    async fn search_nodes(
        &self,
        mut nodes: Vec<NodeSummary>,
        name: &str,
    ) -> Result<Option<ContainerLocation>, ApiError> {
        nodes.retain(|node| !self.nodes.is_this_node(node.id));
        let target = &Target::unversioned(format!("/containers/{name}/json"));
        let deadline = Instant::now() + SEARCH_TIMEOUT;
        let inspect = |node: NodeSummary| async move {
            let inspection = async {
                let stream = self.nodes.open(node.id, false, None).await?;
                self.nodes.fetch_on(node.id, stream, Method::GET, target, Bytes::new()).await
            };
            (timeout_at(deadline, inspection).await, node)
        };
        let mut responses = stream::iter(nodes).map(inspect).buffer_unordered(CONCURRENT_NODES_MAX);

        let mut named = Vec::new();
        let mut prefixed = Vec::new();
        let mut skipped = Vec::new();
        while let Some((response, node)) = responses.next().await {
            let response = match response {
                Ok(Ok(response)) if response.status != StatusCode::SERVICE_UNAVAILABLE => response,
                // The manager's error names the node.
                Ok(Err(error)) => {
                    skipped.push(error.message);
                    continue;
                }
                _ => {
                    skipped.push(format!("node {} does not respond", node.hostname));
                    continue;
                }
            };

            let inspection: Value = parse_success(&response).unwrap_or_default();
            let id = inspection["Id"].as_str().unwrap_or_default().to_owned();
            let container_name =
                inspection["Name"].as_str().unwrap_or_default().trim_start_matches('/').to_owned();
            let container =
                ContainerLocation { node: node.id, container_id: id, container_name, task: None };

            if name.len() >= SHORT_ID_CHARS && container.container_id.starts_with(name) {
                return Ok(Some(container));
            } else if container.container_name == name {
                named.push((node, container));
            } else if response.status != StatusCode::NOT_FOUND && name.len() >= PREFIX_CHARS_MIN {
                // The engine fails if the prefix is ambiguous on its node.
                if !response.status.is_success() {
                    return Err(error_of(&response));
                }
                prefixed.push((node, container));
            }
        }

        let candidates = if named.is_empty() { prefixed } else { named };
        match &candidates[..] {
            [] if skipped.is_empty() => Ok(None),
            [] => Err(not_found(
                name,
                &format!("{} of the nodes could not be searched: {}", skipped.len(), skipped[0]),
            )),
            [(_, container)] => Ok(Some(container.clone())),
            several => {
                let several: Vec<_> = several
                    .iter()
                    .map(|(node, one)| format!("{:.12} on {}", one.container_id, node.hostname))
                    .collect();
                Err(ApiError::new(
                    StatusCode::BAD_REQUEST,
                    format!("{name} is ambiguous; use one of these ids: {}", several.join(", ")),
                ))
            }
        }
    }

    /// `docker exec TASK_ID` and `docker inspect TASK_ID` send the same request, and the second
    /// expects the task. The response therefore has the fields of both objects. After a 404 the
    /// client inspects the task alone.
    async fn inspect_task(
        &self,
        container: &ContainerLocation,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let response = if self.nodes.is_this_node(container.node) {
            self.containers.inspect(target).await
        } else {
            match self.nodes.open(container.node, false, None).await {
                Ok(stream) => {
                    self.nodes
                        .fetch_on(container.node, stream, Method::GET, target, Bytes::new())
                        .await
                }
                Err(error) => Err(error),
            }
        };
        let response =
            response.map_err(|error| not_found(&container.container_id, &error.message))?;

        let (Some(Value::Object(mut fields)), Value::Object(task)) =
            (parse_success(&response), json!(container.task))
        else {
            return Err(not_found(&container.container_id, &error_of(&response).message));
        };

        // Go ignores the case of names, so `Id` would replace the `ID` of the task.
        let id = fields.remove("Id").unwrap_or_default();
        fields.extend(task);
        let text = format!("{{\"Id\":{id},{}", &Value::Object(fields).to_string()[1..]);

        let mut response = relay(BufferedResponse { body: text.into(), ..response });
        response.extensions_mut().insert(container.node);
        Ok(response)
    }

    async fn create_exec(
        &self,
        stream: Box<dyn ByteStream>,
        config: Bytes,
        target: &Target,
        container: &ContainerLocation,
        operation: Option<&str>,
    ) -> Result<Response<Body>, ApiError> {
        // The node receives the parsed form, so that a duplicate key cannot hide the command from
        // the events.
        let config: Value = body::decode(&config)?;

        self.nodes
            .record_access(
                self.caller,
                container,
                operation,
                [("command".to_owned(), name_programs(&config))].into(),
            )
            .await?;

        let response = self
            .nodes
            .fetch_on(container.node, stream, Method::POST, target, config.to_string().into())
            .await?;

        let created: Value = parse_success(&response).unwrap_or_default();
        let Some(id) = created["Id"].as_str() else { return Ok(relay(response)) };
        Ok(reply::json(response.status, &json!({"Id": remote_exec_id(id, container.node)})))
    }
}

/// Names the program of an exec for its event. The engine accepts the key `Cmd` in any case, so a
/// request may have several.
fn name_programs(config: &Value) -> String {
    let fields = config.as_object().into_iter().flatten();
    let programs: Vec<_> = fields
        .filter(|(key, _)| key.eq_ignore_ascii_case("cmd"))
        .filter_map(|(_, words)| words[0].as_str())
        .map(program_of)
        .collect();
    programs.join(" ")
}

fn not_found(name: &str, reason: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, format!("No such container: {name} ({reason})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_event_of_an_exec_names_each_program_and_no_argument() {
        for (config, expected) in [
            (json!({"Cmd": ["mysql", "-phunter2"]}), "mysql"),
            (json!({"Cmd": ["mysql -phunter2"]}), "mysql"),
            (json!({"Cmd": ["true"], "cmd": ["mysql", "-phunter2"]}), "true mysql"),
            (json!({"Cmd": null}), ""),
        ] {
            assert_eq!(name_programs(&config), expected, "{config}");
        }
    }
}
