//! Identifies the client of a request, and limits and records failed attempts.

use super::Port;
use crate::api::{
    ApiError, audit,
    credentials::Proof,
    serve::{current_state, record_refusal},
    status::ApiResult,
};
use http::{HeaderMap, header::AUTHORIZATION};
use std::{net::IpAddr, time::Duration};
use swarm_access::{InvalidCredential, Principal};
use swarm_protocol::{Caller, Subject};
use swarm_state::State;

pub(super) const LOGIN_ACTION: &str = "login";
/// Per address and minute. Further failures get status 429 after a delay, and cause no work for the leader.
const FAILURES_MAX: u64 = 20;
const FAILURE_DELAY: Duration = Duration::from_secs(1);

/// What the listener knows of the other end of a connection.
pub(super) enum Peer {
    Verified(Subject),
    /// `certificate` is also `None` for a certificate that names no user.
    Tls {
        source: IpAddr,
        has_certificate: bool,
        certificate: Option<Proof>,
    },
}

/// A client whose credential is valid in the state of this manager, which may lag.
pub(super) struct Client {
    pub(super) subject: Subject,
    pub(super) principal: Principal,
    pub(super) caller: Caller,
    /// `None` for a service account.
    pub(super) source: Option<IpAddr>,
}

/// Removes the token from the headers. A token takes precedence over a certificate.
pub(super) async fn authenticate(port: &Port, peer: &Peer, caller: &Caller, headers: &mut HeaderMap) -> ApiResult<Client> {
    let Port { context, limits, .. } = port;
    let header = headers.remove(AUTHORIZATION);
    let words = header.as_ref().and_then(|value| value.to_str().ok()?.split_once(' '));
    let token = words.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).and_then(|(_, token)| Proof::of_token(token.trim()));
    let (source, proof) = match peer {
        Peer::Verified(_) => (None, None),
        Peer::Tls { source, certificate, .. } => (Some(*source), token.as_ref().or(certificate.as_ref())),
    };
    let identify = |state: &State| {
        let subject = match peer {
            Peer::Verified(subject) => *subject,
            Peer::Tls { has_certificate: false, .. } if header.is_none() => Subject::Anonymous,
            Peer::Tls { .. } => proof.and_then(|proof| proof.subject(state)).ok_or((Subject::Anonymous, InvalidCredential::Unknown))?,
        };
        let principal = Principal::of(state, subject, crate::now()).map_err(|error| (subject, error))?;
        Ok(Client { subject, principal, caller: caller.clone(), source })
    };
    let add_failures = |count| source.map_or(0, |source| limits.failures.add(source, count));
    let mut result = identify(&context.store.state());
    // The credential or the task may be newer than the state of this manager.
    if result.is_err() && (proof.is_some() || source.is_none()) && add_failures(0) < FAILURES_MAX {
        result = identify(&current_state(context).await?);
    }
    let (subject, error) = match result {
        Ok(client) => return Ok(client),
        Err(failure) => failure,
    };
    if add_failures(1) > FAILURES_MAX {
        tokio::time::sleep(FAILURE_DELAY).await;
        return Err(ApiError::TooManyFailures(error));
    }
    record_refusal(context, audit::refused(audit::new_record(&context.store.state(), subject, caller, LOGIN_ACTION), &error)).await;
    Err(error.into())
}
