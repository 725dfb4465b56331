//! Lists the routes that the port serves beside `ENDPOINTS`. On a local socket the agent serves
//! most of them.

use super::{
    authentication::LOGIN_ACTION,
    browser::session::{self, SESSION_PATH},
    containers::{build, describe, distribution, exec, relay, terminal, volumes},
    request::PortRequest,
    system, watch,
};
use crate::endpoints::declare_endpoints;
use futures_util::{FutureExt as _, future::BoxFuture};
use http::Method;
use swarm_admission::status::ApiResult;
use swarm_types::access::Right;

declare_endpoints! {
    ROUTES: Route;
    route("GET", "/_ping", "ping", Right::Read, |_| system::ping().boxed()).without_leader();
    route("HEAD", "/_ping", "ping", Right::Read, |_| system::ping().boxed()).without_leader();
    route("GET", "/version", "version", Right::Read, |call| system::version(call).boxed()).without_leader();
    route("GET", "/info", "info", Right::Read, |call| system::info(call).boxed());
    /// Check a credential and record a login. Only the API port serves it. Other requests need no
    /// login before them.
    route("POST", "/swarm/login", LOGIN_ACTION, Right::Read, |call| system::login(call).boxed()) => login() -> 200 User;
    /// Describe the client and its manager. Only the API port serves it. It needs no leader.
    route("GET", SESSION_PATH, "session.inspect", Right::Read, |call| session::inspect(call).boxed()).without_leader()
        => inspect_session() -> 200 session::Session;
    /// Follow up to 12 summaries on a WebSocket. Only the API port serves it. The messages are
    /// `WatchRequest` and `WatchMessage`. Changes arrive once a second, or later if they exceed 16
    /// KB/s or are costly to compute. An invalid request closes the socket with code 1008. The
    /// socket also closes when the rights of the client change, when the manager loses the quorum,
    /// and when the client does not read for 30 s.
    route("GET", "/swarm/watch", "summary.watch", Right::Read, |call| watch::accept(call).boxed())
        => watch_summaries() -> 101 Either<watch::WatchRequest, watch::WatchMessage>;
    route("GET", "/networks/none", "network.inspect", Right::Read, |_| system::engine_network("none").boxed());
    route("GET", "/networks/host", "network.inspect", Right::Read, |_| system::engine_network("host").boxed());
    route("GET", "/networks/bridge", "network.inspect", Right::Read, |_| system::engine_network("bridge").boxed());
    route("GET", "/containers/json", "container.list", Right::Read, |call| describe::list(call).boxed());
    route("GET", "/containers/{id}/json", "container.inspect", Right::Read, |call| describe::inspect(call).boxed());
    route("GET", "/containers/{id}/stats", "task.stats", Right::Read, |call| relay::stats(call).boxed());
    route("GET", "/containers/{id}/logs", "task.logs", Right::Logs, |call| relay::logs(call).boxed());
    route("GET", "/containers/{id}/top", "task.top", Right::Exec, |call| relay::top(call).boxed());
    route("HEAD", "/containers/{id}/archive", "task.stat", Right::Exec, |call| relay::archive(call).boxed());
    route("GET", "/containers/{id}/archive", "task.copy-from", Right::Exec, |call| relay::archive(call).boxed());
    route("PUT", "/containers/{id}/archive", "task.copy-to", Right::Exec, |call| relay::archive(call).boxed());
    route("POST", "/containers/{id}/exec", "task.exec", Right::Exec, |call| exec::create(call).boxed());
    route("POST", "/exec/{id}/start", "task.exec", Right::Exec, |call| exec::start(call).boxed());
    /// Start an exec with a TTY on a WebSocket. Only the API port serves it. Both sides send binary
    /// messages of at most 256 KiB. The close code is 1000 only if the process has ended. If the
    /// client leaves first, the process receives Ctrl-C and Ctrl-D.
    route("GET", "/exec/{id}/ws", "task.exec", Right::Exec, |call| terminal::start(call).boxed()) => start_terminal() -> 101;
    route("POST", "/exec/{id}/resize", "exec.resize", Right::Exec, |call| exec::resize(call).boxed());
    route("GET", "/exec/{id}/json", "exec.inspect", Right::Exec, |call| exec::inspect(call).boxed());
    /// Build an image on this manager and pin it. The API port serves it to the admins of the
    /// cluster. Closing the connection cancels the build. The body is a `BuildRequest` on one line,
    /// followed by the context as a tar archive. Without tags the status 204 says that the client
    /// may build.
    /// - `images`: The tags of the image, with commas and without a registry.
    route("POST", "/swarm/build", "image.build", Right::Cluster, |call| build::build_image(call).boxed())
        => build_image(Binary) -> 200 Lines<BuildEvent>;
    route("GET", "/volumes", "volume.list", Right::Read, |call| volumes::list(call).boxed());
    route("POST", "/auth", "registry.login", Right::Deploy, |call| distribution::login(call).boxed());
    route("GET", "/distribution/{name}/json", "image.resolve", Right::Deploy, |call| distribution::inspect(call).boxed());
}

type Handler = fn(PortRequest) -> BoxFuture<'static, ApiResult>;

pub(crate) struct Route {
    pub(crate) method: &'static str,
    /// `{id}` stands for one segment, and `{name}` for one or more.
    pub(crate) path: &'static str,
    /// The name in the audit log.
    pub(super) action: &'static str,
    pub(super) right: Right,
    pub(super) handler: Handler,
    /// Whether the handler gets a state with every acknowledged write.
    pub(super) is_linearizable: bool,
}

const fn route(
    method: &'static str,
    path: &'static str,
    action: &'static str,
    right: Right,
    handler: Handler,
) -> Route {
    Route { method, path, action, right, handler, is_linearizable: true }
}

impl Route {
    /// Only for a response that has no data of a stack.
    const fn without_leader(self) -> Self {
        Self { is_linearizable: false, ..self }
    }

    fn match_path<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Some((prefix, rest)) = self.path.split_once('{') else {
            return (self.path == path).then_some("");
        };

        let (parameter, suffix) = rest.split_once('}')?;
        let target = path.strip_prefix(prefix)?.strip_suffix(suffix)?;
        let may_have_slash = parameter == "name";
        let is_match = !target.is_empty() && (may_have_slash || !target.contains('/'));
        is_match.then_some(target)
    }
}

/// Returns the route and the value of its parameter. `path` is decoded and has no version.
pub(super) fn find<'a>(method: &Method, path: &'a str) -> Option<(&'static Route, &'a str)> {
    ROUTES
        .iter()
        .filter(|route| route.method == method.as_str())
        .find_map(|route| Some((route, route.match_path(path)?)))
}
