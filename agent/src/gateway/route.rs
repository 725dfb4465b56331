//! Decides which handler or backend serves a request.

use http::Method;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    Ping,
    Info,
    Events,
    Networks,
    /// Inspects or removes one network.
    Network,
    NetworkCreate,
    NetworksPrune,
    NetworkConnect,
    NetworkDisconnect,
    ContainerCreate,
    /// Starts or restarts one container.
    ContainerStart,
    Containers,
    /// Inspects one container.
    Container,
    Commit,
    DiskUsage,
    Init,
    Join,
    Restore,
    Reconnect,
    Leave,
    Unlock,
    Doctor,
    Distribution,
    ServiceUpdate,
    /// Forwarded to the local manager.
    Manager,
    /// The gateway serves the path, but not with this method.
    NotFound,
    /// Forwarded to dockerd unchanged.
    Engine,
}

const CLUSTER_PATH_ROOTS: [&str; 6] = ["swarm", "nodes", "services", "tasks", "secrets", "configs"];

/// `path` must be decoded and have no version prefix.
#[must_use]
pub fn route(method: &Method, path: &str) -> Route {
    let only = |allowed: &Method, route| {
        if method == allowed { route } else { Route::NotFound }
    };
    match path {
        "/_ping" if matches!(*method, Method::GET | Method::HEAD) => Route::Ping,
        "/_ping" => Route::NotFound,
        "/info" => only(&Method::GET, Route::Info),
        "/events" => only(&Method::GET, Route::Events),
        "/swarm/doctor" => only(&Method::GET, Route::Doctor),
        "/swarm/init" => only(&Method::POST, Route::Init),
        "/swarm/join" => only(&Method::POST, Route::Join),
        "/swarm/restore" => only(&Method::POST, Route::Restore),
        "/swarm/reconnect" => only(&Method::POST, Route::Reconnect),
        "/swarm/leave" => only(&Method::POST, Route::Leave),
        "/swarm/unlock" => only(&Method::POST, Route::Unlock),
        "/networks" | "/networks/" if *method == Method::GET => Route::Networks,
        "/networks/create" if *method == Method::POST => Route::NetworkCreate,
        "/networks/prune" if *method == Method::POST => Route::NetworksPrune,
        path if is_network(path) && matches!(*method, Method::GET | Method::DELETE) => Route::Network,
        "/containers/create" if *method == Method::POST => Route::ContainerCreate,
        "/containers/json" if *method == Method::GET => Route::Containers,
        "/commit" if *method == Method::POST => Route::Commit,
        "/system/df" if *method == Method::GET => Route::DiskUsage,
        path if path.starts_with("/containers/") && path.ends_with("/json") && *method == Method::GET => Route::Container,
        path if started_container(path).is_some() && *method == Method::POST => Route::ContainerStart,
        path if path.starts_with("/distribution/") && *method == Method::GET => Route::Distribution,
        path if path.starts_with("/services/") && path.ends_with("/update") && *method == Method::POST => Route::ServiceUpdate,
        path if network_of(path, "connect").is_some() && *method == Method::POST => Route::NetworkConnect,
        path if network_of(path, "disconnect").is_some() && *method == Method::POST => Route::NetworkDisconnect,
        path => {
            let first = path.trim_start_matches('/').split('/').next().unwrap_or_default();
            if CLUSTER_PATH_ROOTS.contains(&first) { Route::Manager } else { Route::Engine }
        }
    }
}

/// Whether the path is `/networks/{id}`. As in Docker, the id may contain slashes.
fn is_network(path: &str) -> bool {
    path.strip_prefix("/networks/").is_some_and(|id| !id.is_empty())
}

/// Whether dockerd turns the connection of a `POST` into a raw stream even without an `Upgrade` header. Ignores a version prefix.
pub(super) fn is_raw_stream(path: &str) -> bool {
    let mut segments = path.rsplit('/');
    matches!((segments.next(), segments.nth(1)), (Some("attach"), Some("containers")) | (Some("start"), Some("exec")))
}

/// Returns the name of `/containers/{name}/start` and `/containers/{name}/restart`.
pub(super) fn started_container(path: &str) -> Option<&str> {
    let (name, action) = path.strip_prefix("/containers/")?.rsplit_once('/')?;
    ["start", "restart"].contains(&action).then_some(name)
}

/// Returns the id of `/networks/{id}/{action}`.
pub(super) fn network_of<'a>(path: &'a str, action: &str) -> Option<&'a str> {
    let id = path.strip_prefix("/networks/")?.strip_suffix(action)?.strip_suffix('/')?;
    (!id.is_empty()).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_path_has_a_route() {
        let get = |path| route(&Method::GET, path);
        let post = |path| route(&Method::POST, path);
        assert_eq!((get("/_ping"), route(&Method::HEAD, "/_ping"), post("/_ping")), (Route::Ping, Route::Ping, Route::NotFound));
        assert_eq!((get("/info"), post("/info")), (Route::Info, Route::NotFound));
        assert_eq!((post("/swarm/init"), get("/swarm/init")), (Route::Init, Route::NotFound));
        assert_eq!((get("/events"), post("/events")), (Route::Events, Route::NotFound));
        assert_eq!((post("/swarm/join"), post("/swarm/leave"), post("/swarm/unlock")), (Route::Join, Route::Leave, Route::Unlock));
        for path in ["/swarm", "/swarm/unlockkey", "/nodes", "/nodes/x/update", "/services/create", "/tasks", "/secrets/a", "/configs"] {
            assert_eq!(get(path), Route::Manager, "{path}");
        }
        assert_eq!(
            (get("/networks"), get("/networks/a"), post("/networks/create")),
            (Route::Networks, Route::Network, Route::NetworkCreate)
        );
        assert_eq!((post("/networks/prune"), post("/networks/a/connect")), (Route::NetworksPrune, Route::NetworkConnect));
        assert_eq!((post("/networks/a/disconnect"), get("/networks/a/connect")), (Route::NetworkDisconnect, Route::Network));
        assert_eq!((post("/networks/a/b/connect"), post("/networks/connect")), (Route::NetworkConnect, Route::Engine));
        assert_eq!((post("/containers/create"), get("/containers/create")), (Route::ContainerCreate, Route::Engine));
        for path in ["/version", "/nodesx", "/containers/nodes/top", "/images/swarm/json", "/events/x", "/grpc", "/session", "/", ""] {
            assert_eq!(get(path), Route::Engine, "{path}");
        }
    }
}
