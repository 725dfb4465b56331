//! Sends one request to a provider, within a limit of time and of size. It follows no redirect.

use crate::{ProviderError, error::quote};
use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full, Limited};
use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde::{Deserialize, de::DeserializeOwned};
use std::{error::Error, time::Duration};
use swarm_store::outbound_tls::{HttpClient, build_http_client, load_host_roots};
use swarm_types::error_chain::chain;

/// A login makes up to four requests, and the API port gives it 20 seconds.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Holds a set of keys with their certificate chains, or a person with a thousand groups.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

pub(crate) struct HttpsClient(HttpClient);

#[derive(Deserialize)]
struct OauthError {
    error: String,
    error_description: Option<String>,
}

impl HttpsClient {
    /// Trusts only `ca_certificate`, or the roots of the host if that is empty.
    pub(crate) async fn new(ca_certificate: &str) -> Result<Self, ProviderError> {
        let mut roots = RootCertStore::empty();
        if ca_certificate.is_empty() {
            let loaded = swarm_store::blocking::run(load_host_roots).await;
            roots = loaded.map_err(|error| ProviderError::Roots(error.to_string()))?;
        }
        for certificate in CertificateDer::pem_slice_iter(ca_certificate.as_bytes()) {
            let certificate =
                certificate.map_err(|error| ProviderError::Roots(error.to_string()))?;
            roots.add(certificate).map_err(|error| ProviderError::Roots(error.to_string()))?;
        }

        if roots.is_empty() {
            let advice = "give --ca-file a PEM file, or install the package ca-certificates";
            return Err(ProviderError::Roots(advice.to_owned()));
        }
        Ok(Self(build_http_client(roots)))
    }

    /// Posts the form, or sends a `GET` without one.
    pub(crate) async fn fetch<T: DeserializeOwned>(
        &self,
        url: &str,
        authorization: Option<String>,
        form: Option<String>,
    ) -> Result<T, ProviderError> {
        require_https(url)?;

        let response = tokio::time::timeout(TIMEOUT, self.send(url, authorization, form)).await;
        let url = url.to_owned();
        let (status, body) = match response {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => {
                return Err(ProviderError::Unreachable { url, reason: chain(&*error) });
            }
            Err(_) => {
                let reason = format!("no response within {} s", TIMEOUT.as_secs());
                return Err(ProviderError::Unreachable { url, reason });
            }
        };

        if status.is_success() {
            return serde_json::from_slice(&body).map_err(|error| ProviderError::Malformed {
                url,
                reason: quote(error.to_string()),
            });
        }
        match serde_json::from_slice(&body) {
            Ok(OauthError { mut error, error_description }) if status.is_client_error() => {
                error.extend(error_description.map(|text| format!(": {text}")));
                Err(ProviderError::Refused { url, error: quote(error) })
            }
            _ => Err(ProviderError::Status { url, status }),
        }
    }

    async fn send(
        &self,
        url: &str,
        authorization: Option<String>,
        form: Option<String>,
    ) -> Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>> {
        // Logins are rare, and a code must not get lost on a connection that has died meanwhile.
        let mut request = Request::get(url)
            .header(header::CONNECTION, "close")
            .header(header::ACCEPT, "application/json")
            .header(header::USER_AGENT, concat!("swarm/", env!("CARGO_PKG_VERSION")));
        if let Some(authorization) = authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        if form.is_some() {
            request = request
                .method(Method::POST)
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        let request = request.body(Full::from(form.unwrap_or_default()))?;

        let (head, body) = self.0.request(request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
        Ok((head.status, body.to_bytes()))
    }
}

pub(crate) fn require_https(url: &str) -> Result<(), ProviderError> {
    if url.starts_with("https://") { Ok(()) } else { Err(ProviderError::NotHttps(quote(url))) }
}
