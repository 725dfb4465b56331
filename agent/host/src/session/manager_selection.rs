//! Decides in which order the agent tries the managers. The caller supplies the randomness.
//!
//! All known managers may have been replaced by former workers while the agent was offline. After a
//! few failed rounds the agent therefore also tries the fallback addresses, which belong to other
//! nodes.

use std::time::Duration;
use swarm_protocol::RECONNECT_DELAY_MAX;
use swarm_types::{Backoff, NodeId, RemoteManager};

/// Delays between connection attempts. The values are Docker's.
pub const RECONNECT_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(100), RECONNECT_DELAY_MAX)
        .with_increment(Duration::from_millis(100));

const ROUNDS_BEFORE_FALLBACK: usize = 3;

/// Selects one fallback address per round, so that the search among the known managers is barely
/// slower.
#[derive(Debug, Default)]
pub struct FallbackRotation {
    rounds: usize,
}

impl FallbackRotation {
    /// Returns the address for the next round. `first` is the index at which the rotation starts.
    pub fn next<'a>(&mut self, known: &'a [String], first: usize) -> Option<&'a str> {
        let tried = self.rounds.checked_sub(ROUNDS_BEFORE_FALLBACK);
        self.rounds += 1;

        let at = first.wrapping_add(tried?).checked_rem(known.len())?;
        known.get(at).map(String::as_str)
    }

    pub fn reset(&mut self) {
        self.rounds = 0;
    }
}

#[derive(Debug, Clone, Copy)]
pub struct LocalManager<'a> {
    pub node_id: NodeId,
    /// In order of preference; empty on a worker.
    pub addrs: &'a [String],
}

/// Returns the addresses for one round: the local manager, then the others in random order.
///
/// A local manager that is missing from a non-empty `managers` comes after the others: it is still
/// joining, or it was removed. The manager of the `previous` session comes last. `random` returns a
/// number below its argument.
///
/// A manager with two entries has an alternate address, which is its first entry. That address
/// precedes all other remote ones, because each advertised address may cost this host a timeout.
pub fn dial_order(
    local: LocalManager<'_>,
    managers: &[RemoteManager],
    previous: Option<&str>,
    mut random: impl FnMut(usize) -> usize,
) -> Vec<String> {
    let is_listed =
        managers.is_empty() || managers.iter().any(|manager| manager.node_id == local.node_id);
    let local = local.addrs;

    let mut addresses: Vec<String> = if is_listed { local.to_vec() } else { Vec::new() };
    let mut others: Vec<&str> = managers
        .iter()
        .map(|manager| manager.addr.as_str())
        .filter(|addr| !local.iter().any(|own| own == addr))
        .collect();
    while !others.is_empty() {
        addresses.push(others.swap_remove(random(others.len())).to_owned());
    }
    if !is_listed {
        addresses.extend_from_slice(local);
    }

    if let Some(previous) = previous
        && let Some(at) = addresses.iter().position(|addr| addr == previous)
    {
        let last = addresses.remove(at);
        addresses.push(last);
    }

    let has_later_entry =
        |at: usize| managers[at + 1..].iter().any(|later| later.node_id == managers[at].node_id);
    let is_alternate = |addr: &String| {
        managers.iter().position(|manager| manager.addr == *addr).is_some_and(has_later_entry)
    };
    let leading_local = addresses.iter().take_while(|addr| local.contains(addr)).count();
    addresses[leading_local..].sort_by_key(|addr| !is_alternate(addr));
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The manager at index `n` is on node `n`.
    fn managers(addrs: &[&str]) -> Vec<RemoteManager> {
        let manager =
            |(n, addr): (u8, &&str)| RemoteManager { node_id: node(n), addr: (*addr).to_owned() };
        (0..).zip(addrs).map(manager).collect()
    }

    fn node(n: u8) -> NodeId {
        NodeId::from_random([n; 16])
    }

    #[test]
    fn the_local_manager_is_first_and_the_previous_one_last() {
        let known = managers(&["a:1", "b:1", "c:1"]);
        let addrs = ["b:1".to_owned()];
        let local = LocalManager { node_id: node(1), addrs: &addrs };
        let none = LocalManager { node_id: node(9), addrs: &[] };
        assert_eq!(dial_order(local, &known, None, |_| 0), ["b:1", "a:1", "c:1"]);
        assert_eq!(dial_order(local, &known, Some("b:1"), |n| n - 1), ["c:1", "a:1", "b:1"]);
        assert_eq!(dial_order(none, &known, Some("z:1"), |_| 0), ["a:1", "c:1", "b:1"]);
        assert_eq!(dial_order(local, &[], None, |_| 0), ["b:1"]);
        assert!(dial_order(none, &[], Some("a:1"), |_| 0).is_empty());
    }

    #[test]
    fn an_alternate_address_precedes_the_advertised_ones() {
        let known = [managers(&["nat:1"]), managers(&["a:1", "b:1"])].concat();
        let worker = LocalManager { node_id: node(9), addrs: &[] };
        assert_eq!(dial_order(worker, &known, Some("nat:1"), |n| n - 1), ["nat:1", "b:1", "a:1"]);
        let manager = LocalManager { node_id: node(1), addrs: &["b:1".to_owned()] };
        assert_eq!(dial_order(manager, &known, None, |n| n - 1), ["b:1", "nat:1", "a:1"]);
    }

    #[test]
    fn a_removed_local_manager_is_not_tried_first() {
        let addrs = ["d:1".to_owned(), "e:1".to_owned()];
        let local = LocalManager { node_id: node(7), addrs: &addrs };
        assert_eq!(
            dial_order(local, &managers(&["a:1", "b:1"]), None, |_| 0),
            ["a:1", "b:1", "d:1", "e:1"]
        );
    }

    #[test]
    fn one_fallback_is_tried_per_round_after_three_rounds() {
        let known = ["a:1".to_owned(), "b:1".to_owned()];
        let mut rotation = FallbackRotation::default();
        let mut tried = |known: &[String]| {
            (0..6).map(|_| rotation.next(known, 1).unwrap_or("-").to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(tried(&known), ["-", "-", "-", "b:1", "a:1", "b:1"]);
        assert_eq!(tried(&[]), ["-"; 6]);
        rotation.reset();
        assert_eq!(rotation.next(&known, 0), None);
    }

    #[test]
    fn delays_grow_to_eight_seconds_and_reset() {
        let mut backoff = RECONNECT_BACKOFF;
        let delays: Vec<u128> =
            (0..9).map(|_| backoff.next_jittered_delay(1.0).as_millis()).collect();
        assert_eq!(delays, [100, 300, 700, 1500, 3100, 6300, 8000, 8000, 8000]);
        assert_eq!(backoff.next_jittered_delay(0.0), Duration::ZERO);
        backoff.reset();
        assert_eq!(backoff.next_jittered_delay(0.5), Duration::from_millis(50));
    }
}
