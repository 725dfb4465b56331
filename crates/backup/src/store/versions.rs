//! Decides from the settings of a bucket whether a deletion frees space, and whether the bucket
//! deletes what the backups still need.
//!
//! For example, each bucket of Backblaze B2 has versions. A deletion only hides a pack there, until
//! a lifecycle rule removes the hidden version.
//!
//! This program deletes no version and changes no setting, because the versions protect the backups
//! from a stolen manager.

use super::objects::TOP_FOLDERS;
use crate::error::Result;
use serde::Deserialize;
use swarm_backup_job::LifecycleFault;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Versioning {
    status: String,
}

#[derive(Default, Deserialize)]
pub(super) struct Lifecycle {
    #[serde(default, rename = "Rule")]
    rules: Vec<Rule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Rule {
    /// It has no default, so the rules of another dialect fail to parse.
    status: String,
    /// The older form of the filter.
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    filter: Filter,
    #[serde(default)]
    expiration: Expiration,
    #[serde(default)]
    noncurrent_version_expiration: NoncurrentExpiration,
}

/// The numbers are text, because a service may send an empty element for a missing one.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Filter {
    prefix: String,
    #[serde(rename = "Tag")]
    tags: Vec<Tag>,
    object_size_greater_than: String,
    object_size_less_than: String,
    and: Option<Box<Filter>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Tag {
    key: String,
}

/// With neither field, it only removes delete markers.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Expiration {
    days: String,
    date: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NoncurrentExpiration {
    noncurrent_days: String,
    newer_noncurrent_versions: String,
}

/// Either setting alone can prove that deletions free space. Otherwise a failed look-up fails the
/// decision.
pub(super) fn find_fault(
    prefix: &str,
    versioning: Result<Versioning>,
    lifecycle: Result<Lifecycle>,
) -> Result<Option<LifecycleFault>> {
    if lifecycle.as_ref().is_ok_and(|lifecycle| lifecycle.expires_objects(prefix)) {
        return Ok(Some(LifecycleFault::ExpiresObjects));
    }

    if versioning.as_ref().is_ok_and(|versioning| !versioning.has_versions()) {
        return Ok(None);
    }
    if lifecycle?.frees_target(prefix) {
        return Ok(None);
    }

    // The bucket has versions, unless that look-up has failed.
    versioning.map(|_| Some(LifecycleFault::KeepsVersions))
}

/// Returns the keys of the top folders, each with its final slash.
fn list_folders(prefix: &str) -> [String; TOP_FOLDERS.len()] {
    TOP_FOLDERS.map(|name| format!("{prefix}/{name}/").trim_start_matches('/').to_owned())
}

impl Versioning {
    /// A suspended bucket still keeps the objects from before the suspension.
    fn has_versions(&self) -> bool {
        matches!(self.status.as_str(), "Enabled" | "Suspended")
    }
}

impl Lifecycle {
    fn frees_target(&self, prefix: &str) -> bool {
        let is_freed = |folder: &String| self.rules.iter().any(|rule| rule.frees_folder(folder));
        list_folders(prefix).iter().all(is_freed)
    }

    fn expires_objects(&self, prefix: &str) -> bool {
        let is_hit = |folder: &String| self.rules.iter().any(|rule| rule.expires_in(folder));
        list_folders(prefix).iter().any(is_hit)
    }
}

impl Rule {
    fn frees_folder(&self, folder: &str) -> bool {
        let expiration = &self.noncurrent_version_expiration;
        // A pack has only one version, so a rule that spares the newest ones spares each pack.
        let removes_all_versions =
            is_set(&expiration.noncurrent_days) && !is_set(&expiration.newer_noncurrent_versions);
        let covers_folder = folder.starts_with(&self.prefix) && self.filter.covers_folder(folder);

        self.status == "Enabled" && removes_all_versions && covers_folder
    }

    fn expires_in(&self, folder: &str) -> bool {
        let has_deadline = is_set(&self.expiration.days) || !self.expiration.date.is_empty();
        let reaches_folder = overlaps(folder, &self.prefix) && self.filter.reaches_folder(folder);

        self.status == "Enabled" && has_deadline && reaches_folder
    }
}

impl Filter {
    fn covers_folder(&self, folder: &str) -> bool {
        let limits_size =
            is_set(&self.object_size_greater_than) || is_set(&self.object_size_less_than);
        if self.needs_tag() || limits_size {
            return false;
        }

        folder.starts_with(&self.prefix)
            && self.and.as_ref().is_none_or(|inner| inner.covers_folder(folder))
    }

    /// Whether the filter may select some object of the folder.
    fn reaches_folder(&self, folder: &str) -> bool {
        !self.needs_tag()
            && overlaps(folder, &self.prefix)
            && self.and.as_ref().is_none_or(|inner| inner.reaches_folder(folder))
    }

    /// No object of a backup has a tag.
    fn needs_tag(&self) -> bool {
        self.tags.iter().any(|tag| !tag.key.is_empty())
    }
}

fn overlaps(folder: &str, prefix: &str) -> bool {
    folder.starts_with(prefix) || prefix.starts_with(folder)
}

fn is_set(number: &str) -> bool {
    !matches!(number, "" | "0")
}
