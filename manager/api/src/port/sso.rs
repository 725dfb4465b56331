//! Serves the requests of single sign-on, which precede authentication.
//!
//! This manager verifies the token and tries the rules. The leader thus gets only the logins that a
//! rule admits, although every user of GitHub can get a genuine token.

use super::{
    Port,
    authentication::{FAILURE_DELAY, FAILURES_MAX, refuse_attempt},
    browser::headers::is_cross_origin,
};
use crate::{
    endpoints::STORE_SSO_LOGIN_PATH,
    serve::{current_state, serve_as},
    sso::logins::VerifiedLogin,
};
use axum::body::{Body, to_bytes};
use http::{Request, StatusCode};
use serde::de::DeserializeOwned;
use std::{net::IpAddr, sync::Arc, time::Duration};
use swarm_access::{Denial, InvalidCredential, sso::LoginIds};
use swarm_admission::{
    ApiError,
    commit::linearizable_state,
    port_addresses::login_urls,
    status::{ApiResult, BodyError, SsoError, json},
};
use swarm_oidc::{ProviderError, VerifyError};
use swarm_protocol::{Caller, Subject};
use swarm_state::{SsoProvider, State};
use swarm_types::{
    CredentialId, UserId,
    access::{SsoLoginRequest, SsoTarget},
};
use tokio::time::{sleep, timeout};

/// The tokens of CI systems have about 2 KiB.
const BODY_BYTES_MAX: usize = 16 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// The response must leave before the connection of a stranger closes.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(19);
/// A code works once, so only this manager can repeat a login that an election has interrupted.
const STORE_ATTEMPTS_MAX: usize = 5;
const STORE_RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub(super) enum LoginStep {
    ListProviders,
    Start,
    Finish,
}

impl LoginStep {
    pub(super) fn of(request: &Request<Body>) -> Option<Self> {
        match (request.method().as_str(), request.uri().path()) {
            ("GET", "/swarm/sso/login") => Some(Self::ListProviders),
            ("POST", "/swarm/sso/start") => Some(Self::Start),
            ("POST", "/swarm/sso/login") => Some(Self::Finish),
            _ => None,
        }
    }
}

pub(super) async fn serve(
    port: &Port,
    source: IpAddr,
    caller: &Caller,
    step: LoginStep,
    request: Request<Body>,
) -> ApiResult {
    if is_cross_origin(&request, false) {
        return Err(Denial("a web page of another origin cannot log in".to_owned()).into());
    }
    let _share = port.limits.reserve_login(source, caller)?;

    let result = timeout(LOGIN_TIMEOUT, async {
        match step {
            LoginStep::ListProviders => list_providers(&read_state(port, source).await?),
            LoginStep::Start => start(port, source, read_body(request).await?).await,
            LoginStep::Finish => finish(port, source, caller, read_body(request).await?).await,
        }
    });

    match result.await {
        Ok(Err(ApiError::Unauthenticated(refusal))) => {
            Err(refuse_attempt(port, Some(source), Subject::Anonymous, caller, refusal).await)
        }
        Ok(result) => result,
        Err(_) => Err(ApiError::Deadline),
    }
}

fn list_providers(state: &State) -> ApiResult {
    let of_people = state.access().sso_providers().filter(|provider| !provider.spec.serves_jobs());
    let mut names: Vec<_> = of_people.map(|provider| &provider.name).collect();
    names.sort();
    json(StatusCode::OK, &names)
}

async fn start(port: &Port, source: IpAddr, target: SsoTarget) -> ApiResult {
    let state = read_state(port, source).await?;
    check_url(port, &target.url)?;

    let provider = find_provider_of_people(&state, &target.provider)?;
    let authorization = port.context.status.sso_providers.start_login(provider, &target).await;
    json(StatusCode::OK, &authorization.map_err(|error| unavailable(&error))?)
}

