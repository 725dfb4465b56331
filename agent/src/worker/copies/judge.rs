//! Decides the condition of a copy from its claim and from what the host has. Performs no I/O.

use crate::executor::CopyObservation;
use std::time::Duration;
use swarm_types::{
    Timestamp,
    claims::{ClaimedCopy, CopyCondition, CopyRole},
};
use swarm_volumes::{CopyMarker, VolumeDirectory};

#[derive(Debug, PartialEq)]
pub(super) struct CopyVerdict {
    pub(super) condition: CopyCondition,
    /// Must be on the disk before the condition is reported. Otherwise the next check would find a
    /// loss.
    pub(super) new_marker: Option<CopyMarker>,
}

/// `is_mounted` tells whether a task that has not ended mounts the copy.
pub(super) fn judge_copy(
    claim: &ClaimedCopy,
    observed: CopyObservation,
    is_mounted: bool,
) -> CopyVerdict {
    let recorded_at_ms = u64::try_from(claim.recorded_at.since(Timestamp::default()).as_millis())
        .unwrap_or_default();
    let superseded = |marker: CopyMarker| {
        let since_epoch = Duration::from_millis(marker.superseded_at_ms);
        CopyCondition::Superseded(Timestamp::default().after(since_epoch))
    };
    let usable = |is_empty: bool| {
        if is_empty && !is_mounted { CopyCondition::Empty } else { CopyCondition::Present }
    };
    let mut new_marker: Option<CopyMarker> = None;
    let condition = match observed {
        CopyObservation::Missing => CopyCondition::Lost,
        CopyObservation::Importing | CopyObservation::Hidden => claim.condition,
        CopyObservation::Exempt => CopyCondition::Exempt,
        CopyObservation::Path { is_empty } => usable(is_empty),
        CopyObservation::Volume(VolumeDirectory { marker, is_empty }) => match marker {
            Some(marker) if marker.superseded_at_ms > recorded_at_ms => superseded(marker),
            _ if claim.role == CopyRole::Outdated => {
                superseded(*new_marker.insert(CopyMarker { superseded_at_ms: recorded_at_ms + 1 }))
            }
            Some(_) => usable(is_empty),
            // An exempt volume had no data on this node.
            None if matches!(claim.condition, CopyCondition::Unchecked | CopyCondition::Exempt) => {
                new_marker = Some(CopyMarker::default());
                usable(is_empty)
            }
            None => CopyCondition::Lost,
        },
    };
    CopyVerdict { condition, new_marker }
}

pub(super) fn should_report(claim: &ClaimedCopy, condition: CopyCondition) -> bool {
    let is_wanted = match claim.role {
        CopyRole::Current => true,
        CopyRole::Released => condition == CopyCondition::Lost,
        CopyRole::Expected | CopyRole::Outdated => false,
    };
    is_wanted && condition != claim.condition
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
            };
            let expected = CopyVerdict { condition, new_marker: marker(new_marker) };
            assert_eq!(judge_copy(&claim, observed, false), expected, "{claim:?} {observed:?}");
            assert_eq!(should_report(&claim, condition), is_reported, "{claim:?} {observed:?}");
            assert_ne!(judge_copy(&claim, observed, true).condition, Empty);
        }
    }
}
