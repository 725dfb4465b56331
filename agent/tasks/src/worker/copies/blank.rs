//! Decides whether the managers may count a copy as one without files. Performs no I/O.
//!
//! Example: `web` mounts `uploads`, and has never written to it. When its host fails, `web` may
//! start on another node, because it leaves nothing behind.

use std::time::Duration;
use swarm_types::claims::{ClaimedCopy, CopyCondition, CopyRole};
use tokio::time::Instant;

/// A database fills its volume within this time, and so is never reported as blank.
const BLANK_DELAY: Duration = Duration::from_secs(4);

/// What the checks have found since a task began to mount the copy.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum MountedFiles {
    NoneSince(Instant),
    /// It lasts while the copy is mounted, so that temporary files cause no series of reports.
    Found,
}

#[derive(Debug, PartialEq)]
pub(super) enum BlankVerdict {
    Blank,
    /// The copy is blank unless its task writes within [`BLANK_DELAY`]. It stays unchecked until then.
    Undecided,
    NotBlank,
}

/// `files` is `None` if no task mounts the copy, or if the check could not read it.
pub(super) fn judge_blank(
    claim: &ClaimedCopy,
    condition: CopyCondition,
    files: Option<MountedFiles>,
    now: Instant,
) -> BlankVerdict {
    // The managers would not store the report, so it would repeat forever.
    if claim.role != CopyRole::Current || claim.is_blank.is_none() {
        return BlankVerdict::NotBlank;
    }

    match (condition, files) {
        (CopyCondition::Empty, _) => BlankVerdict::Blank,
        (CopyCondition::Present, Some(MountedFiles::NoneSince(since))) => {
            // In any other condition, a copy that is not blank counts as one with files.
            let is_checked = claim.condition != CopyCondition::Unchecked;
            if is_checked || since + BLANK_DELAY <= now {
                BlankVerdict::Blank
            } else {
                BlankVerdict::Undecided
            }
        }
        _ => BlankVerdict::NotBlank,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use BlankVerdict::{Blank, NotBlank, Undecided};
    use CopyCondition::{Empty, Lost, Present, Unchecked};
    use CopyRole::{Current, Released};

    #[test]
    fn a_current_copy_is_blank_once_its_task_has_had_time_to_write() {
        let start = Instant::now();
        let now = start + BLANK_DELAY;
        let [long, short] = [start, now].map(|since| Some(MountedFiles::NoneSince(since)));

        for (role, stored, is_blank, condition, files, expected) in [
            (Current, Present, Some(false), Empty, None, Blank),
            (Current, Unchecked, Some(false), Present, long, Blank),
            (Current, Unchecked, Some(false), Present, short, Undecided),
            (Current, Present, Some(false), Present, short, Blank),
            (Current, Present, Some(true), Present, short, Blank),
            (Current, Present, Some(true), Present, Some(MountedFiles::Found), NotBlank),
            (Current, Present, Some(true), Present, None, NotBlank),
            (Current, Present, Some(true), Lost, long, NotBlank),
            (Current, Present, None, Empty, None, NotBlank),
            (Released, Present, Some(true), Empty, None, NotBlank),
        ] {
            let claim = ClaimedCopy {
                name: "data".into(),
                recorded_at: swarm_types::Timestamp::default(),
                role,
                condition: stored,
                is_protected: true,
                is_exclusive: false,
                is_blank,
                is_special_file: false,
            };

            assert_eq!(judge_blank(&claim, condition, files, now), expected, "{claim:?} {files:?}");
        }
    }
}
