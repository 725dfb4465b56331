//! Reports Docker's own swarm on this host, and the rules that it has left behind.

use serde_json::Value;
use swarm_host::blocking::run_blocking;
use swarm_network::vxlan_port;
use swarm_protocol::NetworkView;
use swarm_types::{Finding, error_chain::chain};

/// `info` is the engine's response to `/info`.
pub(super) fn check_swarm_mode(info: &Value) -> Option<Finding> {
    match info["Swarm"]["LocalNodeState"].as_str() {
        None | Some("" | "inactive") => None,
        Some(_) => Some(Finding::unfinished_adoption("dockerd is in its own swarm mode")),
    }
}

/// The probes of the paths have another VNI, so they pass such a rule. An encrypted network does
/// too, inside its tunnel.
pub(super) async fn check_vni_rules(view: NetworkView) -> Vec<Finding> {
    let port = vxlan_port(&view);
    let rules = match run_blocking(move || swarm_dataplane::observe_vni_rules(port)).await {
        Ok(rules) => rules,
        Err(error) => {
            return vec![Finding::warning(
                "firewall",
                chain(&error),
                "Check that `iptables -t mangle -S` works",
            )];
        }
    };

    let mut findings = Vec::new();
    let networks = view.tables.values().map(|table| &table.network);
    for network in networks.filter(|network| !network.encrypted && !view.encrypts_all()) {
        let removals: Vec<_> = rules
            .iter()
            .filter(|rule| rule.vni == network.vni)
            .map(|rule| rule.removal.as_str())
            .collect();
        if !removals.is_empty() {
            let message = format!(
                "rules of an encrypted overlay of Docker cut network {}, which also has VNI {}",
                network.name, network.vni
            );
            let advice =
                format!("When dockerd has left its own swarm, run `{}`", removals.join("; "));
            findings.push(Finding::error("firewall", message, advice));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::Severity::Warning;

    #[test]
    fn the_swarm_mode_of_dockerd_is_a_warning() {
        let check = |state| {
            check_swarm_mode(&serde_json::json!({"Swarm": {"LocalNodeState": state}}))
                .map(|finding| finding.severity)
        };
        assert_eq!(
            ["", "inactive", "active", "locked"].map(check),
            [None, None, Some(Warning), Some(Warning)]
        );
    }
}
