//! Collects the warnings of all files of a project. No warning quotes a value, because a value may be a password.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

#[derive(Default)]
pub(super) struct LoadWarnings {
    pub(super) messages: Vec<String>,
    /// The key path of the first use, by the name of the variable.
    pub(super) unset_variables: BTreeMap<String, String>,
    /// The variables through which each `.env` would change the result.
    pub(super) dot_env_variables: BTreeMap<PathBuf, BTreeSet<String>>,
    /// Why `docker stack` gets another value, by key path.
    pub(super) differences: BTreeMap<String, &'static str>,
    /// `docker stack` rejects such a project, so it has no result to differ from.
    pub(super) has_include_or_extends: bool,
}

impl LoadWarnings {
    pub(super) fn into_messages(self) -> Vec<String> {
        let mut messages = self.messages;
        for (file, names) in self.dot_env_variables {
            let names = Vec::from_iter(names).join(", ");
            messages.push(format!("Ignoring {}, as `docker stack` does. To use its values, set these variables: {names}", file.display()));
        }
        for (name, path) in self.unset_variables {
            messages.push(format!("{path}: variable {name} is not set, so it counts as empty"));
        }
        for (path, reason) in self.differences.into_iter().filter(|_| !self.has_include_or_extends) {
            messages.push(format!("{path}: `docker stack` gets another result, because {reason}"));
        }
        let mut seen = BTreeSet::new();
        messages.retain(|message| seen.insert(message.clone()));
        messages
    }
}
