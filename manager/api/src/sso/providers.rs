//! Stores, resumes and removes providers.

use super::{describe_provider, resolve_provider, store_provider};
use crate::{Context, users::admission::is_name};
use http::StatusCode;
use std::sync::Arc;
use swarm_access::{View, sso::plan_logouts};
use swarm_admission::{
    ApiError,
    commit::{WritePlan, commit, linearizable_state},
    port_addresses::login_urls,
    request::ApiRequest,
    status::{ApiResult, SsoError, empty, json},
};
use swarm_oidc::Discovery;
use swarm_state::{Change, Guard, Object, PrivateKey, SsoProvider, State, Table};
use swarm_types::{
    Nanos, SsoProviderId, Version,
    access::{SsoProviderRequest, SsoProviderSpec},
};

const PROVIDERS_MAX: usize = 16;
/// The name is a part of the names of users.
const NAME_BYTES_MAX: usize = 32;
const TEXT_BYTES_MAX: usize = 1024;
const CA_BYTES_MAX: usize = 64 << 10;
const PEM_KEY_LABEL: &str = "PRIVATE KEY-----";

const MINUTE: Nanos = 60_000_000_000;
/// One login lasts for a working day.
const PERSON_EXPIRY: Nanos = 8 * 60 * MINUTE;
const PERSON_EXPIRY_MAX: Nanos = 24 * 60 * MINUTE;
const JOB_EXPIRY: Nanos = 15 * MINUTE;
const JOB_EXPIRY_MAX: Nanos = 60 * MINUTE;

pub(crate) async fn store(context: &Context, request: &ApiRequest) -> ApiResult {
    let body: SsoProviderRequest = request.json()?;
    check_request(&request.target, &body)?;

    let state = linearizable_state(&context.store).await?;
    let draft = plan_provider(&state, &request.target, &body)?;

    let bad_gateway = |error| ApiError::with_status(StatusCode::BAD_GATEWAY, error);
    let discovery = Discovery::fetch(&draft.spec).await.map_err(bad_gateway)?;
    if !draft.spec.serves_jobs()
        && let Some(url) = login_urls(&context.store).into_iter().next()
    {
        discovery.check_client(&draft, url).await.map_err(bad_gateway)?;
    }

    let plan_write = |View { state, .. }: &View| {
        let mut provider = plan_provider(state, &request.target, &body)?;
        if !provider.spec.serves_jobs() && provider.spec.scope.is_empty() {
            provider.spec.scope = discovery.default_scope();
        }

        Ok(WritePlan {
            // Names and the issuers of jobs are unique.
            guards: vec![Guard::Unchanged(Table::Sso, state.changed(Table::Sso))],
            detail: format!("issuer {}", provider.spec.issuer),
            ..WritePlan::new(vec![store_provider(provider.clone())], provider)
        })
    };

    let _lock = context.sessions_lock.lock().await;
    let provider = commit(&context.committer, request, plan_write).await?;
    json(StatusCode::OK, &describe_provider(context, &provider))
}

fn check_request(name: &str, body: &SsoProviderRequest) -> Result<(), SsoError> {
    let SsoProviderRequest { spec, client_secret } = body;
    let SsoProviderSpec { issuer, client_id, scope, ca_certificate, expiry } = spec;

    // The audit log calls a service account `service:NAME`.
    if !is_name(name, "-") || name.len() > NAME_BYTES_MAX || name == "service" {
        return Err(SsoError::Name(NAME_BYTES_MAX));
    }
    if !issuer.starts_with("https://") || issuer.contains(['?', '#', '@', ' ']) {
        return Err(SsoError::Issuer);
    }

    let is_line = |text: &String| text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control);
    if ![issuer, client_id, client_secret, scope].into_iter().all(is_line) {
        return Err(SsoError::Text(TEXT_BYTES_MAX));
    }
    // The admins of stacks can read it.
    if ca_certificate.len() > CA_BYTES_MAX || ca_certificate.contains(PEM_KEY_LABEL) {
        return Err(SsoError::Roots(CA_BYTES_MAX));
    }

    let has_client_settings = !client_secret.is_empty() || !scope.is_empty();
    if spec.serves_jobs() && has_client_settings {
        return Err(SsoError::NoClient);
    }
    if !scope.is_empty() && !scope.split(' ').any(|word| word == "openid") {
        return Err(SsoError::Scope);
    }

    let expiry_max = if spec.serves_jobs() { JOB_EXPIRY_MAX } else { PERSON_EXPIRY_MAX };
    if !(0..=expiry_max).contains(expiry) {
        return Err(SsoError::Expiry);
    }
    Ok(())
}

