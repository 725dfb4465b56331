//! Decides when the refused copy of a host counts as gone. Its notices stay out of the log, as
//! heartbeats do.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};
use swarm_state::Node;
use swarm_types::{NodeId, Timestamp};

/// A copy sends a notice every 5 s, and may dial two dead managers in between.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The node, and the IP address of its copy.
type CopyKey = (NodeId, Option<IpAddr>);

/// Tracks only the copies that the state lists, so invented addresses take no memory.
#[derive(Debug, Default)]
pub(super) struct CopyDeadlines(BTreeMap<CopyKey, Timestamp>);

impl CopyDeadlines {
    pub(super) fn track(&mut self, node: &Node, now: Timestamp) {
        for copy in &node.hosts.copies {
            self.0.entry((node.id(), copy.address.ip())).or_insert(now.after(SILENCE_MAX));
        }
    }

    pub(super) fn extend(&mut self, copy: CopyKey, now: Timestamp) {
        if let Some(deadline) = self.0.get_mut(&copy) {
            *deadline = now.after(SILENCE_MAX);
        }
    }

    pub(super) fn take_expired(&mut self, now: Timestamp) -> Vec<CopyKey> {
        let overdue = self.0.iter().filter(|(_, deadline)| **deadline <= now);
        let expired = overdue.map(|(copy, _)| *copy).collect();

        self.0.retain(|_, deadline| *deadline > now);
        expired
    }
}
