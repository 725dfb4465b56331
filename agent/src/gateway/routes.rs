//! The one table that decides what a request is: which sockets serve it, which action it needs, and which handler responds.
//!
//! The first matching row counts. `cargo test -p swarm-agent --lib print_table -- --nocapture` prints the table.
//!
//! Invariants:
//! - A request without a row needs [`Action::Admin`]. The host's socket passes it to the engine, and the other sockets reject it.
//! - No path of Docker's swarm mode reaches the engine.

use Action::{Admin, Deploy, Exec, Read};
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
    route("GET", "/_ping", HOST_CLUSTER, Read, Ping),
    route("HEAD", "/_ping", HOST_CLUSTER, Read, Ping),
    route("GET", "/version", HOST_CLUSTER, Read, Engine),
    route("GET", "/info", HOST_CLUSTER, Read, Info),
    route("GET", "/events", HOST, Read, Events),
    route("GET", "/events", CLUSTER, Read, EventsOfAllNodes),
    route("GET", "/events", NODE, Read, EngineEvents),
    route("GET", "/system/df", HOST, Read, DiskUsage),
    route("GET", "/system/df", CLUSTER, Read, Merge(MergedRequest::DiskUsage)),
    route("GET", "/system/df", NODE, Read, DiskUsageWithTimes),
    // The membership of this host.
    route("GET", "/swarm/doctor", HOST_CLUSTER, Admin, Doctor),
    route("POST", "/swarm/init", HOST, Admin, Init),
    route("POST", "/swarm/join", HOST, Admin, Join),
    route("POST", "/swarm/restore", HOST, Admin, Restore),
    route("POST", "/swarm/reconnect", HOST, Admin, Reconnect),
    route("POST", "/swarm/leave", HOST, Admin, Leave),
    route("POST", "/swarm/unlock", HOST, Admin, Unlock),
    route("POST", SURVEY_PATH, NODE, Admin, Survey),
    route("POST", FETCH_IMAGE_PATH, NODE, Admin, FetchImage),
    // The objects of the cluster. `GET /swarm` needs an admin, because it has the join tokens.
    route("GET", "/swarm/nodes/{name}/devices", HOST_CLUSTER, Read, Manager),
    route("GET", "/swarm/routes", HOST_CLUSTER, Read, Manager),
    route("POST", "/swarm/stacks/{name}/convert", HOST_CLUSTER, Deploy, Manager),
    route("GET", "/swarm/stacks/{name}/host-access", HOST_CLUSTER, Read, Manager),
    route("POST", "/swarm/stacks/{name}/plan", HOST_CLUSTER, Deploy, Manager),
    route("POST", "/swarm/stacks/{name}/deploy", HOST_CLUSTER, Deploy, Manager),
    route("GET", "/swarm/stacks/{name}/deployment", HOST_CLUSTER, Read, Manager),
    route("GET", "/swarm/stacks/{name}/history", HOST_CLUSTER, Read, Manager),
    route("GET", "/swarm/stacks/{name}/diff", HOST_CLUSTER, Read, Manager),
    route("GET", "/swarm/stacks/{name}/source", HOST_CLUSTER, Deploy, Manager),
    route("POST", "/swarm/stacks/{name}/rollback", HOST_CLUSTER, Deploy, Manager),
    route("POST", "/swarm/stacks/{name}/remove", HOST_CLUSTER, Deploy, Manager),
    route("GET", "/swarm/rebalance", HOST_CLUSTER, Admin, Manager),
    route("GET", "/swarm/rebalance/plan", HOST_CLUSTER, Admin, Manager),
    route("POST", "/swarm/rebalance", HOST_CLUSTER, Admin, Manager),
    route("DELETE", "/swarm/rebalance", HOST_CLUSTER, Admin, Manager),
    route("GET", "/nodes", HOST_CLUSTER, Read, Manager),
    route("GET", "/nodes/{name}", HOST_CLUSTER, Read, Manager),
    route("GET", "/services", HOST_CLUSTER, Read, Manager),
    route("GET", "/services/{name}", HOST_CLUSTER, Read, Manager),
    route("GET", "/services/{name}/logs", HOST_CLUSTER, Read, Manager),
    route("POST", "/services/create", HOST_CLUSTER, Deploy, Manager),
    route("POST", "/services/{name}/update", HOST_CLUSTER, Deploy, UpdateService),
    route("GET", "/swarm/services/{name}/runs", HOST_CLUSTER, Read, Manager),
    route("POST", "/swarm/services/{name}/run", HOST_CLUSTER, Deploy, Manager),
    route("POST", "/swarm/services/{name}/suspend", HOST_CLUSTER, Deploy, Manager),
    route("POST", "/swarm/services/{name}/resume", HOST_CLUSTER, Deploy, Manager),
    route("GET", "/swarm/services/{name}/history", HOST_CLUSTER, Read, Manager),
    route("GET", "/swarm/services/{name}/diff", HOST_CLUSTER, Read, Manager),
    route("POST", "/swarm/services/{name}/rollback", HOST_CLUSTER, Deploy, Manager),
    route("GET", "/swarm/volume-uses", HOST_CLUSTER, Read, Manager),
    route("GET", "/swarm/volume-moves", HOST_CLUSTER, Read, Manager),
    route("POST", "/swarm/volumes/{name}/move", HOST_CLUSTER, Admin, Manager),
    route("POST", "/swarm/volumes/{name}/cancel-move", HOST_CLUSTER, Admin, Manager),
    route("POST", "/swarm/volumes/{name}/forget", HOST_CLUSTER, Admin, Manager),
    route("POST", "/swarm/volumes/{name}/adopt", HOST_CLUSTER, Admin, Manager),
    route("GET", "/swarm/services/{name}/autoscale", HOST_CLUSTER, Read, Manager),
    route("GET", "/swarm/services/{name}/canary", HOST_CLUSTER, Read, Manager),
    route("POST", "/swarm/services/{name}/promote", HOST_CLUSTER, Deploy, Manager),
    route("DELETE", "/services/{name}", HOST_CLUSTER, Deploy, Manager),
    route("GET", "/tasks", HOST_CLUSTER, Read, Manager),
    route("GET", "/tasks/{name}", HOST_CLUSTER, Read, Manager),
    route("GET", "/swarm/logs", HOST_CLUSTER, Read, Manager),
    route("GET", "/tasks/{name}/logs", HOST_CLUSTER, Read, Manager),
    route("GET", "/swarm/secret-versions", HOST_CLUSTER, Read, Manager),
    route("GET", "/secrets", HOST_CLUSTER, Read, Manager),
    route("GET", "/secrets/{name}", HOST_CLUSTER, Read, Manager),
    route("POST", "/secrets/create", HOST_CLUSTER, Deploy, Manager),
    route("POST", "/secrets/{name}/update", HOST_CLUSTER, Deploy, Manager),
    route("DELETE", "/secrets/{name}", HOST_CLUSTER, Deploy, Manager),
    route("GET", "/swarm/config-versions", HOST_CLUSTER, Read, Manager),
    route("GET", "/configs", HOST_CLUSTER, Read, Manager),
    route("GET", "/configs/{name}", HOST_CLUSTER, Read, Manager),
    route("POST", "/configs/create", HOST_CLUSTER, Deploy, Manager),
    route("POST", "/configs/{name}/update", HOST_CLUSTER, Deploy, Manager),
    route("DELETE", "/configs/{name}", HOST_CLUSTER, Deploy, Manager),
    // Networks. As in Docker, their names may contain slashes.
    route("GET", "/networks", HOST_CLUSTER, Read, ListNetworks),
    route("GET", "/networks/", HOST_CLUSTER, Read, ListNetworks),
    route("GET", "/networks/{name}", CLUSTER, Read, NetworkOfAllNodes),
    route("GET", "/networks/{name}", NODE, Read, Network),
    route("GET", "/networks/{path}", HOST_CLUSTER, Read, Network),
    route("DELETE", "/networks/{path}", HOST_CLUSTER, Deploy, Network),
    route("POST", "/networks/create", HOST, Deploy, CreateNetwork),
    route("POST", "/networks/create", CLUSTER, Deploy, CreateOverlayNetwork),
    route("POST", "/networks/prune", HOST_NODE, Admin, PruneNetworks),
    route("POST", "/networks/prune", CLUSTER, Admin, Merge(MergedRequest::Prune)),
    route("POST", "/networks/{path}/connect", HOST_NODE, Deploy, Connect),
    route("POST", "/networks/{path}/connect", CLUSTER, Deploy, ConnectOnAnyNode),
    route("POST", "/networks/{path}/disconnect", HOST_NODE, Deploy, Disconnect),
    route("POST", "/networks/{path}/disconnect", CLUSTER, Deploy, ConnectOnAnyNode),
    // Containers.
    route("GET", "/containers/json", HOST, Read, ListContainers),
    route("GET", "/containers/json", CLUSTER, Read, Merge(MergedRequest::Containers)),
    route("GET", "/containers/json", NODE, Read, ListContainersWithTimes),
    route("POST", "/containers/create", HOST_NODE, Deploy, CreateContainer),
    route("POST", "/containers/create", CLUSTER, Deploy, PlaceContainer),
    route("POST", "/containers/prune", NODE, Admin, Engine),
    route("POST", "/containers/prune", CLUSTER, Admin, Merge(MergedRequest::Prune)),
    route("POST", "/commit", HOST, Admin, Commit),
    // Monitors poll these requests, so their events would evict all others.
    route("GET", "/containers/{container}/json", HOST_NODE, Read, InspectContainer).remote(HOST, None),
    route("GET", "/containers/{container}/json", CLUSTER, Read, InspectWithNode).remote(CLUSTER, None),
    route("GET", "/containers/{container}/stats", ALL, Read, Engine).remote(HOST_CLUSTER, None),
    route("POST", "/containers/{container}/wait", ALL, Read, Engine).remote(HOST_CLUSTER, None),
    route("POST", "/containers/{container}/resize", ALL, Exec, Engine).remote(HOST_CLUSTER, None),
    route("HEAD", "/containers/{container}/archive", ALL, Exec, Engine).remote(HOST_CLUSTER, None),
    // These add an event. The request reader turns a `POST` for a raw stream into a `CONNECT`.
    route("GET", "/containers/{container}/archive", ALL, Exec, Engine).remote(HOST_CLUSTER, Some("copy-from")),
    route("PUT", "/containers/{container}/archive", ALL, Exec, Engine).remote(HOST_CLUSTER, Some("copy-to")),
    route("GET", "/containers/{container}/logs", ALL, Read, Engine).remote(HOST_CLUSTER, Some("logs")),
    route("GET", "/containers/{container}/top", ALL, Exec, Engine).remote(HOST_CLUSTER, Some("top")),
    route("POST", "/containers/{container}/exec", ALL, Exec, Engine).remote(HOST_CLUSTER, Some("exec")),
    route("POST", "/containers/{container}/attach", ALL, Exec, Engine).remote(HOST_CLUSTER, Some("attach")),
    route("CONNECT", "/containers/{container}/attach", ALL, Exec, Engine).remote(HOST_CLUSTER, Some("attach")),
    route("GET", "/containers/{container}/attach/ws", ALL, Exec, Engine).remote(HOST_CLUSTER, Some("attach")),
    route("POST", "/containers/{container}/restart", ALL, Deploy, StartContainer).remote(HOST_CLUSTER, Some("restart")),
    route("POST", "/containers/{container}/kill", ALL, Deploy, Engine).remote(HOST_CLUSTER, Some("kill")),
    route("POST", "/containers/{container}/stop", ALL, Deploy, Engine).remote(HOST_CLUSTER, Some("stop")),
    route("POST", "/exec/{name}/start", ALL, Exec, Engine).remote(HOST_CLUSTER, None),
    route("CONNECT", "/exec/{name}/start", ALL, Exec, Engine).remote(HOST_CLUSTER, None),
    route("POST", "/exec/{name}/resize", ALL, Exec, Engine).remote(HOST_CLUSTER, None),
    route("GET", "/exec/{name}/json", ALL, Exec, Engine).remote(HOST_CLUSTER, None),
    // These reach other nodes only from the cluster socket, because scripts use them to set up or clean up one host.
    route("POST", "/containers/{container}/start", ALL, Deploy, StartContainer).remote(CLUSTER, Some("start")),
    route("DELETE", "/containers/{container}", ALL, Deploy, Engine).remote(CLUSTER, Some("remove")),
    route("DELETE", "/containers/{container}/", ALL, Deploy, Engine).remote(CLUSTER, Some("remove")),
    route("POST", "/containers/{container}/rename", HOST_NODE, Deploy, Engine),
    route("POST", "/containers/{container}/rename", CLUSTER, Deploy, RenameUniquely).remote(CLUSTER, Some("rename")),
    route("POST", "/containers/{container}/update", ALL, Deploy, Engine).remote(CLUSTER, Some("update")),
    route("POST", "/containers/{container}/pause", ALL, Deploy, Engine).remote(CLUSTER, Some("pause")),
    route("POST", "/containers/{container}/unpause", ALL, Deploy, Engine).remote(CLUSTER, Some("unpause")),
    route("GET", "/containers/{container}/changes", ALL, Exec, Engine).remote(CLUSTER, Some("diff")),
    route("GET", "/containers/{container}/export", ALL, Exec, Engine).remote(CLUSTER, Some("export")),
    // The engine also knows a container by the name of a link, such as `web/db`.
    route("GET", "/containers/{path}/json", HOST, Read, InspectContainer),
    route("POST", "/containers/{path}/start", HOST, Deploy, StartContainer),
    route("POST", "/containers/{path}/restart", HOST, Deploy, StartContainer),
    // Images.
    route("POST", "/swarm/build", ALL, Admin, Build),
    route("GET", "/distribution/{path}/json", ALL, Deploy, Distribution),
    route("POST", "/auth", NODE, Deploy, Engine),
    route("GET", "/images/json", HOST_NODE, Read, Engine),
    route("GET", "/images/json", CLUSTER, Read, Merge(MergedRequest::Images)),
    route("GET", "/images/{path}/json", HOST_NODE, Read, Engine),
    route("GET", "/images/{path}/json", CLUSTER, Read, Merge(MergedRequest::Inspection)),
    route("DELETE", "/images/{path}", NODE, Admin, Engine),
    route("DELETE", "/images/{path}", CLUSTER, Admin, Merge(MergedRequest::ImageRemoval)),
    route("POST", "/images/prune", NODE, Admin, Engine),
    route("POST", "/images/prune", CLUSTER, Admin, Merge(MergedRequest::Prune)),
    route("POST", "/build/prune", NODE, Admin, Engine),
    route("POST", "/build/prune", CLUSTER, Admin, Merge(MergedRequest::Prune)),
    // Volumes.
    route("POST", swarm_volumes::STREAM_PATH, NODE, Admin, VolumeStream),
    route("GET", "/volumes", HOST_NODE, Read, Engine),
    route("GET", "/volumes", CLUSTER, Read, Merge(MergedRequest::Volumes)),
    route("GET", "/volumes/{name}", HOST_NODE, Read, Engine),
    route("GET", "/volumes/{name}", CLUSTER, Read, Merge(MergedRequest::Inspection)),
    route("POST", "/volumes/create", HOST_NODE, Deploy, Engine),
    route("POST", "/volumes/create", CLUSTER, Deploy, CreateVolume),
    route("DELETE", "/volumes/{path}", HOST_NODE, Deploy, Engine),
    route("DELETE", "/volumes/{path}", CLUSTER, Deploy, RemoveVolume),
    route("POST", "/volumes/prune", NODE, Admin, Engine),
    route("POST", "/volumes/prune", CLUSTER, Admin, Merge(MergedRequest::Prune)),
    // No backend gets the gateway's own paths with another method or on another socket.
    route("*", "/_ping", ALL, Admin, Reject),
    route("*", "/info", ALL, Admin, Reject),
    route("*", "/events", ALL, Admin, Reject),
    route("*", "/swarm/build", ALL, Admin, Reject),
    route("*", "/swarm/doctor", ALL, Admin, Reject),
    route("*", "/swarm/init", ALL, Admin, Reject),
    route("*", "/swarm/join", ALL, Admin, Reject),
    route("*", "/swarm/restore", ALL, Admin, Reject),
    route("*", "/swarm/reconnect", ALL, Admin, Reject),
    route("*", "/swarm/leave", ALL, Admin, Reject),
    route("*", "/swarm/unlock", ALL, Admin, Reject),
    // All other paths.
    route("*", "/swarm/**", HOST_CLUSTER, Admin, Manager),
    route("*", "/nodes/**", HOST_CLUSTER, Admin, Manager),
    route("*", "/services/**", HOST_CLUSTER, Admin, Manager),
    route("*", "/tasks/**", HOST_CLUSTER, Admin, Manager),
    route("*", "/secrets/**", HOST_CLUSTER, Admin, Manager),
    route("*", "/configs/**", HOST_CLUSTER, Admin, Manager),
    route("*", "/images/**", CLUSTER, Admin, Engine),
    route("*", "/build/**", CLUSTER, Admin, Engine),
    route("*", "/session/**", CLUSTER, Admin, Engine),
    route("*", "/grpc/**", CLUSTER, Admin, Engine),
    route("*", "/auth/**", CLUSTER, Admin, Engine),
    route("*", "/**", HOST, Admin, Engine),
    route("*", "/**", ALL, Admin, Reject),
];

