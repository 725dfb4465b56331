//! The messages that progress tracking produces and the screen renders.

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgressMessage {
    /// A status line. It replaces the previous line with the same id.
    Line {
        /// For example `overall progress` or `1/3`.
        id: String,
        text: String,
        /// Current and total steps.
        bar: Option<(u64, u64)>,
    },
    /// A plain line. Earlier status lines are no longer updated after it.
    Text(String),
}

impl ProgressMessage {
    pub fn line(id: impl Into<String>, text: impl Into<String>) -> Self {
        Self::Line { id: id.into(), text: text.into(), bar: None }
    }
}
