//! Decides the condition of a copy from its claim and from what the host has. Performs no I/O.
//!
//! Example: the first check of `db_data` writes a marker. The operator later deletes the volume,
//! and creates one with the same name. That one has no marker, so the copy is lost.

use crate::executor::CopyObservation;
use std::time::Duration;
use swarm_types::{
    Timestamp,
    claims::{ClaimedCopy, CopyCondition, CopyRole, is_bind_path},
};
use swarm_volumes::{CopyMarker, VolumeDirectory, import_staging_name};

#[derive(Debug, PartialEq)]
pub(super) struct CopyVerdict {
    pub(super) condition: CopyCondition,
    /// Must be on the disk before the condition is reported. Otherwise the next check would find a
    /// loss.
    pub(super) new_marker: Option<CopyMarker>,
}

/// Why a task must not start on a copy.
#[derive(Debug, thiserror::Error)]
pub(super) enum StartRefusal {
    #[error(
        "volume {name} has an unfinished import: wait for it, repeat it, or remove volume {staging}"
    )]
    Importing { name: String, staging: String },
    /// The copy is lost or superseded.
    #[error("{cause}: {advice}")]
    Unusable { cause: String, advice: String },
}

/// `expects_data` tells whether the task's assignment lists the volume as existing.
pub(super) fn judge_start(
    claim: &ClaimedCopy,
    observed: CopyObservation,
    expects_data: bool,
    host: &str,
) -> Result<(), StartRefusal> {
    let name = &claim.name;
    let is_bind_with_data = is_bind_path(name)
        && claim.role == CopyRole::Current
        && claim.condition == CopyCondition::Present;
    let must_exist = expects_data || is_bind_with_data;
    let condition = judge_copy(claim, observed, true).condition;

    match condition.explain(name, host) {
        // The task needs the data, and an import has yet to install the files.
        _ if must_exist && observed == CopyObservation::Importing => {
            Err(StartRefusal::Importing { name: name.clone(), staging: import_staging_name(name) })
        }
        // A task that expects no data here may start with an empty volume.
        Some(_) if condition == CopyCondition::Lost && !must_exist => Ok(()),
        // The volume was deleted or has moved away: the task would run on empty or old data.
        Some((cause, advice)) => Err(StartRefusal::Unusable { cause, advice }),
        None => Ok(()),
    }
}

/// `is_mounted` tells whether a task that has not ended mounts the copy.
pub(super) fn judge_copy(
    claim: &ClaimedCopy,
    observed: CopyObservation,
    is_mounted: bool,
) -> CopyVerdict {
    let condition = match observed {
        CopyObservation::Volume(directory) => return judge_volume(claim, directory, is_mounted),
        // A bind has no marker, so any folder at its path counts as the copy.
        CopyObservation::Path { is_empty } => usable_condition(is_empty, is_mounted),
        CopyObservation::Unreadable => CopyCondition::Present,
        CopyObservation::Missing => CopyCondition::Lost,
        CopyObservation::Exempt | CopyObservation::SpecialFile => CopyCondition::Exempt,
        // The files are incomplete or invisible to the agent, so they prove no change.
        CopyObservation::Importing | CopyObservation::Hidden => claim.condition,
    };

    CopyVerdict { condition, new_marker: None }
}

/// The marker tells the recorded volume from another volume with the same name.
fn judge_volume(claim: &ClaimedCopy, directory: VolumeDirectory, is_mounted: bool) -> CopyVerdict {
    let since_epoch = claim.recorded_at.since(Timestamp::default());
    let recorded_at_ms = u64::try_from(since_epoch.as_millis()).unwrap_or_default();

    // Another copy took the place of this one after the time of the record. For example, the swarm
    // was restored from a backup that is older than a move.
    if let Some(marker) = directory.marker
        && marker.superseded_at_ms > recorded_at_ms
    {
        return CopyVerdict { condition: superseded_condition(marker), new_marker: None };
    }

    // Only the managers know that the copy is outdated. The marker keeps that fact on this node,
    // where a restore of the swarm cannot undo it.
    if claim.role == CopyRole::Outdated {
        let marker = CopyMarker { superseded_at_ms: recorded_at_ms + 1 };
        return CopyVerdict { condition: superseded_condition(marker), new_marker: Some(marker) };
    }

    let usable = usable_condition(directory.is_empty, is_mounted);
    match (directory.marker, claim.condition) {
        // The volume is the recorded one, even if an earlier check did not find it.
        (Some(_), _) => CopyVerdict { condition: usable, new_marker: None },
        // The first check accepts the volume that has the name. So does the check of a volume that
        // was exempt, because it had no data on this node.
        (None, CopyCondition::Unchecked | CopyCondition::Exempt) => {
            CopyVerdict { condition: usable, new_marker: Some(CopyMarker::default()) }
        }
        // The recorded volume was deleted, and a new volume has its name.
        (None, _) => CopyVerdict { condition: CopyCondition::Lost, new_marker: None },
    }
}

