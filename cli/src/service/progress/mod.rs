//! Waits for a service to converge and displays its progress.
//!
//! `tracker` turns API responses and the elapsed time into progress messages, and decides when to stop. `screen` renders the messages.
//! `wait` polls the API and is the only part with I/O or a clock.

mod job;
mod screen;
mod slots;
mod tracker;
mod wait;

pub(crate) use screen::Screen;
pub(crate) use tracker::{Step, Tracker};
pub(crate) use wait::{wait, wait_for_all};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Shown {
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

impl Shown {
    fn line(id: impl Into<String>, text: impl Into<String>) -> Self {
        Self::Line { id: id.into(), text: text.into(), bar: None }
    }
}
