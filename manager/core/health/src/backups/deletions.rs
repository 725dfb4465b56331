//! Tells the operator that the bucket keeps what the backups delete, or deletes what they need.

use super::faults::takes_backups;
use swarm_access::View;
use swarm_state::{BackupSettings, DeletionEffect};
use swarm_types::{Finding, backups::BackupLocation};

const CHECK: &str = "backup-versions";
const NEXT_LOOK_UP: &str = "The leader reads the rules again within 15 minutes";

/// Returns an error if live data expires, a warning if deleted data stays, and a note if that is
/// unknown. The credentials of a well-protected bucket may be unable to read its rule, so the note
/// is no problem.
pub(super) fn describe_deletions(view: &View, settings: &BackupSettings) -> Option<Finding> {
    if !view.principal.rights.cluster || settings.enabled_at.is_none() {
        return None;
    }
    let Ok(BackupLocation::Bucket { name, prefix }) = settings.target.location() else {
        return None;
    };

    let scope = if prefix.is_empty() {
        "the whole bucket".to_owned()
    } else {
        format!("the prefix `{prefix}/`")
    };
    let rule = format!(
        "a lifecycle rule for {scope} with `NoncurrentVersionExpiration` after 30 days \
         (on Backblaze B2, `daysFromHidingToDeleting`). Let no current version expire"
    );

    match settings.deletion_effect? {
        DeletionEffect::FreesSpace => None,
        DeletionEffect::KeepsVersions => Some(Finding::warning(
            CHECK,
            format!(
                "deleted backups still take space, because the bucket {name} keeps versions and \
                 no lifecycle rule removes them"
            ),
            format!("Add {rule}. {NEXT_LOOK_UP}"),
        )),
        DeletionEffect::ExpiresBackups => Some(Finding::error(
            CHECK,
            format!(
                "a lifecycle rule of the bucket {name} deletes objects by their age, although the \
                 newest backup still needs the unchanged data of the first"
            ),
            format!(
                "Remove `Expiration` from the rules for {scope} (on Backblaze B2, \
                 `daysFromUploadingToHiding`), and run `swarm backup verify`. {NEXT_LOOK_UP}"
            ),
        )),
        DeletionEffect::Unknown => Some(Finding::note(
            CHECK,
            format!(
                "the leader could not read the settings of the bucket {name}, so deleted backups \
                 may still take space"
            ),
            format!(
                "Allow its credentials `s3:GetBucketVersioning` and \
                 `s3:GetLifecycleConfiguration`. A bucket with versions needs {rule}"
            ),
        )),
    }
}

/// Returns the error or the warning while the swarm writes to that bucket.
pub(crate) fn find_lifecycle_fault(view: &View) -> Option<Finding> {
    if !takes_backups(&view.state) {
        return None;
    }

    let settings = view.state.backups().settings()?;
    describe_deletions(view, settings).filter(|finding| !finding.is_note())
}
