//! The result of one reconciliation pass.

use std::fmt::Display;

/// The changes and problems of one pass. A pass continues after a failure.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Entries that were created or replaced.
    pub added: usize,
    pub removed: usize,
    /// One sentence for each addition or removal that undid an external change.
    pub repairs: Vec<String>,
    /// Deleted conntrack entries.
    pub purged: usize,
    /// Why encrypted networks reach no other node. The text is also in `warnings`.
    pub tunnel_error: Option<String>,
    /// Failures after which traffic may still reach a task that is out of service.
    pub errors: Vec<String>,
    /// Resources that are unavailable on this host, such as a port that is in use. They misdirect
    /// no traffic.
    pub warnings: Vec<String>,
    /// The changes of the current step. [`Self::end_step`] decides whether they are repairs.
    changes: Vec<String>,
}

#[derive(Clone, Copy)]
pub(crate) struct ProblemCounts {
    errors: usize,
    warnings: usize,
}

impl Report {
    pub(crate) fn record_addition(&mut self, subject: impl Display) {
        self.added += 1;
        self.changes.push(format!("{subject} was missing and is restored"));
    }

    pub(crate) fn record_replacement(&mut self, subject: impl Display) {
        self.added += 1;
        self.changes.push(format!("{subject} was changed and is restored"));
    }

    pub(crate) fn record_removal(&mut self, subject: impl Display) {
        self.removed += 1;
        self.changes.push(format!("{subject} was unexpected and is removed"));
    }

    /// Ends a step of the pass. Its changes are repairs if its desired state `is_unchanged`.
    pub(crate) fn end_step(&mut self, step: &str, is_unchanged: bool) {
        if is_unchanged {
            self.repairs.extend(self.changes.iter().map(|change| format!("{step}: {change}")));
        }
        self.changes.clear();
    }

    pub(crate) fn problem_counts(&self) -> ProblemCounts {
        ProblemCounts { errors: self.errors.len(), warnings: self.warnings.len() }
    }

    /// Returns the problems that were added after [`Self::problem_counts`].
    pub(crate) fn problems_since(&self, before: ProblemCounts) -> Vec<String> {
        [&self.errors[before.errors..], &self.warnings[before.warnings..]].concat()
    }
}
