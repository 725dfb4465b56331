//! Handles the providers and the rules of single sign-on, and stores the logins that
//! `port/sso.rs` has verified.

pub(crate) mod diagnosis;
pub(crate) mod logins;
pub(crate) mod providers;
pub(crate) mod rules;

use crate::Context;
use http::StatusCode;
use std::sync::Arc;
use swarm_access::{View, sso::check_rule_is_active};
use swarm_admission::{
    commit::require_cluster,
    port_addresses::login_urls,
    request::ApiRequest,
    resolve::ResolveError,
    status::{ApiResult, json},
};
use swarm_state::{Change, Object, SsoProvider, State};
use swarm_types::access::{SsoListing, SsoProviderStatus, SsoRuleStatus, SsoTarget};

/// `swarm login` tries this port of the loopback first. A manager accepts any.
const CLI_PORT: u16 = 12376;

pub(crate) fn list(context: &Context, _: &ApiRequest, view: &View) -> ApiResult {
    let View { state, principal } = view;
    let root = require_cluster(state)?.user_ca.as_ref();
    let mut providers: Vec<_> = state.access().sso_providers().collect();
    providers.sort_by_key(|provider| &provider.name);

    let mut rules = Vec::new();
    for provider in &providers {
        let visible =
            provider.rules.iter().filter(|rule| principal.rights.includes(&rule.spec.rights));
        for rule in visible {
            let error = check_rule_is_active(state, rule, crate::now()).err();
            rules.push(SsoRuleStatus {
                provider: provider.name.clone(),
                rule: rule.clone(),
                error: error.map(|error| error.to_string()).unwrap_or_default(),
            });
        }
    }

    let listing = SsoListing {
        providers: providers.iter().map(|provider| describe_provider(context, provider)).collect(),
        rules,
        urls: login_urls(&context.store),
        ca_certificate: root.map(|root| root.chain.clone()).unwrap_or_default(),
    };
    json(StatusCode::OK, &listing)
}

fn describe_provider(context: &Context, provider: &SsoProvider) -> SsoProviderStatus {
    let redirect_uris = match login_urls(&context.store).into_iter().next() {
        Some(url) if !provider.spec.serves_jobs() => {
            let of_ui = SsoTarget { url, provider: provider.name.clone(), loopback_port: None };
            let of_cli = SsoTarget { loopback_port: Some(CLI_PORT), ..of_ui.clone() };
            vec![of_ui.redirect_uri(), of_cli.redirect_uri()]
        }
        _ => Vec::new(),
    };

    let error = context.status.sso_providers.last_error(provider);
    SsoProviderStatus {
        name: provider.name.clone(),
        spec: provider.spec.clone(),
        redirect_uris,
        suspended: provider.suspended,
        error: error.map(|error| error.to_string()).unwrap_or_default(),
    }
}

fn resolve_provider(state: &State, name: &str) -> Result<SsoProvider, ResolveError> {
    match state.access().sso_provider_named(name) {
        Some(provider) => Ok(SsoProvider::clone(provider)),
        None => Err(ResolveError::NotFound { kind: "provider", input: name.to_owned() }),
    }
}

fn store_provider(provider: SsoProvider) -> Change {
    Change::update(Object::SsoProvider(Arc::new(provider)))
}
