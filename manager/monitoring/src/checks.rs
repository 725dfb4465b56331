//! Checks the cluster as a whole: its encryption, its quorum, its root certificate, and an
//! unfinished adoption.

use swarm_health::node_name;
use swarm_pki::RootBundle;
use swarm_state::State;
use swarm_store::Peer;
use swarm_types::{Finding, Labels, PortHandover, Timestamp, is_public_address};

/// The default lifetime of a node certificate. It leaves time for a rotation that waits for nodes
/// that are down.
const ROOT_DAYS_MIN: u64 = 90;

/// Warns of plain text between public addresses.
pub(crate) fn check_exposure(state: &State) -> Finding {
    const CHECK: &str = "encryption";

    if state.encrypts_data_path() {
        return Finding::ok(CHECK, "all traffic between the hosts is encrypted");
    }

    let mut addresses = state
        .nodes()
        .filter_map(|node| node.data_path_addr.or_else(|| node.api.status.addr.parse().ok()));
    match addresses.find(|address| is_public_address(*address)) {
        Some(address) if state.node_count() > 1 => Finding::warning(
            CHECK,
            format!(
                "tasks, published ports and routes send plain text over public addresses, such as \
                 {address}"
            ),
            "Run `swarm update --encrypt=on`",
        ),
        _ => Finding::ok(CHECK, "the data path is not encrypted, and crosses no public address"),
    }
}

/// Replaces the nodes' warnings about Docker's swarm with one for the cluster.
pub(crate) fn merge_adoption(findings: &mut Vec<Finding>, cluster_labels: &Labels) {
    let of_nodes = findings.extract_if(.., |finding| finding.check == Finding::ADOPTION);
    let mut hosts: Vec<_> = of_nodes.map(|finding| finding.hostname).collect();
    hosts.sort();

    if !hosts.is_empty() {
        findings.push(Finding::unfinished_adoption(format!(
            "dockerd is in its own swarm mode on {}",
            hosts.join(", ")
        )));
    } else if cluster_labels.keys().any(|name| name.starts_with(PortHandover::LABEL_PREFIX)) {
        let message = "the nodes still leave published ports unreserved for Docker's swarm";
        findings.push(Finding::warning(Finding::ADOPTION, message, "Run `swarm adopt finish`"));
    }
}

pub(crate) fn check_quorum(state: &State, peers: &[Peer]) -> Vec<Finding> {
    let locate = |Peer { node_id, addr, .. }: &Peer| {
        state.node(*node_id).map_or(addr.clone(), |node| format!("{addr} ({})", node_name(node)))
    };
    let voters = peers.iter().filter(|peer| peer.voter);
    let unreachable: Vec<_> =
        voters.clone().filter(|peer| peer.reachable == Some(false)).map(locate).collect();
    let total = voters.count();

    let message = format!(
        "{} of {total} managers are reachable, and the quorum is {}",
        total - unreachable.len(),
        total / 2 + 1
    );
    let quorum = match unreachable.join(", ") {
        addrs if !addrs.is_empty() => {
            Finding::error("quorum", message, format!("Start or demote the managers at {addrs}"))
        }
        _ if total == 2 => Finding::warning(
            "quorum",
            message,
            "Promote a third manager, because the loss of either stops all writes",
        ),
        _ => Finding::ok("quorum", message),
    };

    let learners = peers.iter().filter(|peer| !peer.voter).map(|peer| {
        Finding::warning(
            "quorum",
            format!("the manager at {} does not vote yet", peer.addr),
            "If this lasts, open its port to the other managers",
        )
    });
    std::iter::once(quorum).chain(learners).collect()
}

pub(crate) fn check_root(pem: &str, now: Timestamp) -> Finding {
    const ADVICE: &str = "Run `swarm ca --rotate`";
    let days = match RootBundle::from_pem(pem) {
        Ok(roots) => Timestamp::from_system(roots.not_after()).since(now).as_secs() / 86_400,
        Err(error) => {
            return Finding::error(
                "certificate",
                format!("the root certificate is invalid: {error}"),
                ADVICE,
            );
        }
    };

    let message = format!("the root certificate has {days} days left");
    match days {
        0 => Finding::error("certificate", message, ADVICE),
        1..ROOT_DAYS_MIN => Finding::warning("certificate", message, ADVICE),
        _ => Finding::ok("certificate", message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use swarm_types::{NodeId, Severity};

    #[test]
    fn an_unreachable_manager_is_an_error_and_two_managers_are_a_warning() {
        let check = |reachable: &[bool]| {
            let peer = |(n, reachable): (u8, &bool)| Peer {
                node_id: NodeId::from_random([n; 16]),
                raft_id: n.into(),
                addr: format!("m{n}:2377"),
                voter: true,
                leader: n == 1,
                reachable: Some(*reachable),
            };
            check_quorum(&State::default(), &(1..).zip(reachable).map(peer).collect::<Vec<_>>())
                .remove(0)
        };
        assert_eq!(
            [1, 2, 3].map(|count| check(&vec![true; count]).severity),
            [Severity::Ok, Severity::Warning, Severity::Ok]
        );
        let expected = Finding::error(
            "quorum",
            "2 of 3 managers are reachable, and the quorum is 2",
            "Start or demote the managers at m2:2377",
        );
        assert_eq!(check(&[true, false, true]), expected);
    }

    #[test]
    fn the_root_certificate_is_reported_before_it_expires() {
        let ca = swarm_pki::RootCa::create(std::time::SystemTime::now()).unwrap();
        let check = |days: u64| {
            check_root(
                ca.roots().pem(),
                Timestamp::from_system(ca.roots().not_after() - Duration::from_secs(days * 86_400)),
            )
        };
        assert_eq!(
            [90, 89, 0].map(|days| check(days).severity),
            [Severity::Ok, Severity::Warning, Severity::Error]
        );
        assert_eq!(check(12).message, "the root certificate has 12 days left");
    }

    #[test]
    fn an_unfinished_adoption_is_one_warning() {
        let merge = |hosts: &[&str], labels: &Labels| {
            let mut findings = hosts
                .iter()
                .map(|host| Finding::unfinished_adoption("").on_node(None, host))
                .collect();
            merge_adoption(&mut findings, labels);
            Vec::from_iter(findings.into_iter().map(|finding| finding.message))
        };
        let labels = Labels::from([(PortHandover::label("web"), "override".to_owned())]);
        assert_eq!(merge(&["h2", "h1"], &labels), ["dockerd is in its own swarm mode on h1, h2"]);
        assert_eq!(merge(&[], &labels).len(), 1);
        assert!(merge(&[], &Labels::new()).is_empty());
    }
}
