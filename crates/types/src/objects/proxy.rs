//! Defines the cluster's settings for the built-in reverse proxy. Docker has no such settings.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// A secret with this label holds a certificate chain and its private key in PEM, which the proxy serves.
pub const CERTIFICATE_LABEL: &str = "swarm.certificate";

/// The label with a service's routes. The options of the routes are labels with this name, a dot and a suffix.
pub const ROUTE_LABEL: &str = "swarm.route";

/// Whether the label decides on the requests of a task, in our form or in Traefik's.
#[must_use]
pub fn is_request_label(name: &str) -> bool {
    [ROUTE_LABEL, "traefik.http.", "traefik.tcp."].iter().any(|start| name.starts_with(start))
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProxySpec {
    pub enabled: bool,
    #[serde(rename = "HTTPPort")]
    pub http_port: u16,
    #[serde(rename = "HTTPSPort")]
    pub https_port: u16,
    /// Placement constraints, as for a service. The proxy runs on the nodes that satisfy all of them.
    pub constraints: Vec<String>,
    /// The load balancers in front of the proxy. The proxy believes their `X-Forwarded-*` headers and no others.
    pub trusted_proxies: Vec<IpNet>,
    /// Whether a connection from one of `trusted_proxies` may start with a header of the PROXY protocol.
    pub proxy_protocol: bool,
    pub access_log: bool,
    /// The open connections per node.
    pub max_connections: u32,
    /// The open connections per node from one IPv4 address or one IPv6 /64.
    pub max_connections_per_client: u32,
    #[serde(rename = "ACME")]
    pub acme: AcmeSpec,
}

impl ProxySpec {
    /// Returns both ports in the type of published ports.
    #[must_use]
    pub fn ports(&self) -> [u32; 2] {
        [self.http_port.into(), self.https_port.into()]
    }
}

impl Default for ProxySpec {
    fn default() -> Self {
        Self {
            enabled: false,
            http_port: 80,
            https_port: 443,
            constraints: Vec::new(),
            trusted_proxies: Vec::new(),
            proxy_protocol: false,
            access_log: false,
            max_connections: 16_384,
            max_connections_per_client: 512,
            acme: AcmeSpec::default(),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AcmeSpec {
    /// The contact of the account. While it is empty, the cluster's own CA issues all certificates.
    pub email: String,
    /// The URL of the ACME directory. Empty is Let's Encrypt.
    pub directory: String,
    /// The roots that verify the directory's server, PEM. Empty uses the public roots.
    #[serde(rename = "CACert")]
    pub ca_cert: String,
}
