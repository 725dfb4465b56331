//! The one table that decides what a request is: which sockets serve it, and which handler
//! responds.
//!
//! The first matching row counts. `cargo test -p swarm-agent --lib print_table -- --nocapture`
//! prints the table.
//!
//! Invariants:
//! - The host's socket passes a request without a row to the engine, and the other sockets reject
//!   it.
//! - No path of Docker's swarm mode reaches the engine.

use Handler::*;
use Socket::{Cluster, Host, NodeStream};
use http::Method;

pub(super) const SURVEY_PATH: &str = "/swarm/survey";
pub(super) const FETCH_IMAGE_PATH: &str = "/swarm/fetch-image";

const HOST: &[Socket] = &[Host];
const CLUSTER: &[Socket] = &[Cluster];
const NODE: &[Socket] = &[NodeStream];
const HOST_CLUSTER: &[Socket] = &[Host, Cluster];
const HOST_NODE: &[Socket] = &[Host, NodeStream];
const ALL: &[Socket] = &[Host, Cluster, NodeStream];

const ROUTES: &[Route] = &[
    // The daemon.
    route("GET", "/_ping", HOST_CLUSTER, Ping),
    route("HEAD", "/_ping", HOST_CLUSTER, Ping),
    route("GET", "/version", HOST_CLUSTER, Version),
    route("GET", "/info", HOST_CLUSTER, Info),
    route("GET", "/info", NODE, Engine),
    route("GET", "/events", HOST, Events),
    route("GET", "/events", CLUSTER, EventsOfAllNodes),
    route("GET", "/events", NODE, EngineEvents),
    route("GET", "/system/df", HOST, DiskUsage),
    route("GET", "/system/df", CLUSTER, Merge(MergedRequest::DiskUsage)),
    route("GET", "/system/df", NODE, DiskUsageWithTimes),
    // The membership of this host.
    route("GET", "/swarm/doctor", HOST_CLUSTER, Doctor),
    route("POST", "/swarm/init", HOST, Init),
    route("POST", "/swarm/join", HOST, Join),
    route("POST", "/swarm/restore", HOST, Restore),
    route("POST", "/swarm/restore/target", HOST, RestoreFromTarget),
    route("POST", "/swarm/reconnect", HOST, Reconnect),
    route("POST", "/swarm/leave", HOST, Leave),
    route("POST", "/swarm/unlock", HOST, Unlock),
    route("POST", SURVEY_PATH, NODE, Survey),
    route("POST", FETCH_IMAGE_PATH, NODE, FetchImage),
    // The objects of the cluster. The wildcards below pass all their other paths to the manager.
    route("POST", "/services/{name}/update", HOST_CLUSTER, UpdateService),
    // Networks. As in Docker, their names may contain slashes.
    route("GET", "/networks", HOST_CLUSTER, ListNetworks),
    route("GET", "/networks/", HOST_CLUSTER, ListNetworks),
    route("GET", "/networks/{name}", CLUSTER, NetworkOfAllNodes),
    route("GET", "/networks/{name}", NODE, Network),
    route("GET", "/networks/{path}", HOST_CLUSTER, Network),
    route("DELETE", "/networks/{path}", HOST_CLUSTER, Network),
    route("POST", "/networks/create", HOST, CreateNetwork),
    route("POST", "/networks/create", CLUSTER, CreateOverlayNetwork),
    route("POST", "/networks/prune", HOST_NODE, PruneNetworks),
    route("POST", "/networks/prune", CLUSTER, Merge(MergedRequest::Prune)),
    route("POST", "/networks/{path}/connect", HOST_NODE, Connect),
    route("POST", "/networks/{path}/connect", CLUSTER, ConnectOnAnyNode),
    route("POST", "/networks/{path}/disconnect", HOST_NODE, Disconnect),
    route("POST", "/networks/{path}/disconnect", CLUSTER, ConnectOnAnyNode),
    // Containers.
    route("GET", "/containers/json", HOST, ListContainers),
    route("GET", "/containers/json", CLUSTER, Merge(MergedRequest::Containers)),
    route("GET", "/containers/json", NODE, ListContainersWithTimes),
    route("POST", "/containers/create", HOST_NODE, CreateContainer),
    route("POST", "/containers/create", CLUSTER, PlaceContainer),
    route("POST", "/containers/prune", NODE, Engine),
    route("POST", "/containers/prune", CLUSTER, Merge(MergedRequest::Prune)),
    route("POST", "/commit", HOST, Commit),
    // Monitors poll these requests, so their events would evict all others.
    route("GET", "/containers/{container}/json", HOST_NODE, InspectContainer).remote(HOST, None),
    route("GET", "/containers/{container}/json", CLUSTER, InspectWithNode).remote(CLUSTER, None),
    route("GET", "/containers/{container}/stats", ALL, Engine).remote(HOST_CLUSTER, None),
    route("POST", "/containers/{container}/wait", ALL, Engine).remote(HOST_CLUSTER, None),
    route("POST", "/containers/{container}/resize", ALL, Engine).remote(HOST_CLUSTER, None),
    route("HEAD", "/containers/{container}/archive", ALL, CopyFiles).remote(HOST_CLUSTER, None),
    // These add an event. The request reader turns a `POST` for a raw stream into a `CONNECT`.
    route("GET", "/containers/{container}/archive", ALL, CopyFiles)
        .remote(HOST_CLUSTER, Some("copy-from")),
    route("PUT", "/containers/{container}/archive", ALL, CopyFiles)
        .remote(HOST_CLUSTER, Some("copy-to")),
    route("GET", "/containers/{container}/logs", ALL, Engine).remote(HOST_CLUSTER, Some("logs")),
    route("GET", "/containers/{container}/top", ALL, Engine).remote(HOST_CLUSTER, Some("top")),
    route("POST", "/containers/{container}/exec", ALL, Engine).remote(HOST_CLUSTER, Some("exec")),
    route("POST", "/containers/{container}/attach", ALL, Engine)
        .remote(HOST_CLUSTER, Some("attach")),
    route("CONNECT", "/containers/{container}/attach", ALL, Engine)
        .remote(HOST_CLUSTER, Some("attach")),
    route("GET", "/containers/{container}/attach/ws", ALL, Engine)
        .remote(HOST_CLUSTER, Some("attach")),
    route("POST", "/containers/{container}/restart", ALL, StartContainer)
        .remote(HOST_CLUSTER, Some("restart")),
    route("POST", "/containers/{container}/kill", ALL, Engine).remote(HOST_CLUSTER, Some("kill")),
    route("POST", "/containers/{container}/stop", ALL, Engine).remote(HOST_CLUSTER, Some("stop")),
    route("POST", "/exec/{name}/start", ALL, Engine).remote(HOST_CLUSTER, None),
    route("CONNECT", "/exec/{name}/start", ALL, Engine).remote(HOST_CLUSTER, None),
    route("POST", "/exec/{name}/resize", ALL, Engine).remote(HOST_CLUSTER, None),
    route("GET", "/exec/{name}/json", ALL, Engine).remote(HOST_CLUSTER, None),
    // These reach other nodes only from the cluster socket, because scripts use them to set up or
    // clean up one host.
    route("POST", "/containers/{container}/start", ALL, StartContainer)
        .remote(CLUSTER, Some("start")),
    route("DELETE", "/containers/{container}", ALL, Engine).remote(CLUSTER, Some("remove")),
    route("DELETE", "/containers/{container}/", ALL, Engine).remote(CLUSTER, Some("remove")),
    route("POST", "/containers/{container}/rename", HOST_NODE, Engine),
    route("POST", "/containers/{container}/rename", CLUSTER, RenameUniquely)
        .remote(CLUSTER, Some("rename")),
    route("POST", "/containers/{container}/update", ALL, Engine).remote(CLUSTER, Some("update")),
    route("POST", "/containers/{container}/pause", ALL, Engine).remote(CLUSTER, Some("pause")),
    route("POST", "/containers/{container}/unpause", ALL, Engine).remote(CLUSTER, Some("unpause")),
    route("GET", "/containers/{container}/changes", ALL, Engine).remote(CLUSTER, Some("diff")),
    route("GET", "/containers/{container}/export", ALL, Engine).remote(CLUSTER, Some("export")),
    // The engine also knows a container by the name of a link, such as `web/db`.
    route("GET", "/containers/{path}/json", HOST, InspectContainer),
    route("POST", "/containers/{path}/start", HOST, StartContainer),
    route("POST", "/containers/{path}/restart", HOST, StartContainer),
    // Images.
    route("POST", "/swarm/build", ALL, Build),
    route("GET", "/distribution/{path}/json", ALL, Distribution),
    route("POST", "/auth", NODE, Engine),
    route("GET", "/images/json", HOST_NODE, Engine),
    route("GET", "/images/json", CLUSTER, Merge(MergedRequest::Images)),
    route("GET", "/images/{path}/json", HOST_NODE, Engine),
    route("GET", "/images/{path}/json", CLUSTER, Merge(MergedRequest::Inspection)),
    route("DELETE", "/images/{path}", NODE, Engine),
    route("DELETE", "/images/{path}", CLUSTER, Merge(MergedRequest::ImageRemoval)),
    route("POST", "/images/prune", HOST_NODE, PruneImages),
    route("POST", "/images/prune", CLUSTER, Merge(MergedRequest::Prune)),
    route("POST", "/build/prune", NODE, Engine),
    route("POST", "/build/prune", CLUSTER, Merge(MergedRequest::Prune)),
    // Volumes.
    route("POST", swarm_protocol::volumes::STREAM_PATH, NODE, VolumeStream),
    route("GET", "/volumes", HOST_NODE, Engine),
    route("GET", "/volumes", CLUSTER, Merge(MergedRequest::Volumes)),
    route("GET", "/volumes/{name}", HOST_NODE, Engine),
    route("GET", "/volumes/{name}", CLUSTER, Merge(MergedRequest::Inspection)),
    route("POST", "/volumes/create", HOST_NODE, Engine),
    route("POST", "/volumes/create", CLUSTER, CreateVolume),
    route("DELETE", "/volumes/{path}", HOST_NODE, RemoveLocalVolume),
    route("DELETE", "/volumes/{path}", CLUSTER, RemoveVolume),
    route("POST", "/volumes/prune", HOST_NODE, PruneVolumes),
    route("POST", "/volumes/prune", CLUSTER, Merge(MergedRequest::Prune)),
    // No backend gets the gateway's own paths with another method or on another socket.
    route("*", "/_ping", ALL, Reject),
    route("*", "/info", ALL, Reject),
    route("*", "/events", ALL, Reject),
    route("*", "/swarm/build", ALL, Reject),
    route("*", "/swarm/doctor", ALL, Reject),
    route("*", "/swarm/init", ALL, Reject),
    route("*", "/swarm/join", ALL, Reject),
    route("*", "/swarm/restore", ALL, Reject),
    route("*", "/swarm/restore/target", ALL, Reject),
    route("*", "/swarm/reconnect", ALL, Reject),
    route("*", "/swarm/leave", ALL, Reject),
    route("*", "/swarm/unlock", ALL, Reject),
    // All other paths.
    route("*", "/swarm/**", HOST_CLUSTER, Manager),
    route("*", "/nodes/**", HOST_CLUSTER, Manager),
    route("*", "/services/**", HOST_CLUSTER, Manager),
    route("*", "/tasks/**", HOST_CLUSTER, Manager),
    route("*", "/secrets/**", HOST_CLUSTER, Manager),
    route("*", "/configs/**", HOST_CLUSTER, Manager),
    route("*", "/images/**", CLUSTER, Engine),
    route("*", "/build/**", CLUSTER, Engine),
    route("*", "/session/**", CLUSTER, Engine),
    route("*", "/grpc/**", CLUSTER, Engine),
    route("*", "/auth/**", CLUSTER, Engine),
    route("*", "/**", HOST, Engine),
    route("*", "/**", ALL, Reject),
];

