//! Builds the text of `inspect --pretty`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

/// A line break precedes each added line.
pub(crate) struct LineWriter(pub(crate) String);

impl LineWriter {
    pub(crate) fn line(&mut self, text: &str) {
        self.0.push('\n');
        self.0.push_str(text);
    }

    /// Adds a line unless `text` is empty.
    pub(crate) fn non_empty(&mut self, label: &str, text: &str) {
        if !text.is_empty() {
            self.line(&format!("{label}{text}"));
        }
    }

    /// Adds a title and one line per pair, unless `pairs` is empty.
    pub(crate) fn pairs(
        &mut self,
        title: &str,
        indent: &str,
        between: &str,
        pairs: &BTreeMap<String, String>,
    ) {
        if pairs.is_empty() {
            return;
        }

        self.line(title);
        for (key, value) in pairs {
            self.line(&format!("{indent}{key}"));
            if !value.is_empty() {
                let _ = write!(self.0, "{between}{value}");
            }
        }
    }
}
