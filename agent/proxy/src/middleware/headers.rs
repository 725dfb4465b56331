//! Reads and edits headers for the middlewares.

use http::{
    HeaderMap, HeaderName, HeaderValue,
    header::{AsHeaderName, VARY},
    request::Parts,
    uri::PathAndQuery,
};

/// These headers describe one connection or one body, so they never move to another message.
pub(super) const MESSAGE_HEADERS: &[&str] = &[
    "connection",
    "keep-alive",
    "upgrade",
    "te",
    "trailer",
    "transfer-encoding",
    "content-length",
    "expect",
    "host",
];

/// An empty value removes the header.
pub(super) struct HeaderEdits(Vec<(HeaderName, HeaderValue)>);

impl HeaderEdits {
    pub(super) fn new(edits: &[(String, String)]) -> http::Result<Self> {
        edits
            .iter()
            .map(|(name, value)| Ok((name.parse()?, value.parse()?)))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    pub(super) fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.0 {
            if value.is_empty() {
                headers.remove(name);
            } else {
                headers.insert(name, value.clone());
            }
        }
    }
}

/// Returns an empty text if the header is absent or not ASCII.
pub(super) fn header_text(headers: &HeaderMap, name: impl AsHeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

pub(super) fn list_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers
        .get_all(name)
        .into_iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
}

/// Whether the client used HTTPS, to this proxy or to a trusted one in front of it.
/// `without_header` applies if `X-Forwarded-Proto` is missing or empty.
pub(super) fn is_https(head: &Parts, without_header: bool) -> bool {
    match list_items(&head.headers, HeaderName::from_static("x-forwarded-proto")).next() {
        None | Some("") => without_header,
        Some(scheme) => scheme.eq_ignore_ascii_case("https") || scheme.eq_ignore_ascii_case("wss"),
    }
}

pub(super) fn path_and_query(head: &Parts) -> &str {
    head.uri.path_and_query().map_or("/", PathAndQuery::as_str)
}

pub(super) fn add_vary(headers: &mut HeaderMap, name: &'static str) {
    if !list_items(headers, VARY).any(|item| item.eq_ignore_ascii_case(name)) {
        headers.append(VARY, HeaderValue::from_static(name));
    }
}

pub(super) fn copy_headers(
    from: &HeaderMap,
    to: &mut HeaderMap,
    should_copy: impl Fn(&str) -> bool,
) {
    for (name, value) in from {
        if !MESSAGE_HEADERS.contains(&name.as_str()) && should_copy(name.as_str()) {
            to.append(name, value.clone());
        }
    }
}

pub(super) fn remove_headers(headers: &mut HeaderMap, should_remove: impl Fn(&str) -> bool) {
    let names: Vec<_> =
        headers.keys().filter(|name| should_remove(name.as_str())).cloned().collect();
    for name in names {
        headers.remove(name);
    }
}

/// Whether an application may take one lower-case name for the other. CGI turns all punctuation
/// into `_`.
pub(super) fn is_same_variable(left: &str, right: &str) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'_' };
    left.bytes().map(fold).eq(right.bytes().map(fold))
}
