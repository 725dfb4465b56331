//! Sorts the volumes of this node by what the swarm wants from them.

use std::collections::BTreeSet;
use swarm_types::claims::{ClaimedCopy, CopyCondition, CopyRole, is_bind_path};

/// The names of volumes. One name may be in several sets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeClaims {
    /// The agent's sockets neither prune nor remove them.
    pub protected: BTreeSet<String>,
    /// A task of this node mounts them. The task may have ended.
    pub mounted: BTreeSet<String>,
    /// The swarm has a record of them on this node, even if their service is removed.
    pub recorded: BTreeSet<String>,
    /// Another copy has taken their place.
    pub superseded: BTreeSet<String>,
}

impl VolumeClaims {
    #[must_use]
    pub fn new(copies: &[ClaimedCopy], mounted: &[String]) -> Self {
        let mut claims = Self { mounted: mounted.iter().cloned().collect(), ..Self::default() };

        for copy in copies.iter().filter(|copy| !is_bind_path(&copy.name)) {
            claims.recorded.insert(copy.name.clone());
            if copy.is_protected {
                claims.protected.insert(copy.name.clone());
            }

            let has_moved_away = matches!(copy.condition, CopyCondition::Superseded(_));
            if has_moved_away || copy.role == CopyRole::Outdated {
                claims.superseded.insert(copy.name.clone());
            }
        }

        claims
    }

    #[must_use]
    pub fn protects(&self, name: &str) -> bool {
        self.protected.contains(name)
    }
}
