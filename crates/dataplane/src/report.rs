//! The result of one reconciliation pass.

/// What a pass found and did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// Entries that were missing or wrong and were made.
    pub added: usize,
    /// Entries that were there and should not be.
    pub removed: usize,
    /// Those among the above that nobody had asked to change since the last pass: somebody else did.
    pub repaired: usize,
    /// Tracked connections forgotten because who answered them is gone.
    pub purged: usize,
    /// Why encrypted networks reach no other node, if some are desired and do not; also among the limits.
    pub tunnel_error: Option<String>,
    /// What could not be done, as text for an operator. Everything else was done. Packets may still go to a task that was to
    /// get none.
    pub errors: Vec<String>,
    /// What this host cannot have as long as somebody else has it. That sends nothing to tasks that were to get nothing.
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
