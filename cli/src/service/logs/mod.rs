//! `service logs` and `stack logs`: stream the logs of a service, a task or a stack.

mod prefix;
mod stream;

use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use crate::output::{unless_stdout_closed, write_bytes};
use crate::query::{Filters, escape};
use crate::times;
use futures_util::StreamExt as _;
use prefix::PrefixCache;
use stream::LogLine;
use swarm_client::paths;
use swarm_console::frames::{Frame, FrameDecoder};
use swarm_types::{Service, Task, TaskSpec, Timestamp};

#[derive(clap::Args, Debug, Clone, Default)]
pub(crate) struct LogsFlags {
    /// Include the logs of removed tasks and services (default true for a stack)
    #[arg(short = 'a', long, boolean_flag())]
    all: Option<bool>,
    /// Show extra details provided to logs
    #[arg(long, boolean_flag())]
    details: Option<bool>,
    /// Follow log output
    #[arg(short = 'f', long, boolean_flag())]
    follow: Option<bool>,
    /// Show only the lines that match a regular expression
    #[arg(long, value_name = "string")]
    grep: Option<String>,
    /// Do not map IDs to Names in output
    #[arg(long, boolean_flag())]
    no_resolve: Option<bool>,
    /// Do not include task IDs in output
    #[arg(long, boolean_flag())]
    no_task_ids: Option<bool>,
    /// Do not truncate output
    #[arg(long, boolean_flag())]
    no_trunc: Option<bool>,
    /// Do not neatly format logs
    #[arg(long, boolean_flag())]
    raw: Option<bool>,
    /// Show logs since timestamp (e.g. "2013-01-02T13:37:00Z") or relative (e.g. "42m" for 42
    /// minutes)
    #[arg(long, value_name = "string")]
    since: Option<String>,
    /// Number of lines to show from the end of the logs (default "all")
    #[arg(short = 'n', long, value_name = "string")]
    tail: Option<String>,
    /// Show timestamps
    #[arg(short = 't', long, boolean_flag())]
    timestamps: Option<bool>,
    /// Show logs until timestamp (e.g. "2013-01-02T13:37:00Z") or relative (e.g. "42m" for 42
    /// minutes)
    #[arg(long, value_name = "string")]
    until: Option<String>,
}

impl LogsFlags {
    /// Returns the flags that print the whole log of the task.
    pub(super) fn for_task(task: &Task) -> Self {
        Self { raw: Some(has_tty(&task.spec)), ..Self::default() }
    }

    /// Returns the parameters that all endpoints share.
    fn parameters(&self) -> [(&str, &str); 4] {
        [
            // The details identify the task that wrote each line.
            ("details", flag_value(on(self.details) || !on(self.raw))),
            ("follow", flag_value(on(self.follow))),
            ("tail", self.tail.as_deref().unwrap_or("all")),
            ("timestamps", flag_value(on(self.timestamps))),
        ]
    }
}

/// The service, task or stack whose logs are printed.
struct LogTarget {
    kind: &'static str,
    /// The name of a stack or of a removed service.
    id: String,
    /// Maximum number of digits in a slot number.
    slot_width: usize,
    has_tty: bool,
}

pub(super) async fn logs(flags: &LogsFlags, word: &str, cli: &Cli) -> CliResult {
    let includes_kept = on(flags.all);
    let target = match find(word, includes_kept, cli).await? {
        Some(target) => target,
        None if includes_kept => {
            LogTarget { kind: "service", id: word.to_owned(), slot_width: 1, has_tty: false }
        }
        None => {
            let suggestion = cli.api.suggest_name(&["/services"], word).await;
            return Err(CliError::new(format!("no such task or service: {word}{suggestion}")));
        }
    };

    // Docker's endpoint has none of these options.
    if includes_kept || flags.grep.is_some() || flags.until.is_some() {
        return search(flags, &target, includes_kept, cli).await;
    }
    if target.has_tty && !on(flags.raw) {
        return Err(CliError::new("tty service logs only supported with --raw"));
    }

    let since = convert_time("since", flags.since.as_deref(), times::unix_seconds)?;
    let parameters =
        [&flags.parameters()[..], &[("since", since.as_str()), ("stderr", "1"), ("stdout", "1")]]
            .concat();
    let url =
        Filters::default().url(&format!("/{}s/{}/logs", target.kind, escape(word)), &parameters);
    if !target.has_tty {
        return print_frames(flags, &url, target.slot_width, cli).await;
    }

    // The output of a terminal has no frames.
    let mut chunks = cli.api.get_stream(&url).await?;
    while let Some(chunk) = unless_stdout_closed(chunks.next()).await? {
        write_bytes(false, &chunk?)?;
    }
    Ok(())
}

