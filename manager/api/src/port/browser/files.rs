//! Serves the files that `build.rs` has embedded.

use crate::port::websocket::list_values;
use axum::response::IntoResponse as _;
use http::{HeaderMap, HeaderValue, header};
use swarm_admission::{ApiError, status::ApiResult};

/// The terminal sets inline styles.
const PAGE_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' \
    'unsafe-inline'; img-src 'self'; font-src 'self'; connect-src 'self'; base-uri 'none'; \
    form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

/// A file of the web UI.
#[derive(Debug)]
pub struct WebFile {
    /// Relative to `web/dist`.
    pub path: &'static str,
    pub content_type: &'static str,
    pub plain: &'static [u8],
    pub gzip: &'static [u8],
}

pub(super) fn serve(files: &[WebFile], path: &str, headers: &HeaderMap) -> ApiResult {
    // The name of an asset has the digest of its contents. Every other path is a view of the page.
    let is_asset = path.starts_with("assets/");
    let find = |path| files.iter().find(|file| file.path == path);
    let file = match find(path) {
        Some(file) => file,
        None if is_asset => return Err(ApiError::PageNotFound),
        None => find("index.html").ok_or(ApiError::PageNotFound)?,
    };

    let is_compressed = accepts_gzip(headers);
    let constants = [
        (header::CONTENT_TYPE, file.content_type),
        (
            header::CACHE_CONTROL,
            if is_asset { "public, max-age=31536000, immutable" } else { "no-cache" },
        ),
        (header::VARY, "Accept-Encoding"),
        (header::CONTENT_SECURITY_POLICY, PAGE_POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    let body = if is_compressed { file.gzip } else { file.plain };

    let mut response = (
        constants,
        [("cross-origin-opener-policy", "same-origin")],
        [(header::CONTENT_LENGTH, body.len())],
        body,
    )
        .into_response();
    if is_compressed {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    Ok(response)
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    list_values(headers, header::ACCEPT_ENCODING, ',').any(|item| {
        let mut parts = item.split([';', '=']).map(str::trim);
        parts.next().is_some_and(|coding| coding.eq_ignore_ascii_case("gzip"))
            && parts.nth(1).is_none_or(|weight| weight.parse() != Ok(0.0))
    })
}
