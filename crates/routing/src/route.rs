//! Defines a route as the managers send it to the proxies.

use serde::{Deserialize, Serialize};
use swarm_types::ServiceId;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Route {
    /// Unique in the cluster, and stable while the labels stay. It names the route in metrics and logs.
    pub name: String,
    /// The service whose labels define the route.
    pub service: ServiceId,
    pub service_name: String,
    /// The tasks of all backends form one pool.
    pub backends: Vec<Backend>,
    pub protocol: UpstreamProtocol,
    /// Whether a task receives the client's `Host` header instead of its own address.
    pub passes_host: bool,
    pub sticky_cookie: Option<StickyCookie>,
    /// The reason why the route answers every request with 503. It is for the operator, not for clients.
    pub closed: Option<String>,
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
    /// HTTP/1.1. A gRPC request uses HTTP/2 without TLS, because gRPC needs it.
    Http,
    /// HTTP/2 without TLS.
    H2c,
}

/// The cookie that keeps a client on one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StickyCookie {
    pub name: String,
    /// The text after the value in `Set-Cookie`, such as `; Path=/; HttpOnly`.
    pub attributes: String,
}
