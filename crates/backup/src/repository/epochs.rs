//! Stores the records of the epochs, and refuses the writes of an epoch that has lost the target.
//!
//! For example, a cut-off site uploads a volume for an hour, and the operator restores the swarm
//! elsewhere meanwhile. The upload then fails at its next pack, and leaves no snapshot.
//!
//! The check and the write are two requests, because some services ignore the conditions of a
//! write. A snapshot that falls between them carries its epoch, so no restore prefers it.

use super::{
    cipher::Cipher,
    files::{Folder, OpenRepository},
};
use crate::{
    error::{Result, damaged, refused},
    upgrade,
};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use swarm_backup_job::{RUN_LABEL, STATE_REPOSITORY, Snapshot};
use swarm_types::backups::epochs::{EpochRecord, SavedState, TargetSurvey};

/// restic ignores this folder.
const FOLDER: &str = "state/epochs";
const CLAIM_PREFIX: &str = "claim-";
const NOTICE_PREFIX: &str = "notice-";
/// A record has a few numbers and host names. A larger one counts as damaged.
const RECORD_JSON_BYTES_MAX: usize = 16 << 10;
/// Each recovery adds at most two. A target with more counts as damaged.
const RECORDS_MAX: usize = 4096;
/// A check takes a few requests, so a long operation repeats it only this often.
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl OpenRepository {
    /// Omits the states with the IDs in `known`, because each one costs a request.
    pub(crate) fn survey(&self, known: &BTreeSet<String>) -> Result<TargetSurvey> {
        let mut survey = self.read_epoch_records(&[CLAIM_PREFIX, NOTICE_PREFIX])?;

        let ids = self.list(Folder::Snapshots)?.into_keys();
        for id in ids.filter(|id| !known.contains(id.to_hex().as_str())) {
            let Some(stored) = self.read_snapshot(id)? else { continue };
            let epoch = upgrade::read_epoch(&stored.snapshot, &survey.claims);
            let Snapshot { id, time, mut labels, .. } = stored.snapshot;
            survey.states.push(SavedState { id, time, epoch, run: labels.remove(RUN_LABEL) });
        }
        Ok(survey)
    }

    /// Fails for a record at which `swarm restore` would fail. Only the state's repository has any.
    pub(crate) fn check_epoch_records(&self) -> Result {
        if self.location.path == STATE_REPOSITORY {
            self.read_epoch_records(&[CLAIM_PREFIX, NOTICE_PREFIX])?;
        }
        Ok(())
    }

    pub(crate) fn record_epoch(&self, record: &EpochRecord) -> Result {
        let name = match record {
            EpochRecord::Claim(claim) => {
                format!("{CLAIM_PREFIX}{}-{}", claim.sequence, claim.epoch)
            }
            EpochRecord::Notice(notice) => format!("{NOTICE_PREFIX}{}", notice.epoch),
        };

        let sealed = self.epoch_cipher().seal_json(record)?;
        self.writable_store()?.write(&format!("{FOLDER}/{name}"), sealed.into())
    }

    /// Like [`Self::require_ownership`], but trusts a check of the last seconds.
    pub(super) fn require_recent_ownership(&self) -> Result {
        match self.owner_checked_at.get() {
            Some(checked_at) if checked_at.elapsed() < OWNER_CHECK_INTERVAL => Ok(()),
            _ => self.require_ownership(),
        }
    }

    /// Fails if the last claim in the target is that of another epoch.
    pub(super) fn require_ownership(&self) -> Result {
        let Some(epoch) = self.location.epoch else { return Ok(()) };

        let started_at = Instant::now();
        if self
            .read_epoch_records(&[CLAIM_PREFIX])?
            .owner()
            .is_some_and(|owner| owner.epoch != epoch)
        {
            return Err(refused(
                "another swarm owns the target of the backups: see `swarm doctor`",
            ));
        }

        self.owner_checked_at.set(Some(started_at));
        Ok(())
    }

    fn read_epoch_records(&self, prefixes: &[&str]) -> Result<TargetSurvey> {
        let mut files = self.store.list(FOLDER)?;
        files.retain(|(name, _)| prefixes.iter().any(|prefix| name.starts_with(prefix)));
        if files.len() > RECORDS_MAX {
            return Err(damaged(format!("{FOLDER} has more than {RECORDS_MAX} files")));
        }

        let cipher = self.epoch_cipher();
        let mut survey = TargetSurvey::default();
        for (name, _) in files {
            let path = format!("{FOLDER}/{name}");
            let Some(sealed) = self.store.read(&path, None)? else { continue };

            // It may be the last claim, so only a person may give it up.
            let Some(record) = cipher.unseal_json(&sealed, RECORD_JSON_BYTES_MAX) else {
                return Err(damaged(format!("{path:?} has wrong contents; delete that file")));
            };
            survey.add(record);
        }
        Ok(survey)
    }

    /// No node gets this key, so a worker cannot forge a claim.
    fn epoch_cipher(&self) -> Cipher {
        Cipher::derive(&self.location.key, STATE_REPOSITORY)
    }
}
