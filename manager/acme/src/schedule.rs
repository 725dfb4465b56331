//! Records the results of orders, and derives the times of retries and renewals from them.

use crate::limits::{DAY, HOUR, WEEK, compact_history};
use std::{collections::BTreeSet, net::IpAddr, ops::Range, time::Duration};
use swarm_state::{
    AcmeCertificate, AcmeFailure, Certificate, ChallengeKind, EndedOrder, KeyedChain,
};
use swarm_types::{Timestamp, Version};

const MINUTE: Duration = Duration::from_secs(60);
/// The step with a delay of 10 minutes.
const SHORT_STEP_MAX: u32 = 3;
/// The addresses of a CDN change all the time. Further changes reset the back-off only if the name
/// starts to resolve to a node.
const ADDRESS_CHANGES_MAX: u32 = 10;
/// Prevents a loop of renewals if a server issues certificates that are about to expire.
const RENEWAL_DELAY_MIN: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailureKind {
    /// The attempt failed before any request about the order.
    Unsent,
    /// The order may still succeed.
    Transient,
    Rejected,
    /// The server could not validate the name, which has these addresses.
    Validation(BTreeSet<IpAddr>),
    /// The leader could not publish the record for DNS-01. The order may still succeed.
    DnsRecord,
    DnsValidation,
}

#[derive(Debug, Clone)]
pub struct OrderFailure {
    pub kind: FailureKind,
    pub message: String,
    /// The server's `Retry-After`, or zero.
    pub retry_after: Timestamp,
    /// Whether a DNS zone can validate the name.
    pub has_zone: bool,
}

pub fn issued_by<'a>(certificate: &'a Certificate, directory: &str) -> Option<&'a AcmeCertificate> {
    certificate.acme.as_ref().filter(|acme| acme.directory == directory)
}

pub fn failure_at<'a>(certificate: &'a Certificate, directory: &str) -> Option<&'a AcmeFailure> {
    certificate.failure.as_ref().filter(|failure| failure.directory == directory)
}

/// Returns the time of the next attempt, apart from the rate limits. An update of the cluster or of
/// the service ends the back-off.
pub fn next_attempt(
    certificate: &Certificate,
    directory: &str,
    spec_version: Version,
) -> Timestamp {
    let issued = issued_by(certificate, directory);
    let due = match issued {
        Some(acme) if certificate.order.is_none() => acme.renew_at,
        // The name has no certificate from this server, or its order continues.
        _ => Timestamp::default(),
    };

    let Some(failure) = failure_at(certificate, directory) else { return due };
    if failure.spec_version != spec_version {
        return due.max(failure.retry_after);
    }

    // A short-lived certificate gets several attempts before it expires.
    let valid = issued.filter(|acme| failure.at < acme.keyed.expires_at);
    let delay_max = valid.map_or(DAY, |acme| (lifetime(&acme.keyed) / 20).max(MINUTE));
    let delay = backoff_delay(failure.backoff_step).min(delay_max);
    due.max(failure.retry_after).max(failure.at.after(delay))
}

/// The delays that Let's Encrypt recommends. A step without a delay tries the next challenge.
fn backoff_delay(step: u32) -> Duration {
    match step {
        2 => MINUTE,
        3 => 10 * MINUTE,
        4 => 100 * MINUTE,
        6.. if step.is_multiple_of(2) => DAY,
        _ => Duration::ZERO,
    }
}

pub fn record_success(certificate: &mut Certificate, keyed: KeyedChain) {
    let Some(directory) = certificate.order.as_ref().map(|order| order.directory.clone()) else {
        return;
    };

    end_order(certificate, true, keyed.issued_at);
    certificate.acme =
        Some(AcmeCertificate { renew_at: default_renewal(&keyed), keyed, directory });
    certificate.cluster_signed = None;
    certificate.failure = None;
}

pub fn record_failure(
    certificate: &mut Certificate,
    failure: OrderFailure,
    spec_version: Version,
    now: Timestamp,
) {
    let Some(order) = certificate.order.clone() else { return };
    let previous = failure_at(certificate, &order.directory).cloned().unwrap_or_default();

    let is_of_server = matches!(
        failure.kind,
        FailureKind::Unsent | FailureKind::Transient | FailureKind::Rejected
    );
    if is_of_server && !failure.retry_after.is_zero() {
        // The server keeps an order that it has accepted, and has counted no other.
        certificate.order.take_if(|order| order.url.is_none());
        let previous = AcmeFailure { directory: order.directory, ..previous };
        certificate.failure = Some(defer(previous, failure, spec_version, now));
        return;
    }

    let mut backoff_step =
        if previous.spec_version == spec_version { previous.backoff_step + 1 } else { 1 };
    // Only a failed validation of the name's addresses gets a step without a delay.
    let is_validation = matches!(failure.kind, FailureKind::Validation(_));
    if !is_validation && backoff_delay(backoff_step).is_zero() {
        backoff_step += 1;
    }

    let is_of_dns = matches!(failure.kind, FailureKind::DnsRecord | FailureKind::DnsValidation);
    if is_of_dns || is_validation {
        let failed = choose_challenge(certificate, failure.has_zone);
        certificate.challenge_kind = next_challenge(failed, failure.has_zone);
    }

    let mut addresses = None;
    match failure.kind {
        // No limit counts this attempt, so the delay stays short.
        FailureKind::Unsent => {
            certificate.order.take_if(|order| order.url.is_none());
            backoff_step = backoff_step.min(SHORT_STEP_MAX);
        }
        // The server has the order, and the next attempt continues it.
        FailureKind::Transient | FailureKind::DnsRecord
            if order.url.is_some() && backoff_step <= SHORT_STEP_MAX => {}
        FailureKind::Transient => end_order(certificate, order.key.is_some(), now),
        FailureKind::Rejected | FailureKind::DnsRecord | FailureKind::DnsValidation => {
            end_order(certificate, false, now)
        }
        FailureKind::Validation(resolved) => {
            end_order(certificate, false, now);
            addresses = Some(resolved);
        }
    }

    let dns_message = if is_of_dns {
        Some(failure.message.clone())
    } else if failure.has_zone {
        previous.dns_message
    } else {
        None
    };
    certificate.failure = Some(AcmeFailure {
        directory: order.directory,
        at: now,
        dns_message,
        message: failure.message,
        count: previous.count + 1,
        backoff_step,
        retry_after: failure.retry_after.min(now.after(WEEK)),
        spec_version,
        addresses,
        address_changes: previous.address_changes,
    });
}