/// The way by which a request arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Socket {
    /// The ordinary sockets and ports. They reach the containers of this host and, by name, those
    /// of other nodes.
    Host,
    /// The cluster socket, which reaches the containers of all nodes.
    Cluster,
    /// A stream from the agent of a manager. It reaches only this host, so that a request cannot
    /// loop between managers.
    NodeStream,
}

/// `Gateway::run` names the function of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handler {
    Engine,
    Manager,
    Reject,
    Ping,
    Version,
    Info,
    Doctor,
    Events,
    EngineEvents,
    Init,
    Join,
    Restore,
    RestoreFromTarget,
    Reconnect,
    Leave,
    Unlock,
    Distribution,
    Build,
    UpdateService,
    ListNetworks,
    Network,
    CreateNetwork,
    PruneNetworks,
    Connect,
    Disconnect,
    CreateContainer,
    ListContainers,
    InspectContainer,
    StartContainer,
    CopyFiles,
    Commit,
    DiskUsage,
    ListContainersWithTimes,
    DiskUsageWithTimes,
    Survey,
    FetchImage,
    PruneImages,
    VolumeStream,
    RemoveLocalVolume,
    PruneVolumes,
    Merge(MergedRequest),
    EventsOfAllNodes,
    NetworkOfAllNodes,
    CreateOverlayNetwork,
    ConnectOnAnyNode,
    PlaceContainer,
    InspectWithNode,
    RenameUniquely,
    CreateVolume,
    RemoveVolume,
}

