//! Decides which names the cluster's DNS zones can validate.

use std::time::Duration;
use swarm_state::State;
use swarm_types::DnsZoneSpec;

pub type NamedZone<'a> = (&'a String, &'a DnsZoneSpec);

pub fn list_zones(state: &State) -> impl Iterator<Item = NamedZone<'_>> {
    state.cluster().into_iter().flat_map(|cluster| &cluster.dns_zones)
}

/// Returns the names that need a certificate even without a route.
pub fn list_domains(state: &State) -> impl Iterator<Item = &String> {
    list_zones(state).flat_map(|(_, spec)| &spec.domains)
}

/// Returns the longest zone that contains `name`.
pub(super) fn enclosing_zone<'a>(state: &'a State, name: &str) -> Option<NamedZone<'a>> {
    let contains = |zone: &str| {
        name.strip_suffix(zone).is_some_and(|labels| labels.is_empty() || labels.ends_with('.'))
    };
    list_zones(state).filter(|(zone, _)| contains(zone)).max_by_key(|(zone, _)| zone.len())
}

/// An admin must list a name outside of the zones. The owner of any routed name could otherwise
/// direct writes with a CNAME.
pub fn validating_zone<'a>(state: &'a State, name: &str) -> Option<NamedZone<'a>> {
    enclosing_zone(state, name)
        .or_else(|| list_zones(state).find(|(_, spec)| spec.domains.contains(name)))
}

/// A CNAME can lead a challenge into any zone.
pub(crate) fn longest_propagation(state: &State) -> Duration {
    let timeouts = list_zones(state).map(|(_, spec)| spec.provider.profile().propagation_timeout);
    timeouts.max().unwrap_or_default()
}

/// Whether a change for the certificate `name` would replace the record of another certificate.
///
/// Duck DNS keeps one value for `a.duckdns.org` and `*.a.duckdns.org`, so their orders take turns.
/// A record whose removal has failed holds nothing, because it may fail for ever.
pub fn is_zone_occupied(state: &State, zone: &str, name: &str) -> bool {
    let has_single_value = enclosing_zone(state, zone)
        .is_some_and(|(_, spec)| spec.provider.profile().has_single_value);
    if !has_single_value {
        return false;
    }

    let holders = Vec::from_iter(state.certificates().filter(|certificate| {
        let record = certificate.dns_record.as_ref();
        record.is_some_and(|record| record.zone == zone && record.removal_error.is_none())
    }));
    !holders.is_empty() && holders.iter().all(|holder| holder.name != name)
}
