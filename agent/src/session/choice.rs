//! Whom to try next, and after what pause. Pure: randomness is an argument.

use std::time::Duration;
use swarm_types::{Backoff, NodeId, RemoteManager};

/// Delays between connection attempts. The values are Docker's.
pub const RECONNECT_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(100), Duration::from_secs(8)).with_increment(Duration::from_millis(100));

/// After so many rounds in which no manager was found, other nodes are asked too.
const ROUNDS_WITHOUT_STAND_INS: usize = 3;

/// Which node to ask besides the managers, one in each round, so that the search for those that are
/// known goes on almost as fast.
#[derive(Debug, Default)]
pub struct StandIns {
    rounds: usize,
}

impl StandIns {
    /// Of `known`, the one to ask in the next round; `first` says with which to begin.
    pub fn next<'a>(&mut self, known: &'a [String], first: usize) -> Option<&'a str> {
        let asked = self.rounds.checked_sub(ROUNDS_WITHOUT_STAND_INS);
        self.rounds += 1;
        let at = first.wrapping_add(asked?).checked_rem(known.len())?;
        known.get(at).map(String::as_str)
    }

    /// A manager was found.
    pub fn reset(&mut self) {
        self.rounds = 0;
    }
}

/// This host's manager, if it has one.
#[derive(Debug, Clone, Copy)]
pub struct Own<'a> {
    /// This node.
    pub node_id: NodeId,
    /// Where its manager can be reached, the best first.
    pub addrs: &'a [String],
}

/// The addresses to try, in order: this host's own manager, then the others in random order. The own one comes after them if
/// the managers are known and it is none of them: it is on its way in, or was taken out and does not know yet. The one that was
/// just left comes last. `random` gives a number below its argument.
pub fn order(own: Own<'_>, managers: &[RemoteManager], left: Option<&str>, mut random: impl FnMut(usize) -> usize) -> Vec<String> {
    let is_one = managers.is_empty() || managers.iter().any(|m| m.node_id == own.node_id);
    let own = own.addrs;
    let mut addresses: Vec<String> = if is_one { own.to_vec() } else { Vec::new() };
    let mut others: Vec<&str> = managers.iter().map(|m| m.addr.as_str()).filter(|addr| !own.iter().any(|o| o == addr)).collect();
    while !others.is_empty() {
        addresses.push(others.swap_remove(random(others.len())).to_owned());
    }
    if !is_one {
        addresses.extend_from_slice(own);
    }
    if let Some(at) = left.and_then(|left| addresses.iter().position(|addr| addr == left)) {
        let last = addresses.remove(at);
        addresses.push(last);
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each on a node of its own, the first on node 0.
    fn managers(addrs: &[&str]) -> Vec<RemoteManager> {
        let manager = |(n, addr): (u8, &&str)| RemoteManager { node_id: node(n), addr: (*addr).to_owned() };
        (0..).zip(addrs).map(manager).collect()
    }

    fn node(n: u8) -> NodeId {
        NodeId::from_random([n; 16])
    }

    #[test]
    fn own_manager_first_the_one_just_left_last() {
        let known = managers(&["a:1", "b:1", "c:1"]);
        let addrs = ["b:1".to_owned()];
        let (own, none) = (Own { node_id: node(1), addrs: &addrs }, Own { node_id: node(9), addrs: &[] });
        assert_eq!(order(own, &known, None, |_| 0), ["b:1", "a:1", "c:1"]);
        assert_eq!(order(own, &known, Some("b:1"), |n| n - 1), ["c:1", "a:1", "b:1"]);
        assert_eq!(order(none, &known, Some("z:1"), |_| 0), ["a:1", "c:1", "b:1"]);
        assert_eq!(order(own, &[], None, |_| 0), ["b:1"]);
        assert!(order(none, &[], Some("a:1"), |_| 0).is_empty());
    }

    #[test]
    fn a_manager_that_was_taken_out_is_not_asked_first() {
        let addrs = ["d:1".to_owned(), "e:1".to_owned()];
        let own = Own { node_id: node(7), addrs: &addrs };
        assert_eq!(order(own, &managers(&["a:1", "b:1"]), None, |_| 0), ["a:1", "b:1", "d:1", "e:1"]);
    }

    #[test]
    fn after_some_rounds_one_other_node_is_asked_in_each() {
        let known = ["a:1".to_owned(), "b:1".to_owned()];
        let mut fallback_addrs = StandIns::default();
        let mut asked = |known: &[String]| (0..6).map(|_| fallback_addrs.next(known, 1).unwrap_or("-").to_owned()).collect::<Vec<_>>();
        assert_eq!(asked(&known), ["-", "-", "-", "b:1", "a:1", "b:1"]);
        assert_eq!(asked(&[]), ["-"; 6]);
        fallback_addrs.reset();
        assert_eq!(fallback_addrs.next(&known, 0), None);
    }

    #[test]
    fn pauses_grow_to_eight_seconds_and_start_again() {
        let mut backoff = RECONNECT_BACKOFF;
        let pauses: Vec<u128> = (0..9).map(|_| backoff.next_jittered_delay(1.0).as_millis()).collect();
        assert_eq!(pauses, [100, 300, 700, 1500, 3100, 6300, 8000, 8000, 8000]);
        assert_eq!(backoff.next_jittered_delay(0.0), Duration::ZERO);
        backoff.reset();
        assert_eq!(backoff.next_jittered_delay(0.5), Duration::from_millis(50));
    }
}