/// A request that the cluster socket sends to all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MergedRequest {
    Containers,
    Images,
    Volumes,
    DiskUsage,
    Prune,
    /// Inspects an image or a volume on the first node that has it.
    Inspection,
    ImageRemoval,
    /// Only its containers are meaningful after the merge.
    Network,
}

#[derive(Debug, PartialEq)]
pub(super) struct Route {
    method: &'static str,
    /// `{name}` is one segment, and `{path}` may contain slashes. `{container}` is one segment
    /// after optional slashes, because the engine shows names with a leading slash. A final `/**`
    /// matches the path before it, and all below it.
    pub(super) path: &'static str,
    sockets: &'static [Socket],
    pub(super) handler: Handler,
    /// The sockets on which the request follows its container to another node. The handler serves a
    /// container of this host.
    pub(super) remote_sockets: &'static [Socket],
    /// Names the access to another node in the events. `None` adds no event.
    pub(super) operation: Option<&'static str>,
}

const fn route(
    method: &'static str,
    path: &'static str,
    sockets: &'static [Socket],
    handler: Handler,
) -> Route {
    Route { method, path, sockets, handler, remote_sockets: &[], operation: None }
}

impl Route {
    const fn remote(
        self,
        remote_sockets: &'static [Socket],
        operation: Option<&'static str>,
    ) -> Self {
        Self { remote_sockets, operation, ..self }
    }

