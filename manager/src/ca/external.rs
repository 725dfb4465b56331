//! Requests certificates from external CAs, with cfssl's JSON protocol over HTTPS.
//!
//! The manager authenticates with its node certificate. The CA must present a server certificate from the root that it signs for. A
//! returned certificate is accepted only if it matches the request.

use crate::peer::Peers;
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
use swarm_pki::{IssuedError, NodeSubject, RootBundle, RootCa, RootsError, SignError, check_issued, node_names};
use swarm_types::ExternalCa;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Docker's value.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Docker's value.
const ANSWER_BYTES_MAX: usize = 256 << 10;
/// The cfssl signing profile for CA certificates. Docker uses the same name.
const CROSS_SIGN_PROFILE: &str = "CA";

#[derive(Debug, thiserror::Error)]
#[error("external CA {url} gave no certificate")]
pub struct ExternalError {
    pub url: String,
    #[source]
    pub reason: Reason,
}

#[derive(Debug, thiserror::Error)]
pub enum Reason {
    #[error("its URL is no HTTPS address")]
    Url,
    #[error("its root certificate cannot be used")]
    Root(#[from] RootsError),
    #[error("it did not answer within {} s", ANSWER_TIMEOUT.as_secs())]
    Timeout,
    #[error("it cannot be reached")]
    Connect(#[source] std::io::Error),
    #[error("the connection broke")]
    Http(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("it refused: {0}")]
    Refused(String),
    #[error("its certificate cannot be used")]
    Unfit(#[from] IssuedError),
    #[error("it did not sign the new root certificate")]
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
struct SignAnswer {
    success: bool,
    #[serde(default)]
    result: Option<Signed>,
    #[serde(default)]
    errors: Vec<SignFault>,
}

#[derive(Deserialize)]
struct Signed {
    certificate: String,
}

#[derive(Deserialize)]
struct SignFault {
    #[serde(default)]
    message: String,
}

/// Returns the CAs that sign for the root `wanted` (PEM). A CA without a root certificate signs for the current root.
pub fn of_root<'a>(all: &'a [ExternalCa], wanted: &str, present: &str) -> Vec<&'a ExternalCa> {
    let root_of = |ca: &'a ExternalCa| if ca.ca_cert.trim().is_empty() { present.trim() } else { ca.ca_cert.trim() };
    all.iter().filter(|ca| root_of(ca) == wanted.trim()).collect()
}

/// The default client presents no certificate, as needed during `swarm init`.
#[derive(Clone, Default)]
pub struct External(Option<Arc<Peers>>);

impl External {
    /// Presents the same certificate as `peers`.
    #[must_use]
    pub fn new(peers: Arc<Peers>) -> Self {
        Self(Some(peers))
    }

    /// Returns whether a TLS handshake under `root` (PEM) succeeds with one of the CAs.
    pub async fn is_any_there(&self, authorities: &[&ExternalCa], root: &str) -> bool {
        for authority in authorities {
            let reached = tokio::time::timeout(ANSWER_TIMEOUT, self.connect(&authority.url, root)).await;
            match reached.unwrap_or(Err(Reason::Timeout)) {
                Ok(_) => return true,
                Err(reason) => tracing::warn!(url = authority.url, reason = crate::chain(&reason), "an external CA cannot be used"),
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
    ) -> Result<String, ExternalError> {
        let request = SignRequest {
            certificate_request: csr,
            hosts: node_names(subject),
            subject: Subject {
                common_name: subject.node_id,
                names: vec![Name { unit: subject.role.organizational_unit(), organization: subject.cluster_id }],
            },
            profile: "",
        };
        let check = |chain: &str, roots: &RootBundle| check_issued(chain, csr, subject, roots, SystemTime::now()).map_err(Reason::from);
        self.first(authorities, root, &request, check).await
    }

    /// Has the root `new` cross-signed by a CA of the root `present` (PEM).
    pub async fn cross_sign(&self, authorities: &[&ExternalCa], present: &str, new: &RootCa) -> Result<String, ExternalError> {
        let name = new.common_name();
        let url = || authorities.first().map(|ca| ca.url.clone()).unwrap_or_default();
        let csr = new.csr_pem().map_err(|error| ExternalError { url: url(), reason: Reason::CrossSigned(error) })?;
        let request = SignRequest {
            certificate_request: &csr,
            hosts: Vec::new(),
            subject: Subject { common_name: &name, names: Vec::new() },
            profile: CROSS_SIGN_PROFILE,
        };
        let check = |signed: &str, roots: &RootBundle| new.check_cross_signed(signed, roots).map_err(Reason::CrossSigned);
        self.first(authorities, present, &request, check).await
    }

    async fn first(
        &self,
        authorities: &[&ExternalCa],
        root: &str,
        request: &SignRequest<'_>,
        check: impl Fn(&str, &RootBundle) -> Result<(), Reason>,
    ) -> Result<String, ExternalError> {
        let mut last = ExternalError { url: String::new(), reason: Reason::Url };
        for authority in authorities {
            let asked = tokio::time::timeout(ANSWER_TIMEOUT, self.ask(&authority.url, root, request)).await;
            let checked = asked.unwrap_or(Err(Reason::Timeout)).and_then(|certificate| {
                check(&certificate, &RootBundle::from_pem(root)?)?;
                Ok(certificate)
            });
            match checked {
                Ok(certificate) => return Ok(certificate),
                Err(reason) => last = ExternalError { url: authority.url.clone(), reason },
            }
            tracing::warn!(url = last.url, reason = crate::chain(&last.reason), "an external CA gave no certificate");
        }
        Err(last)
    }

    async fn ask(&self, url: &str, root: &str, request: &SignRequest<'_>) -> Result<String, Reason> {
        let uri: Uri = url.parse().map_err(|_| Reason::Url)?;
        let stream = self.connect(url, root).await?;
        let http = |source: hyper::Error| Reason::Http(Box::new(source));
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(http)?;
        // The connection ends after the response. Its errors surface through the request.
        tokio::spawn(connection);
        let body = serde_json::to_vec(request).map_err(|error| Reason::Http(Box::new(error)))?;
        let request = Request::post(uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::HOST, uri.authority().map_or("", |authority| authority.as_str()))
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(|_| Reason::Url)?;
        let answer = sender.send_request(request).await.map_err(http)?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), ANSWER_BYTES_MAX).collect().await.map_err(Reason::Http)?.to_bytes();
        match serde_json::from_slice::<SignAnswer>(&body) {
            Ok(SignAnswer { success: true, result: Some(signed), .. }) if status.is_success() => Ok(signed.certificate),
            Ok(answer) => {
                let messages: Vec<_> = answer.errors.into_iter().map(|fault| fault.message).collect();
                Err(Reason::Refused(format!("{status} {}", messages.join("; "))))
            }
            Err(_) => Err(Reason::Refused(format!("{status}, and what it says is not cfssl's answer"))),
        }
    }

    async fn connect(&self, url: &str, root: &str) -> Result<TlsStream<TcpStream>, Reason> {
        let uri: Uri = url.parse().map_err(|_| Reason::Url)?;
        let host = uri.host().filter(|_| uri.scheme_str() == Some("https")).ok_or(Reason::Url)?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(host.clone()).map_err(|_| Reason::Url)?;
        let present = self.0.as_ref().and_then(|peers| peers.tls());
        let config = swarm_pki::client_config_outside(present.as_deref(), &RootBundle::from_pem(root)?);
        let tcp = TcpStream::connect((host, uri.port_u16().unwrap_or(443))).await.map_err(Reason::Connect)?;
        TlsConnector::from(Arc::new(config)).connect(name, tcp).await.map_err(Reason::Connect)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_without_a_root_is_for_the_present_one() {
        let ca = |url: &str, root: &str| ExternalCa { url: url.into(), ca_cert: root.into(), ..ExternalCa::default() };
        let all = [ca("a", ""), ca("b", "old\n"), ca("c", "new")];
        let urls = |wanted| of_root(&all, wanted, "old").into_iter().map(|ca| ca.url.as_str()).collect::<Vec<_>>();
        assert_eq!((urls("old"), urls("new")), (vec!["a", "b"], vec!["c"]));
    }

    #[test]
    fn requests_are_cfssls() {
        let subject = NodeSubject { node_id: "n1", role: swarm_pki::Role::Manager, cluster_id: "c1", issued_from: None };
        let request = SignRequest {
            certificate_request: "csr",
            hosts: node_names(subject),
            subject: Subject { common_name: "n1", names: vec![Name { unit: "swarm-manager", organization: "c1" }] },
            profile: "",
        };
        let expected = serde_json::json!({
            "certificate_request": "csr", "hosts": ["swarm-manager", "n1", "swarm-ca"],
            "subject": {"CN": "n1", "names": [{"OU": "swarm-manager", "O": "c1"}]},
        });
        assert_eq!(serde_json::to_value(request).expect("serializes"), expected);
    }
}
