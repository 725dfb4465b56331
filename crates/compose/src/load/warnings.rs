//! Collects the warnings of all files of a project. No warning quotes a value, because a value may
//! be a password.

use crate::dialect::DialectDifferences;
use crate::project::UnknownVariable;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

#[derive(Default)]
pub(super) struct LoadWarnings {
    pub(super) messages: Vec<String>,
    /// The key path of the first use, by the name of the variable.
    pub(super) unset_variables: BTreeMap<String, String>,
    /// With `--compose`, the unset variables including those with a default.
    pub(super) missing_variables: BTreeSet<String>,
    pub(super) dialect_differences: DialectDifferences,
    /// The variables through which each `.env` would change the result.
    pub(super) dot_env_variables: BTreeMap<PathBuf, BTreeSet<String>>,
    /// The first unset variable that an unreadable `.env` may define.
    pub(super) unknown_variable: Option<UnknownVariable>,
    /// Why `docker stack` gets another value, by key path.
    pub(super) differences: BTreeMap<String, &'static str>,
    /// `docker stack` has no result to differ from, because it lacks `include`, `extends` and
    /// `--compose`.
    pub(super) needs_compose: bool,
}

impl LoadWarnings {
    pub(super) fn into_messages(self) -> (Vec<String>, DialectDifferences) {
        let mut messages = self.messages;
        for (file, names) in self.dot_env_variables {
            let names = Vec::from_iter(names).join(", ");
            self.dialect_differences.add(format!("{names} from {}", file.display()));
        }

        for (name, path) in self.unset_variables {
            messages.push(format!("{path}: variable {name} is not set, so it counts as empty"));
        }
        if !self.needs_compose {
            for (path, reason) in self.differences {
                messages
                    .push(format!("{path}: `docker stack` gets another result, because {reason}"));
            }
        }

        let mut seen = BTreeSet::new();
        messages.retain(|message| seen.insert(message.clone()));
        (messages, self.dialect_differences)
    }
}
