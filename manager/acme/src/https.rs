//! Sends the requests of `instant_acme`, with bounds on time and size, and keeps the `Retry-After`
//! that its errors lack.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use std::{sync::Arc, time::Duration};
use swarm_store::outbound_tls::{build_tls_config, load_host_roots};
use swarm_types::Timestamp;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tower::{BoxError, ServiceExt as _};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest response is a chain of a few kilobytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, thiserror::Error)]
pub enum HttpsError {
    #[error(
        "the leader has no root certificates: install the package ca-certificates, or set \
         --acme-ca-cert"
    )]
    NoRoots,
    #[error("the request to {url} failed")]
    Request { url: String, source: BoxError },
}

/// Each request has a connection of its own, because an order takes about ten.
#[derive(Clone)]
pub(crate) struct HttpsClient {
    tls: TlsConnector,
    retry_after_tx: watch::Sender<Timestamp>,
}

impl HttpsClient {
    /// Trusts the PEM `ca_cert`, or the host's roots if it is empty. `retry_after_tx` receives the
    /// `Retry-After` of failed requests.
    pub(crate) fn new(
        ca_cert: &str,
        retry_after_tx: watch::Sender<Timestamp>,
    ) -> Result<Self, HttpsError> {
        let mut roots = if ca_cert.is_empty() { load_host_roots() } else { RootCertStore::empty() };
        roots.add_parsable_certificates(
            CertificateDer::pem_slice_iter(ca_cert.as_bytes()).map_while(Result::ok),
        );
        if roots.is_empty() {
            return Err(HttpsError::NoRoots);
        }

        Ok(Self { tls: Arc::new(build_tls_config(roots)).into(), retry_after_tx })
    }

    async fn send(
        &self,
        mut request: Request<BodyWrapper<Bytes>>,
    ) -> Result<Response<Full<Bytes>>, BoxError> {
        let uri = request.uri().clone();
        let authority = match uri.authority() {
            Some(authority) if uri.scheme_str() == Some("https") => authority,
            _ => return Err("the URL is not an HTTPS URL".into()),
        };
        let name = ServerName::try_from(authority.host().trim_matches(['[', ']']).to_owned())?;
        request.headers_mut().insert(header::HOST, authority.as_str().parse()?);
        *request.uri_mut() = uri.path_and_query().map_or("/", |path| path.as_str()).parse()?;

        // This connector tries IPv6 and IPv4 in parallel.
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        let stream = self.tls.connect(name, connector.oneshot(uri).await?.into_inner()).await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;

        let exchange = async move {
            let (parts, body) = sender.send_request(request).await?.into_parts();
            let bytes = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes();
            Ok::<_, BoxError>(Response::from_parts(parts, Full::new(bytes)))
        };
        // The connection ends with the sender, and the exchange reports its errors.
        let (response, _) = tokio::join!(exchange, connection);
        self.check_response(response?, crate::now())
    }

    fn check_response<B>(
        &self,
        mut response: Response<B>,
        now: Timestamp,
    ) -> Result<Response<B>, BoxError> {
        let status = response.status();
        let header = response.headers_mut().remove(header::RETRY_AFTER);
        if let Some(time) = header.and_then(|value| parse_retry_after(value.to_str().ok()?, now)) {
            let seconds = time.since(now).as_secs().max(1);
            response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
            if status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error() {
                self.retry_after_tx.send_replace(time);
            }
        }

        let content_type =
            response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        if status.is_success() || content_type.is_some_and(|text| text.contains("json")) {
            Ok(response)
        } else {
            Err(format!("the response has the status {status}").into())
        }
    }
}

fn parse_retry_after(text: &str, now: Timestamp) -> Option<Timestamp> {
    let after_seconds = text.parse().ok().map(|seconds| now.after(Duration::from_secs(seconds)));
    after_seconds.or_else(|| httpdate::parse_http_date(text).ok().map(Timestamp::from_system))
}

impl HttpClient for HttpsClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let client = self.clone();
        Box::pin(async move {
            let url = request.uri().to_string();
            let response = tokio::time::timeout(REQUEST_TIMEOUT, client.send(request)).await;
            let response = response.unwrap_or_else(|_| {
                Err(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()).into())
            });
            response.map(BytesResponse::from).map_err(|source| {
                instant_acme::Error::Other(Box::new(HttpsError::Request { url, source }))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_kept_only_for_a_failed_request() {
        let root =
            swarm_pki::ServerCertificate::create_root("a", std::time::SystemTime::now()).unwrap();
        let retry_after = |status: u16, value: &str| {
            let client = HttpsClient::new(&root.chain, watch::Sender::default()).unwrap();
            let response = Response::builder()
                .status(status)
                .header(header::RETRY_AFTER, value)
                .body(())
                .unwrap();
            assert_eq!(
                client.check_response(response, Timestamp::default()).is_ok(),
                status == 200
            );
            client.retry_after_tx.borrow().since(Timestamp::default()).as_secs()
        };
        assert_eq!(
            [retry_after(429, "120"), retry_after(503, "Thu, 01 Jan 1970 01:00:00 GMT")],
            [120, 3600]
        );
        assert_eq!([retry_after(200, "120"), retry_after(429, "soon")], [0, 0]);
    }
}
