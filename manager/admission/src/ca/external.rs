//! Requests certificates from external CAs, with cfssl's JSON protocol over HTTPS.
//!
//! The manager authenticates with its node certificate. The CA must present a server certificate
//! from the root that it signs for. A returned certificate is accepted only if it matches the
//! request.

use bytes::Bytes;
use http::{Request, Uri, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use serde::{Deserialize, Serialize};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_pki::{
    IssuedCertError, NodeSubject, RootBundle, RootCa, RootsError, SignError, check_issued,
    node_names,
};
use swarm_store::peer::Peers;
use swarm_types::ExternalCa;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Docker's value.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Docker's value.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// The cfssl signing profile for CA certificates. Docker uses the same name.
const CROSS_SIGN_PROFILE: &str = "CA";

#[derive(Debug, thiserror::Error)]
#[error("external CA {url} did not issue a certificate")]
pub struct ExternalCaError {
    pub url: String,
    #[source]
    pub reason: ExternalCaFailure,
}

#[derive(Debug, thiserror::Error)]
pub enum ExternalCaFailure {
    #[error("the URL is not an HTTPS URL")]
    Url,
    #[error("the root certificate is invalid")]
    Root(#[from] RootsError),
    #[error("no response within {} s", REQUEST_TIMEOUT.as_secs())]
    Timeout,
    #[error("could not connect")]
    Connect(#[source] std::io::Error),
    #[error("the HTTP request failed")]
    Http(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the request was rejected: {0}")]
    Refused(String),
    #[error("the issued certificate is invalid")]
    InvalidCertificate(#[from] IssuedCertError),
    #[error("could not cross-sign the new root certificate")]
    CrossSigned(#[source] SignError),
}

#[derive(Serialize)]
struct SignRequest<'a> {
    certificate_request: &'a str,
    hosts: Vec<String>,
    subject: Subject<'a>,
    #[serde(skip_serializing_if = "str::is_empty")]
    profile: &'a str,
}

#[derive(Serialize)]
struct Subject<'a> {
    #[serde(rename = "CN")]
    common_name: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    names: Vec<Name<'a>>,
}

#[derive(Serialize)]
struct Name<'a> {
    #[serde(rename = "OU")]
    unit: &'a str,
    #[serde(rename = "O")]
    organization: &'a str,
}

#[derive(Deserialize)]
struct SignResponse {
    success: bool,
    #[serde(default)]
    result: Option<SignResult>,
    #[serde(default)]
    errors: Vec<CfsslError>,
}

#[derive(Deserialize)]
struct SignResult {
    certificate: String,
}

#[derive(Deserialize)]
struct CfsslError {
    #[serde(default)]
    message: String,
}

/// Returns the CAs that sign for the root `root` (PEM). A CA without a root certificate signs for
/// the current root.
pub fn cas_for_root<'a>(all: &'a [ExternalCa], root: &str, current: &str) -> Vec<&'a ExternalCa> {
    let root_of = |ca: &'a ExternalCa| {
        if ca.ca_cert.trim().is_empty() { current.trim() } else { ca.ca_cert.trim() }
    };
    all.iter().filter(|ca| root_of(ca) == root.trim()).collect()
}

/// The default client presents no certificate, as needed during `swarm init`.
#[derive(Clone, Default)]
pub struct ExternalCaClient(Option<Arc<Peers>>);

impl ExternalCaClient {
    /// Presents the same certificate as `peers`.
    #[must_use]
    pub fn new(peers: Arc<Peers>) -> Self {
        Self(Some(peers))
    }

    /// Returns whether a TLS handshake under `root` (PEM) succeeds with one of the CAs.
    pub async fn is_any_reachable(&self, authorities: &[&ExternalCa], root: &str) -> bool {
        for authority in authorities {
            let reached =
                tokio::time::timeout(REQUEST_TIMEOUT, self.connect(&authority.url, root)).await;
            match reached.unwrap_or(Err(ExternalCaFailure::Timeout)) {
                Ok(_) => return true,
                Err(reason) => tracing::warn!(
                    url = authority.url,
                    reason = crate::chain(&reason),
                    "an external CA cannot be used"
                ),
            }
        }

        false
    }

    /// Returns a node's PEM chain from the first CA that issues one, or the error of the last CA.
    pub async fn sign(
        &self,
        authorities: &[&ExternalCa],
        root: &str,
        csr: &str,
        subject: NodeSubject<'_>,
    ) -> Result<String, ExternalCaError> {
        let request = SignRequest {
            certificate_request: csr,
            hosts: node_names(subject),
            subject: Subject {
                common_name: subject.node_id,
                names: vec![Name {
                    unit: subject.role.organizational_unit(),
                    organization: subject.cluster_id,
                }],
            },
            profile: "",
        };

        let check = |chain: &str, roots: &RootBundle| {
            check_issued(chain, csr, subject, roots, SystemTime::now())
                .map_err(ExternalCaFailure::from)
        };
        self.try_each(authorities, root, &request, check).await
    }

