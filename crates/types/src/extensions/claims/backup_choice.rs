//! Reads the labels that include a mount in the backups, or exclude it.

use super::{declared_targets, declares_target, is_disposable_target};
use crate::{
    Labels,
    backups::policy::{DUMP_LABEL, EXCLUDE_LABEL, INCLUDE_LABEL, dump_label},
};
use std::path::Path;

/// What the labels of a service say about the backup of one mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupChoice {
    Excluded,
    Included,
    /// Its files may be lost, and no label asks for their backup.
    Disposable,
}

impl BackupChoice {
    /// Returns `None` if no label names the target. Of several labels, the earlier variant wins.
    #[must_use]
    pub fn of(labels: &Labels, target: &str) -> Option<Self> {
        if declares_target(labels, EXCLUDE_LABEL, target) {
            Some(Self::Excluded)
        } else if declares_target(labels, INCLUDE_LABEL, target) {
            Some(Self::Included)
        } else if is_disposable_target(labels, target) {
            Some(Self::Disposable)
        } else {
            None
        }
    }
}

/// Adds a target to [`INCLUDE_LABEL`], unless a label has chosen for it or none can list it.
pub fn include_target(labels: &mut Labels, target: &str) {
    let is_listable = target.starts_with('/') && !target.contains(',');
    if !is_listable || BackupChoice::of(labels, target).is_some() {
        return;
    }

    let value = match labels.get(INCLUDE_LABEL) {
        Some(others) => format!("{others},{target}"),
        None => target.to_owned(),
    };
    labels.insert(INCLUDE_LABEL.to_owned(), value);
}

/// Returns each target that a label of the backups names, after the name of that label.
pub fn list_labelled_targets(labels: &Labels) -> impl Iterator<Item = (&'static str, &Path)> {
    let listed = [EXCLUDE_LABEL, INCLUDE_LABEL]
        .into_iter()
        .flat_map(move |label| declared_targets(labels, label).map(move |target| (label, target)));
    listed.chain(dump_label(labels).map(|(target, _)| (DUMP_LABEL, target)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claims::DISPOSABLE_LABEL;

    #[test]
    fn an_exclusion_wins_and_an_inclusion_overrules_no_choice() {
        let values = [(EXCLUDE_LABEL, "/a"), (INCLUDE_LABEL, "/a,/b"), (DISPOSABLE_LABEL, "/b,/c")];
        let mut labels = Labels::from(values.map(|(name, value)| (name.into(), value.into())));

        for target in ["/c", "/d", "/e,f"] {
            include_target(&mut labels, target);
        }

        assert_eq!(labels[INCLUDE_LABEL], "/a,/b,/d");
        assert_eq!(BackupChoice::of(&labels, "/a"), Some(BackupChoice::Excluded));
        assert_eq!(BackupChoice::of(&labels, "/b"), Some(BackupChoice::Included));
        assert_eq!(BackupChoice::of(&labels, "/c"), Some(BackupChoice::Disposable));
        assert_eq!(BackupChoice::of(&labels, "/e"), None);
    }
}
