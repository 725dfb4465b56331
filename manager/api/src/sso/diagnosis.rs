//! Tests the providers from every manager, for the doctor.
//!
//! Example: a firewall cuts only `h2` off from the provider. Each manager verifies the logins of
//! its own clients, so a third of them fail although the leader reaches the provider.

use crate::Context;
use axum::body::{Body, to_bytes};
use futures_util::future::join_all;
use http::{Request, StatusCode};
use std::{collections::BTreeMap, time::Duration};
use swarm_access::View;
use swarm_admission::{
    port_addresses::login_urls,
    status::{ApiResult, json},
};
use swarm_health::node_name;
use swarm_state::State;
use swarm_store::Peer;
use swarm_types::{Finding, RemoteManager};
use tokio::time::timeout;

pub(crate) const SSO_FAULTS_PATH: &str = "/swarm/sso/faults";
const CHECK: &str = "sso";
/// Covers the three requests to a provider, and ends before the request of the doctor does.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(16);
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// Why a login would fail on one manager, by the name of the provider.
type ProviderFaults = BTreeMap<String, String>;

pub(crate) async fn read_faults(context: &Context, view: &View) -> ApiResult {
    json(StatusCode::OK, &observe_faults(context, &view.state).await)
}

/// Runs on the leader. Returns the faults that its regular requests to the providers cannot show.
pub(crate) async fn check_logins(context: &Context, state: &State) -> Vec<Finding> {
    if state.access().sso_providers().all(|provider| provider.suspended) {
        return Vec::new();
    }

    // The check of the quorum names the other managers.
    let mut managers = context.store.peers();
    managers.retain(|manager| manager.reachable != Some(false));
    let mut requests = Vec::new();
    for manager in &managers {
        requests.push(ask_manager(context, state, manager));
    }
    let responses = join_all(requests).await;

    let mut findings = Vec::new();
    let mut hosts_by_fault = BTreeMap::<(String, String), Vec<&str>>::new();
    for (manager, response) in managers.iter().zip(responses) {
        let host = match state.node(manager.node_id) {
            Some(node) => node_name(node),
            None => manager.addr.as_str(),
        };

        match response {
            Ok(faults) => {
                for fault in faults {
                    hosts_by_fault.entry(fault).or_default().push(host);
                }
            }
            Err(error) => findings.push(Finding::warning(
                CHECK,
                format!("the manager {host} has not tested the providers: {error}"),
                "Run `swarm doctor --local` on that host",
            )),
        }
    }

    for ((provider, error), hosts) in hosts_by_fault {
        if !is_reported(context, state, &provider, &error) {
            findings.push(Finding::warning(
                CHECK,
                format!("the provider {provider} admits no login on {}: {error}", hosts.join(", ")),
                "Each manager must reach the provider. Repeat `swarm sso add` to change the secret",
            ));
        }
    }
    findings
}

/// The error of the leader's last fetch is a problem of the cluster already.
fn is_reported(context: &Context, state: &State, name: &str, error: &str) -> bool {
    let Some(provider) = state.access().sso_provider_named(name) else { return false };

    let reported = context.status.sso_providers.last_error(provider);
    reported.is_some_and(|reported| reported.to_string() == error)
}

async fn ask_manager(
    context: &Context,
    state: &State,
    manager: &Peer,
) -> Result<ProviderFaults, axum::BoxError> {
    if manager.node_id == context.node_id {
        return Ok(observe_faults(context, state).await);
    }

    let remote = RemoteManager { node_id: manager.node_id, addr: manager.addr.clone() };
    timeout(MANAGER_TIMEOUT, fetch_faults(context, &remote)).await?
}

async fn fetch_faults(
    context: &Context,
    manager: &RemoteManager,
) -> Result<ProviderFaults, axum::BoxError> {
    let request = Request::get(SSO_FAULTS_PATH).body(Body::empty())?;
    let response = context.forward.send_to_manager(manager, request).await?;
    if !response.status().is_success() {
        return Err(format!("it responded with {}", response.status()).into());
    }

    let body = to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await?;
    Ok(serde_json::from_slice(&body)?)
}

async fn observe_faults(context: &Context, state: &State) -> ProviderFaults {
    let url = login_urls(&context.store).into_iter().next().unwrap_or_default();

    let mut names = Vec::new();
    let mut checks = Vec::new();
    for provider in state.access().sso_providers() {
        if !provider.suspended {
            names.push(provider.name.clone());
            checks.push(context.status.sso_providers.check_login(provider, &url));
        }
    }
    let results = join_all(checks).await;

    let mut faults = ProviderFaults::new();
    for (name, result) in names.into_iter().zip(results) {
        if let Err(error) = result {
            faults.insert(name, error.to_string());
        }
    }
    faults
}
