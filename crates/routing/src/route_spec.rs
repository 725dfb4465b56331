//! Parses one route of the label `swarm.route`.

use crate::normalize::{normalize_path, parse_host};
use std::{fmt, num::NonZeroU16, str::FromStr};

/// `HOST[/PATH][:PORT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteSpec {
    /// A normalized DNS name, wildcard or IP address.
    pub host: String,
    /// Empty for the whole host. Otherwise it starts with a slash and does not end with one.
    pub path: String,
    /// The port of the tasks.
    pub port: Option<u16>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid route {text:?}: {reason}; the form is HOST[/PATH][:PORT]")]
pub struct InvalidRoute {
    text: String,
    reason: &'static str,
}

impl FromStr for RouteSpec {
    type Err = InvalidRoute;

    fn from_str(text: &str) -> Result<Self, InvalidRoute> {
        let invalid = |reason| InvalidRoute { text: text.to_owned(), reason };
        if text.contains("://") {
            return Err(invalid("a route has no scheme"));
        }

        let (location, port) = match text.rsplit_once(':').filter(|(_, port)| !port.contains(']')) {
            Some((_, port)) if port.contains('/') => {
                return Err(invalid("the port comes after the path"));
            }
            Some((location, port)) => {
                let port = port
                    .parse::<NonZeroU16>()
                    .map_err(|_| invalid("the port is not a number from 1 to 65535"))?;
                (location, Some(port.get()))
            }
            None => (text, None),
        };

        let (host, path) = location.split_at(location.find('/').unwrap_or(location.len()));
        // A bare number is probably a port, and an IPv6 address needs its brackets.
        let is_unambiguous = |name: &String| {
            host.starts_with('[')
                || !(name.contains(':') || name.bytes().all(|byte| byte.is_ascii_digit()))
        };
        let host = parse_host(host)
            .filter(is_unambiguous)
            .ok_or_else(|| invalid("the host is not a DNS name or an IP address"))?;

        if !path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%@+=!$&".contains(&byte))
        {
            return Err(invalid(
                "the path is a plain prefix, without wildcards, spaces or a query",
            ));
        }

        Ok(Self { host, path: normalize_path(path).trim_end_matches('/').to_owned(), port })
    }
}

impl fmt::Display for RouteSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, path, port } = self;
        if host.contains(':') {
            write!(f, "[{host}]{path}")?;
        } else {
            write!(f, "{host}{path}")?;
        }

        match port {
            Some(port) => write!(f, ":{port}"),
            None => Ok(()),
        }
    }
}
