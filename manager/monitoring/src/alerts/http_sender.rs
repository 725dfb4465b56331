//! Sends one HTTP request of a channel.

use super::destination::InvalidDestination;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use http::{Method, Request, Uri, header};
use http_body_util::Full;
use rustls::RootCertStore;
use swarm_engine_api::decode_path;
use swarm_store::outbound_tls::{build_http_client, load_host_roots};
use tower::BoxError;
use url::{Position, Url};

pub(super) struct HttpTarget {
    uri: Uri,
    /// The login of the URL, as the value of the header.
    authorization: Option<String>,
}

impl HttpTarget {
    pub(super) fn parse(url: &Url) -> Result<Self, InvalidDestination> {
        let uri =
            format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterQuery]);
        let authorization = parse_login(url)?.map(|(user, password)| {
            format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
        });
        Ok(Self { uri: uri.parse().map_err(|_| InvalidDestination::Syntax)?, authorization })
    }

    /// Posts the body, or sends a `GET` without one.
    pub(super) async fn send(&self, body: Option<serde_json::Value>) -> Result<(), BoxError> {
        let mut roots = RootCertStore::empty();
        if self.uri.scheme_str() == Some("https") {
            roots = swarm_store::blocking::run(load_host_roots).await?;
            if roots.is_empty() {
                return Err(
                    "the manager has no root certificates: install the package ca-certificates"
                        .into(),
                );
            }
        }

        let mut request = Request::get(&self.uri)
            .header(header::USER_AGENT, concat!("swarm/", env!("CARGO_PKG_VERSION")));
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        if body.is_some() {
            request = request.method(Method::POST).header(header::CONTENT_TYPE, "application/json");
        }
        let text = body.map(|body| body.to_string()).unwrap_or_default();
        let request = request.body(Full::new(Bytes::from(text)))?;

        let status = build_http_client(roots).request(request).await?.status();
        if status.is_success() {
            Ok(())
        } else {
            Err(format!("the response has the status {status}").into())
        }
    }
}

/// Returns the user and the password.
pub(super) fn parse_login(url: &Url) -> Result<Option<(String, String)>, InvalidDestination> {
    let user = decode_path(url.username()).ok_or(InvalidDestination::Syntax)?;
    let password =
        decode_path(url.password().unwrap_or_default()).ok_or(InvalidDestination::Syntax)?;

    if user.is_empty() && password.is_empty() {
        return Ok(None);
    }
    Ok(Some((user, password)))
}