/// The way by which a request arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Socket {
    /// The ordinary sockets and ports. They reach the containers of this host and, by name, those of other nodes.
    Host,
    /// The cluster socket, which reaches the containers of all nodes.
    Cluster,
    /// A stream from the agent of a manager. It reaches only this host, so that a request cannot loop between managers.
    NodeStream,
}

/// What a caller must be allowed to do. Every caller of today's sockets is allowed everything, as with dockerd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Read,
    /// Changes services, containers and the objects that they use.
    Deploy,
    /// Reaches the processes or the files of a container.
    Exec,
    Admin,
}

/// `Gateway::run` names the function of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Handler {
    Engine,
    Manager,
    Reject,
    Ping,
    Info,
    Doctor,
    Events,
    EngineEvents,
    Init,
    Join,
    Restore,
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
    Commit,
    DiskUsage,
    ListContainersWithTimes,
    DiskUsageWithTimes,
    Survey,
    FetchImage,
    VolumeStream,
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
    /// `{name}` is one segment, and `{path}` may contain slashes. `{container}` is one segment after optional slashes, because the engine
    /// shows names with a leading slash. A final `/**` matches the path before it, and all below it.
    pub(super) path: &'static str,
    sockets: &'static [Socket],
    pub(super) action: Action,
    pub(super) handler: Handler,
    /// The sockets on which the request follows its container to another node. The handler serves a container of this host.
    pub(super) remote_sockets: &'static [Socket],
    /// Names the access to another node in the events. `None` adds no event.
    pub(super) operation: Option<&'static str>,
}

