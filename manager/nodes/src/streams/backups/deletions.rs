//! Asks the target whether a deletion frees space.

use super::{BackupRunner, RepositoryOrder};
use std::time::Duration;
use swarm_backup_job::{LifecycleFault, Operation};
use swarm_state::{BackupSettings, DeletionEffect};

/// `swarm backup enable` waits for the look-up.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(15);

/// Only reads the target. A failure or a timeout is [`DeletionEffect::Unknown`].
pub async fn observe_deletion_effect(
    runner: &dyn BackupRunner,
    settings: &BackupSettings,
) -> DeletionEffect {
    let order = RepositoryOrder::for_target(settings);
    let look_up = runner.maintain(&order, Operation::InspectDeletions);

    let error = match tokio::time::timeout(LOOK_UP_TIMEOUT, look_up).await {
        Ok(Ok(report)) => {
            return match report.lifecycle_fault {
                None => DeletionEffect::FreesSpace,
                Some(LifecycleFault::KeepsVersions) => DeletionEffect::KeepsVersions,
                Some(LifecycleFault::ExpiresObjects) => DeletionEffect::ExpiresBackups,
            };
        }
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };

    tracing::info!(error, "could not check whether the target of the backups keeps deleted data");
    DeletionEffect::Unknown
}