/// A mounted copy never counts as empty, because its task may write at any time.
fn usable_condition(is_empty: bool, is_mounted: bool) -> CopyCondition {
    if is_empty && !is_mounted { CopyCondition::Empty } else { CopyCondition::Present }
}

fn superseded_condition(marker: CopyMarker) -> CopyCondition {
    let since_epoch = Duration::from_millis(marker.superseded_at_ms);
    CopyCondition::Superseded(Timestamp::default().after(since_epoch))
}

pub(super) fn should_report(claim: &ClaimedCopy, condition: CopyCondition) -> bool {
    // The managers already know the condition.
    if condition == claim.condition {
        return false;
    }

    match claim.role {
        CopyRole::Current => true,
        // No service needs the copy. A later one must know whether it exists, and has files.
        CopyRole::Released => {
            matches!(condition, CopyCondition::Lost | CopyCondition::Empty)
                || claim.condition == CopyCondition::Empty
        }
        CopyRole::Expected | CopyRole::Outdated => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CopyCondition::{Empty, Exempt, Lost, Present, Superseded, Unchecked};
    use CopyRole::{Current, Outdated, Released};

    #[test]
    fn the_claim_and_the_marker_decide_the_condition() {
        let at = |ms: u64| Timestamp::default().after(Duration::from_millis(ms));
        let marker = |ms: Option<u64>| ms.map(|superseded_at_ms| CopyMarker { superseded_at_ms });
        let volume = |ms, is_empty| {
            CopyObservation::Volume(VolumeDirectory { marker: marker(ms), is_empty })
        };
        for (role, stored, observed, condition, new_marker, is_reported) in [
            (Current, Unchecked, volume(None, false), Present, Some(0), true),
            (Current, Unchecked, CopyObservation::Missing, Lost, None, true),
            (Current, Unchecked, CopyObservation::Hidden, Unchecked, None, false),
            (Current, Unchecked, CopyObservation::Importing, Unchecked, None, false),
            (Current, Unchecked, CopyObservation::Exempt, Exempt, None, true),
            (Current, Unchecked, CopyObservation::Unreadable, Present, None, true),
            (Current, Exempt, volume(None, false), Present, Some(0), true),
            (Current, Present, volume(Some(0), true), Empty, None, true),
            (Current, Present, volume(None, false), Lost, None, true),
            (Current, Present, CopyObservation::Hidden, Present, None, false),
            (Current, Present, volume(Some(11), false), Superseded(at(11)), None, true),
            (Current, Superseded(at(10)), volume(Some(10), false), Present, None, true),
            (Current, Lost, volume(None, false), Lost, None, false),
            (Current, Lost, volume(Some(0), false), Present, None, true),
            (Current, Lost, CopyObservation::Path { is_empty: false }, Present, None, true),
            (Released, Unchecked, volume(Some(0), false), Present, None, false),
            (Released, Unchecked, volume(Some(0), true), Empty, None, true),
            (Released, Empty, volume(Some(0), false), Present, None, true),
            (Released, Unchecked, CopyObservation::Missing, Lost, None, true),
            (Outdated, Present, volume(Some(10), false), Superseded(at(11)), Some(11), false),
            (Outdated, Present, volume(Some(20), false), Superseded(at(20)), None, false),
        ] {
            let claim = ClaimedCopy {
                name: "data".into(),
                recorded_at: at(10),
                role,
                condition: stored,
                is_protected: true,
                is_exclusive: false,
                is_blank: None,
                is_special_file: false,
            };
            let expected = CopyVerdict { condition, new_marker: marker(new_marker) };
            assert_eq!(judge_copy(&claim, observed, false), expected, "{claim:?} {observed:?}");
            assert_eq!(should_report(&claim, condition), is_reported, "{claim:?} {observed:?}");
            assert_ne!(judge_copy(&claim, observed, true).condition, Empty);
        }
    }
}