/// An existing provider keeps its rules, and each setting that the request omits.
fn plan_provider(
    state: &State,
    name: &str,
    SsoProviderRequest { spec, client_secret }: &SsoProviderRequest,
) -> Result<SsoProvider, SsoError> {
    state.api_port().ok_or(SsoError::PortOff)?;

    let mut provider = match state.access().sso_provider_named(name) {
        Some(stored) => SsoProvider::clone(stored),
        None => new_provider(state, name, spec)?,
    };
    // The subjects and the groups of another issuer are other people.
    if provider.spec.issuer != spec.issuer || provider.spec.serves_jobs() != spec.serves_jobs() {
        return Err(SsoError::OtherIssuer(name.to_owned()));
    }

    if provider.spec.client_id != spec.client_id {
        provider.spec.client_id.clone_from(&spec.client_id);
        provider.client_secret = None;
    }
    if !client_secret.is_empty() {
        provider.client_secret = Some(PrivateKey(client_secret.clone()));
    }
    if !spec.scope.is_empty() {
        provider.spec.scope.clone_from(&spec.scope);
    }
    if spec.expiry != 0 {
        provider.spec.expiry = spec.expiry;
    }
    // Without this exception, a provider could never move to a public CA.
    provider.spec.ca_certificate.clone_from(&spec.ca_certificate);
    Ok(provider)
}

fn new_provider(
    state: &State,
    name: &str,
    spec: &SsoProviderSpec,
) -> Result<SsoProvider, SsoError> {
    if state.access().sso_providers().count() >= PROVIDERS_MAX {
        return Err(SsoError::Providers(PROVIDERS_MAX));
    }

    // The token of a job names only its issuer.
    let mut of_jobs = state.access().sso_providers().filter(|other| other.spec.serves_jobs());
    if spec.serves_jobs()
        && let Some(other) = of_jobs.find(|other| other.spec.issuer == spec.issuer)
    {
        return Err(SsoError::IssuerTaken(other.name.clone()));
    }

    let expiry = if spec.serves_jobs() { JOB_EXPIRY } else { PERSON_EXPIRY };
    Ok(SsoProvider {
        id: SsoProviderId::from_random(rand::random()),
        version: Version::default(),
        name: name.to_owned(),
        spec: SsoProviderSpec { expiry, ..spec.clone() },
        client_secret: None,
        rules: Vec::new(),
        suspended: false,
        resumed_at: None,
    })
}

pub(crate) async fn resume(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |view: &View| {
        let mut provider = resolve_provider(&view.state, &request.target)?;
        if provider.suspended {
            provider.suspended = false;
            provider.resumed_at = Some(crate::now());
        }

        Ok(WritePlan::new(vec![store_provider(provider)], empty(StatusCode::NO_CONTENT)))
    };

    commit(&context.committer, request, plan_write).await
}

pub(crate) async fn remove(context: &Context, request: &ApiRequest) -> ApiResult {
    let plan_write = |View { state, .. }: &View| {
        let provider = Arc::new(resolve_provider(state, &request.target)?);

        let mut changes = vec![Change::delete(&Object::SsoProvider(Arc::clone(&provider)))];
        changes.extend(plan_logouts(state, provider.id, None));
        Ok(WritePlan {
            // The guard conflicts with a concurrent login.
            guards: vec![Guard::Unchanged(Table::Users, state.changed(Table::Users))],
            ..WritePlan::new(changes, empty(StatusCode::NO_CONTENT))
        })
    };

    let _lock = context.sessions_lock.lock().await;
    commit(&context.committer, request, plan_write).await
}
