//! Records the progress of a reboot in a node label, so that any client can continue it.

use super::members::{Member, MemberError};
use std::fmt;
use swarm_types::{Availability, NodeId, REBOOT_LABEL};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RebootRecord {
    /// Holds the values from before the drain. The same write drains the node.
    Started { availability: Availability, boot_id: String },
    /// The host is back, and the command has further hosts to reboot.
    Done,
}

impl RebootRecord {
    #[must_use]
    pub fn of(member: &Member) -> Option<Self> {
        let text = member.labels.get(REBOOT_LABEL)?;
        match text.split_once(',') {
            Some((availability, boot_id)) => Some(Self::Started {
                availability: availability.parse().ok()?,
                boot_id: boot_id.to_owned(),
            }),
            None => (text == "done").then_some(Self::Done),
        }
    }

    #[must_use]
    pub fn is_started(member: &Member) -> bool {
        matches!(Self::of(member), Some(Self::Started { .. }))
    }
}

impl fmt::Display for RebootRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started { availability, boot_id } => write!(f, "{availability},{boot_id}"),
            Self::Done => f.write_str("done"),
        }
    }
}

/// Checks that no other command is about to take a second manager down. Of two unfinished reboots,
/// the lower id continues first.
pub fn check_other_reboots(members: &[Member], id: NodeId) -> Result<(), MemberError> {
    let managers = || members.iter().filter(|member| member.supports_quorum());
    let rebooting = managers().filter(|member| {
        RebootRecord::is_started(member) && member.availability == Availability::Drain
    });

    match rebooting.min_by_key(|member| member.id) {
        Some(other) if other.id != id && managers().any(|member| member.id == id) => {
            Err(MemberError::Rebooting(other.name.clone()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::members::tests::members;
    use super::*;

    #[test]
    fn only_one_reachable_manager_continues_beside_unfinished_reboots() {
        let mut members = members("LWmMM");
        for member in &mut members[1..] {
            member.labels.insert(REBOOT_LABEL.into(), "active,1".into());
            member.availability = Availability::Drain;
        }
        let may_continue = Vec::from_iter(
            members.iter().map(|member| check_other_reboots(&members, member.id).is_ok()),
        );
        assert_eq!(may_continue, [false, true, true, true, false]);
    }
}
