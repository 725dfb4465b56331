//! Identifies the client of a request, and limits and records failed attempts.

use super::{
    Port,
    browser::headers::{is_from_browser, read_session},
    client::Client,
    deploying::{DeployingLogin, RequestPurpose},
};
use crate::{
    serve::{current_state, record_refusal},
    users::credentials::{Proof, SessionProof},
};
use axum::body::Body;
use http::{Request, header::AUTHORIZATION};
use std::{net::IpAddr, time::Duration};
use swarm_access::{ClientGroup, InvalidCredential, Principal, expiry_cutoff};
use swarm_admission::{ApiError, audit, status::ApiResult};
use swarm_protocol::{Caller, Subject};
use swarm_state::{BrowserSession, State};

pub(super) const LOGIN_ACTION: &str = "login";
/// Per address and minute. Further failures get status 429 after a delay, and cause no work for the
/// leader.
pub(super) const FAILURES_MAX: u64 = 20;
pub(super) const FAILURE_DELAY: Duration = Duration::from_secs(1);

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

/// Removes the token from the headers. A token takes precedence over a session, and a session over
/// a certificate.
pub(super) async fn authenticate(
    port: &Port,
    peer: &Peer,
    caller: &Caller,
    deploying: &DeployingLogin,
    request: &mut Request<Body>,
) -> ApiResult<Client> {
    let Port { context, limits, .. } = port;
    let header = request.headers_mut().remove(AUTHORIZATION);

    if let (Peer::Tls { source, has_certificate, .. }, None) = (peer, &header) {
        // A page without a login, or one whose session has ended, makes no failed attempt.
        if let Some(proof) = read_session(request) {
            let (session, principal) =
                find_session(port, *source, &proof).await?.ok_or(InvalidCredential::Session)?;
            let group = ClientGroup::of(&context.store.state(), &principal);
            return Ok(Client {
                subject: Subject::Browser(session.id),
                principal,
                group,
                caller: caller.clone(),
                source: Some(*source),
            });
        } else if !has_certificate && is_from_browser(request) {
            return Err(InvalidCredential::Missing.into());
        }
    }

    let words = header.as_ref().and_then(|value| value.to_str().ok()?.split_once(' '));
    let token = words
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
        .and_then(|(_, token)| Proof::of_token(token.trim()));
    let (source, proof) = match peer {
        Peer::Verified(_) => (None, None),
        Peer::Tls { source, certificate, .. } => {
            (Some(*source), token.as_ref().or(certificate.as_ref()))
        }
    };

    let purpose = RequestPurpose::of(request);
    let identify = |state: &State| {
        let subject = match peer {
            Peer::Verified(subject) => *subject,
            Peer::Tls { has_certificate: false, .. } if header.is_none() => Subject::Anonymous,
            Peer::Tls { .. } => proof
                .and_then(|proof| proof.subject(state))
                .ok_or((Subject::Anonymous, InvalidCredential::Unknown))?,
        };

        let caller = caller.clone().with_grace(deploying.grace(state, subject, purpose));
        let principal = Principal::of(state, subject, expiry_cutoff(&caller, crate::now()))
            .map_err(|error| (subject, error))?;
        Ok(Client { subject, group: ClientGroup::of(state, &principal), principal, caller, source })
    };

    let failures = || source.map_or(0, |source| limits.failures.add(source, 0));
    let mut result = identify(&context.store.state());
    // The credential or the task may be newer than the state of this manager.
    let may_be_new = proof.is_some() || source.is_none();
    if result.is_err() && may_be_new && failures() < FAILURES_MAX {
        result = identify(&current_state(context).await?);
    }

    match result {
        Ok(client) => Ok(client),
        Err((subject, error)) => Err(refuse_attempt(port, source, subject, caller, error).await),
    }
}

/// Above the limit this manager waits for its log instead of asking the leader. The limit refuses
/// no valid proof, because all clients of a proxy share one address.
pub(super) async fn find_session(
    port: &Port,
    source: IpAddr,
    proof: &SessionProof,
) -> ApiResult<Option<(BrowserSession, Principal)>> {
    let Port { context, limits, .. } = port;
    if let Some(found) = proof.verify(&context.store.state()) {
        return Ok(Some(found));
    }

    if limits.unknown_sessions.add(source, 1) <= FAILURES_MAX {
        return Ok(proof.verify(&current_state(context).await?));
    }

    tokio::time::sleep(FAILURE_DELAY).await;
    // Without a quorum the session may exist, and the page must not drop its key.
    if port.watchdog.has_quorum().await {
        Ok(proof.verify(&context.store.state()))
    } else {
        Err(ApiError::NoLeader)
    }
}

/// Counts and records a failed attempt.
pub(super) async fn refuse_attempt(
    port: &Port,
    source: Option<IpAddr>,
    subject: Subject,
    caller: &Caller,
    error: InvalidCredential,
) -> ApiError {
    let Port { context, limits, .. } = port;
    if source.is_some_and(|source| limits.failures.add(source, 1) > FAILURES_MAX) {
        tokio::time::sleep(FAILURE_DELAY).await;
        return ApiError::TooManyFailures(error);
    }

    let record = audit::new_record(&context.store.state(), subject, caller, LOGIN_ACTION);
    record_refusal(context, audit::refused(record, &error)).await;
    error.into()
}
