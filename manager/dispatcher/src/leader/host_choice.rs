//! Decides which host has the identity of a node. Does no I/O.
//!
//! For example, `n2` runs at 10.0.0.2, and an agent with its certificate connects from 10.0.0.9.
//! The host has moved, or its disk was cloned. Nothing on the disk tells the two cases apart. But
//! an agent has one session at a time, so a response on the session of `n2` proves a second host.
//! So does a reply of the data path of `n2` at 10.0.0.2, which outlives a stopped agent.
//!
//! Invariants:
//! - Only a proof refuses a host. A lost file, an old snapshot or a restored state never does.
//! - A host with unchanged addresses costs no question and no write.
//! - The refused agent stores its refusal, so the original keeps the node through any absence.
//! - A copy that boots while the original is silent looks like a move. The original gets the node
//!   back if it returns within [`RETURN_PERIOD`].

use std::{net::IpAddr, time::Duration};
use swarm_protocol::HostStanding;
use swarm_state::Node;
use swarm_types::{
    Timestamp,
    hosts::{HostAddress, OtherHost, PreviousHost},
};

/// Covers an operator who shuts a machine down, clones it, and boots both. Later the newcomer has
/// probably written data that the original lacks.
const RETURN_PERIOD: Duration = Duration::from_secs(600);
/// Further copies are refused too, but not named.
const COPIES_MAX: usize = 8;

/// A host that asks for a session.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub(crate) address: HostAddress,
    pub(crate) interface_addresses: Vec<IpAddr>,
    pub(crate) standing: HostStanding,
}

/// How likely a candidate is a second host. It decides how long the leader waits for a response on
/// the node's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suspicion {
    None,
    /// The session is probably the candidate's own, and half-open.
    Weak,
    Strong,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostDecision {
    Accept,
    /// The candidate is the original, and the host with the session is its copy.
    DisplaceCopy,
    /// A copy ran at the candidate's address a moment ago. The candidate tries again.
    Postpone,
    Refuse,
}

impl Candidate {
    pub(crate) fn assess(&self, node: &Node) -> Suspicion {
        let has_registered = !node.api.description.hostname.is_empty();
        if !has_registered || !self.has_new_addresses(node) {
            return Suspicion::None;
        }
        if self.is_listed_copy(node) {
            return Suspicion::Strong;
        }

        match self.standing {
            // The agent dials another manager, or another interface has changed.
            _ if self.keeps_data_path(node) => Suspicion::Weak,
            HostStanding::Started | HostStanding::Chosen => Suspicion::Strong,
            // Only a clone with the memory of its original has had a session.
            HostStanding::Resumed => Suspicion::Weak,
        }
    }

    /// Returns the node's address if a reply of its data path there proves a second host.
    pub(crate) fn find_address_to_probe(&self, node: &Node) -> Option<IpAddr> {
        // A live move must stay fast, and the operator's choice outranks a host without an agent.
        if self.standing != HostStanding::Started {
            return None;
        }

        // The candidate itself would reply at an address that it has kept, or at that of its NAT.
        let ip = node.host_address().ip()?;
        let was_local = node.host_addresses.contains(&ip);
        let may_be_kept =
            self.interface_addresses.is_empty() || self.interface_addresses.contains(&ip);
        if was_local && !may_be_kept { Some(ip) } else { None }
    }

    /// `is_occupied` says whether a session or the data path of the node has responded.
    pub(crate) fn decide(&self, node: &Node, is_occupied: bool, now: Timestamp) -> HostDecision {
        let is_chosen = self.standing == HostStanding::Chosen;

        match (is_occupied, self.is_returning(node, now)) {
            (true, true) => HostDecision::DisplaceCopy,
            (true, false) => HostDecision::Refuse,
            // The copy could not store its refusal, or was reset to its snapshot.
            (false, false) if self.is_listed_copy(node) && !is_chosen => HostDecision::Postpone,
            (false, _) => HostDecision::Accept,
        }
    }

    /// Returns the number of the node's moves once this candidate is registered.
    pub(crate) fn count_moves(&self, node: &Node) -> u64 {
        node.hosts.moves + u64::from(self.has_new_addresses(node))
    }

