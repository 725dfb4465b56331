//! `--ignore-quorum`, which the commands that stop tasks share. The managers decide.

use crate::command_line::BooleanFlag as _;

#[derive(clap::Args, Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QuorumFlag {
    /// Stop healthy members even if their service loses its quorum
    #[arg(long, boolean_flag())]
    ignore_quorum: Option<bool>,
}

impl QuorumFlag {
    pub(crate) fn new(is_set: bool) -> Self {
        Self { ignore_quorum: Some(is_set) }
    }

    pub(crate) fn is_set(self) -> bool {
        self.ignore_quorum == Some(true)
    }

    /// Adds the override to the path of a write, which may have a query.
    pub(crate) fn add_to(self, path: &str) -> String {
        if !self.is_set() {
            return path.to_owned();
        }

        let separator = if path.contains('?') { '&' } else { '?' };
        format!("{path}{separator}quorum=ignore")
    }
}