pub(crate) async fn stack_logs(flags: &LogsFlags, stack: &str, cli: &Cli) -> CliResult {
    let target = LogTarget { kind: "stack", id: stack.to_owned(), slot_width: 1, has_tty: false };
    search(flags, &target, flags.all.unwrap_or(true), cli).await
}

/// Uses our own endpoint, whose response always has frames.
async fn search(
    flags: &LogsFlags,
    target: &LogTarget,
    includes_kept: bool,
    cli: &Cli,
) -> CliResult {
    let since = convert_time("since", flags.since.as_deref(), times::rfc_3339)?;
    let until = convert_time("until", flags.until.as_deref(), times::rfc_3339)?;
    let filters = [
        (target.kind, target.id.as_str()),
        ("all", flag_value(includes_kept)),
        ("grep", flags.grep.as_deref().unwrap_or_default()),
        ("since", &since),
        ("until", &until),
    ];

    let url =
        Filters::default().url(paths::STREAM_LOGS, &[&flags.parameters()[..], &filters].concat());
    print_frames(flags, &url, target.slot_width, cli).await
}

fn convert_time(
    flag: &str,
    value: Option<&str>,
    convert: fn(&str, &str, Timestamp) -> CliResult<String>,
) -> CliResult<String> {
    match value.unwrap_or_default() {
        "" => Ok(String::new()),
        text => convert(flag, text, Timestamp::from_system(std::time::SystemTime::now())),
    }
}

fn on(flag: Option<bool>) -> bool {
    flag.unwrap_or_default()
}

fn flag_value(is_on: bool) -> &'static str {
    if is_on { "1" } else { "0" }
}

async fn print_frames(flags: &LogsFlags, url: &str, slot_width: usize, cli: &Cli) -> CliResult {
    let raw = on(flags.raw);
    let mut chunks = cli.api.get_stream(url).await?;
    let mut names = PrefixCache::new(cli, flags, slot_width);
    let mut decoder = FrameDecoder::default();

    while let Some(chunk) = unless_stdout_closed(chunks.next()).await? {
        decoder.extend(&chunk?);
        let mut printer = Printer::default();
        while let Some(frame) = decoder.next_frame()? {
            if raw {
                printer.print(frame.stream, &[frame.text])?;
                continue;
            }

            let line = LogLine::parse(frame.text, on(flags.timestamps))?;
            let prefix = names.prefix(line.attributes).await?;
            printer.print(frame.stream, &[line.time, prefix, line.text])?;
        }
        printer.flush()?;
    }
    decoder.finish()
}

/// Returns the last `lines` lines of both streams of a task.
pub(super) async fn read_tail(task: &Task, lines: usize, cli: &Cli) -> CliResult<String> {
    let path = format!("/tasks/{}/logs?stdout=1&stderr=1&tail={lines}", task.id);
    let mut chunks = cli.api.get_stream(&path).await?;

    let mut decoder = FrameDecoder::default();
    let mut text = Vec::new();
    while let Some(chunk) = chunks.next().await {
        if has_tty(&task.spec) {
            text.extend_from_slice(&chunk?);
            continue;
        }
        decoder.extend(&chunk?);
        while let Some(frame) = decoder.next_frame()? {
            text.extend_from_slice(frame.text);
        }
    }

    decoder.finish()?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

fn has_tty(template: &TaskSpec) -> bool {
    template.container_spec.as_ref().is_some_and(|container| container.tty)
}

/// With `is_exact`, ignores an object whose id merely starts with a short word, which may be the
/// name of a removed service.
async fn find(word: &str, is_exact: bool, cli: &Cli) -> CliResult<Option<LogTarget>> {
    let allows_prefix = !is_exact || word.len() >= prefix::SHORT_ID_LEN;

    let service = cli.api.find::<Service>(&format!("/services/{}", escape(word))).await?;
    if let Some(service) = service.filter(|service| allows_prefix || service.spec.name == word) {
        let replicas =
            service.spec.mode.replicated.as_ref().and_then(|replicated| replicated.replicas);
        let slot_width = replicas.map_or(1, |replicas| replicas.to_string().len());
        return Ok(Some(LogTarget {
            kind: "service",
            id: service.id.to_string(),
            slot_width,
            has_tty: has_tty(&service.spec.task_template),
        }));
    }

    let task = if allows_prefix {
        cli.api.find::<Task>(&format!("/tasks/{}", escape(word))).await?
    } else {
        None
    };
    Ok(task.map(|task| LogTarget {
        kind: "task",
        id: task.id.to_string(),
        slot_width: task.slot.to_string().len(),
        has_tty: has_tty(&task.spec),
    }))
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
