//! Counts the work that rules and middlewares do for one request.

use std::cell::Cell;

/// An allowance of steps. A step is one state of a regular expression for one byte, or other work
/// of about 10 ns.
///
/// Each operation pays for its worst case before it runs. A result means nothing once the meter is
/// exhausted.
#[derive(Debug)]
pub struct WorkMeter {
    remaining: Cell<Option<usize>>,
}

impl WorkMeter {
    #[must_use]
    pub fn new(steps: usize) -> Self {
        Self { remaining: Cell::new(Some(steps)) }
    }

    /// Returns whether the work may run. After one refusal the meter refuses all work.
    #[inline]
    #[must_use]
    pub fn charge(&self, steps: usize) -> bool {
        self.remaining.set(self.remaining.get().and_then(|remaining| remaining.checked_sub(steps)));
        !self.is_exhausted()
    }

    #[inline]
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.remaining.get().is_none()
    }

    pub(crate) fn exhaust(&self) {
        self.remaining.set(None);
    }
}
