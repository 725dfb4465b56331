//! Collects the problems in the labels of a service.

use std::{collections::BTreeSet, sync::Arc};
use swarm_types::{ServiceId, Severity, limits::truncate_status_text};

/// Further problems of one severity and one service are dropped, so the messages stay readable.
const MESSAGES_MAX: usize = 32;

/// Admission rejects a service with an error, and passes warnings to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub service: ServiceId,
    pub severity: Severity,
    pub message: String,
    /// The [`crate::Route::router_name`] of the routes that have the problem. Empty for a problem
    /// of the whole service.
    pub routers: BTreeSet<Arc<str>>,
}

#[derive(Default)]
pub(crate) struct Report {
    errors: Vec<Message>,
    warnings: Vec<Message>,
    router: Option<Arc<str>>,
}

struct Message {
    text: String,
    routers: BTreeSet<Arc<str>>,
}

impl Report {
    /// Assigns the problems that `check` reports to one router.
    pub(crate) fn for_router<T>(
        &mut self,
        name: Arc<str>,
        check: impl FnOnce(&mut Self) -> T,
    ) -> T {
        self.router = Some(name);
        let result = check(self);
        self.router = None;
        result
    }

    /// Turns the errors of `read` into warnings. Release 0.1 has stored such labels unchecked, and
    /// an error would close their routes.
    pub(crate) fn demote_errors<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let mut own = Self::default();
        let result = read(&mut own);

        for message in own.errors.into_iter().chain(own.warnings) {
            self.warn(message.text);
        }
        result
    }

    pub(crate) fn error(&mut self, message: String) {
        add_message(&mut self.errors, message, self.router.clone());
    }

    pub(crate) fn warn(&mut self, message: String) {
        add_message(&mut self.warnings, message, self.router.clone());
    }

    pub(crate) fn first_error(&self) -> Option<String> {
        self.errors.first().map(|message| message.text.clone())
    }

    pub(crate) fn into_problems(self, service: ServiceId) -> impl Iterator<Item = Problem> {
        let with = |severity| {
            move |Message { text, routers }| Problem { service, severity, message: text, routers }
        };
        let errors = self.errors.into_iter().map(with(Severity::Error));
        let warnings = self.warnings.into_iter().map(with(Severity::Warning));
        errors.chain(warnings)
    }
}

fn add_message(messages: &mut Vec<Message>, mut text: String, router: Option<Arc<str>>) {
    truncate_status_text(&mut text);

    if let Some(known) = messages.iter_mut().find(|known| known.text == text) {
        known.routers.extend(router);
    } else if messages.len() < MESSAGES_MAX {
        messages.push(Message { text, routers: BTreeSet::from_iter(router) });
    }
}
