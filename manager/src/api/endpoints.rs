//! Lists the API's endpoints, and matches requests against them. To add an endpoint, add a row to [`ENDPOINTS`]. If Docker lacks it,
//! also describe it in `docs/reference/openapi.yaml`.

use super::{
    ApiError::PageNotFound,
    Context,
    cluster::{self, audit_log, backup, doctor, events},
    networks::{self, diagnose},
    nodes::{self, rebalance},
    payloads,
    request::ApiRequest,
    routes,
    services::{self, logs, revisions, schedules, tasks},
    stacks::{convert, deploy, history as stack_history, plan, policies},
    status::ApiResult,
    summaries,
    users::{self, sessions},
    volumes::{self, records},
};
use Handler::{FanOutRead, LeaderFanOutRead, LeaderRead, Read, Stream, Write};
use Right::{Audit, Cluster, Configs, Deploy, Logs, Scale, Users};
use futures_util::{FutureExt as _, future::BoxFuture};
use http::Method;
use swarm_access::View;
use swarm_engine_api::decode_path;
use swarm_types::{ApiVersion, ConfigId, SecretId, access::Right};

pub(super) const AUDIT_RECORDS_PATH: &str = "/swarm/audit/records";
pub(super) const CREATE_SESSION_PATH: &str = "/swarm/sessions/create";
pub(super) const VOLUME_IMPORTS_PATH: &str = "/swarm/volume-imports";
/// Only managers call these, so the API port does not serve them.
pub(super) const INTERNAL_PATHS: [&str; 3] = [AUDIT_RECORDS_PATH, CREATE_SESSION_PATH, VOLUME_IMPORTS_PATH];