    /// Returns the row of a request, and the value of its parameter. `path` must be decoded and
    /// have no version prefix.
    pub(super) fn find<'a>(
        socket: Socket,
        method: &Method,
        path: &'a str,
    ) -> (&'static Self, &'a str) {
        let mut routes = ROUTES.iter().filter(|route| {
            ["*", method.as_str()].contains(&route.method) && route.sockets.contains(&socket)
        });
        routes
            .find_map(|route| Some((route, route.match_path(path)?)))
            .expect("the last row matches every request")
    }

    /// Returns the value of the parameter, which is empty if the row has none.
    pub(super) fn match_path<'a>(&self, path: &'a str) -> Option<&'a str> {
        if let Some(root) = self.path.strip_suffix("/**") {
            let matches_root =
                root.is_empty() || path.trim_start_matches('/').split('/').next() == root.get(1..);
            return matches_root.then_some("");
        }

        let Some((prefix, rest)) = self.path.split_once('{') else {
            return (self.path == path).then_some("");
        };

        let value = path.strip_prefix(prefix)?.strip_suffix(self.suffix())?;
        let value =
            if rest.starts_with("container}") { value.trim_start_matches('/') } else { value };

        let allows_slashes = rest.starts_with("path}");
        let is_valid = !value.is_empty() && (allows_slashes || !value.contains('/'));
        is_valid.then_some(value)
    }

    /// Returns the path after the parameter.
    pub(super) fn suffix(&self) -> &'static str {
        self.path.split_once('}').map_or("", |(_, suffix)| suffix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(socket: Socket, request: &str) -> String {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let (route, name) = Route::find(socket, &method.parse().expect("a method"), path);
        let remote = if route.remote_sockets.contains(&socket) { " remote" } else { "" };
        format!("{:?}{remote} {name}", route.handler).trim_end().to_owned()
    }

    #[test]
    fn print_table() {
        let names = |sockets: &[Socket]| {
            sockets.iter().map(|socket| format!("{socket:?}")).collect::<Vec<_>>().join(", ")
        };
        println!(
            "| Method | Path | Sockets | Handler | Follows its container from |\n|---|---|---|---|---|"
        );
        for Route { method, path, sockets, handler, remote_sockets, .. } in ROUTES {
            println!(
                "| {method} | `{path}` | {} | {handler:?} | {} |",
                names(sockets),
                names(remote_sockets)
            );
        }
    }

    #[test]
    fn no_row_is_hidden_by_an_earlier_one() {
        for route in ROUTES {
            let path = route
                .path
                .replace("{path}", "a/b")
                .replace("{name}", "a")
                .replace("{container}", "a");
            let method = route.method.replace('*', "PATCH").parse().expect("a method");
            let is_found = |socket: &Socket| Route::find(*socket, &method, &path).0 == route;
            assert!(route.sockets.iter().any(is_found), "{route:?}");
            assert!(
                route
                    .remote_sockets
                    .iter()
                    .all(|socket| route.sockets.contains(socket) && *socket != NodeStream),
                "{route:?}"
            );
        }
    }

    #[test]
    fn a_request_without_a_row_reaches_only_the_engine_of_the_host() {
        for request in [
            "POST /plugins/pull",
            "GET /nodesx",
            "GET /events/x",
            "GET /containers/a/b/logs",
            "OPTIONS /volumes",
            "GET /",
            "GET ",
        ] {
            assert_eq!(
                [Host, Cluster, NodeStream].map(|socket| describe(socket, request)),
                ["Engine", "Reject", "Reject"]
            );
        }
    }

    #[test]
    fn a_node_stream_reaches_neither_the_manager_nor_the_membership() {
        for route in ROUTES.iter().filter(|route| route.sockets.contains(&NodeStream)) {
            assert!(
                !matches!(
                    route.handler,
                    Manager
                        | UpdateService
                        | CreateNetwork
                        | Merge(_)
                        | Init
                        | Join
                        | Restore
                        | RestoreFromTarget
                        | Leave
                ),
                "{route:?}"
            );
        }
    }

    #[test]
    fn the_openapi_file_lists_exactly_the_own_endpoints() {
        let text =
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/openapi.yaml"));
        let document: serde_json::Value = serde_saphyr::from_str(text).expect("valid YAML");
        let mut documented = ["init", "join", "leave", "unlock"]
            .map(|of_docker| format!("POST /swarm/{of_docker}"))
            .to_vec();
        for (path, operations) in document["paths"].as_object().expect("paths") {
            for (method, operation) in operations.as_object().expect("operations") {
                let request = format!("{} {path}", method.to_uppercase());
                match operation["x-served-by"] == "agent" {
                    true => documented.push(request),
                    // Only the API port serves the terminal.
                    false if path == "/exec/{id}/ws" => {}
                    false => assert_eq!(describe(Host, &request), "Manager", "{request}"),
                }
            }
        }
        let is_own = |route: &&Route| {
            route.path.starts_with("/swarm/")
                && route.sockets.contains(&Host)
                && route.method != "*"
        };
        let mut served: Vec<_> = ROUTES
            .iter()
            .filter(is_own)
            .filter(|route| !matches!(route.handler, Handler::Manager))
            .map(|route| format!("{} {}", route.method, route.path))
            .collect();
        served.sort();
        documented.sort();
        assert_eq!(served, documented);
    }

    #[test]
    fn requests_find_their_rows() {
        for (socket, request, expected) in [
            (Host, "HEAD /_ping", "Ping"),
            (Host, "POST /_ping", "Reject"),
            (Host, "GET /swarm", "Manager"),
            (Host, "GET /swarm/init", "Reject"),
            (Host, "POST //swarm/init", "Manager"),
            (Cluster, "POST /swarm/leave", "Reject"),
            (Host, "POST /swarm/survey", "Manager"),
            (Host, "GET /services/web/logs", "Manager"),
            (Host, "GET /services/web/new", "Manager"),
            (Host, "GET /networks/a/connect", "Network a/connect"),
            (Host, "POST /networks/a/b/connect", "Connect a/b"),
            (Host, "POST /networks/connect", "Engine"),
            (Host, "GET /containers/nodes/top", "Engine remote nodes"),
            (Host, "GET /containers//web/attach/ws", "Engine remote web"),
            (Host, "GET /containers/web/db/json", "InspectContainer web/db"),
            (Host, "POST /containers/web/start", "StartContainer web"),
            (Cluster, "POST /containers/web/start", "StartContainer remote web"),
            (NodeStream, "POST /containers/web/exec", "Engine web"),
            (NodeStream, "POST /images/create", "Reject"),
            (NodeStream, "GET /networks/a/b", "Reject"),
            (Cluster, "POST /images/create", "Engine"),
            (Cluster, "GET /images/team/swarm:1/json", "Merge(Inspection) team/swarm:1"),
            (Cluster, "POST /commit", "Reject"),
        ] {
            assert_eq!(describe(socket, request), expected, "{request}");
        }
    }
}
