//! Records the progress of a reboot in a node label, so that any client can continue it.

use super::members::Member;
use std::fmt;
use swarm_types::Availability;

pub const REBOOT_LABEL: &str = "swarm.reboot";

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
            Some((availability, boot_id)) => Some(Self::Started { availability: availability.parse().ok()?, boot_id: boot_id.to_owned() }),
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