pub(super) const ENDPOINTS: &[Endpoint] = &[
    endpoint("GET", "/swarm", "swarm.inspect", Cluster, Read(cluster::inspect)),
    endpoint("GET", "/swarm/unlockkey", "swarm.unlockkey", Cluster, Read(cluster::unlock_key)),
    endpoint("GET", "/swarm/networks/diagnose", "network.diagnose", Cluster, FanOutRead(|c, r, v| diagnose::networks(c, r, v).boxed())),
    endpoint("GET", "/swarm/doctor", "swarm.doctor", Cluster, LeaderFanOutRead(|c, _, v| doctor::check_cluster(c, v).boxed())),
    endpoint("GET", "/swarm/routes", "route.list", Right::Read, Read(routes::list)),
    endpoint("GET", "/swarm/summaries/{id}", "summary.read", Right::Read, FanOutRead(|c, r, v| summaries::get(c, r, v).boxed())),
    endpoint("POST", "/swarm/update", "swarm.update", Cluster, Write(|c, r| cluster::update(c, r).boxed())),
    endpoint("POST", "/swarm/renew-expired", "swarm.renew-expired", Cluster, Stream(cluster::renew_expired)).never_forwarded(),
    endpoint("POST", "/swarm/backup", "backup.read", Cluster, Read(backup::stream)).never_forwarded(),
    endpoint("POST", "/swarm/backup/saved", "backup.saved", Cluster, Write(|c, r| backup::record_saved(c, r).boxed())),
    endpoint("GET", "/swarm/audit", "audit.list", Audit, Read(audit_log::list)),
    endpoint("POST", AUDIT_RECORDS_PATH, "audit.append", Cluster, Write(|c, r| audit_log::append(c, r).boxed())),
    endpoint("GET", "/swarm/volume-uses", "volume.uses", Right::Read, Read(records::list_uses)),
    endpoint("GET", "/swarm/volume-moves", "volume.moves", Cluster, LeaderRead(records::list_moves)),
    endpoint("POST", "/swarm/volumes/{id}/move", "volume.move", Cluster, Write(|c, r| records::start(c, r).boxed())),
    endpoint("POST", "/swarm/volumes/{id}/cancel-move", "volume.cancel-move", Cluster, Write(|c, r| records::cancel(c, r).boxed())),
    endpoint("POST", "/swarm/volumes/{id}/forget", "volume.forget", Cluster, Write(|c, r| records::forget(c, r).boxed())),
    endpoint("POST", "/swarm/volumes/{id}/adopt", "volume.adopt", Cluster, Write(|c, r| records::adopt(c, r).boxed())),
    endpoint("GET", "/swarm/users", "user.list", Users, Read(users::list)),
    endpoint("GET", "/swarm/users/{id}", "user.inspect", Users, Read(users::inspect)),
    endpoint("POST", "/swarm/users/create", "user.create", Users, Write(|c, r| users::create(c, r).boxed())),
    endpoint("POST", "/swarm/users/{id}/update", "user.update", Users, Write(|c, r| users::update(c, r).boxed())),
    endpoint("POST", "/swarm/users/{id}/rotate", "user.rotate", Users, Write(|c, r| users::rotate(c, r).boxed())),
    endpoint("DELETE", "/swarm/users/{id}", "user.remove", Users, Write(|c, r| users::remove(c, r).boxed())),
    endpoint("POST", "/swarm/login-links", "login-link.create", Right::Read, Write(|c, r| sessions::create_link(c, r).boxed())),
    endpoint("POST", CREATE_SESSION_PATH, "login", Cluster, Write(|c, r| sessions::create(c, r).boxed())),
    endpoint("DELETE", "/swarm/session", "logout", Right::Read, Write(|c, r| sessions::log_out(c, r).boxed())),
    endpoint("DELETE", "/swarm/sessions", "session.remove", Right::Read, Write(|c, r| sessions::remove_all(c, r).boxed())),
    endpoint("GET", "/swarm/stacks", "stack.list", Right::Read, Read(policies::list)),
    endpoint("GET", "/swarm/stacks/{id}", "stack.inspect", Right::Read, Read(policies::inspect)),
    endpoint("GET", "/swarm/stacks/{id}/host-access", "stack.host-access", Right::Read, Read(policies::host_access)),
    endpoint("POST", "/swarm/stacks/{id}/check", "stack.check", Right::Read, Read(policies::check)),
    endpoint("POST", "/swarm/stacks/{id}/convert", "stack.convert", Deploy, FanOutRead(|c, r, v| convert::convert(c, r, v).boxed())),
    endpoint("POST", "/swarm/stacks/{id}/plan", "stack.plan", Deploy, FanOutRead(|c, r, v| plan::plan(c, r, v).boxed())),
    endpoint("POST", "/swarm/stacks/{id}/deploy", "stack.deploy", Deploy, Write(|c, r| deploy::deploy(c, r).boxed())),
    endpoint("GET", "/swarm/stacks/{id}/deployment", "stack.deployment", Right::Read, Read(stack_history::deployment)),
    endpoint("GET", "/swarm/stacks/{id}/history", "stack.history", Right::Read, Read(stack_history::list)),
    endpoint("GET", "/swarm/stacks/{id}/diff", "stack.diff", Right::Read, Read(stack_history::diff)),
    endpoint("GET", "/swarm/stacks/{id}/source", "stack.source", Deploy, Read(stack_history::source)),
    endpoint("POST", "/swarm/stacks/{id}/rollback", "stack.rollback", Deploy, Write(|c, r| deploy::roll_back(c, r).boxed())),
    endpoint("POST", "/swarm/stacks/{id}/remove", "stack.remove", Deploy, Write(|c, r| deploy::remove(c, r).boxed())),
    endpoint("POST", "/swarm/stacks/{id}/update", "stack.update", Cluster, Write(|c, r| policies::update(c, r).boxed())),
    endpoint("DELETE", "/swarm/stacks/{id}", "stack.reset", Cluster, Write(|c, r| policies::reset(c, r).boxed())),
    endpoint("GET", "/events", "event.list", Right::Read, Stream(events::stream)),
    endpoint("GET", "/nodes", "node.list", Right::Read, LeaderRead(nodes::list)),
    endpoint("GET", "/nodes/{id}", "node.inspect", Right::Read, LeaderRead(nodes::inspect)),
    endpoint("GET", "/swarm/nodes/{id}/devices", "node.devices", Right::Read, Read(nodes::devices)),
    endpoint("POST", "/nodes/{id}/update", "node.update", Cluster, Write(|c, r| nodes::update(c, r).boxed())),
    endpoint("DELETE", "/nodes/{id}", "node.remove", Cluster, Write(|c, r| nodes::remove(c, r).boxed())),
    endpoint("GET", "/swarm/rebalance", "rebalance.inspect", Cluster, Read(rebalance::inspect)),
    endpoint("GET", "/swarm/rebalance/plan", "rebalance.plan", Cluster, FanOutRead(|c, _, v| rebalance::plan(c, v).boxed())),
    endpoint("POST", "/swarm/rebalance", "rebalance.start", Cluster, Write(|c, r| rebalance::start(c, r).boxed())),
    endpoint("DELETE", "/swarm/rebalance", "rebalance.cancel", Cluster, Write(|c, r| rebalance::cancel(c, r).boxed())),
    endpoint("GET", "/services", "service.list", Right::Read, Read(services::list)),
    endpoint("GET", "/services/{id}", "service.inspect", Right::Read, Read(services::inspect)),
    endpoint("GET", "/services/{id}/logs", "service.logs", Logs, Read(logs::service_logs)),
    endpoint("POST", "/services/create", "service.create", Deploy, Write(|c, r| services::create(c, r).boxed())),
    endpoint("POST", "/services/{id}/update", "service.update", Scale, Write(|c, r| services::update(c, r).boxed())),
    endpoint("GET", "/swarm/services/{id}/runs", "service.runs", Right::Read, Read(schedules::list_runs)),
    endpoint("POST", "/swarm/services/{id}/run", "service.run", Scale, Write(|c, r| schedules::run(c, r).boxed())),
    endpoint("POST", "/swarm/services/{id}/suspend", "service.suspend", Scale, Write(|c, r| schedules::suspend(c, r, true).boxed())),
    endpoint("POST", "/swarm/services/{id}/resume", "service.resume", Scale, Write(|c, r| schedules::suspend(c, r, false).boxed())),
    endpoint("GET", "/swarm/services/{id}/history", "service.history", Right::Read, Read(revisions::list)),
    endpoint("GET", "/swarm/services/{id}/diff", "service.diff", Right::Read, Read(revisions::diff)),
    endpoint("POST", "/swarm/services/{id}/rollback", "service.rollback", Deploy, Write(|c, r| revisions::restore(c, r).boxed())),
    endpoint("GET", "/swarm/services/{id}/autoscale", "service.autoscale", Right::Read, LeaderRead(services::inspect_autoscaling)),
    endpoint("GET", "/swarm/services/{id}/canary", "service.canary", Right::Read, Read(services::inspect_canary)),
    endpoint("POST", "/swarm/services/{id}/promote", "service.promote", Deploy, Write(|c, r| services::promote(c, r).boxed())),
    endpoint("DELETE", "/services/{id}", "service.remove", Deploy, Write(|c, r| services::remove(c, r).boxed())),
    endpoint("GET", "/tasks", "task.list", Right::Read, Read(tasks::list)),
    endpoint("GET", "/tasks/{id}", "task.inspect", Right::Read, Read(tasks::inspect)),
    endpoint("GET", "/swarm/logs", "swarm.logs", Logs, Read(logs::merged_logs)),
    endpoint("GET", "/tasks/{id}/logs", "task.logs", Logs, Read(logs::task_logs)),
    endpoint("GET", "/networks", "network.list", Right::Read, Read(networks::list)),
    endpoint("GET", "/networks/{id}", "network.inspect", Right::Read, Read(networks::inspect)),
    endpoint("POST", "/networks/create", "network.create", Deploy, Write(|c, r| networks::create(c, r).boxed())),
    endpoint("POST", "/networks/prune", "network.prune", Cluster, Write(|c, r| networks::prune(c, r).boxed())),
    endpoint("DELETE", "/networks/{id}", "network.remove", Deploy, Write(|c, r| networks::remove(c, r).boxed())),
    endpoint("GET", "/swarm/volumes", "volume.list", Cluster, FanOutRead(|c, r, v| volumes::list::list(c, r, v).boxed())),
    endpoint("DELETE", "/swarm/volumes/{id}", "volume.remove", Cluster, Write(|c, r| volumes::copies::remove(c, r).boxed())),
    endpoint("POST", VOLUME_IMPORTS_PATH, "volume.record", Cluster, Write(|c, r| volumes::copies::record_import(c, r).boxed())),
    endpoint("GET", "/swarm/secret-versions", "secret.versions", Right::Read, Read(payloads::versions::<SecretId>)),
    endpoint("GET", "/secrets", "secret.list", Right::Read, Read(payloads::list::<SecretId>)),
    endpoint("GET", "/secrets/{id}", "secret.inspect", Right::Read, Read(payloads::inspect::<SecretId>)),
    endpoint("POST", "/secrets/create", "secret.create", Deploy, Write(|c, r| payloads::create::<SecretId>(c, r).boxed())),
    endpoint("POST", "/secrets/{id}/update", "secret.update", Deploy, Write(|c, r| payloads::update::<SecretId>(c, r).boxed())),
    endpoint("DELETE", "/secrets/{id}", "secret.remove", Deploy, Write(|c, r| payloads::remove::<SecretId>(c, r).boxed())),
    endpoint("GET", "/swarm/config-versions", "config.versions", Right::Read, Read(payloads::versions::<ConfigId>)),
    endpoint("GET", "/configs", "config.list", Right::Read, Read(payloads::list::<ConfigId>)),
    endpoint("GET", "/configs/{id}", "config.inspect", Configs, Read(payloads::inspect::<ConfigId>)),
    endpoint("POST", "/configs/create", "config.create", Deploy, Write(|c, r| payloads::create::<ConfigId>(c, r).boxed())),
    endpoint("POST", "/configs/{id}/update", "config.update", Deploy, Write(|c, r| payloads::update::<ConfigId>(c, r).boxed())),
    endpoint("DELETE", "/configs/{id}", "config.remove", Deploy, Write(|c, r| payloads::remove::<ConfigId>(c, r).boxed())),
];

