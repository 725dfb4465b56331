//! Defines the settings of the middlewares. The proxy runs them. All header names are valid and in
//! lower case.

use crate::{
    pattern::Pattern,
    route::{Backend, TaskTls, UpstreamProtocol},
};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Middleware {
    BasicAuth(BasicAuth),
    ForwardAuth(ForwardAuth),
    IpAllowList { ranges: Vec<IpNet>, reject_status: u16 },
    RateLimit(RateLimit),
    Headers(Headers),
    Cors(Cors),
    RedirectScheme(RedirectScheme),
    RedirectRegex { pattern: Pattern, replacement: String, is_permanent: bool },
    RewritePath(PathRewrite),
    Compress(Compress),
    ErrorPages(ErrorPages),
    BodyLimit { bytes_max: u64 },
}

impl Middleware {
    /// Whether the middleware decides which clients may use a route.
    #[must_use]
    pub fn is_guard(&self) -> bool {
        matches!(self, Self::BasicAuth(_) | Self::ForwardAuth(_) | Self::IpAllowList { .. })
    }

    pub(crate) fn reads_path(&self) -> bool {
        matches!(self, Self::ForwardAuth(_) | Self::RedirectRegex { .. } | Self::RewritePath(_))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BasicAuth {
    pub users: BTreeMap<String, PasswordHash>,
    pub realm: String,
    /// The request header that tells the task the name of the user.
    pub user_header: Option<String>,
    pub removes_authorization: bool,
}

/// A hash in one of the formats of `htpasswd`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PasswordHash {
    Bcrypt(String),
    /// `magic` is `$apr1$` or `$1$`.
    Md5Crypt {
        magic: String,
        salt: String,
        digest: String,
    },
    /// The digest in Base64.
    Sha1(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardAuth {
    /// An absolute URL with the scheme `http` or `https`.
    pub address: String,
    /// The service that `address` names. `None` for a server outside the cluster.
    pub backend: Option<Backend>,
    /// The headers that the server receives. Empty sends all.
    pub request_headers: Vec<String>,
    /// The headers of the server's response that replace those of the request.
    pub response_headers: Vec<String>,
    pub response_header_pattern: Option<Pattern>,
    /// The cookies of the server's response that the client receives.
    pub response_cookies: Vec<String>,
    pub preserves_method: bool,
    pub preserves_location: bool,
    /// The client is redirected to this URL if the server responds with 401.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sign_in_url: Option<String>,
}

/// Replaces some responses with the page of another service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorPages {
    pub statuses: Vec<RangeInclusive<u16>>,
    /// The first range with the original status gives the new one.
    pub status_rewrites: Vec<(RangeInclusive<u16>, u16)>,
    /// The path and query of the page, with the variables `{status}`, `{originalStatus}` and
    /// `{url}`.
    pub target: String,
    /// The headers that the service receives. `None` sends all.
    pub request_headers: Option<Vec<String>>,
    /// The load balancer as the label names it. It sets the remaining fields in each route.
    pub service: String,
    pub backends: Vec<Backend>,
    pub protocol: UpstreamProtocol,
    pub task_tls: Option<Arc<TaskTls>>,
    pub passes_host: bool,
}

/// A token bucket for each source, on each node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimit {
    /// The time in which a bucket gains one token.
    pub interval: Duration,
    pub burst: u32,
    pub source: RateSource,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RateSource {
    Client,
    Host,
    Header(String),
}

/// Pairs of name and value. An empty value removes the header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Headers {
    pub request: Vec<(String, String)>,
    pub response: Vec<(String, String)>,
    /// Only for requests by HTTPS.
    pub https_response: Vec<(String, String)>,
    /// A request with one of these headers also counts as one by HTTPS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub https_markers: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cors {
    /// `*` allows all origins.
    pub origins: Vec<String>,
    pub origin_patterns: Vec<Pattern>,
    /// The headers of the response to a preflight request.
    pub preflight: Vec<(String, String)>,
    /// The headers of all other responses.
    pub response: Vec<(String, String)>,
    pub adds_vary: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedirectScheme {
    pub to_https: bool,
    pub port: RedirectPort,
    pub is_permanent: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RedirectPort {
    Fixed(u16),
    /// A client that names the port `http` goes to the port `https`. Other clients came through a
    /// port mapping, and go to port 443.
    Proxy {
        http: u16,
        https: u16,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathRewrite {
    AddPrefix(String),
    /// Removes the first prefix that matches.
    StripPrefix(Vec<String>),
    StripPrefixRegex(Vec<Pattern>),
    Replace(String),
    ReplaceRegex {
        pattern: Pattern,
        replacement: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compress {
    /// Media types in lower case. Empty includes all.
    pub included_types: Vec<String>,
    pub excluded_types: Vec<String>,
    pub body_bytes_min: u64,
}
