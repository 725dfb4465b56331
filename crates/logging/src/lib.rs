//! Logs a repeated warning or error once per minute, with a count.
//!
//! For example, an agent logs the same warning 60 times within a minute. The log shows it once,
//! and later one line with `repeats=59`.
//!
//! It never hides the first occurrence of a line. It has no thread, so a count appears before the
//! first line that follows its minute.

use std::{
    collections::BTreeMap,
    fmt::{Debug, Write as _},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};
use tracing::{Event, Level, Subscriber, field::Field};
use tracing_subscriber::{Layer, layer::Context};

const WINDOW: Duration = Duration::from_secs(60);
/// Further lines pass uncounted, and so do longer ones.
const LINES_MAX: usize = 256;
const LINE_BYTES_MAX: usize = 2048;

/// A layer for the global subscriber.
#[derive(Debug, Default)]
pub struct RepeatFilter(Mutex<RecentLines>);

impl<S: Subscriber> Layer<S> for RepeatFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        // The counts that this function logs are never filtered.
        if metadata.target() == module_path!() {
            return true;
        }

        let now = Instant::now();
        let recent = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ended = recent().take_ended(now);
        for RecentLine { text, repeats, .. } in ended {
            tracing::warn!(repeats, line = text, "an earlier line was repeated within a minute");
        }

        if *metadata.level() > Level::WARN {
            return true;
        }

        let text = format_fields(event);
        // openraft puts request ids and times into its lines. The name of an event is its place in
        // the source.
        let key = if metadata.target().starts_with("openraft") { metadata.name() } else { &text };
        recent().admit(key, &text, now)
    }
}

fn format_fields(event: &Event<'_>) -> String {
    let mut text = format!("{}:", event.metadata().target());
    event.record(&mut |field: &Field, value: &dyn Debug| {
        // Writing to a string cannot fail.
        let _ = if field.name() == "message" {
            write!(text, " {value:?}")
        } else {
            write!(text, " {field}={value:?}")
        };
    });
    text
}

#[derive(Debug, Default)]
struct RecentLines(BTreeMap<String, RecentLine>);

#[derive(Debug, Clone)]
struct RecentLine {
    text: String,
    logged_at: Instant,
    repeats: u64,
}

impl RecentLines {
    /// Returns whether to log the line.
    fn admit(&mut self, key: &str, text: &str, now: Instant) -> bool {
        if let Some(line) = self.0.get_mut(key) {
            line.repeats += 1;
            return false;
        }

        if self.0.len() < LINES_MAX && text.len() <= LINE_BYTES_MAX {
            let line = RecentLine { text: text.to_owned(), logged_at: now, repeats: 0 };
            self.0.insert(key.to_owned(), line);
        }
        true
    }

    /// Forgets the lines whose window has ended, and returns those that were repeated.
    fn take_ended(&mut self, now: Instant) -> Vec<RecentLine> {
        let has_ended = |line: &RecentLine| now >= line.logged_at + WINDOW;
        let repeated =
            self.0.values().filter(|line| has_ended(line) && line.repeats > 0).cloned().collect();
        self.0.retain(|_, line| !has_ended(line));
        repeated
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{io::Read as _, sync::Arc};
    use tracing_subscriber::prelude::*;

    #[test]
    fn a_repeated_error_is_logged_once_and_then_counted() {
        let (mut reader, writer) = std::io::pipe().unwrap();
        let format = tracing_subscriber::fmt()
            .without_time()
            .with_target(false)
            .with_level(false)
            .with_ansi(false);
        format.with_writer(Arc::new(writer)).finish().with(RepeatFilter::default()).init();
        for peer in [1, 1, 2, 1] {
            tracing::error!(peer, "no reply");
        }
        tracing::dispatcher::get_default(|subscriber| {
            let filter: &RepeatFilter = subscriber.downcast_ref().unwrap();
            filter.0.lock().unwrap().0.values_mut().for_each(|line| line.logged_at -= WINDOW);
        });
        tracing::error!(peer = 1, "no reply");
        let mut log = [0; 1024];
        let length = reader.read(&mut log).unwrap();
        let count = "an earlier line was repeated within a minute repeats=2 line=\"swarm_logging::tests: no reply peer=1\"";
        let lines = Vec::from_iter(str::from_utf8(&log[..length]).unwrap().lines());
        assert_eq!(lines, ["no reply peer=1", "no reply peer=2", count, "no reply peer=1"]);
    }
}
