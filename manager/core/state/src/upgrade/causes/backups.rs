//! Reads the error of a backup.

use crate::BackupSource;
use swarm_types::backups::{BackupFault, FREEZE_OVERRUN, MISSING_MOUNT};

pub(super) fn convert(source: &BackupSource) -> Option<BackupSource> {
    let failure = source.last_backup.as_ref()?.failure.as_ref()?;
    let lacked_space = derive_backup_fault(&failure.error) == Some(BackupFault::LackOfSpace);
    if failure.lacked_space || !lacked_space {
        return None;
    }

    let mut source = source.clone();
    source.last_backup.as_mut()?.failure.as_mut()?.lacked_space = true;
    Some(source)
}

/// Takes the refusal of a node. Agents send only its text, because a manager of 0.3 fails on an
/// unknown variant of `VolumeError`.
#[must_use]
pub fn derive_backup_fault(error: &str) -> Option<BackupFault> {
    if error.contains(FREEZE_OVERRUN) {
        Some(BackupFault::FreezeOverrun)
    } else if error.contains("the disk can spare") || error.contains("the disk is nearly full") {
        Some(BackupFault::LackOfSpace)
    } else if error.contains(MISSING_MOUNT) {
        Some(BackupFault::MissingMount)
    } else {
        None
    }
}
