//! Reads which bridges the engine masquerades, in either of its firewall backends. The functions run
//! in the host namespace.
//!
//! The rules decide, and not the setting `firewall-backend`, because dockerd deletes those of the
//! other backend when it starts.

use crate::desired::Family;
use crate::netfilter::{firewall, nft};

/// The table of the backend nftables, which Docker Engine 29 has introduced.
const ENGINE_TABLE: &str = "docker-bridges";
/// Leads to the chains that masquerade.
const ENGINE_JUMP: &str = "@nat-postrouting-out-jumps";

/// Returns `None` if the engine has no rules for IPv4 addresses.
pub(super) fn observe_masqueraded_bridges() -> Option<Vec<String>> {
    // iptables cannot read a table of that name from the operator's `nftables.conf`.
    let of_iptables = firewall::list(Family::V4, "nat").ok().flatten().unwrap_or_default();
    if let Some(bridges) = parse_iptables(&of_iptables) {
        return Some(bridges);
    }

    match nft::list(Family::V4, ENGINE_TABLE) {
        Ok(listing) => parse_nftables(&listing?),
        // A second masquerade is harmless, and an error would also cost the rules of `isolation`.
        Err(error) => {
            tracing::warn!(%error, "could not read the engine's table of nftables");
            None
        }
    }
}

fn parse_iptables(listing: &str) -> Option<Vec<String>> {
    let mut has_jump = false;
    let mut bridges = Vec::new();

    for rule in listing.lines() {
        match Vec::from_iter(rule.split_whitespace())[..] {
            ["-A", "PREROUTING", .., "-j", "DOCKER"] => has_jump = true,
            ["-A", "POSTROUTING", "-s", _, "!", "-o", bridge, "-j", "MASQUERADE"] => {
                bridges.push(bridge.to_owned());
            }
            _ => {}
        }
    }

    if has_jump { Some(bridges) } else { None }
}

/// The table alone proves nothing. After a flush, the engine's next change may create it with only
/// the changed rules.
fn parse_nftables(listing: &str) -> Option<Vec<String>> {
    let mut has_jump = false;
    let mut bridges = Vec::new();

    for rule in listing.lines() {
        match Vec::from_iter(rule.split_whitespace())[..] {
            ["iifname", "vmap", ENGINE_JUMP] => has_jump = true,
            ["oifname", "!=", bridge, "ip", "saddr", _, ref actions @ ..]
                if actions.contains(&"masquerade") =>
            {
                bridges.push(bridge.trim_matches('"').to_owned());
            }
            _ => {}
        }
    }

    if has_jump { Some(bridges) } else { None }
}