pub(super) struct Endpoint {
    pub(super) method: &'static str,
    pub(super) path: &'static str,
    /// The name in the audit log.
    pub(super) action: &'static str,
    /// What every client needs. Admission may require more.
    pub(super) right: Right,
    pub(super) handler: Handler,
    /// Whether other managers may call it through the forwarding route of port 2377.
    pub(super) accepts_forwarded: bool,
}

impl Endpoint {
    /// Whether it is a read that uses POST only for its body.
    pub(super) fn is_preview(&self) -> bool {
        matches!(self.action, "stack.check" | "stack.plan" | "stack.convert")
    }

    const fn never_forwarded(self) -> Self {
        Self { accepts_forwarded: false, ..self }
    }
}

/// A handler function. The variant decides which manager runs it, and on which state.
#[derive(Clone, Copy)]
pub(super) enum Handler {
    /// Runs on this manager. A local client needs no leader.
    Stream(fn(&Context, &ApiRequest, &View) -> ApiResult),
    /// Runs on this manager, on a linearizable state.
    Read(fn(&Context, &ApiRequest, &View) -> ApiResult),
    /// Like `Read`, and also waits for responses from the nodes or for another thread.
    FanOutRead(for<'a> fn(&'a Context, &'a ApiRequest, &'a View) -> BoxFuture<'a, ApiResult>),
    /// Runs on the leader, on a linearizable state.
    LeaderRead(fn(&Context, &ApiRequest, &View) -> ApiResult),
    /// Like `LeaderRead`, and also waits for responses from the nodes.
    LeaderFanOutRead(for<'a> fn(&'a Context, &'a ApiRequest, &'a View) -> BoxFuture<'a, ApiResult>),
    /// Runs on the leader. It is never retried if it may have reached the leader.
    Write(for<'a> fn(&'a Context, &'a ApiRequest) -> BoxFuture<'a, ApiResult>),
}

