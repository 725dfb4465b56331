//! Decides which source serves each name, and which ACME orders run. It has no I/O and no clock.

use crate::{
    compile::has_ready_node,
    demand::{RoutedNames, SecretIndex},
    secret_budget::wildcard_of,
    served::latest_acme,
};
use std::{collections::BTreeSet, sync::Arc};
use swarm_acme::{
    limits::{RateLimits, WEEK},
    schedule::{self, default_renewal},
    settings::{directory_url, uses_acme},
};
use swarm_state::{AcmeOrder, Certificate, State};
use swarm_types::{CertificateId, IdSource, ProxySpec, Timestamp, Version};

/// Each order polls once a second. Further names wait for the end of an order.
const RUNNING_ORDERS_MAX: usize = 8;
/// Names that have failed leave the other slots to new names, because their validations may take
/// until the timeout.
const RUNNING_RETRIES_MAX: usize = 5;
/// Bounds the size of a batch and the time for signing. The commit causes the next pass.
const WRITES_PER_PASS_MAX: usize = 64;
/// With more names that no route has, a certificate of the cluster's CA is deleted with its route.
/// A stack could otherwise fill the state.
const UNROUTED_NAMES_MAX: usize = 256;
/// After this many failures of a wildcard, its hosts order their own certificates. A short outage
/// must not use up the weekly limit.
const WILDCARD_FAILURES_MAX: u32 = 3;

pub(crate) struct PlanInput<'a> {
    pub(crate) state: &'a State,
    pub(crate) proxy: &'a ProxySpec,
    pub(crate) names: &'a RoutedNames,
    pub(crate) secrets: &'a SecretIndex,
    /// The names whose orders this leader runs.
    pub(crate) running: &'a BTreeSet<String>,
    pub(crate) now: Timestamp,
}

#[derive(Debug, Default)]
pub(crate) struct CertificatePlan {
    pub(crate) puts: Vec<CertificatePut>,
    pub(crate) deletions: Vec<Arc<Certificate>>,
    /// The orders to start or to continue after the commit, with the spec versions of their names.
    pub(crate) orders: Vec<(String, Version)>,
    /// The next time at which the same state has another plan.
    pub(crate) wake_at: Option<Timestamp>,
}

#[derive(Debug)]
pub(crate) struct CertificatePut {
    pub(crate) certificate: Certificate,
    /// Whether the caller must fill `cluster_signed` with a new certificate.
    pub(crate) needs_signature: bool,
}

impl CertificatePlan {
    /// Returns whether `time` has come. Otherwise the plan wakes at that time.
    fn is_due(&mut self, time: Timestamp, now: Timestamp) -> bool {
        if time > now {
            self.wake_at = Some(self.wake_at.map_or(time, |earlier| earlier.min(time)));
        }
        time <= now
    }
}

pub(crate) fn plan_certificates(input: &PlanInput<'_>, ids: &mut dyn IdSource) -> CertificatePlan {
    let mut plan = CertificatePlan::default();
    let stored_names = input.state.certificates().map(|certificate| &certificate.name);
    let unrouted = input.state.certificates().filter(|certificate| {
        certificate.secret.is_none() && !input.names.contains_key(&certificate.name)
    });
    let keeps_unrouted = unrouted.count() <= UNROUTED_NAMES_MAX;
    let names: BTreeSet<_> =
        input.names.keys().chain(input.secrets.names()).chain(stored_names).collect();

    for name in names {
        let stored = input.state.certificate_named(name);
        let create = || Certificate::new(CertificateId::from_random(ids.random()), name.clone());
        let mut certificate = stored.map_or_else(create, |stored| (**stored).clone());

        let needs_signature = choose_source(input, &mut certificate, &mut plan);
        end_abandoned_order(input, &mut certificate);
        if is_obsolete(input, &certificate, keeps_unrouted, &mut plan) {
            plan.deletions.extend(stored.cloned());
        } else if needs_signature || stored.is_none_or(|stored| **stored != certificate) {
            plan.puts.push(CertificatePut { certificate, needs_signature });
        }

        if plan.puts.len() + plan.deletions.len() == WRITES_PER_PASS_MAX {
            break;
        }
    }

    // Orders follow in the next pass, so that they start from stored objects. A validation without
    // a proxy would fail.
    let has_writes = !plan.puts.is_empty() || !plan.deletions.is_empty();
    if !has_writes && has_ready_node(input.state, input.proxy) {
        plan_orders(input, &mut plan);
    }
    plan
}

/// Returns whether the cluster's CA must sign a certificate.
fn choose_source(
    input: &PlanInput<'_>,
    certificate: &mut Certificate,
    plan: &mut CertificatePlan,
) -> bool {
    let PlanInput { names, secrets, now, .. } = *input;
    let is_routed = names.contains_key(&certificate.name);

    // The plan wakes when a secret becomes valid or expires.
    for secret in secrets.covering(&certificate.name) {
        plan.is_due(secret.starts_at, now);
        plan.is_due(secret.expires_at, now);
    }

    let is_served = is_routed || secrets.has_name(&certificate.name);
    certificate.secret = match secrets.best(&certificate.name, now) {
        Some(secret) if is_served => Some(secret.id),
        _ => None,
    };

    let has_acme = latest_acme(input.state, certificate)
        .is_some_and(|keyed| !plan.is_due(keyed.expires_at, now));
    if certificate.secret.is_some() || has_acme {
        certificate.cluster_signed = None;
        return false;
    }

    if !is_routed {
        return false;
    }
    let Some(signed) = &certificate.cluster_signed else { return true };

    // A leader with a clock in the future has signed a certificate that no client accepts yet.
    let is_postdated = signed.issued_at > now.after(swarm_pki::NODE_BACKDATE);
    is_postdated || plan.is_due(default_renewal(signed), now)
}

