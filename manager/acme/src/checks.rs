//! Observes what can move the next order of a name: its DNS records after a failed validation, and
//! the renewal window of ARI.
//!
//! A check writes only a change, and the leader keeps the times of the checks in memory. An idle
//! cluster therefore writes nothing.

use crate::{
    client::{AcmeClient, AcmeError, renewal_id},
    limits::HOUR,
    schedule::{failure_at, issued_by, lifetime, record_addresses, suggested_renewal},
    settings::directory_url,
    writes::commit_certificate,
};
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};
use swarm_state::{AcmeCertificate, Certificate, Node, State};
use swarm_types::Timestamp;
use tokio::sync::watch;

const DNS_TIMEOUT: Duration = Duration::from_secs(10);
const ADDRESSES_MAX: usize = 16;
const INTERVAL_MIN: Duration = Duration::from_secs(5);
const DNS_INTERVAL_MAX: Duration = Duration::from_secs(120);
/// Let's Encrypt asks for two queries a day.
const ARI_INTERVAL_MAX: Duration = Duration::from_secs(12 * 3600);

/// Returns the time of the result that the checks follow, or `None` if the name needs no check. A
/// new result restarts the checks.
pub fn checked_result(certificate: &Certificate, directory: &str) -> Option<Timestamp> {
    if certificate.order.is_some() {
        return None;
    }

    match failure_at(certificate, directory) {
        Some(failure) => failure.addresses.as_ref().map(|_| failure.at),
        None => issued_by(certificate, directory).map(|acme| acme.keyed.issued_at),
    }
}

/// Returns the delay until the next check.
pub fn run_check<'a>(
    client: &'a AcmeClient,
    certificate: &'a Certificate,
) -> BoxFuture<'a, Duration> {
    Box::pin(async move {
        let name = &certificate.name;
        let directory = directory_url(&client.spec);

        let retry_after_tx = watch::Sender::default();
        let (result, interval_max) =
            match (failure_at(certificate, directory), issued_by(certificate, directory)) {
                (Some(failure), _) => (
                    check_dns(client, name).await.map(|()| crate::now().since(failure.at) / 10),
                    DNS_INTERVAL_MAX,
                ),
                (None, Some(acme)) => (
                    check_renewal(client, name, acme, retry_after_tx.clone()).await,
                    ARI_INTERVAL_MAX.min(lifetime(&acme.keyed) / 20),
                ),
                (None, None) => return ARI_INTERVAL_MAX,
            };

        let interval = result.unwrap_or_else(|error| {
            tracing::warn!(
                name,
                error = crate::chain(&error),
                "could not update the time of the next order; the previous time stays"
            );
            HOUR
        });
        let server_delay = retry_after_tx.borrow().since(crate::now()).min(ARI_INTERVAL_MAX);
        interval.min(interval_max).max(server_delay).max(INTERVAL_MIN)
    })
}

async fn check_dns(client: &AcmeClient, name: &str) -> Result<(), AcmeError> {
    let addresses = resolve(name).await;
    let nodes = node_addresses(&client.store.state()).into_keys().collect();

    Ok(commit_certificate(&client.store, name, |certificate| {
        record_addresses(certificate, &addresses, &nodes)
    })
    .await?)
}

/// Returns no address if the name does not resolve on this host, for any reason.
pub(crate) async fn resolve(name: &str) -> BTreeSet<IpAddr> {
    let Ok(Ok(addresses)) =
        tokio::time::timeout(DNS_TIMEOUT, tokio::net::lookup_host((name, 0))).await
    else {
        return BTreeSet::new();
    };

    let sorted: BTreeSet<_> = addresses.map(|address| address.ip()).collect();
    sorted.into_iter().take(ADDRESSES_MAX).collect()
}

async fn check_renewal(
    client: &AcmeClient,
    name: &str,
    acme: &AcmeCertificate,
    retry_after_tx: watch::Sender<Timestamp>,
) -> Result<Duration, AcmeError> {
    let Some(id) = renewal_id(&acme.keyed) else { return Ok(ARI_INTERVAL_MAX) };
    let (info, retry_after) =
        match client.open_account(retry_after_tx).await?.renewal_info(&id).await {
            Err(instant_acme::Error::Unsupported(_)) => return Ok(ARI_INTERVAL_MAX),
            result => result?,
        };

    let window = Timestamp::from_system(info.suggested_window.start.into())
        ..Timestamp::from_system(info.suggested_window.end.into());
    let renew_at = suggested_renewal(&acme.keyed, &window);

    // RFC 9773 treats an empty window as no response.
    if !window.is_empty() && renew_at != acme.renew_at {
        tracing::info!(
            name,
            %renew_at,
            explanation = info.explanation_url,
            "the ACME server has set the time of a renewal"
        );
        let edit = |certificate: &mut Certificate| {
            if let Some(stored) = &mut certificate.acme
                && stored.keyed == acme.keyed
            {
                stored.renew_at = renew_at;
            }
        };
        commit_certificate(&client.store, name, edit).await?;
    }

    Ok(retry_after.max(HOUR / 60))
}

/// Returns the addresses that the managers know. A node may have more, for example behind NAT.
pub fn node_addresses(state: &State) -> BTreeMap<IpAddr, &Node> {
    let addresses = |node: &Node| {
        node.api.status.addr.parse::<IpAddr>().ok().into_iter().chain(node.data_path_addr)
    };
    state.nodes().flat_map(|node| addresses(node).map(move |address| (address, &**node))).collect()
}
