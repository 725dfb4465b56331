//! Defines what a restored swarm still lacks. `swarm restore` waits on it.

use crate::{NodeId, text_enum::text_enum};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RecoveryStatus {
    /// The swarm saves no backups until these former managers are removed.
    pub awaited_managers: Vec<NodeId>,
    /// One item for each former node of a volume or a bind.
    pub missing_data: Vec<MissingData>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct MissingData {
    /// The name of a volume, or the path of a bind.
    pub name: String,
    pub state: MissingDataState,
    /// A sentence with the name, the cause and the remedy.
    pub message: String,
}

text_enum! {
    #[derive(Default)]
    MissingDataState as "MissingDataState" {
        /// The leader is restoring it, or is about to.
        #[default] Restoring = "restoring",
        /// The leader restores it once its former node is down.
        AwaitsFormerNode = "awaits former node",
        /// The leader restores it once a node fits its services.
        AwaitsNewNode = "awaits new node",
        /// No task uses it, so the restore has left it out.
        Unused = "unused",
        /// A label has excluded it from the backups.
        Dispensable = "dispensable",
        /// A task waits for a decision of the operator, for example after a failed restore.
        Blocked = "blocked",
    }
}
