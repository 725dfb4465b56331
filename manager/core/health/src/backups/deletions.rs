//! Tells the operator that the bucket keeps what the backups delete.

use super::faults::takes_backups;
use swarm_access::View;
use swarm_state::{BackupSettings, DeletionEffect};
use swarm_types::{Finding, backups::BackupLocation};

const CHECK: &str = "backup-versions";

/// Returns a warning if deleted data stays, and a note if that is unknown. The credentials of a
/// well-protected bucket may be unable to read its rule, so the note is no problem.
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
            format!("Add {rule}"),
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

/// Returns the warning while the swarm deletes in that bucket.
pub(crate) fn find_kept_versions(view: &View) -> Option<Finding> {
    if !takes_backups(&view.state) {
        return None;
    }

    let settings = view.state.backups().settings()?;
    describe_deletions(view, settings).filter(|finding| !finding.is_note())
}
