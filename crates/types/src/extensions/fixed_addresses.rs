//! Parses the addresses that a service asks for, as with Compose's `ipv4_address`.
//!
//! The subnets of two overlay networks never overlap, so an address also names its network.

use crate::Labels;
use std::{collections::BTreeSet, net::IpAddr};

pub const ADDRESS_LABEL: &str = "swarm.address";
pub(super) const EXPECTED: &str = "up to 32 addresses with commas, such as 10.5.0.7,fd00:5::7";
/// Suffices for both families on 16 networks.
const ADDRESSES_MAX: usize = 32;

/// Returns nothing for a label that is missing or malformed.
#[must_use]
pub fn fixed_addresses(labels: &Labels) -> BTreeSet<IpAddr> {
    labels.get(ADDRESS_LABEL).and_then(|value| parse_addresses(value)).unwrap_or_default()
}

pub(super) fn parse_addresses(value: &str) -> Option<BTreeSet<IpAddr>> {
    if value.split(',').count() > ADDRESSES_MAX {
        return None;
    }

    value.split(',').map(|text| text.trim().parse::<IpAddr>().ok()).collect()
}
