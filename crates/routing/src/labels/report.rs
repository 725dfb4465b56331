//! Collects the problems in the labels of a service.

use swarm_types::{ServiceId, Severity, limits::truncate_status_text};

/// Further problems of one severity and one service are dropped, so the messages stay readable.
const MESSAGES_MAX: usize = 32;

/// Admission rejects a service with an error, and passes warnings to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub service: ServiceId,
    pub severity: Severity,
    pub message: String,
}

#[derive(Default)]
pub(crate) struct Report {
    errors: Vec<String>,
    warnings: Vec<String>,
}

impl Report {
    pub(crate) fn error(&mut self, message: String) {
        add_message(&mut self.errors, message);
    }

    pub(crate) fn warn(&mut self, message: String) {
        add_message(&mut self.warnings, message);
    }

    pub(crate) fn first_error(&self) -> Option<String> {
        self.errors.first().cloned()
    }

    pub(crate) fn into_problems(self, service: ServiceId) -> impl Iterator<Item = Problem> {
        let with = |severity| move |message| Problem { service, severity, message };
        self.errors.into_iter().map(with(Severity::Error)).chain(self.warnings.into_iter().map(with(Severity::Warning)))
    }
}

fn add_message(messages: &mut Vec<String>, mut message: String) {
    truncate_status_text(&mut message);
    if messages.len() < MESSAGES_MAX && !messages.contains(&message) {
        messages.push(message);
    }
}