    /// Records an accepted candidate. `node` must still have its former addresses.
    pub(super) fn record_arrival(&self, node: &mut Node, now: Timestamp) {
        if !self.has_new_addresses(node) {
            return;
        }
        node.hosts.moves += 1;

        let former = node.host_address();
        let has_new_ip = former.ip() != self.address.ip();
        if has_new_ip {
            node.hosts.copies.retain(|copy| copy.address.ip() != self.address.ip());
        }

        let is_returning = self.is_returning(node, now);
        // An agent that dials another manager changes only its source.
        if is_returning && !self.keeps_data_path(node) {
            node.hosts.displaced = Some(OtherHost { address: former.clone(), since: now });
        }
        if is_returning || self.standing == HostStanding::Chosen {
            node.hosts.previous = None;
            return;
        }

        // A second copy must not end the right of the original.
        let awaits_other_host = find_awaited_host(node, now)
            .is_some_and(|host| !has_new_ip || host.address.ip() != former.ip());
        let has_registered = !node.api.description.hostname.is_empty();
        let may_be_copy = has_registered && self.standing == HostStanding::Started;
        if may_be_copy && !awaits_other_host {
            node.hosts.previous = Some(PreviousHost {
                address: former,
                interface_addresses: node.host_addresses.clone(),
                since: now,
            });
        }
    }

    fn keeps_data_path(&self, node: &Node) -> bool {
        let Some(ip) = self.address.data_path else { return false };

        // A copy still names the original's address if that belongs to a NAT, or if the copy's
        // interface has another name.
        let is_own = self.interface_addresses.contains(&ip)
            || self.interface_addresses == node.host_addresses;
        is_own && node.data_path_addr == Some(ip)
    }

    fn has_new_addresses(&self, node: &Node) -> bool {
        self.address != node.host_address() || self.interface_addresses != node.host_addresses
    }

    fn is_listed_copy(&self, node: &Node) -> bool {
        // Behind a NAT, the original may have the address of its copy.
        let ip = self.address.ip();
        ip != node.host_address().ip()
            && node.hosts.copies.iter().any(|copy| copy.address.ip() == ip)
    }

    fn is_returning(&self, node: &Node, now: Timestamp) -> bool {
        let Some(host) = find_awaited_host(node, now) else { return false };

        if host.address.ip() == node.host_address().ip() {
            // The two hosts differ only in their source or in their interfaces.
            host.address == self.address && host.interface_addresses == self.interface_addresses
        } else {
            host.address.ip() == self.address.ip()
        }
    }
}

/// Returns the host that may still take the node back.
fn find_awaited_host(node: &Node, now: Timestamp) -> Option<&PreviousHost> {
    node.hosts.previous.as_ref().filter(|host| now.since(host.since) < RETURN_PERIOD)
}

