//! The result of one reconciliation pass.

/// The changes and problems of one pass. A pass continues after a failure.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Entries that were created or replaced.
    pub added: usize,
    pub removed: usize,
    /// The additions and removals that undid external changes.
    pub repaired: usize,
    /// Deleted conntrack entries.
    pub purged: usize,
    /// Why encrypted networks reach no other node. The text is also in `warnings`.
    pub tunnel_error: Option<String>,
    /// Failures after which traffic may still reach a task that is out of service.
    pub errors: Vec<String>,
    /// Resources that are unavailable on this host, such as a port that is in use. They misdirect no traffic.
    pub warnings: Vec<String>,
}

impl Report {
    pub(crate) fn changes(&self) -> usize {
        self.added + self.removed
    }

    pub(crate) fn problems(&self) -> usize {
        self.errors.len() + self.warnings.len()
    }
}
