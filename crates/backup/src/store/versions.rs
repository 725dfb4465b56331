//! Decides from the settings of a bucket whether a deletion frees space.
//!
//! For example, each bucket of Backblaze B2 has versions. A deletion only hides a pack there, until
//! a lifecycle rule removes the hidden version.
//!
//! This program deletes no version and changes no setting, because the versions protect the backups
//! from a stolen manager.

use super::objects::TOP_FOLDERS;
use crate::error::Result;
use serde::Deserialize;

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

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NoncurrentExpiration {
    noncurrent_days: String,
    newer_noncurrent_versions: String,
}

/// Either setting alone can prove that deletions free space. Otherwise a failed look-up fails the
/// decision.
pub(super) fn keeps_deleted_data(
    prefix: &str,
    versioning: Result<Versioning>,
    read_lifecycle: impl FnOnce() -> Result<Lifecycle>,
) -> Result<bool> {
    if versioning.as_ref().is_ok_and(|versioning| !versioning.has_versions()) {
        return Ok(false);
    }
    if read_lifecycle()?.frees_target(prefix) {
        return Ok(false);
    }

    Ok(versioning?.has_versions())
}

impl Versioning {
    /// A suspended bucket still keeps the objects from before the suspension.
    fn has_versions(&self) -> bool {
        matches!(self.status.as_str(), "Enabled" | "Suspended")
    }
}

impl Lifecycle {
    fn frees_target(&self, prefix: &str) -> bool {
        TOP_FOLDERS.iter().all(|name| {
            let folder = format!("{prefix}/{name}/");
            self.rules.iter().any(|rule| rule.frees_folder(folder.trim_start_matches('/')))
        })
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
}

impl Filter {
    fn covers_folder(&self, folder: &str) -> bool {
        let needs_tag = self.tags.iter().any(|tag| !tag.key.is_empty());
        let limits_size =
            is_set(&self.object_size_greater_than) || is_set(&self.object_size_less_than);
        if needs_tag || limits_size {
            return false;
        }

        folder.starts_with(&self.prefix)
            && self.and.as_ref().is_none_or(|inner| inner.covers_folder(folder))
    }
}

fn is_set(number: &str) -> bool {
    !matches!(number, "" | "0")
}
