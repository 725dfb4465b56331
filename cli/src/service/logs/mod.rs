//! `service logs`: streams the logs of a service or a task.

mod prefix;
pub(crate) mod stream;

use crate::cli::Cli;
use crate::command_line::values::boolean;
use crate::error::{CliError, CliResult};
use crate::output::{unless_stdout_closed, write_bytes};
use crate::query::{Filters, escape};
use crate::times;
use futures_util::StreamExt as _;
use prefix::PrefixCache;
use stream::{Frame, FrameDecoder, LogLine};
use swarm_types::{Service, Task, TaskSpec, Timestamp};

#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct LogsFlags {
    /// Show extra details provided to logs
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    details: Option<bool>,
    /// Follow log output
    #[arg(short = 'f', long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    follow: Option<bool>,
    /// Do not map IDs to Names in output
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    no_resolve: Option<bool>,
    /// Do not include task IDs in output
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    no_task_ids: Option<bool>,
    /// Do not truncate output
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    no_trunc: Option<bool>,
    /// Do not neatly format logs
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    raw: Option<bool>,
    /// Show logs since timestamp (e.g. "2013-01-02T13:37:00Z") or relative (e.g. "42m" for 42 minutes)
    #[arg(long, value_name = "string")]
    since: Option<String>,
    /// Number of lines to show from the end of the logs (default "all")
    #[arg(short = 'n', long, value_name = "string")]
    tail: Option<String>,
    /// Show timestamps
    #[arg(short = 't', long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean)]
    timestamps: Option<bool>,
}

impl LogsFlags {
    /// Returns the flags that print the whole log of the task.
    pub(super) fn for_task(task: &Task) -> Self {
        Self { raw: Some(has_tty(&task.spec)), ..Self::default() }
    }
}

/// The service or task whose logs are printed.
struct LogTarget {
    /// API path of the logs.
    path: String,
    /// Maximum number of digits in a slot number.
    slot_width: usize,
    has_tty: bool,
}

pub(super) async fn logs(flags: &LogsFlags, target: &str, cli: &Cli) -> CliResult {
    let on = |flag: Option<bool>| flag.unwrap_or_default();
    let raw = on(flags.raw);
    let target = find(target, cli).await?;
    if target.has_tty && !raw {
        return Err(CliError::new("tty service logs only supported with --raw"));
    }
    let since = match flags.since.as_deref().unwrap_or_default() {
        "" => String::new(),
        text => times::unix_seconds("since", text, Timestamp::from_system(std::time::SystemTime::now()))?,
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
    let mut chunks = cli.api.get_stream(&Filters::default().url(&target.path, &parameters)).await?;
    if target.has_tty {
        while let Some(chunk) = unless_stdout_closed(chunks.next()).await? {
            write_bytes(false, &chunk?)?;
        }
        return Ok(());
    }
    let mut names = PrefixCache::new(cli, flags, target.slot_width);
    let mut decoder = FrameDecoder::default();
    while let Some(chunk) = unless_stdout_closed(chunks.next()).await? {
        decoder.extend(&chunk?);
        let mut printer = Printer::default();
        while let Some(frame) = decoder.next()? {
            if raw {
                printer.print(frame.stream, &[frame.text])?;
                continue;
            }
            let line = LogLine::parse(frame.text, on(flags.timestamps))?;
            printer.print(frame.stream, &[line.time, names.prefix(line.attributes).await?, line.text])?;
        }
        printer.flush()?;
    }
    decoder.finish()
}

/// Returns the last `lines` lines of both streams of a task.
pub(super) async fn read_tail(task: &Task, lines: usize, cli: &Cli) -> CliResult<String> {
    let mut chunks = cli.api.get_stream(&format!("/tasks/{}/logs?stdout=1&stderr=1&tail={lines}", task.id)).await?;
    let mut decoder = FrameDecoder::default();
    let mut text = Vec::new();
    while let Some(chunk) = chunks.next().await {
        if has_tty(&task.spec) {
            text.extend_from_slice(&chunk?);
            continue;
        }
        decoder.extend(&chunk?);
        while let Some(frame) = decoder.next()? {
            text.extend_from_slice(frame.text);
        }
    }
    decoder.finish()?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

fn has_tty(template: &TaskSpec) -> bool {
    template.container_spec.as_ref().is_some_and(|container| container.tty)
}

async fn find(word: &str, cli: &Cli) -> CliResult<LogTarget> {
    let path = format!("/services/{}", escape(word));
    if let Some(service) = cli.api.find::<Service>(&path).await? {
        let replicas = service.spec.mode.replicated.as_ref().and_then(|replicated| replicated.replicas);
        let slot_width = replicas.map_or(1, |replicas| replicas.to_string().len());
        return Ok(LogTarget { path: format!("{path}/logs"), slot_width, has_tty: has_tty(&service.spec.task_template) });
    }
    let path = format!("/tasks/{}", escape(word));
    let Some(task) = cli.api.find::<Task>(&path).await? else {
        return Err(CliError::new(format!("no such task or service: {word}{}", cli.api.suggest_name(&["/services"], word).await)));
    };
    Ok(LogTarget { path: format!("{path}/logs"), slot_width: task.slot.to_string().len(), has_tty: has_tty(&task.spec) })
}

/// Buffers lines for standard output and standard error, and preserves their order across both.
#[derive(Default)]
struct Printer {
    buffer: Vec<u8>,
    to_stderr: bool,
}

impl Printer {
    fn print(&mut self, stream: u8, parts: &[&[u8]]) -> CliResult {
        let to_stderr = stream == Frame::STDERR;
        if to_stderr != self.to_stderr {
            self.flush()?;
            self.to_stderr = to_stderr;
        }
        parts.iter().for_each(|part| self.buffer.extend_from_slice(part));
        Ok(())
    }

    fn flush(&mut self) -> CliResult {
        write_bytes(self.to_stderr, &self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}
