//! Records whether a deletion in the target frees space.

use super::commands::put_settings;
use swarm_state::{BackupSettings, Change, DeletionEffect};

/// Returns `None` if the settings stay. A failed look-up neither raises nor ends a problem.
///
/// The change conflicts with settings that are newer than those of the look-up.
#[must_use]
pub fn record_deletion_effect(
    settings: &BackupSettings,
    observed: DeletionEffect,
) -> Option<Change> {
    let is_change = match settings.deletion_effect {
        None => true,
        Some(recorded) => observed != DeletionEffect::Unknown && observed != recorded,
    };
    if !is_change {
        return None;
    }

    Some(put_settings(BackupSettings { deletion_effect: Some(observed), ..settings.clone() }))
}
