//! What the leader asks of the other managers before it enables the backups.

use serde::{Deserialize, Serialize};
use swarm_types::backups::{BackupKey, BackupTarget};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TargetProbe {
    pub target: BackupTarget,
    pub key: BackupKey,
    /// Names an object that the leader has written to the target.
    pub marker: u64,
}