const fn route(method: &'static str, path: &'static str, sockets: &'static [Socket], action: Action, handler: Handler) -> Route {
    Route { method, path, sockets, action, handler, remote_sockets: &[], operation: None }
}

impl Route {
    const fn remote(self, remote_sockets: &'static [Socket], operation: Option<&'static str>) -> Self {
        Self { remote_sockets, operation, ..self }
    }

    /// Returns the row of a request, and the value of its parameter. `path` must be decoded and have no version prefix.
    pub(super) fn find<'a>(socket: Socket, method: &Method, path: &'a str) -> (&'static Self, &'a str) {
        let mut routes = ROUTES.iter().filter(|route| ["*", method.as_str()].contains(&route.method) && route.sockets.contains(&socket));
        routes.find_map(|route| Some((route, route.match_path(path)?))).expect("the last row matches every request")
    }

    /// Returns the value of the parameter, which is empty if the row has none.
    pub(super) fn match_path<'a>(&self, path: &'a str) -> Option<&'a str> {
        if let Some(root) = self.path.strip_suffix("/**") {
            return (root.is_empty() || path.trim_start_matches('/').split('/').next() == root.get(1..)).then_some("");
        }
        let Some((prefix, rest)) = self.path.split_once('{') else { return (self.path == path).then_some("") };
        let value = path.strip_prefix(prefix)?.strip_suffix(self.suffix())?;
        let value = if rest.starts_with("container}") { value.trim_start_matches('/') } else { value };
        (!value.is_empty() && (rest.starts_with("path}") || !value.contains('/'))).then_some(value)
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
        format!("{:?} {:?}{remote} {name}", route.action, route.handler).trim_end().to_owned()
    }

    #[test]
    fn print_table() {
        let names = |sockets: &[Socket]| sockets.iter().map(|socket| format!("{socket:?}")).collect::<Vec<_>>().join(", ");
        println!("| Method | Path | Sockets | Action | Handler | Follows its container from |\n|---|---|---|---|---|---|");
        for Route { method, path, sockets, action, handler, remote_sockets, .. } in ROUTES {
            println!("| {method} | `{path}` | {} | {action:?} | {handler:?} | {} |", names(sockets), names(remote_sockets));
        }
    }

    #[test]
    fn no_row_is_hidden_by_an_earlier_one() {
        for route in ROUTES {
            let path = route.path.replace("{path}", "a/b").replace("{name}", "a").replace("{container}", "a");
            let method = route.method.replace('*', "PATCH").parse().expect("a method");
            let is_found = |socket: &Socket| Route::find(*socket, &method, &path).0 == route;
            assert!(route.sockets.iter().any(is_found), "{route:?}");
            assert!(route.remote_sockets.iter().all(|socket| route.sockets.contains(socket) && *socket != NodeStream), "{route:?}");
        }
    }

    #[test]
    fn a_request_without_a_row_needs_an_admin() {
        for request in
            ["POST /plugins/pull", "GET /nodesx", "GET /events/x", "GET /containers/a/b/logs", "OPTIONS /volumes", "GET /", "GET "]
        {
            assert_eq!(
                [Host, Cluster, NodeStream].map(|socket| describe(socket, request)),
                ["Admin Engine", "Admin Reject", "Admin Reject"]
            );
        }
        for route in ROUTES.iter().filter(|route| route.method == "*" || route.path.ends_with("**")) {
            assert_eq!(route.action, Admin, "{route:?}");
        }
    }

    #[test]
    fn a_node_stream_reaches_neither_the_manager_nor_the_membership() {
        for route in ROUTES.iter().filter(|route| route.sockets.contains(&NodeStream)) {
            assert!(
                !matches!(route.handler, Manager | UpdateService | CreateNetwork | Merge(_) | Init | Join | Restore | Leave),
                "{route:?}"
            );
        }
    }

    #[test]
    fn the_openapi_file_lists_exactly_the_own_endpoints() {
        let text = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/openapi.yaml"));
        let document: serde_json::Value = serde_norway::from_str(text).expect("valid YAML");
        let mut documented = ["init", "join", "leave", "unlock"].map(|of_docker| format!("POST /swarm/{of_docker}")).to_vec();
        for (path, operations) in document["paths"].as_object().expect("paths") {
            for (method, operation) in operations.as_object().expect("operations") {
                let request = format!("{} {path}", method.to_uppercase());
                match operation["x-served-by"] == "agent" {
                    true => documented.push(request),
                    // Only the API port serves the terminal.
                    false if path == "/exec/{id}/ws" => {}
                    false => assert!(describe(Host, &request).trim_end_matches(" {id}").ends_with(" Manager"), "{request}"),
                }
            }
        }
        let is_own = |route: &&Route| route.path.starts_with("/swarm/") && route.sockets.contains(&Host) && route.method != "*";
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
            (Host, "HEAD /_ping", "Read Ping"),
            (Host, "POST /_ping", "Admin Reject"),
            (Host, "GET /swarm", "Admin Manager"),
            (Host, "GET /swarm/init", "Admin Reject"),
            (Host, "POST //swarm/init", "Admin Manager"),
            (Cluster, "POST /swarm/leave", "Admin Reject"),
            (Host, "POST /swarm/survey", "Admin Manager"),
            (Host, "GET /services/web/logs", "Read Manager web"),
            (Host, "GET /services/web/new", "Admin Manager"),
            (Host, "GET /networks/a/connect", "Read Network a/connect"),
            (Host, "POST /networks/a/b/connect", "Deploy Connect a/b"),
            (Host, "POST /networks/connect", "Admin Engine"),
            (Host, "GET /containers/nodes/top", "Exec Engine remote nodes"),
            (Host, "GET /containers//web/attach/ws", "Exec Engine remote web"),
            (Host, "GET /containers/web/db/json", "Read InspectContainer web/db"),
            (Host, "POST /containers/web/start", "Deploy StartContainer web"),
            (Cluster, "POST /containers/web/start", "Deploy StartContainer remote web"),
            (NodeStream, "POST /containers/web/exec", "Exec Engine web"),
            (NodeStream, "POST /images/create", "Admin Reject"),
            (NodeStream, "GET /networks/a/b", "Admin Reject"),
            (Cluster, "POST /images/create", "Admin Engine"),
            (Cluster, "GET /images/team/swarm:1/json", "Read Merge(Inspection) team/swarm:1"),
            (Cluster, "POST /commit", "Admin Reject"),
        ] {
            assert_eq!(describe(socket, request), expected, "{request}");
        }
    }
}
