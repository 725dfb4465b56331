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
    /// Set if the message states the effect of another fault.
    pub(crate) cause: Option<String>,
}

impl Problem {
    /// Returns the fault behind the problem. The routes that it closes have it as their reason.
    #[must_use]
    pub fn root_cause(&self) -> &str {
        self.cause.as_deref().unwrap_or(&self.message)
    }
}

#[derive(Default)]
pub(crate) struct Report {
    errors: Vec<Message>,
    warnings: Vec<Message>,
    router: Option<Arc<str>>,
}

struct Message {
    text: String,
    cause: Option<String>,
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

    /// Turns the errors of `read` into warnings, because an error would close all routes of the
    /// service.
    pub(crate) fn demote_errors<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let mut own = Self::default();
        let result = read(&mut own);

        for message in own.errors.into_iter().chain(own.warnings) {
            add_message(&mut self.warnings, message.text, message.cause, self.router.clone());
        }
        result
    }

    pub(crate) fn error(&mut self, message: String) {
        add_message(&mut self.errors, message, None, self.router.clone());
    }

    pub(crate) fn warn(&mut self, message: String) {
        add_message(&mut self.warnings, message, None, self.router.clone());
    }

    /// Warns with the message `EFFECT: CAUSE`.
    pub(crate) fn warn_of_effect(&mut self, effect: &str, cause: &str) {
        let message = format!("{effect}: {cause}");
        let mut cause = cause.to_owned();
        truncate_status_text(&mut cause);

        add_message(&mut self.warnings, message, Some(cause), self.router.clone());
    }

    pub(crate) fn first_error(&self) -> Option<String> {
        self.errors.first().map(|message| message.text.clone())
    }

    pub(crate) fn into_problems(self, service: ServiceId) -> impl Iterator<Item = Problem> {
        let with = |severity| {
            move |Message { text, cause, routers }| Problem {
                service,
                severity,
                message: text,
                routers,
                cause,
            }
        };
        let errors = self.errors.into_iter().map(with(Severity::Error));
        let warnings = self.warnings.into_iter().map(with(Severity::Warning));
        errors.chain(warnings)
    }
}

fn add_message(
    messages: &mut Vec<Message>,
    mut text: String,
    cause: Option<String>,
    router: Option<Arc<str>>,
) {
    truncate_status_text(&mut text);

    if let Some(known) = messages.iter_mut().find(|known| known.text == text) {
        known.routers.extend(router);
    } else if messages.len() < MESSAGES_MAX {
        messages.push(Message { text, cause, routers: BTreeSet::from_iter(router) });
    }
}
