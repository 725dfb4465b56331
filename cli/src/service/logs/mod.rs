//! `service logs`: streams the logs of a service or a task.

mod prefix;
mod stream;

use crate::cli::Session;
use crate::command_line::values::switch;
use crate::error::{Failure, Outcome};
use crate::output::while_read;
use crate::query::{Filters, escape};
use crate::{lenient_json, times};
use futures_util::StreamExt as _;
use prefix::Names;
use std::io::Write as _;
use stream::{Entry, Line, Lines};
use swarm_types::{Service, Task, TaskSpec, Timestamp};

#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct LogsFlags {
    /// Show extra details provided to logs
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = switch)]
    details: Option<bool>,
    /// Follow log output
    #[arg(short = 'f', long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = switch)]
    follow: Option<bool>,
    /// Do not map IDs to Names in output
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = switch)]
    no_resolve: Option<bool>,
    /// Do not include task IDs in output
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = switch)]
    no_task_ids: Option<bool>,
    /// Do not truncate output
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = switch)]
    no_trunc: Option<bool>,
    /// Do not neatly format logs
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = switch)]
    raw: Option<bool>,
    /// Show logs since timestamp (e.g. "2013-01-02T13:37:00Z") or relative (e.g. "42m" for 42 minutes)
    #[arg(long, value_name = "string")]
    since: Option<String>,
    /// Number of lines to show from the end of the logs (default "all")
    #[arg(short = 'n', long, value_name = "string")]
    tail: Option<String>,
    /// Show timestamps
    #[arg(short = 't', long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = switch)]
    timestamps: Option<bool>,
}

/// The service or task whose logs are printed.
struct Target {
    /// API path of the logs.
    path: String,
    /// Maximum number of digits in a slot number.
    width: usize,
    has_terminal: bool,
}

pub(super) async fn logs(flags: &LogsFlags, target: &str, session: &Session) -> Outcome {
    let on = |flag: Option<bool>| flag.unwrap_or_default();
    let raw = on(flags.raw);
    let target = find(target, session).await?;
    if target.has_terminal && !raw {
        return Err(Failure::new("tty service logs only supported with --raw"));
    }
    let since = match flags.since.as_deref().unwrap_or_default() {
        "" => String::new(),
        text => times::seconds("since", text, Timestamp::from_system(std::time::SystemTime::now()))?,
    };
    let word = |on: bool| if on { "1" } else { "0" };
    let parameters = [
        // The details identify the task that wrote each line.
        ("details", word(on(flags.details) || !raw)),
        ("follow", word(on(flags.follow))),
        ("since", &since),
        ("stderr", "1"),
        ("stdout", "1"),
        ("tail", flags.tail.as_deref().unwrap_or("all")),
        ("timestamps", word(on(flags.timestamps))),
    ];
    let mut pieces = session.api.get_stream(&Filters::default().on(&target.path, &parameters)).await?;
    if target.has_terminal {
        while let Some(piece) = while_read(pieces.next()).await? {
            let mut out = std::io::stdout().lock();
            out.write_all(&piece?)?;
            out.flush()?;
        }
        return Ok(());
    }
    let mut names = Names::new(session, flags, target.width);
    let mut lines = Lines::default();
    while let Some(piece) = while_read(pieces.next()).await? {
        lines.extend(&piece?);
        let mut printer = Printer::default();
        while let Some(entry) = lines.next()? {
            if raw {
                printer.print(entry.output, &[entry.text])?;
                continue;
            }
            let line = Line::read(entry.text, on(flags.timestamps))?;
            printer.print(entry.output, &[line.time, names.prefix(line.noted).await?, line.text])?;
        }
        printer.flush()?;
    }
    lines.finish()
}

async fn find(word: &str, session: &Session) -> Outcome<Target> {
    let unreadable = |error: serde_json::Error| Failure::new(format!("Error reading JSON: {error}"));
    let has_terminal = |template: &TaskSpec| template.container_spec.as_ref().is_some_and(|container| container.tty);
    let path = format!("/services/{}", escape(word));
    if let Some(text) = session.api.find_text(&path).await? {
        let service: Service = lenient_json::read_text(text.as_bytes()).map_err(unreadable)?;
        let replicas = service.spec.mode.replicated.as_ref().and_then(|replicated| replicated.replicas);
        let width = replicas.map_or(1, |replicas| replicas.to_string().len());
        return Ok(Target { path: format!("{path}/logs"), width, has_terminal: has_terminal(&service.spec.task_template) });
    }
    let path = format!("/tasks/{}", escape(word));
    let Some(text) = session.api.find_text(&path).await? else {
        return Err(Failure::new(format!("no such task or service: {word}")));
    };
    let task: Task = lenient_json::read_text(text.as_bytes()).map_err(unreadable)?;
    Ok(Target { path: format!("{path}/logs"), width: task.slot.to_string().len(), has_terminal: has_terminal(&task.spec) })
}

/// Buffers lines for standard output and standard error, and preserves their order across both.
#[derive(Default)]
struct Printer {
    held: Vec<u8>,
    to_stderr: bool,
}

impl Printer {
    fn print(&mut self, output: u8, parts: &[&[u8]]) -> Outcome {
        let to_stderr = output == Entry::STDERR;
        if to_stderr != self.to_stderr {
            self.flush()?;
            self.to_stderr = to_stderr;
        }
        parts.iter().for_each(|part| self.held.extend_from_slice(part));
        Ok(())
    }

    fn flush(&mut self) -> Outcome {
        if self.to_stderr {
            std::io::stderr().lock().write_all(&self.held)?;
        } else {
            let mut out = std::io::stdout().lock();
            out.write_all(&self.held)?;
            out.flush()?;
        }
        self.held.clear();
        Ok(())
    }
}
