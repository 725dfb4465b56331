//! Runs a stored order from any of its steps. The server's status selects the step, so dropping the
//! future is safe at any time.

use crate::{
    checks::resolve,
    client::{AcmeClient, AcmeError, generate_key, renewal_id},
    dns::{
        records::RecordError,
        zones::{longest_propagation, validating_zone},
    },
    schedule::{
        FailureKind, OrderFailure, choose_challenge, issued_by, record_failure, record_success,
    },
    writes::{commit_certificate, to_stored},
};
use futures_util::future::BoxFuture;
use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, NewOrder, Order,
    OrderStatus, RetryPolicy,
};
use std::time::{Duration, SystemTime};
use swarm_pki::ServerCertificate;
use swarm_state::{AcmeOrder, Certificate, ChallengeKind, ChallengeResponse, KeyedChain};
use swarm_store::ProposeError;
use swarm_types::Version;
use tokio::sync::watch;

/// A slower order continues after the back-off.
const ORDER_TIMEOUT: Duration = Duration::from_secs(120);
const POLLING: RetryPolicy =
    RetryPolicy::new().initial_delay(Duration::from_secs(1)).backoff(1.0).timeout(ORDER_TIMEOUT);
/// A message can quote the response of any host that the name resolves to.
const MESSAGE_CHARS_MAX: usize = 500;

/// Runs the order of `name`, and stores the certificate or the failure.
pub fn run_order<'a>(
    client: &'a AcmeClient,
    name: &'a str,
    spec_version: Version,
) -> BoxFuture<'a, Result<(), ProposeError>> {
    Box::pin(async move {
        let Some(certificate) = client.store.state().certificate_named(name).cloned() else {
            return Ok(());
        };
        let Some(stored) = &certificate.order else { return Ok(()) };
        tracing::info!(
            name,
            directory = stored.directory,
            continues = stored.url,
            "ordering a certificate"
        );

        let retry_after_tx = watch::Sender::default();
        let account = client.open_account(retry_after_tx.clone()).await;
        let is_sent = account.is_ok();
        let has_zone = validating_zone(&client.store.state(), name).is_some();
        let preferred = choose_challenge(&certificate, has_zone);
        let timeout = if preferred == ChallengeKind::Dns01 {
            ORDER_TIMEOUT + longest_propagation(&client.store.state())
        } else {
            ORDER_TIMEOUT
        };

        let attempt = async {
            OrderAttempt { client, account: account?, certificate: &certificate, stored, preferred }
                .obtain()
                .await
        };
        let error =
            match tokio::time::timeout(timeout, attempt).await.unwrap_or(Err(AcmeError::Timeout)) {
                Ok(keyed) => {
                    tracing::info!(name, expires_at = %keyed.expires_at, "obtained a certificate");
                    return commit_certificate(&client.store, name, |certificate| {
                        record_success(certificate, keyed.clone())
                    })
                    .await;
                }
                Err(AcmeError::Store(error) | AcmeError::Record(RecordError::Store(error))) => {
                    return Err(error);
                }
                Err(error) => error,
            };

        // The next attempt then registers the account again.
        if error.is_problem("accountDoesNotExist") {
            client.commit_registration(None).await?;
        }
        let kind =
            if is_sent { classify(&error, name, preferred).await } else { FailureKind::Unsent };
        let message: String = crate::chain(&error)
            .replace(char::is_control, " ")
            .chars()
            .take(MESSAGE_CHARS_MAX)
            .collect();
        tracing::warn!(
            name,
            error = message,
            "could not obtain a certificate; `swarm route ls` shows the next attempt"
        );

        let failure =
            OrderFailure { kind, message, retry_after: *retry_after_tx.borrow(), has_zone };
        commit_certificate(&client.store, name, |certificate| {
            record_failure(certificate, failure.clone(), spec_version, crate::now())
        })
        .await
    })
}

async fn classify(error: &AcmeError, name: &str, challenge: ChallengeKind) -> FailureKind {
    match error {
        AcmeError::Record(_) => FailureKind::DnsRecord,
        AcmeError::Validation(_) if challenge == ChallengeKind::Dns01 => FailureKind::DnsValidation,
        AcmeError::Validation(_) => FailureKind::Validation(resolve(name).await),
        AcmeError::Rejected(problem)
            if problem.status >= Some(500) || error.is_problem("badNonce") =>
        {
            FailureKind::Transient
        }
        AcmeError::Rejected(_) | AcmeError::Cancelled | AcmeError::NoChallenge => {
            FailureKind::Rejected
        }
        AcmeError::Timeout
        | AcmeError::Unusable(_)
        | AcmeError::WrongCertificate
        | AcmeError::Protocol(_) => FailureKind::Transient,
        AcmeError::Https(_) | AcmeError::Key(_) | AcmeError::Issue(_) | AcmeError::Store(_) => {
            FailureKind::Transient
        }
    }
}

/// `certificate` and `stored` are from the start of the attempt.
struct OrderAttempt<'a> {
    client: &'a AcmeClient,
    account: Account,
    certificate: &'a Certificate,
    stored: &'a AcmeOrder,
    preferred: ChallengeKind,
}

