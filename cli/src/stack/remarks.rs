//! Prints the notes and the warnings of a plan or a deployment, with all warnings last.

use crate::output::{print_to_stderr, warn};
use anstyle::Style;

/// The warnings of the files and of their images, which the changes would scroll away.
///
/// Dropping it prints them, because one of them may explain the error that ends the command.
#[derive(Default)]
pub(super) struct HeldWarnings(Vec<String>);

impl HeldWarnings {
    pub(super) fn hold(&mut self, warnings: impl IntoIterator<Item = String>) {
        self.0.extend(warnings);
    }

    /// Takes the notes and the warnings of the manager.
    pub(super) fn print_with(mut self, notes: &[String], warnings: &[String]) {
        for note in notes {
            print_to_stderr(Style::new(), &format!("Note: {note}"));
        }

        self.0.extend_from_slice(warnings);
    }
}

impl Drop for HeldWarnings {
    fn drop(&mut self) {
        for warning in &self.0 {
            warn(warning);
        }
    }
}
