//! Defines the bodies of `/swarm/routes` and `/swarm/routes/import`. Docker has no such endpoints.

use crate::{
    DnsProvider, DnsZoneSpec, Finding, Payload, ProxySpec, Timestamp, text_enum::text_enum,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteList {
    /// While the proxy is off, there are no routes.
    pub enabled: bool,
    /// The root of the cluster's CA for routes, PEM. Empty until the proxy has been on.
    #[serde(rename = "CACert")]
    pub ca_cert: String,
    pub routes: Vec<RouteStatus>,
    /// The zones for the challenge DNS-01. Only an admin of the cluster sees them.
    #[serde(rename = "DNSZones")]
    pub dns_zones: Vec<DnsZoneStatus>,
}

/// A route, or a service whose labels have problems and define no route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteStatus {
    /// The name in metrics and logs. Empty for a service without a route.
    pub name: String,
    /// The host and the path, or the rule if it has other conditions.
    pub host: String,
    /// The name of the service that has the labels.
    pub service: String,
    pub healthy_tasks: u64,
    pub desired_tasks: u64,
    /// Empty for a route without TLS.
    pub certificates: Vec<CertificateStatus>,
    pub problems: Vec<Finding>,
}

/// The certificate that the proxies serve for one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct CertificateStatus {
    pub name: String,
    pub source: CertificateSource,
    /// The name of the secret, if that is the source.
    pub secret: String,
    pub expires_at: Timestamp,
}

text_enum! {
    #[derive(Default)]
    CertificateSource as "CertificateSource" {
        Secret = "secret",
        Acme = "acme",
        #[default] ClusterCa = "cluster-ca",
    }
}

/// The part of Traefik's configuration that the cluster takes over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteImport {
    /// Replaces `Proxy` in the spec of the swarm.
    #[schemars(with = "Option<serde_json::Value>")]
    pub proxy: Option<Box<ProxySpec>>,
    pub zones: BTreeMap<String, DnsZoneSpec>,
    /// Chains with their keys, PEM in Base64, by a name for messages. The leader renews them by
    /// ACME.
    #[schemars(with = "BTreeMap<String, String>")]
    pub acme_certificates: BTreeMap<String, Payload>,
    /// Chains with their keys, PEM in Base64, by the name of the secret that stores each.
    #[schemars(with = "BTreeMap<String, String>")]
    pub secrets: BTreeMap<String, Payload>,
}

/// No text has a key, a token or a password hash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteImportPlan {
    /// The certificates, secrets and zones that differ from the stored ones.
    pub changes: Vec<String>,
    /// The unusable parts of the request, and the new problems of routes.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct DnsZoneStatus {
    pub name: String,
    pub provider: DnsProvider,
    pub domains: BTreeSet<String>,
    pub resolvers: Vec<SocketAddr>,
    /// The problems of the certificates of `Domains`, and the records that the leader could not
    /// remove.
    pub problems: Vec<Finding>,
}