const fn endpoint(method: &'static str, path: &'static str, action: &'static str, right: Right, handler: Handler) -> Endpoint {
    Endpoint { method, path, action, right, handler, accepts_forwarded: true }
}

/// Returns the matching endpoint, the path's `{id}` segment, and its version prefix.
pub(super) fn find(method: &Method, path: &str) -> ApiResult<(&'static Endpoint, String, Option<ApiVersion>)> {
    let segments: Option<Vec<String>> = path.strip_prefix('/').unwrap_or(path).split('/').map(decode_path).collect();
    let segments = segments.filter(|_| !path.ends_with('/')).ok_or(PageNotFound)?;
    let version = segments.first().and_then(|first| first.strip_prefix('v')).and_then(ApiVersion::parse_lenient);
    let segments = &segments[usize::from(version.is_some())..];
    let mut candidates = ENDPOINTS.iter().filter(|endpoint| endpoint.method == method.as_str());
    candidates.find_map(|endpoint| Some((endpoint, match_path(endpoint.path, segments)?.to_owned(), version))).ok_or(PageNotFound)
}

/// Returns the `{id}` segment (empty if the pattern has none), or `None` if the path does not match.
fn match_path<'a>(pattern: &str, segments: &'a [String]) -> Option<&'a str> {
    let mut pattern = pattern.split('/').skip(1);
    let mut target = "";
    for segment in segments {
        match pattern.next()? {
            // An empty id would be a prefix of every id.
            "{id}" if !segment.is_empty() => target = segment,
            literal if literal == segment => {}
            _ => return None,
        }
    }
    pattern.next().is_none().then_some(target)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn route(method: Method, path: &str) -> Result<(&'static str, String), String> {
        find(&method, path).map(|(endpoint, target, _)| (endpoint.path, target)).map_err(|e| e.to_string())
    }

    #[test]
    fn paths_have_routes_with_or_without_a_version() {
        let cases = [
            (Method::GET, "/swarm", "/swarm", ""),
            (Method::GET, "/v1.41/services/web", "/services/{id}", "web"),
            (Method::POST, "/services/create", "/services/create", ""),
            (Method::POST, "/v1.53/services/create/update", "/services/{id}/update", "create"),
            (Method::DELETE, "/nodes/a%2Fb%20c", "/nodes/{id}", "a/b c"),
            (Method::GET, "/tasks/web.1.x", "/tasks/{id}", "web.1.x"),
            (Method::GET, "/tasks/a/logs", "/tasks/{id}/logs", "a"),
            (Method::GET, "/v1.44/services/web/logs", "/services/{id}/logs", "web"),
            (Method::GET, "/v1.30/configs", "/configs", ""),
            (Method::GET, "/secrets/create", "/secrets/{id}", "create"),
            (Method::POST, "/secrets/create", "/secrets/create", ""),
            (Method::POST, "/configs/a/update", "/configs/{id}/update", "a"),
            (Method::GET, "/v1.41/networks", "/networks", ""),
            (Method::GET, "/networks/create", "/networks/{id}", "create"),
            (Method::POST, "/networks/create", "/networks/create", ""),
            (Method::POST, "/networks/prune", "/networks/prune", ""),
            (Method::GET, "/v1.41/swarm/networks/diagnose", "/swarm/networks/diagnose", ""),
            (Method::DELETE, "/networks/a", "/networks/{id}", "a"),
            (Method::DELETE, "/configs/a", "/configs/{id}", "a"),
        ];
        for (method, path, pattern, target) in cases {
            assert_eq!(route(method, path), Ok((pattern, target.to_owned())), "{path}");
        }
        assert_eq!(find(&Method::GET, "/v1.41/tasks").ok().and_then(|(_, _, v)| v), "1.41".parse().ok());
    }

    #[test]
    fn everything_else_is_not_found() {
        let missing = [
            "",
            "/",
            "//",
            "/nodes/",
            "/nodes//update",
            "/services/a/b",
            "/v1.41",
            "/x",
            "/nodes/%zz",
            "/nodes/%f",
            "/nodes/%ff",
            "/swarm/init",
            "/secrets/a/b",
            "/configs/",
        ];
        for path in missing {
            assert_eq!(route(Method::GET, path), Err("page not found".into()), "{path}");
        }
        assert_eq!(route(Method::POST, "/services//update"), Err("page not found".into()));
        assert_eq!(route(Method::PUT, "/swarm"), Err("page not found".into()));
        assert_eq!(route(Method::GET, "/services/create/update"), Err("page not found".into()));
    }

    /// The paths of [`ENDPOINTS`] that the Docker Engine API has too.
    const DOCKER_PATHS: &str = "/swarm /swarm/unlockkey /swarm/update /events /nodes /nodes/{id} /nodes/{id}/update \
        /services /services/create /services/{id} /services/{id}/logs /services/{id}/update /tasks /tasks/{id} /tasks/{id}/logs \
        /networks /networks/create /networks/prune /networks/{id} /secrets /secrets/create /secrets/{id} /secrets/{id}/update \
        /configs /configs/create /configs/{id} /configs/{id}/update";

    #[test]
    fn the_openapi_file_lists_exactly_the_endpoints_that_docker_lacks() {
        let text = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/openapi.yaml"));
        let document: serde_json::Value = serde_norway::from_str(text).unwrap();
        let mut documented = BTreeSet::new();
        for (path, operations) in document["paths"].as_object().unwrap() {
            for (method, operation) in operations.as_object().unwrap() {
                let daemon = operation["x-served-by"].as_str();
                assert!(matches!(daemon, Some("agent" | "manager")), "{method} {path} has x-served-by {daemon:?}");
                // The agent serves the doctor, and asks the manager at the same path for the findings of the cluster.
                // The API port passes a build to the agent.
                if daemon == Some("manager") || path == "/swarm/doctor" || path == "/swarm/build" {
                    documented.insert(format!("{} {path}", method.to_uppercase()));
                }
            }
        }
        let own_endpoints = ENDPOINTS.iter().filter(|endpoint| !DOCKER_PATHS.split(' ').any(|path| path == endpoint.path));
        let mut served: BTreeSet<_> = own_endpoints.map(|endpoint| format!("{} {}", endpoint.method, endpoint.path)).collect();
        let own_routes = crate::api::port::routes::ROUTES.iter().filter(|route| route.path.starts_with("/swarm/"));
        served.extend(own_routes.map(|route| format!("{} {}", route.method, route.path)));
        served.extend(["POST /swarm/session", "GET /exec/{id}/ws"].map(str::to_owned));
        assert_eq!(served, documented, "ENDPOINTS and docs/reference/openapi.yaml differ");
    }

    #[test]
    fn only_reads_without_reachability_are_local() {
        for endpoint @ Endpoint { method, path, handler, .. } in ENDPOINTS {
            let changes_no_state = endpoint.is_preview() || ["/swarm/backup", "/swarm/renew-expired"].contains(path);
            assert_eq!(matches!(handler, Write(_)), *method != "GET" && !changes_no_state, "{method} {path}");
            assert_eq!(
                matches!(handler, LeaderRead(_)),
                *method == "GET"
                    && (path.starts_with("/nodes") || ["/swarm/volume-moves", "/swarm/services/{id}/autoscale"].contains(path)),
                "{method} {path}"
            );
        }
    }
}
