//! The long name of the engine network that backs a cluster network: `lan.sw01abcd.ID`.
//!
//! A backing network has this name if the plain one is taken. A network with `ConfigFrom` always
//! has it: the engine allows no label and no option there, so only the name marks it as ours.

use std::fmt;
use swarm_types::NetworkId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackingName<'a> {
    /// The name of the cluster network, which has no dot.
    pub name: &'a str,
    /// The driver name of the agent, because several agents can share an engine.
    pub owner: &'a str,
    pub id: NetworkId,
}

impl<'a> BackingName<'a> {
    /// Takes the name and `ConfigFrom.Network` of an engine network. Returns `None` unless an agent
    /// has created it from a config-only network.
    pub fn of_configured(engine_name: &'a str, config_from: &str) -> Option<Self> {
        if config_from.is_empty() {
            return None;
        }

        let (name, suffix) = engine_name.split_once('.')?;
        let (owner, id) = suffix.split_once('.')?;
        Some(Self { name, owner, id: NetworkId::parse(id).ok()? })
    }
}

impl fmt::Display for BackingName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.name, self.owner, self.id)
    }
}