/// A response with `Retry-After` says nothing about the name. It is no further failure, so the
/// back-off does not grow, and the hosts of a wildcard keep waiting for it.
fn defer(
    previous: AcmeFailure,
    failure: OrderFailure,
    spec_version: Version,
    now: Timestamp,
) -> AcmeFailure {
    // The delay of a real failure has passed, and must not start again.
    let at = if previous.count > 0 { previous.at } else { now };
    let backoff_step =
        if previous.spec_version == spec_version { previous.backoff_step } else { 0 };

    AcmeFailure {
        at,
        backoff_step,
        spec_version,
        message: failure.message,
        retry_after: failure.retry_after.clamp(now.after(MINUTE), now.after(WEEK)),
        ..previous
    }
}

pub fn choose_challenge(certificate: &Certificate, has_zone: bool) -> ChallengeKind {
    match certificate.challenge_kind {
        _ if certificate.name.starts_with('*') => ChallengeKind::Dns01,
        ChallengeKind::Dns01 if !has_zone => ChallengeKind::Http01,
        kind => kind,
    }
}

/// A new host starts with HTTP-01, which changes nothing in DNS.
fn next_challenge(failed: ChallengeKind, has_zone: bool) -> ChallengeKind {
    match failed {
        ChallengeKind::Http01 if has_zone => ChallengeKind::Dns01,
        ChallengeKind::Http01 | ChallengeKind::Dns01 => ChallengeKind::TlsAlpn01,
        ChallengeKind::TlsAlpn01 => ChallengeKind::Http01,
    }
}

pub fn end_order(certificate: &mut Certificate, is_issued: bool, now: Timestamp) {
    let Some(order) = certificate.order.take() else { return };

    compact_history(&mut certificate.ended_orders, &order.directory, now);
    certificate.ended_orders.push(EndedOrder {
        directory: order.directory,
        ended_at: now,
        is_renewal: order.is_renewal,
        is_issued,
    });
}

/// Ends the back-off if the name has other addresses than at its failed validation.
pub fn record_addresses(
    certificate: &mut Certificate,
    addresses: &BTreeSet<IpAddr>,
    nodes: &BTreeSet<IpAddr>,
) {
    let Some(failure) = &mut certificate.failure else { return };
    let Some(old) = &failure.addresses else { return };
    if old == addresses || addresses.is_empty() {
        return;
    }

    let has_moved_to_nodes = old.is_disjoint(nodes) && addresses.is_subset(nodes);
    if failure.address_changes < ADDRESS_CHANGES_MAX || has_moved_to_nodes {
        failure.addresses = Some(addresses.clone());
        failure.address_changes += 1;
        failure.backoff_step = 0;
    }
}

pub(crate) fn lifetime(keyed: &KeyedChain) -> Duration {
    keyed.expires_at.since(keyed.issued_at)
}

/// The renewal without ARI: with a third of the lifetime left, or with half of a short one.
pub fn default_renewal(keyed: &KeyedChain) -> Timestamp {
    let lifetime = lifetime(keyed);
    let delay = if lifetime < 10 * DAY { lifetime / 2 } else { lifetime / 3 * 2 };
    keyed.issued_at.after(delay.max(RENEWAL_DELAY_MIN))
}

/// Chooses a time in the window that ARI suggests (RFC 9773). The same window gives the same time,
/// so a repeated query writes nothing.
pub fn suggested_renewal(keyed: &KeyedChain, window: &Range<Timestamp>) -> Timestamp {
    // The milliseconds of the issue time spread the renewals over the window.
    let thousandths = keyed.issued_at.since(Timestamp::default()).subsec_millis();
    let suggested = window.start.after(window.end.since(window.start) / 1000 * thousandths);

    // A wrong window causes neither an expiry nor a loop of renewals.
    let tenth = lifetime(keyed) / 10;
    let latest = keyed.issued_at.after(9 * tenth);
    let earliest = keyed.issued_at.after(tenth.clamp(RENEWAL_DELAY_MIN, HOUR));
    suggested.min(latest).max(earliest)
}