impl OrderAttempt<'_> {
    async fn obtain(&self) -> Result<KeyedChain, AcmeError> {
        let name = &self.certificate.name;
        let mut order = match &self.stored.url {
            Some(url) => self.account.order(url.clone()).await?,
            None => self.create_order().await?,
        };
        self.commit(|stored| stored.url = Some(order.url().to_owned())).await?;

        if order.state().status == OrderStatus::Pending {
            let result = async {
                self.start_validation(&mut order).await?;
                Ok::<_, AcmeError>(order.poll_ready(&POLLING).await?)
            };
            // Servers report a failed validation in different responses. The authorization always
            // has the reason.
            if let Err(error) = result.await
                && (!error.is_verdict() || order.refresh().await?.status == OrderStatus::Pending)
            {
                return Err(error);
            }
        }
        if order.state().status == OrderStatus::Invalid {
            return Err(explain_invalid(&mut order).await?);
        }

        // The key is stored before the request for the certificate, so that a later attempt has it.
        let key = self.stored.key.clone().map_or_else(generate_key, Ok)?;
        if order.state().status == OrderStatus::Ready {
            self.commit(|stored| {
                *stored = AcmeOrder { key: Some(key.clone()), challenge: None, ..stored.clone() }
            })
            .await?;
            order.finalize_csr(&ServerCertificate::signing_request(name, &key.0)?).await?;
        }

        let chain = match order.certificate().await? {
            Some(chain) => chain,
            None => order.poll_certificate(&POLLING).await?,
        };
        let issued = ServerCertificate::from_pem(format!("{}\n{chain}", key.0).as_bytes())?;
        if !issued.names.contains(name) || issued.not_after <= SystemTime::now() {
            return Err(AcmeError::WrongCertificate);
        }

        Ok(to_stored(issued, crate::now()))
    }

    async fn create_order(&self) -> Result<Order, AcmeError> {
        let identifiers = [Identifier::Dns(self.certificate.name.clone())];
        if let Some(id) = issued_by(self.certificate, &self.stored.directory)
            .and_then(|acme| renewal_id(&acme.keyed))
        {
            match self
                .account
                .new_order(&NewOrder::new(&identifiers).replaces(id))
                .await
                .map_err(AcmeError::from)
            {
                Err(AcmeError::Protocol(instant_acme::Error::Unsupported(_))) => {}
                // An unfinished order has replaced the certificate, or the server does not know it.
                Err(error) if error.is_verdict() => {
                    tracing::info!(
                        name = self.certificate.name,
                        %error,
                        "ordering without naming the previous certificate"
                    );
                }
                result => return result,
            }
        }

        Ok(self.account.new_order(&NewOrder::new(&identifiers)).await?)
    }

    /// The order has one name, and therefore one authorization.
    async fn start_validation(&self, order: &mut Order) -> Result<(), AcmeError> {
        let mut authorizations = order.authorizations();
        let mut authorization = authorizations.next().await.ok_or(AcmeError::NoChallenge)??;
        if authorization.status != AuthorizationStatus::Pending {
            return Ok(());
        }

        let is_offered = |kind: &ChallengeKind| {
            authorization
                .challenges
                .iter()
                .any(|challenge| challenge.r#type == challenge_type(*kind))
        };
        let kinds = [self.preferred, ChallengeKind::Http01, ChallengeKind::TlsAlpn01];
        let kind = kinds.into_iter().find(is_offered).ok_or(AcmeError::NoChallenge)?;
        let mut challenge =
            authorization.challenge(challenge_type(kind)).ok_or(AcmeError::NoChallenge)?;

        let key_authorization = challenge.key_authorization().as_str().to_owned();
        let response = match kind {
            ChallengeKind::Dns01 => {
                let value = challenge.key_authorization().dns_value();
                self.client.records.publish(&self.certificate.name, value).await?;
                if challenge.status == ChallengeStatus::Pending {
                    challenge.set_ready().await?;
                }
                return Ok(());
            }
            ChallengeKind::Http01 => {
                ChallengeResponse::Http01 { token: challenge.token.clone(), key_authorization }
            }
            ChallengeKind::TlsAlpn01 => {
                let certificate = ServerCertificate::for_challenge(
                    &self.certificate.name,
                    &key_authorization,
                    SystemTime::now(),
                )?;
                ChallengeResponse::TlsAlpn01(to_stored(certificate, crate::now()))
            }
        };

        self.commit(|stored| stored.challenge = Some(response.clone())).await?;
        if challenge.status == ChallengeStatus::Pending {
            let name = &self.certificate.name;
            let index = self
                .client
                .store
                .state()
                .certificate_named(name)
                .map_or(0, |stored| stored.version.index);
            (self.client.wait_for_proxies)(index).await;
            challenge.set_ready().await?;
        }
        Ok(())
    }

    async fn commit(&self, edit: impl Fn(&mut AcmeOrder)) -> Result<(), ProposeError> {
        commit_certificate(&self.client.store, &self.certificate.name, |certificate| {
            certificate.order.iter_mut().for_each(&edit)
        })
        .await
    }
}

fn challenge_type(kind: ChallengeKind) -> ChallengeType {
    match kind {
        ChallengeKind::Http01 => ChallengeType::Http01,
        ChallengeKind::TlsAlpn01 => ChallengeType::TlsAlpn01,
        ChallengeKind::Dns01 => ChallengeType::Dns01,
    }
}

async fn explain_invalid(order: &mut Order) -> Result<AcmeError, instant_acme::Error> {
    let of_order = order.state().error.clone().map_or(AcmeError::Cancelled, AcmeError::Rejected);
    let mut authorizations = order.authorizations();
    let Some(authorization) = authorizations.next().await.transpose()? else { return Ok(of_order) };
    Ok(authorization
        .challenges
        .iter()
        .find_map(|challenge| challenge.error.clone())
        .map_or(of_order, AcmeError::Validation))
}
