//! Judges whether a service can spare one member now.
//!
//! - **The quorum:** a healthy member stops only if enough other members are healthy.
//! - **The primary last:** it stops only if another member is healthy, and none is about to stop or
//!   to recover. It does not wait for a member that no node can run.

use crate::slots::SlotKey;
use std::collections::BTreeMap;
use swarm_state::State;
use swarm_types::{Availability, NodeId, NodeState, members::Quorum};

/// A reason is stored, so it only counts further members.
const NAMED_MEMBERS_MAX: usize = 3;

/// The members of one service.
pub(super) struct Roster {
    pub(super) service: String,
    pub(super) quorum: Option<Quorum>,
    /// `None` for a global service, whose size is the number of its members.
    pub(super) replicas: Option<u64>,
    pub(super) primary: Option<SlotKey>,
    pub(super) members: BTreeMap<SlotKey, Member>,
}

pub(super) struct Member {
    /// Its current or last node.
    pub(super) node: Option<NodeId>,
    pub(super) condition: Condition,
    /// Whether it passed its check at the last report. It is then protected, even if the others
    /// cannot count on it.
    pub(super) is_protected: bool,
    /// Whether an update, a drain or a constraint has yet to stop it.
    pub(super) is_due: bool,
    pub(super) ignores_quorum: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Healthy,
    /// It starts, fails its check, or waits for the update of its sidecar.
    Unhealthy,
    /// It is about to get a task.
    Vacant,
    /// Its node has no session or no engine, so its last report may be outdated.
    Unconfirmed,
    /// It stops as soon as its successor is ready.
    HandingOver,
    /// It runs until its host shuts down.
    Rebooting,
    /// The same operation stops it, and it does not return meanwhile.
    StopsToo,
    /// Its restart policy allows no further task.
    Ended,
    /// No node can run it.
    Stranded,
}

impl Condition {
    fn may_recover(self) -> bool {
        match self {
            Self::Unhealthy
            | Self::Vacant
            | Self::Unconfirmed
            | Self::HandingOver
            | Self::Rebooting => true,
            Self::Healthy | Self::StopsToo | Self::Ended | Self::Stranded => false,
        }
    }
}

/// What a stop leaves in its slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopEffect {
    /// A healthy successor, as with start-first.
    KeepsMember,
    LosesMember,
}

impl Roster {
    /// Returns why the member in `slot` must not stop now. `state` only gives names to the nodes.
    pub(super) fn judge_stop(
        &self,
        slot: SlotKey,
        effect: StopEffect,
        state: &State,
    ) -> Option<String> {
        let own = self.members.get(&slot).filter(|member| member.is_protected)?;
        let healthy = self.others(slot, |other| other.condition == Condition::Healthy).len() as u64;
        let missing = self.others(slot, |other| other.condition != Condition::Healthy);

        let size = self.replicas.unwrap_or(self.members.len() as u64);
        let needed = self.quorum.map_or(0, |quorum| quorum.needed(size));
        if effect == StopEffect::LosesMember && healthy < needed && !own.ignores_quorum {
            return Some(format!(
                "the quorum of {} is {needed}, and stopping {} would leave {healthy} healthy: {}",
                self.service,
                self.name(slot, state),
                self.describe_all(&missing, state)
            ));
        }
        if self.primary != Some(slot) {
            return None;
        }

        let awaited = if own.ignores_quorum {
            // The order still saves switchovers, and nothing holds these members.
            self.others(slot, |other| other.is_protected && other.is_due && other.ignores_quorum)
        } else if healthy == 0 {
            missing
        } else {
            self.others(slot, |other| {
                other.condition.may_recover() || other.is_protected && other.is_due
            })
        };
        if awaited.is_empty() {
            return None;
        }

        Some(format!(
            "the primary {} stops last, when the other members are healthy: {}",
            self.name(slot, state),
            self.describe_all(&awaited, state)
        ))
    }

    /// Also ends the primary's wait for the stop of this member.
    pub(super) fn assume(&mut self, slot: SlotKey, condition: Condition) {
        if let Some(member) = self.members.get_mut(&slot) {
            member.condition = condition;
            member.is_due = false;
        }
    }

    fn others(&self, slot: SlotKey, selects: impl Fn(&Member) -> bool) -> Vec<SlotKey> {
        let selected = self.members.iter().filter(|(key, member)| **key != slot && selects(member));
        selected.map(|(key, _)| *key).collect()
    }

    fn describe_all(&self, slots: &[SlotKey], state: &State) -> String {
        if slots.is_empty() {
            return "the service has no member to spare".to_owned();
        }

        let named = slots.iter().take(NAMED_MEMBERS_MAX);
        let mut parts = Vec::from_iter(named.map(|slot| self.describe(*slot, state)));
        if slots.len() > NAMED_MEMBERS_MAX {
            parts.push(format!("and {} more", slots.len() - NAMED_MEMBERS_MAX));
        }
        parts.join("; ")
    }

    fn describe(&self, slot: SlotKey, state: &State) -> String {
        let member = &self.members[&slot];
        let node = member.node.and_then(|id| state.node(id));
        let is_down = node.is_some_and(|node| node.api.status.state == NodeState::Down);
        let is_drained = node.is_some_and(|node| node.api.spec.availability == Availability::Drain);

        let fault = match member.condition {
            Condition::Healthy => "stops first",
            Condition::Unhealthy | Condition::Vacant => "is not healthy",
            Condition::Unconfirmed => "is not known to be healthy, because its node is not ready",
            Condition::HandingOver => "is being replaced",
            Condition::Rebooting => "is in the reboot of its host",
            Condition::StopsToo => "stops too",
            Condition::Ended => "has ended, and its restart policy allows no new task",
            Condition::Stranded if is_down => "is missing, because its node is down",
            Condition::Stranded if is_drained => "is missing, because its node is drained",
            Condition::Stranded => "is missing, because no node can run it",
        };

        let name = self.name(slot, state);
        match (slot, node) {
            (SlotKey::Number(_), Some(node)) => {
                format!("{name} on {} {fault}", node.api.description.hostname)
            }
            _ => format!("{name} {fault}"),
        }
    }

    fn name(&self, slot: SlotKey, state: &State) -> String {
        match slot {
            SlotKey::Number(number) => format!("{}.{number}", self.service),
            SlotKey::Node(node) => format!("{}.{}", self.service, state.hostname(node)),
            SlotKey::Primary(task) => format!("{}.{task}", self.service),
        }
    }
}
