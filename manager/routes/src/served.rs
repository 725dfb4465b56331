//! Selects the certificates and the challenges that the proxies receive.

use crate::secret_budget::{SecretSizes, is_served_by_wildcard, wildcard_of};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use swarm_acme::dns::zones::list_domains;
use swarm_pki::ServerCertificate;
use swarm_protocol::proxy::{Challenge, KeyedCertificate};
use swarm_routing::Route;
use swarm_state::{Certificate, ChallengeResponse, Event, KeyedChain, Object, State};
use swarm_types::{CERTIFICATE_LABEL, Secret, Timestamp};

/// The certificate that serves a name.
pub(crate) enum Selection<'a> {
    Secret(&'a Secret),
    Acme(&'a KeyedChain),
    ClusterCa(&'a KeyedChain),
}

pub(crate) fn select<'a>(
    state: &'a State,
    certificate: &'a Certificate,
    now: Timestamp,
) -> Option<Selection<'a>> {
    if let Some(secret) = certificate.secret.and_then(|id| state.secret(id)) {
        return Some(Selection::Secret(secret));
    }

    let stand_in = certificate.cluster_signed.as_ref();
    // The leader signs a stand-in at the expiry. Until then, a wrong clock on this manager removes
    // no certificate.
    match latest_acme(state, certificate) {
        Some(keyed) if stand_in.is_none() || now < keyed.expires_at => Some(Selection::Acme(keyed)),
        _ => stand_in.map(Selection::ClusterCa),
    }
}

/// Returns the name's own certificate from ACME or that of its wildcard, whichever lasts longer.
pub(crate) fn latest_acme<'a>(
    state: &'a State,
    certificate: &'a Certificate,
) -> Option<&'a KeyedChain> {
    let of_wildcard = wildcard_of(state, certificate).and_then(|wildcard| wildcard.acme.as_ref());
    of_wildcard
        .into_iter()
        .chain(&certificate.acme)
        .map(|acme| &acme.keyed)
        .max_by_key(|keyed| keyed.expires_at)
}

/// Returns the certificates by name. The caller needs no timer, because the leader turns each
/// expiry into a change of the state.
pub fn served_certificates(
    state: &State,
    routes: &[Route],
    now: Timestamp,
) -> BTreeMap<String, Arc<KeyedCertificate>> {
    if state.proxy().is_none() {
        return BTreeMap::new();
    }

    let names: BTreeSet<_> = routes
        .iter()
        .flat_map(Route::certificate_names)
        .chain(list_domains(state).cloned())
        .chain([String::new()])
        .collect();
    // All names of a secret are served, because a route with a regular expression lists no names.
    let certificates = state
        .certificates()
        .filter(|certificate| certificate.secret.is_some() || names.contains(&certificate.name));
    // The leader gives no name to such a secret, but an earlier release may have.
    let excluded = SecretSizes::of_stored_names(state).list_excluded();

    let mut secrets = BTreeMap::new();
    let served = certificates.filter_map(|certificate| {
        let keyed = match select(state, certificate, now)? {
            Selection::Secret(secret)
                if excluded.contains(&secret.id) || is_served_by_wildcard(state, certificate) =>
            {
                return None;
            }
            Selection::Secret(secret) => {
                secrets.entry(secret.id).or_insert_with(|| split_secret(secret)).clone()?
            }
            Selection::Acme(keyed) | Selection::ClusterCa(keyed) => Arc::new(to_message(keyed)),
        };
        Some((certificate.name.clone(), keyed))
    });
    served.collect()
}

fn split_secret(secret: &Secret) -> Option<Arc<KeyedCertificate>> {
    let parsed = ServerCertificate::from_pem(secret.spec.data.bytes()).ok()?;
    Some(Arc::new(KeyedCertificate { chain: parsed.chain, key: parsed.key.to_string() }))
}

fn to_message(keyed: &KeyedChain) -> KeyedCertificate {
    KeyedCertificate { chain: keyed.chain.clone(), key: keyed.key.0.clone() }
}

pub fn pending_challenges(state: &State) -> BTreeMap<String, Arc<Challenge>> {
    if state.proxy().is_none() {
        return BTreeMap::new();
    }

    let challenges = state.certificates().filter_map(|certificate| {
        let challenge = match certificate.order.as_ref()?.challenge.clone()? {
            ChallengeResponse::Http01 { token, key_authorization } => {
                Challenge::Http01 { token, key_authorization }
            }
            ChallengeResponse::TlsAlpn01(keyed) => Challenge::TlsAlpn01(to_message(&keyed)),
        };
        Some((certificate.name.clone(), Arc::new(challenge)))
    });
    challenges.collect()
}

/// Whether the event may change the certificates or the challenges of unchanged routes.
pub fn affects_certificates(event: &Event) -> bool {
    event.old.iter().chain(&event.new).any(|object| match object {
        Object::Certificate(_) => true,
        Object::Cluster(cluster) => !cluster.dns_zones.is_empty(),
        Object::Secret(secret) => secret.spec.labels.contains_key(CERTIFICATE_LABEL),
        _ => false,
    })
}