/// Whether the name needs its own certificate from ACME.
pub(crate) fn needs_acme(
    state: &State,
    proxy: &ProxySpec,
    names: &RoutedNames,
    certificate: &Certificate,
) -> bool {
    certificate.secret.is_none()
        && names.contains_key(&certificate.name)
        && uses_acme(state, &proxy.acme, &certificate.name)
        && ordered_wildcard(state, proxy, names, certificate).is_none()
}

/// Returns the wildcard whose orders replace those of a host. A failed renewal leaves the operator
/// half of the remaining time.
pub(crate) fn ordered_wildcard<'a>(
    state: &'a State,
    proxy: &ProxySpec,
    names: &RoutedNames,
    host: &Certificate,
) -> Option<&'a Certificate> {
    let wildcard = wildcard_of(state, host)?;
    if host.secret.is_some() || !needs_acme(state, proxy, names, wildcard) {
        return None;
    }

    let Some(failure) = schedule::failure_at(wildcard, directory_url(&proxy.acme)) else {
        return Some(wildcard);
    };
    let has_time = wildcard.acme.as_ref().is_some_and(|acme| {
        failure.at.since(acme.renew_at) < acme.keyed.expires_at.since(failure.at)
    });
    let has_failed = failure.count >= WILDCARD_FAILURES_MAX && !has_time;
    (!has_failed).then_some(wildcard)
}

/// An order without a URL may have reached the server under an earlier leader, so it counts against
/// the limits.
fn end_abandoned_order(input: &PlanInput<'_>, certificate: &mut Certificate) {
    let Some(order) = &certificate.order else { return };
    if input.running.contains(&certificate.name) {
        return;
    }

    let can_continue = order.url.is_some() && order.directory == directory_url(&input.proxy.acme);
    if !can_continue || !needs_acme(input.state, input.proxy, input.names, certificate) {
        let may_be_issued = order.key.is_some();
        schedule::end_order(certificate, may_be_issued, input.now);
    }
}

/// The object outlives its routes while it has a valid certificate or a history, so that a new
/// deployment cannot exceed a limit.
fn is_obsolete(
    input: &PlanInput<'_>,
    certificate: &Certificate,
    keeps_unrouted: bool,
    plan: &mut CertificatePlan,
) -> bool {
    let is_busy = certificate.order.is_some() || certificate.dns_record.is_some();
    if input.names.contains_key(&certificate.name) || certificate.secret.is_some() || is_busy {
        return false;
    }

    let cluster_signed = if keeps_unrouted { certificate.cluster_signed.as_ref() } else { None };
    let expiries = certificate
        .acme
        .iter()
        .map(|acme| &acme.keyed)
        .chain(cluster_signed)
        .map(|keyed| keyed.expires_at);
    let history = certificate.ended_orders.iter().map(|order| order.ended_at.after(WEEK));
    expiries.chain(history).max().is_none_or(|end| plan.is_due(end, input.now))
}

fn plan_orders(input: &PlanInput<'_>, plan: &mut CertificatePlan) {
    let PlanInput { state, proxy, names, running, now, .. } = *input;
    let directory = directory_url(&proxy.acme);
    let mut limits = RateLimits::new(state, directory, now);

    let is_candidate = |certificate: &&Arc<Certificate>| {
        needs_acme(state, proxy, names, certificate) && !running.contains(&certificate.name)
    };
    let mut candidates: Vec<_> = state.certificates().filter(is_candidate).collect();
    // Renewals come before new names. In each group, the newest failure comes last.
    candidates.sort_by_key(|certificate| {
        (
            certificate.acme.is_none(),
            certificate.failure.as_ref().map(|failure| failure.at),
            &certificate.name,
        )
    });

    for certificate in candidates {
        let spec_version = names[&certificate.name];
        let (allowed_at, _) = limits.earliest_order(certificate);
        let start = schedule::next_attempt(certificate, directory, spec_version).max(allowed_at);
        let running_max =
            if certificate.failure.is_some() { RUNNING_RETRIES_MAX } else { RUNNING_ORDERS_MAX };
        if !plan.is_due(start, now) || running.len() + plan.orders.len() >= running_max {
            continue;
        }

        plan.orders.push((certificate.name.clone(), spec_version));
        if certificate.order.is_none() {
            let is_renewal = schedule::issued_by(certificate, directory).is_some();
            limits.count_order(&certificate.name, now, is_renewal);
            let order = Some(AcmeOrder {
                directory: directory.to_owned(),
                is_renewal,
                url: None,
                challenge: None,
                key: None,
            });
            plan.puts.push(CertificatePut {
                certificate: Certificate { order, ..(**certificate).clone() },
                needs_signature: false,
            });
        }
    }
}
