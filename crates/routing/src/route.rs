//! Defines a route as the managers send it to the proxies.

use crate::{middleware::Middleware, rule::Rule};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use swarm_types::{ServiceId, causes::PortRefusal};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Route {
    /// Unique in the cluster, and stable while the labels stay. It names the route in metrics and
    /// logs.
    pub name: String,
    /// The service whose labels define the route.
    pub service: ServiceId,
    pub service_name: String,
    /// The routes of a stack share its part of each proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    pub kind: RouteKind,
    pub rule: Rule,
    /// The rule as the operator reads it.
    pub rule_text: String,
    /// A request takes the matching route with the highest priority.
    pub priority: i64,
    /// The names that the labels ask certificates for, in addition to the hosts of the rule.
    pub tls_domains: Vec<String>,
    /// In the order in which a request passes them.
    pub middlewares: Vec<Middleware>,
    /// The tasks of all backends form one pool.
    pub backends: Vec<Backend>,
    pub protocol: UpstreamProtocol,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_tls: Option<Arc<TaskTls>>,
    /// Whether a task receives the client's `Host` header instead of its own address.
    pub passes_host: bool,
    /// Whether a task receives the path as the client sent it, if
    /// [`crate::RouteTable::is_unambiguous`] allows that.
    #[serde(default)]
    pub keeps_path: bool,
    pub sticky_cookie: Option<StickyCookie>,
    /// The reason why the route answers every request with 503. It is for the operator, not for
    /// clients.
    pub closed: Option<String>,
    /// Set in the routes of the web UI, which have no backends and belong to no stored service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub managers: Option<ManagerPorts>,
}

/// The API ports of the managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerPorts {
    /// DNS names or IP addresses.
    pub hosts: Vec<String>,
    pub port: u16,
    /// The root that verifies the ports, PEM.
    pub ca_certificate: String,
}

impl ManagerPorts {
    /// Needs no credential. The status is 204 if the manager has a quorum.
    pub const HEALTH_PATH: &str = "/ui/_health";
    /// The certificate of every API port has this name, and their CA certifies no other server.
    pub const SERVER_NAME: &str = "localhost";
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RouteKind {
    Http,
    Https,
    /// The plain-HTTP copy of an HTTPS route. It redirects to HTTPS, unless a trusted load balancer
    /// has received the request by HTTPS.
    RedirectTwin,
}

impl Route {
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.kind == RouteKind::Https
    }

    #[must_use]
    pub fn is_redirect_twin(&self) -> bool {
        self.kind == RouteKind::RedirectTwin
    }

    /// Returns the name within the service. The routes of one router for HTTP and HTTPS share it.
    #[must_use]
    pub fn router_name(&self) -> &str {
        self.name.split_once(['@', ':']).map_or("", |(_, name)| name)
    }

    /// Returns the backends of the route and of its middlewares.
    pub fn all_backends(&self) -> impl Iterator<Item = Backend> {
        let of_middlewares = self.middlewares.iter().flat_map(|middleware| match middleware {
            Middleware::ForwardAuth(auth) => auth.backend.as_slice(),
            Middleware::ErrorPages(pages) => pages.backends.as_slice(),
            _ => &[],
        });
        self.backends.iter().chain(of_middlewares).copied()
    }

    /// Returns the DNS names, wildcards and IP addresses in the rule, sorted.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        self.rule.hosts().into_iter().map(str::to_owned).collect()
    }

    /// Returns the DNS names, wildcards and IP addresses that need a certificate, sorted.
    #[must_use]
    pub fn certificate_names(&self) -> Vec<String> {
        if !self.is_tls() {
            return Vec::new();
        }

        let mut names = self.rule.hosts();
        names.extend(self.tls_domains.iter().map(String::as_str));
        names.into_iter().map(str::to_owned).collect()
    }

    /// Returns `host/path` if the rule is that simple, and the rule otherwise.
    #[must_use]
    pub fn summary(&self) -> String {
        self.rule_text.clone()
    }

    /// A proxy reports this in the status of its node, and the managers look for it there.
    #[must_use]
    pub fn refusal(&self, backend: Backend) -> PortRefusal {
        let uses_tls = self.task_tls.is_some() && self.backends.contains(&backend);
        PortRefusal { service: self.service_name.clone(), port: backend.port, uses_tls }
    }

    pub(crate) fn guards(&self) -> impl Iterator<Item = &Middleware> {
        self.middlewares.iter().filter(|middleware| middleware.is_guard())
    }

    pub(crate) fn is_restricted(&self) -> bool {
        self.closed.is_some() || self.guards().next().is_some()
    }
}

/// A TCP port of the tasks of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Backend {
    pub service: ServiceId,
    pub port: u16,
}

/// The protocol between the proxy and a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpstreamProtocol {
    /// HTTP/1.1. A gRPC request uses HTTP/2, because gRPC needs it.
    Http,
    /// HTTP/2 without TLS.
    H2c,
}

/// TLS between the proxy and a task. The default verifies the task's address with the root
/// certificates of the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTls {
    /// Replaces the task's address in the handshake and in the verification.
    pub server_name: Option<String>,
    /// PEM. Replaces the root certificates of the node.
    pub roots: Option<String>,
    pub skips_verification: bool,
}

/// The cookie that keeps a client on one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StickyCookie {
    pub name: String,
    /// The text after the value in `Set-Cookie`, such as `; Path=/; HttpOnly`.
    pub attributes: String,
}
