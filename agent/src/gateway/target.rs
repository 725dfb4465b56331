//! The target of a request: version, path and query.
//!
//! dockerd matches decoded paths. So the gateway decodes each path once, routes by the decoded path, and encodes that path again for the
//! backend. Otherwise `/swarm%2Finit` would match no route here and reach dockerd's own swarm mode.

use super::{status::ApiError, version};
use http::{StatusCode, Uri};
use swarm_types::ApiVersion;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) version: Option<ApiVersion>,
    /// The decoded path without the version prefix.
    pub(super) path: String,
    /// The query as the client encoded it, with its question mark; empty if there is none.
    pub(super) query: String,
}

impl Target {
    pub(super) fn of(uri: &Uri) -> Result<Self, ApiError> {
        let decoded = decoded(uri.path(), false).and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(invalid)?;
        let versioned = version::split(&decoded)?;
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok(Self { version: versioned.version, path: versioned.path.to_owned(), query })
    }

    /// Returns the target of another decoded path in the same version, without a query.
    pub(super) fn at(&self, path: impl Into<String>) -> Self {
        Self { version: self.version, path: path.into(), query: String::new() }
    }

    pub(super) fn with_query(&self, query: impl Into<String>) -> Self {
        Self { query: query.into(), ..self.clone() }
    }

    /// Returns the URI for the backend, with `prefix` before the path.
    pub(super) fn uri(&self, prefix: &str) -> Result<Uri, ApiError> {
        // RFC 3986 allows these characters in a path.
        let path = encoded(&self.path, |byte| byte.is_ascii_alphanumeric() || b"/-._~!$&'()*+,;=:@".contains(&byte));
        format!("{prefix}{path}{}", self.query).parse().map_err(|_| invalid())
    }
}

fn invalid() -> ApiError {
    ApiError::new(StatusCode::BAD_REQUEST, "invalid request path")
}

/// Returns the decoded pairs of a query. An invalid encoding counts as plain text.
pub(super) fn query_pairs(query: &str) -> Vec<(String, String)> {
    let text = |text: &str| decoded(text, true).map_or_else(|| text.to_owned(), |bytes| String::from_utf8_lossy(&bytes).into_owned());
    let pairs = query.trim_start_matches('?').split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).map(|(key, value)| (text(key), text(value))).collect()
}

/// Encodes a value for a query.
pub(super) fn percent_encoded(text: &str) -> String {
    encoded(text, |byte| byte.is_ascii_alphanumeric())
}

fn encoded(text: &str, is_plain: impl Fn(u8) -> bool) -> String {
    text.bytes().map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}

/// Decodes percent signs, and plus signs in a form. `None`: a percent sign lacks its two digits.
fn decoded(text: &str, is_form: bool) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        let mut digit = || char::from(rest.next()?).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
        bytes.push(match byte {
            b'%' => digit()? << 4 | digit()?,
            b'+' if is_form => b' ',
            byte => byte,
        });
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(uri: &str) -> Result<(Option<String>, String, String), StatusCode> {
        let target = Target::of(&uri.parse().expect("a URI")).map_err(|failure| failure.status)?;
        let sent = target.uri("").expect("a URI").to_string();
        Ok((target.version.map(|version| version.to_string()), target.path, sent))
    }

    #[test]
    fn a_path_is_decoded_once_and_sent_as_it_was_read() {
        let cases = [
            ("/swarm%2Finit", None, "/swarm/init", "/swarm/init"),
            ("/v1%2E41%2f%73warm/init?a=%2F", Some("1.41"), "/swarm/init", "/swarm/init?a=%2F"),
            ("/swarm%252Finit", None, "/swarm%2Finit", "/swarm%252Finit"),
            ("/images/a:b@sha256:1/json", None, "/images/a:b@sha256:1/json", "/images/a:b@sha256:1/json"),
            ("/networks/a%20b+c%3Fd%C3%A9", None, "/networks/a b+c?dé", "/networks/a%20b+c%3Fd%C3%A9"),
        ];
        for (uri, version, path, sent) in cases {
            assert_eq!(read(uri), Ok((version.map(str::to_owned), path.to_owned(), sent.to_owned())), "{uri}");
        }
        for uri in ["/swarm%zz", "/swarm%2", "/swarm%", "/nodes/%ff"] {
            assert_eq!(read(uri), Err(StatusCode::BAD_REQUEST), "{uri}");
        }
    }

    #[test]
    fn queries_are_read_as_forms() {
        let pairs = query_pairs("?a=b+c%2Bd&%66orce=1&x&y=%zz&");
        let pairs: Vec<_> = pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        assert_eq!(pairs, [("a", "b c+d"), ("force", "1"), ("x", ""), ("y", "%zz")]);
        assert_eq!(query_pairs(""), []);
    }
}