async fn finish(
    port: &Port,
    source: IpAddr,
    caller: &Caller,
    request: SsoLoginRequest,
) -> ApiResult {
    // The delay precedes the work, so hanging up does not avoid it. It refuses no valid login,
    // because all clients of a proxy share one address.
    if port.limits.failures.add(source, 0) > FAILURES_MAX {
        sleep(FAILURE_DELAY).await;
    }

    let state = read_state(port, source).await?;
    check_url(port, &request.target.url)?;
    if !request.public_key.is_empty() && !swarm_pki::is_public_key(&request.public_key) {
        return Err(SsoError::PublicKey.into());
    }

    let providers = &port.context.status.sso_providers;
    let verified = if request.code.is_empty() {
        providers.verify_job(&state, &request.target.url, &request.token).await
    } else {
        let provider = find_provider_of_people(&state, &request.target.provider)?;
        providers.verify_person(provider, &request).await
    };
    let token = verified.map_err(|error| match error {
        VerifyError::Token(error) => refused(&error),
        VerifyError::Provider(error) => unavailable(&error),
    })?;

    let login = VerifiedLogin {
        token,
        ids: LoginIds {
            user: UserId::from_random(rand::random()),
            credential: CredentialId::from_random(rand::random()),
        },
        stack: Some(request.stack).filter(|stack| !stack.is_empty()),
        public_key: Some(request.public_key).filter(|key| !key.is_empty()),
    };
    if let Err(refusal) = login.plan(&port.context.store.state()) {
        return Err(refused(&format!("{refusal} (subject {:?})", login.token.subject)));
    }

    let response = store_on_leader(port, caller, &login).await?;

    // The next request has the new credential, and its address may be above the limit for reads.
    if let Err(error) = linearizable_state(&port.context.store).await {
        tracing::debug!(%error, "could not wait for the state with a new login");
    }
    Ok(response)
}

async fn store_on_leader(port: &Port, caller: &Caller, login: &VerifiedLogin) -> ApiResult {
    let body = serde_json::to_string(login).expect("a login is plain JSON");

    let mut attempts = 0;
    loop {
        let request = Request::post(STORE_SSO_LOGIN_PATH).body(body.clone().into());
        let request = request.expect("the path is valid");
        let response = serve_as(&port.context, Subject::Local, caller, request).await;

        attempts += 1;
        if !response.status().is_server_error() || attempts == STORE_ATTEMPTS_MAX {
            return Ok(response);
        }
        sleep(STORE_RETRY_DELAY).await;
    }
}

/// A rule may be newer than the state of this manager. Above the limit, an address gets that state
/// all the same, and causes no read on the leader.
async fn read_state(port: &Port, source: IpAddr) -> ApiResult<State> {
    if port.limits.login_reads.add(source, 1) <= FAILURES_MAX {
        current_state(&port.context).await
    } else {
        Ok(port.context.store.state())
    }
}

async fn read_body<T: DeserializeOwned>(request: Request<Body>) -> ApiResult<T> {
    let bytes = timeout(BODY_TIMEOUT, to_bytes(request.into_body(), BODY_BYTES_MAX))
        .await
        .map_err(|_| ApiError::Deadline)?
        .map_err(|error| BodyError::Broken(error.to_string()))?;
    Ok(swarm_engine_api::decode(&bytes)?)
}

/// A client requests its token for the address that it has verified. Another cluster therefore
/// gets no token that it could use here.
fn check_url(port: &Port, url: &str) -> ApiResult<()> {
    if login_urls(&port.context.store).iter().any(|own| own == url) {
        return Ok(());
    }

    Err(refused(&format!(
        "{url:?} is no address of this cluster, so it cannot be the audience (claim aud); an admin \
         adds a name with `swarm update --api-host`"
    )))
}

fn find_provider_of_people<'a>(state: &'a State, name: &str) -> ApiResult<&'a Arc<SsoProvider>> {
    match state.access().sso_provider_named(name) {
        Some(provider) if !provider.spec.serves_jobs() => Ok(provider),
        _ => Err(refused(&format!("{name:?} is no provider for people"))),
    }
}

fn refused(reason: &impl ToString) -> ApiError {
    InvalidCredential::Login(reason.to_string()).into()
}

fn unavailable(error: &ProviderError) -> ApiError {
    let message = format!(
        "the provider is unavailable: {error}; certificates and the links of `swarm ui` still work"
    );
    ApiError::with_status(StatusCode::BAD_GATEWAY, message)
}
