//! Opens the cluster's ACME account, and creates it at its first use.

use crate::{
    dns::records::{RecordError, RecordWriter},
    https::{HttpsClient, HttpsError},
    settings::directory_url,
    writes::commit_cluster,
};
use futures_util::future::BoxFuture;
use instant_acme::{Account, CertificateIdentifier, Key, Problem};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer, pem::PemObject as _};
use std::sync::Arc;
use swarm_pki::{InvalidServerCertificate, IssueError, KeyError, NodeKey};
use swarm_state::{AcmeAccount, AcmeRegistration, KeyedChain, PrivateKey};
use swarm_store::{ProposeError, Store};
use swarm_types::{AcmeSpec, Timestamp};
use tokio::sync::{Mutex, watch};

/// Waits, for a bounded time, until the proxies serve a log index.
pub type ProxyBarrier = Arc<dyn Fn(u64) -> BoxFuture<'static, ()> + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum AcmeError {
    #[error("the ACME server rejected a request: {}", describe(.0))]
    Rejected(Problem),
    #[error("the ACME server could not validate the name: {}", describe(.0))]
    Validation(Problem),
    #[error("the ACME server has cancelled the order")]
    Cancelled,
    #[error("the ACME server offers no challenge that the cluster can answer")]
    NoChallenge,
    #[error("the ACME server did not complete the order in time")]
    Timeout,
    #[error("the ACME server sent an unusable certificate")]
    Unusable(#[from] InvalidServerCertificate),
    #[error(
        "the certificate from the ACME server has another name, or has expired by the leader's \
         clock"
    )]
    WrongCertificate,
    #[error(transparent)]
    Protocol(instant_acme::Error),
    #[error(transparent)]
    Https(#[from] HttpsError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Issue(#[from] IssueError),
    #[error("could not store the progress")]
    Store(#[from] ProposeError),
}

fn describe(problem: &Problem) -> &str {
    problem.detail.as_deref().or(problem.r#type.as_deref()).unwrap_or("no reason")
}

impl From<instant_acme::Error> for AcmeError {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            instant_acme::Error::Api(problem) => Self::Rejected(problem),
            instant_acme::Error::Timeout(_) => Self::Timeout,
            other => Self::Protocol(other),
        }
    }
}

impl AcmeError {
    /// Whether the server has refused the request for what it asks. A server that is busy or
    /// limits our rate has not judged it, and gets no further request at once.
    pub(crate) fn is_verdict(&self) -> bool {
        let Self::Rejected(problem) = self else { return false };
        !matches!(problem.status, Some(429 | 500..)) && !self.is_problem("rateLimited")
    }

    /// `kind` is the last part of the URN of an error type (RFC 8555, section 6.7).
    pub(crate) fn is_problem(&self, kind: &str) -> bool {
        let Self::Rejected(Problem { r#type: Some(urn), .. }) = self else { return false };
        urn.rsplit(':').next() == Some(kind)
    }
}

/// Lives as long as the leadership and the ACME settings.
pub struct AcmeClient {
    pub(crate) store: Store,
    pub(crate) spec: AcmeSpec,
    pub(crate) wait_for_proxies: ProxyBarrier,
    pub(crate) records: Arc<RecordWriter>,
    /// Lets one of the concurrent orders register the account.
    registration_lock: Mutex<()>,
}

impl AcmeClient {
    pub fn new(
        store: Store,
        spec: AcmeSpec,
        wait_for_proxies: ProxyBarrier,
        records: Arc<RecordWriter>,
    ) -> Self {
        Self { store, spec, wait_for_proxies, records, registration_lock: Mutex::default() }
    }

    pub(crate) async fn open_account(
        &self,
        retry_after_tx: watch::Sender<Timestamp>,
    ) -> Result<Account, AcmeError> {
        let https = HttpsClient::new(&self.spec.ca_cert, retry_after_tx)?;
        let builder = Account::builder_with_http(Box::new(https));
        let directory = directory_url(&self.spec).to_owned();

        let guard = self.registration_lock.lock().await;
        let AcmeAccount { key, registration } = self.ensure_account_key().await?;
        let der = PrivatePkcs8KeyDer::from_pem_slice(key.0.as_bytes()).map_err(KeyError::Pem)?;
        if let Some(current) = registration
            .filter(|stored| stored.directory == directory && stored.email == self.spec.email)
        {
            drop(guard);
            return Ok(builder.from_parts(current.url, der, directory).await?);
        }

        // The server returns the existing account if it knows the key.
        let (account, _) = builder
            .create_from_key((Key::from_pkcs8_der(der.clone_key())?, der.into()), directory.clone())
            .await?;
        account.update_contacts(&[&format!("mailto:{}", self.spec.email)]).await?;

        let registration = AcmeRegistration {
            directory,
            email: self.spec.email.clone(),
            url: account.id().to_owned(),
        };
        self.commit_registration(Some(registration)).await?;
        Ok(account)
    }

    async fn ensure_account_key(&self) -> Result<AcmeAccount, AcmeError> {
        if let Some(account) =
            self.store.state().cluster().and_then(|cluster| cluster.acme_account.clone())
        {
            return Ok(account);
        }

        let account = AcmeAccount { key: generate_key()?, registration: None };
        commit_cluster(&self.store, |cluster| cluster.acme_account = Some(account.clone())).await?;
        Ok(account)
    }

    pub(crate) async fn commit_registration(
        &self,
        registration: Option<AcmeRegistration>,
    ) -> Result<(), ProposeError> {
        let register = |account: &mut AcmeAccount| account.registration.clone_from(&registration);
        commit_cluster(&self.store, |cluster| cluster.acme_account.iter_mut().for_each(register))
            .await
    }
}

pub(crate) fn generate_key() -> Result<PrivateKey, KeyError> {
    Ok(PrivateKey(NodeKey::generate()?.pem().to_owned()))
}

/// Returns the certificate's name in ARI, or `None` if it has no authority key identifier.
pub(crate) fn renewal_id(keyed: &KeyedChain) -> Option<CertificateIdentifier<'static>> {
    CertificateIdentifier::try_from(&CertificateDer::from_pem_slice(keyed.chain.as_bytes()).ok()?)
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_server_gives_no_verdict() {
        for (kind, status, is_verdict) in [
            ("alreadyReplaced", 409, true),
            ("malformed", 400, true),
            ("rateLimited", 403, false),
            ("malformed", 429, false),
            ("serverInternal", 503, false),
        ] {
            let error = AcmeError::Rejected(Problem {
                r#type: Some(format!("urn:ietf:params:acme:error:{kind}")),
                detail: None,
                status: Some(status),
                subproblems: Vec::new(),
            });

            assert_eq!(error.is_verdict(), is_verdict, "{kind} {status}");
        }
    }
}
