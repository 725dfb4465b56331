//! Decides whether a file means what it means for `docker stack` or for Compose, and reports where
//! that matters.

use std::cell::RefCell;
use std::collections::BTreeSet;

/// The tool whose meaning a file has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Dialect {
    /// `docker stack`.
    #[default]
    Stack,
    /// Compose 5, selected by `--compose`.
    Compose,
}

impl Dialect {
    #[must_use]
    pub fn from_flag(is_compose: bool) -> Self {
        if is_compose { Self::Compose } else { Self::Stack }
    }
}

/// The parts of a project that `--compose` would change.
#[derive(Debug, Clone, Default)]
pub(crate) struct DialectDifferences(RefCell<BTreeSet<String>>);

impl DialectDifferences {
    pub(crate) fn add(&self, subject: impl Into<String>) {
        self.0.borrow_mut().insert(subject.into());
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let subjects = Vec::from_iter(self.0.borrow().iter().cloned()).join("; ");
        if subjects.is_empty() {
            return None;
        }

        Some(format!(
            "Reading the file as `docker stack` does. With --compose, these would differ: \
             {subjects}"
        ))
    }
}