/// Changes nothing if the copy is listed.
pub(super) fn record_copy(node: &mut Node, address: &HostAddress, now: Timestamp) {
    let copies = &mut node.hosts.copies;
    if copies.len() < COPIES_MAX && copies.iter().all(|copy| copy.address.ip() != address.ip()) {
        copies.push(OtherHost { address: address.clone(), since: now });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use HostStanding::{Chosen, Resumed, Started};
    use swarm_types::{NodeId, NodeState};

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_nanos(1).after(Duration::from_secs(seconds))
    }

    /// All hosts are behind one NAT.
    fn host(number: u8, standing: HostStanding) -> Candidate {
        let ip = IpAddr::from([10, 0, 0, number]);
        Candidate {
            address: HostAddress { source: "192.0.2.1".into(), data_path: Some(ip) },
            interface_addresses: vec![ip],
            standing,
        }
    }

    /// Returns a node that joined on host 1, and that these hosts then took in turn.
    fn node_after(arrivals: &[Candidate]) -> Node {
        let id = NodeId::from_random([1; 16]);
        let mut node = swarm_fixtures::node(id, "", NodeState::Ready, at(0));
        for candidate in [host(1, Started)].iter().chain(arrivals) {
            candidate.record_arrival(&mut node, at(0));
            node.api.description.hostname = "h1".into();
            node.api.status.addr.clone_from(&candidate.address.source);
            node.data_path_addr = candidate.address.data_path;
            node.host_addresses.clone_from(&candidate.interface_addresses);
        }
        node
    }

    #[test]
    fn a_restart_or_a_rollback_in_place_costs_no_question_and_no_write() {
        let node = node_after(&[]);

        assert_eq!(host(1, Started).assess(&node), Suspicion::None);
        assert_eq!(node_after(&[host(1, Started)]), node);
    }

    #[test]
    fn another_address_is_refused_only_if_the_session_responds() {
        let node = node_after(&[]);

        for (standing, suspicion) in
            [(Started, Suspicion::Strong), (Chosen, Suspicion::Strong), (Resumed, Suspicion::Weak)]
        {
            let candidate = host(2, standing);
            assert_eq!(candidate.assess(&node), suspicion);
            assert_eq!(candidate.decide(&node, true, at(0)), HostDecision::Refuse);
            assert_eq!(candidate.decide(&node, false, at(0)), HostDecision::Accept);
        }
    }

    #[test]
    fn only_an_address_that_cannot_lead_to_the_candidate_is_probed() {
        let node = node_after(&[]);
        let old_ip = IpAddr::from([10, 0, 0, 1]);
        let with_old_ip = Candidate { interface_addresses: vec![old_ip], ..host(2, Started) };
        let behind_nat = Node { data_path_addr: Some([192, 0, 2, 1].into()), ..node.clone() };

        assert_eq!(host(2, Started).find_address_to_probe(&node), Some(old_ip));
        assert_eq!(host(2, Started).find_address_to_probe(&behind_nat), None);
        for candidate in [with_old_ip, host(2, Resumed), host(2, Chosen)] {
            assert_eq!(candidate.find_address_to_probe(&node), None, "{candidate:?}");
        }
    }

    #[test]
    fn a_listed_copy_takes_a_silent_node_only_if_the_operator_chose_it() {
        let mut node = node_after(&[]);

        record_copy(&mut node, &host(2, Started).address, at(0));

        assert_eq!(host(2, Started).decide(&node, false, at(0)), HostDecision::Postpone);
        assert_eq!(host(2, Chosen).decide(&node, false, at(0)), HostDecision::Accept);
        assert_eq!(host(3, Started).decide(&node, false, at(0)), HostDecision::Accept);
    }

    #[test]
    fn an_original_that_boots_soon_after_its_copies_gets_the_node_back() {
        let node = node_after(&[host(2, Started), host(3, Started)]);

        assert_eq!(host(1, Started).decide(&node, true, at(599)), HostDecision::DisplaceCopy);
        assert_eq!(host(1, Started).decide(&node, true, at(600)), HostDecision::Refuse);
        assert_eq!(host(2, Resumed).decide(&node, true, at(1)), HostDecision::Refuse);
    }

    #[test]
    fn an_original_gets_the_node_back_from_a_copy_that_advertises_its_address() {
        let same_nat = Candidate { address: host(1, Started).address, ..host(2, Started) };
        let mut other_nat = host(1, Started);
        other_nat.address.source = "192.0.2.2".into();
        assert_eq!(same_nat.assess(&node_after(&[])), Suspicion::Strong);

        for copy in [same_nat, other_nat] {
            let taken = node_after(std::slice::from_ref(&copy));
            let returned = node_after(&[copy.clone(), host(1, Resumed)]);

            assert_eq!(host(1, Resumed).decide(&taken, true, at(1)), HostDecision::DisplaceCopy);
            assert_eq!(copy.decide(&returned, true, at(1)), HostDecision::Refuse);
        }
    }

    #[test]
    fn the_node_remembers_a_displaced_copy_and_no_plain_move() {
        let moved = node_after(&[host(2, Started)]);
        let returned = node_after(&[host(2, Started), host(1, Started)]);

        assert_eq!(moved.hosts.displaced, None);
        assert_eq!(returned.hosts.displaced.unwrap().address, host(2, Started).address);
    }

    #[test]
    fn a_host_that_dials_another_manager_displaces_no_copy() {
        let mut by_loopback = host(1, Started);
        by_loopback.address.source = "127.0.0.1".into();

        let node = node_after(&[by_loopback, host(1, Resumed)]);

        assert_eq!(node.hosts.displaced, None);
    }

    #[test]
    fn a_displaced_copy_does_not_get_the_node_back() {
        let node = node_after(&[host(2, Started), host(1, Started)]);

        assert_eq!(host(2, Resumed).decide(&node, true, at(1)), HostDecision::Refuse);
    }

    #[test]
    fn the_old_address_has_no_right_after_a_live_move_or_a_choice() {
        for standing in [Resumed, Chosen] {
            let node = node_after(&[host(2, standing)]);

            assert_eq!(host(1, Started).decide(&node, true, at(1)), HostDecision::Refuse);
        }
    }
}