    /// Has the root `new` cross-signed by a CA of the root `current` (PEM).
    pub async fn cross_sign(
        &self,
        authorities: &[&ExternalCa],
        current: &str,
        new: &RootCa,
    ) -> Result<String, ExternalCaError> {
        let name = new.common_name();
        let url = || authorities.first().map(|ca| ca.url.clone()).unwrap_or_default();
        let csr = new.csr_pem().map_err(|error| ExternalCaError {
            url: url(),
            reason: ExternalCaFailure::CrossSigned(error),
        })?;

        let request = SignRequest {
            certificate_request: &csr,
            hosts: Vec::new(),
            subject: Subject { common_name: &name, names: Vec::new() },
            profile: CROSS_SIGN_PROFILE,
        };

        let check = |signed: &str, roots: &RootBundle| {
            new.check_cross_signed(signed, roots).map_err(ExternalCaFailure::CrossSigned)
        };
        self.try_each(authorities, current, &request, check).await
    }

    async fn try_each(
        &self,
        authorities: &[&ExternalCa],
        root: &str,
        request: &SignRequest<'_>,
        check: impl Fn(&str, &RootBundle) -> Result<(), ExternalCaFailure>,
    ) -> Result<String, ExternalCaError> {
        let mut last = ExternalCaError { url: String::new(), reason: ExternalCaFailure::Url };
        for authority in authorities {
            let result = tokio::time::timeout(
                REQUEST_TIMEOUT,
                self.request_certificate(&authority.url, root, request),
            )
            .await;
            let checked =
                result.unwrap_or(Err(ExternalCaFailure::Timeout)).and_then(|certificate| {
                    check(&certificate, &RootBundle::from_pem(root)?)?;
                    Ok(certificate)
                });

            match checked {
                Ok(certificate) => return Ok(certificate),
                Err(reason) => last = ExternalCaError { url: authority.url.clone(), reason },
            }
            tracing::warn!(
                url = last.url,
                reason = crate::chain(&last.reason),
                "an external CA did not issue a certificate"
            );
        }

        Err(last)
    }

    async fn request_certificate(
        &self,
        url: &str,
        root: &str,
        request: &SignRequest<'_>,
    ) -> Result<String, ExternalCaFailure> {
        let uri: Uri = url.parse().map_err(|_| ExternalCaFailure::Url)?;
        let stream = self.connect(url, root).await?;
        let http = |source: hyper::Error| ExternalCaFailure::Http(Box::new(source));
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(http)?;
        // The connection ends after the response. Its errors surface through the request.
        tokio::spawn(connection);

        let body = serde_json::to_vec(request)
            .map_err(|error| ExternalCaFailure::Http(Box::new(error)))?;
        let request = Request::post(uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::HOST, uri.authority().map_or("", |authority| authority.as_str()))
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|_| ExternalCaFailure::Url)?;

        let response = sender.send_request(request).await.map_err(http)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
            .collect()
            .await
            .map_err(ExternalCaFailure::Http)?
            .to_bytes();

        match serde_json::from_slice::<SignResponse>(&body) {
            Ok(SignResponse { success: true, result: Some(signed), .. }) if status.is_success() => {
                Ok(signed.certificate)
            }
            Ok(response) => {
                let messages: Vec<_> =
                    response.errors.into_iter().map(|fault| fault.message).collect();
                Err(ExternalCaFailure::Refused(format!("{status} {}", messages.join("; "))))
            }
            Err(_) => Err(ExternalCaFailure::Refused(format!(
                "{status} with a body that is not a cfssl response"
            ))),
        }
    }

    async fn connect(
        &self,
        url: &str,
        root: &str,
    ) -> Result<TlsStream<TcpStream>, ExternalCaFailure> {
        let uri: Uri = url.parse().map_err(|_| ExternalCaFailure::Url)?;
        if uri.scheme_str() != Some("https") {
            return Err(ExternalCaFailure::Url);
        }

        let host = uri.host().ok_or(ExternalCaFailure::Url)?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(host.clone()).map_err(|_| ExternalCaFailure::Url)?;

        let current = self.0.as_ref().and_then(|peers| peers.tls());
        let config =
            swarm_pki::client_config_external_ca(current.as_deref(), &RootBundle::from_pem(root)?);

        let tcp = TcpStream::connect((host, uri.port_u16().unwrap_or(443)))
            .await
            .map_err(ExternalCaFailure::Connect)?;
        TlsConnector::from(Arc::new(config))
            .connect(name, tcp)
            .await
            .map_err(ExternalCaFailure::Connect)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ca_without_a_root_signs_for_the_current_root() {
        let ca = |url: &str, root: &str| ExternalCa {
            url: url.into(),
            ca_cert: root.into(),
            ..ExternalCa::default()
        };
        let all = [ca("a", ""), ca("b", "old\n"), ca("c", "new")];
        let urls = |root| {
            cas_for_root(&all, root, "old")
                .into_iter()
                .map(|ca| ca.url.as_str())
                .collect::<Vec<_>>()
        };
        assert_eq!((urls("old"), urls("new")), (vec!["a", "b"], vec!["c"]));
    }

    #[test]
    fn requests_use_the_cfssl_format() {
        let subject = NodeSubject {
            node_id: "n1",
            role: swarm_pki::Role::Manager,
            cluster_id: "c1",
            issued_from: None,
        };
        let request = SignRequest {
            certificate_request: "csr",
            hosts: node_names(subject),
            subject: Subject {
                common_name: "n1",
                names: vec![Name { unit: "swarm-manager", organization: "c1" }],
            },
            profile: "",
        };
        let expected = serde_json::json!({
            "certificate_request": "csr", "hosts": ["swarm-manager", "n1", "swarm-ca"],
            "subject": {"CN": "n1", "names": [{"OU": "swarm-manager", "O": "c1"}]},
        });
        assert_eq!(serde_json::to_value(request).expect("serializes"), expected);
    }
}
