//! The target of a request: version, path and query.
//!
//! dockerd matches decoded paths. So the gateway decodes each path once, routes by the decoded
//! path, and encodes that path again for the backend. Otherwise `/swarm%2Finit` would match no
//! route here and reach dockerd's own swarm mode.

use super::{
    status::{ApiError, invalid_path},
    version,
};
use http::{HeaderValue, Request, Uri};
use swarm_backend::LongQuery;
use swarm_engine_api::{decode_path, encode_path};
use swarm_protocol::headers;
use swarm_types::ApiVersion;

pub(crate) use swarm_engine_api::{percent_encode as percent_encoded, query_pairs, with_parameter};

/// A `Uri` holds 64 KiB, including the path.
pub(crate) const URI_QUERY_BYTES_MAX: usize = 32 << 10;

/// The URI of a request to a backend. A long query travels beside the URI.
pub(crate) enum BackendUri {
    Short(Uri),
    LongForEngine(Uri, LongQuery),
    LongForManager(Uri, HeaderValue),
}

impl BackendUri {
    pub(crate) fn apply<B>(self, request: &mut Request<B>) {
        request.headers_mut().remove(headers::LONG_QUERY);
        *request.uri_mut() = match self {
            Self::Short(uri) => uri,
            Self::LongForEngine(uri, query) => {
                request.extensions_mut().insert(query);
                uri
            }
            Self::LongForManager(uri, query) => {
                request.headers_mut().insert(headers::LONG_QUERY, query);
                uri
            }
        };
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub version: Option<ApiVersion>,
    /// The decoded path without the version prefix.
    pub path: String,
    /// The query as the client encoded it, with its question mark; empty if there is none.
    pub(crate) query: String,
}

impl Target {
    pub(crate) fn of<B>(request: &Request<B>, oldest: ApiVersion) -> Result<Self, ApiError> {
        let uri = request.uri();
        let decoded = decode_path(uri.path()).ok_or_else(invalid_path)?;
        let versioned = version::split(&decoded, oldest)?;

        let long_query =
            request.headers().get(headers::LONG_QUERY).and_then(|query| query.to_str().ok());
        let query = uri.query().or(long_query).map(|query| format!("?{query}")).unwrap_or_default();
        Ok(Self { version: versioned.version, path: versioned.path.to_owned(), query })
    }

    pub(crate) fn unversioned(path: impl Into<String>) -> Self {
        Self { version: None, path: path.into(), query: String::new() }
    }

    /// Returns the target of another decoded path in the same version, without a query.
    pub(crate) fn at(&self, path: impl Into<String>) -> Self {
        Self { version: self.version, path: path.into(), query: String::new() }
    }

    pub(crate) fn with_query(&self, query: impl Into<String>) -> Self {
        Self { query: query.into(), ..self.clone() }
    }

    /// `prefix` precedes the path.
    pub(crate) fn engine_uri(&self, prefix: &str) -> Result<BackendUri, ApiError> {
        if self.query.len() <= URI_QUERY_BYTES_MAX {
            return self.uri(prefix, &self.query).map(BackendUri::Short);
        }

        Ok(BackendUri::LongForEngine(self.uri(prefix, "")?, LongQuery(self.query.clone())))
    }

    pub(crate) fn manager_uri(&self) -> Result<BackendUri, ApiError> {
        if self.query.len() <= URI_QUERY_BYTES_MAX {
            return self.uri("", &self.query).map(BackendUri::Short);
        }

        let uri = self.uri("", "")?;
        let query = self.query[1..].parse().map_err(|_| invalid_path())?;
        Ok(BackendUri::LongForManager(uri, query))
    }

    fn uri(&self, prefix: &str, query: &str) -> Result<Uri, ApiError> {
        let path = encode_path(&self.path);
        format!("{prefix}{path}{query}").parse().map_err(|_| invalid_path())
    }
}

/// Whether dockerd turns the connection of a `POST` into a raw stream even without an `Upgrade`
/// header. Ignores a version prefix.
pub(crate) fn is_raw_stream(path: &str) -> bool {
    let mut segments = path.rsplit('/');
    matches!(
        (segments.next(), segments.nth(1)),
        (Some("attach"), Some("containers")) | (Some("start"), Some("exec"))
    )
}

pub(crate) fn parameter(target: &Target, name: &str) -> Option<String> {
    query_pairs(&target.query)
        .into_iter()
        .find(|(key, value)| key == name && !value.is_empty())
        .map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::StatusCode;

    fn read(uri: &str) -> Result<(Option<String>, String, String), StatusCode> {
        let target = Target::of(&Request::get(uri).body(()).expect("a URI"), version::OLDEST)
            .map_err(|failure| failure.status)?;
        let sent = target.uri("", &target.query).expect("a URI").to_string();
        Ok((target.version.map(|version| version.to_string()), target.path, sent))
    }

    #[test]
    fn a_path_is_decoded_once_and_sent_as_it_was_read() {
        let cases = [
            ("/swarm%2Finit", None, "/swarm/init", "/swarm/init"),
            ("/v1%2E41%2f%73warm/init?a=%2F", Some("1.41"), "/swarm/init", "/swarm/init?a=%2F"),
            ("/swarm%252Finit", None, "/swarm%2Finit", "/swarm%252Finit"),
            (
                "/images/a:b@sha256:1/json",
                None,
                "/images/a:b@sha256:1/json",
                "/images/a:b@sha256:1/json",
            ),
            (
                "/networks/a%20b+c%3Fd%C3%A9",
                None,
                "/networks/a b+c?dé",
                "/networks/a%20b+c%3Fd%C3%A9",
            ),
        ];
        for (uri, version, path, sent) in cases {
            assert_eq!(
                read(uri),
                Ok((version.map(str::to_owned), path.to_owned(), sent.to_owned())),
                "{uri}"
            );
        }
        for uri in ["/swarm%zz", "/swarm%2", "/swarm%", "/nodes/%ff"] {
            assert_eq!(read(uri), Err(StatusCode::BAD_REQUEST), "{uri}");
        }
    }
}
