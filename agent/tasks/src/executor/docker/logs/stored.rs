//! Reads and searches the log of a container, and hands its end to the archive.
//!
//! The agent reads the files of `json-file` directly. The engine needs ten microseconds per line,
//! and may end a log without an error at a line that a power cut has damaged. The agent asks it for
//! new lines, for other drivers, for the tail of a compressed file, and if the files are out of
//! reach. Of the other drivers, the agent reads only a damaged log directly. It also reads each
//! log at whose compressed files the engine fails.

use super::{limit::JSON_FILE, read};
use crate::{
    executor::{ContainerId, ExecutorError, LogChunks},
    log_files::{
        EndedTask, EntryFilter, JsonLines, KEPT_BYTES_PER_LOG, LogArchive, LogExtent,
        count_lines_after_damage, filter_chunks, has_compressed_files, open_json_files,
        open_local_files, read_json_lines, read_tail, timed_entries, write_json_lines,
    },
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    collections::HashMap,
    error::Error,
    io::Cursor,
    path::Path,
    time::{Duration, SystemTime},
};
use swarm_engine::{ContainerListing, Engine, models::ContainerInspectResponse};
use swarm_host::{
    blocking::run_blocking,
    task_labels::{LABEL_NODE_ID, LABEL_STACK, LABEL_TASK_ID, parse_stack},
};
use swarm_protocol::{LogOptions, logs::KeptLog};
use swarm_types::{NodeId, ServiceId, TaskId, Timestamp, error_chain::chain};
use tokio::time::timeout;

/// The engine reads a log with more files, because each one takes a descriptor.
const FILES_MAX: usize = 100;
/// Covers the lines that a task writes while the engine begins to follow its log.
const FOLLOW_OVERLAP_LINES: u64 = 200;
/// The engine is asked for this many lines of a log that is kept.
const KEPT_LINES_MAX: u64 = 10_000;
/// The removal of a container waits at most this long for its log.
const KEEP_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the entries that the options select. A removed container has none.
pub(in crate::executor::docker) async fn open(
    engine: &Engine,
    id: &ContainerId,
    options: &LogOptions,
) -> Result<LogChunks, ExecutorError> {
    let Some(container) = &engine.inspect_container(id.as_str()).optional().await? else {
        return Ok(stream::empty().boxed());
    };

    let log = ContainerLog { engine, id, container };
    if options.follow { log.follow(options).await } else { log.read_existing(options).await }
}

#[derive(Clone, Copy)]
struct ContainerLog<'a> {
    engine: &'a Engine,
    id: &'a ContainerId,
    container: &'a ContainerInspectResponse,
}

impl ContainerLog<'_> {
    async fn follow(self, options: &LogOptions) -> Result<LogChunks, ExecutorError> {
        let engine_tail =
            if options.is_search() { Some(FOLLOW_OVERLAP_LINES) } else { options.tail };
        let lines_after_damage = match self.open_tail(engine_tail).await {
            Some(lines) => count_lines_after_damage(lines).await?,
            None => None,
        };

        let overlap_lines = match lines_after_damage {
            // The engine must begin behind the damage.
            Some(intact) => Some(intact.min(FOLLOW_OVERLAP_LINES)),
            None if options.is_search() => Some(FOLLOW_OVERLAP_LINES),
            None => None,
        };

        // The engine opens no rotated file for a tail of 0.
        if self.fails_at_compressed_file(overlap_lines.or(options.tail)).await {
            return self.follow_in_parts(options, 0).await;
        }

        match overlap_lines {
            Some(lines) => self.follow_in_parts(options, lines).await,
            None => read(self.engine, self.id, options).await,
        }
    }

    /// Whether the engine fails before the first entry of this tail. It may unpack every compressed
    /// file first, also one that is cut off and that the tail does not reach.
    async fn fails_at_compressed_file(self, tail: Option<u64>) -> bool {
        if tail == Some(0) {
            return false;
        }
        let Some(path) = self.find_path() else { return false };
        if !run_blocking(move || has_compressed_files(&path, FILES_MAX)).await {
            return false;
        }

        let tty = has_tty(self.container);
        let options = LogOptions { stdout: true, stderr: true, tail, tty, ..LogOptions::default() };
        match read(self.engine, self.id, &options).await {
            Ok(mut chunks) => chunks.try_next().await.is_err(),
            Err(_) => true,
        }
    }

    /// The engine sends only the new entries. The two parts meet at the newest existing one.
    async fn follow_in_parts(
        self,
        options: &LogOptions,
        overlap_lines: u64,
    ) -> Result<LogChunks, ExecutorError> {
        let overlap = LogOptions {
            since: Timestamp::default(),
            tail: Some(overlap_lines),
            ..options.clone()
        };
        let followed = read(self.engine, self.id, &overlap).await?;

        // The last lines may be damaged, so one line does not suffice.
        let end = LogOptions {
            stdout: true,
            stderr: true,
            tail: Some(FOLLOW_OVERLAP_LINES),
            ..LogOptions::default()
        };
        let Some(newest) = find_last_time(self.read_once(&end).await?).await? else {
            return Ok(filter_chunks(followed, EntryFilter::new(options)?));
        };

        let earlier = LogOptions { follow: false, until: newest, ..options.clone() };
        let existing = self.read_existing(&earlier).await?;
        let later = LogOptions {
            since: options.since.max(newest.after(Duration::from_nanos(1))),
            ..options.clone()
        };
        Ok(existing.chain(filter_chunks(followed, EntryFilter::new(&later)?)).boxed())
    }

    async fn read_existing(self, options: &LogOptions) -> Result<LogChunks, ExecutorError> {
        if !options.is_search() {
            return self.read_once(options).await;
        }

        // The tail of a search counts the entries that pass.
        let whole = &LogOptions { tail: None, ..options.clone() };
        read_tail(options.tail, || self.read_once(whole)).await
    }

    /// Takes the tail first and filters it then, as the engine does.
    async fn read_once(self, options: &LogOptions) -> Result<LogChunks, ExecutorError> {
        let filter = EntryFilter::new(options)?;
        if let Some(lines) = self.open_tail(options.tail).await {
            return Ok(read_json_lines(lines, filter));
        }

        // gzip cannot be read backwards, so this tail takes two passes over the whole log.
        if has_json_driver(self.container) && self.fails_at_compressed_file(options.tail).await {
            let tail = read_tail(options.tail, || self.read_json_unfiltered(options)).await?;
            return Ok(filter_chunks(tail, filter));
        }

        let chunks = self.read_from_engine(options).await?;
        Ok(if options.is_search() { filter_chunks(chunks, filter) } else { chunks })
    }

    /// Only the format of the entries follows the options.
    async fn read_json_unfiltered(self, options: &LogOptions) -> Result<LogChunks, ExecutorError> {
        let unfiltered = LogOptions {
            stdout: true,
            stderr: true,
            details: options.details,
            ..LogOptions::default()
        };

        match open_files(self.engine, self.container, LogExtent::All).await {
            Some(lines) => Ok(read_json_lines(lines, EntryFilter::new(&unfiltered)?)),
            None => Err(ExecutorError::Rejected("could not open the files of the log".to_owned())),
        }
    }

    /// The chunks end with an error if the engine omits the last entry of a `json-file` log.
    async fn read_from_engine(self, options: &LogOptions) -> Result<LogChunks, ExecutorError> {
        let options = LogOptions { tty: has_tty(self.container), ..options.clone() };
        // The binary format of the other drivers cannot be read backwards across damage.
        if options.tail == Some(0) || !has_json_driver(self.container) {
            return read(self.engine, self.id, &options).await;
        }

        let last = LogOptions { tail: Some(1), ..options.clone() };
        let last_time = find_last_time(read(self.engine, self.id, &last).await?).await;
        let chunks = read(self.engine, self.id, &options).await?;

        Ok(match last_time {
            Ok(Some(time)) => require_entry_since(chunks, time),
            Ok(None) => chunks,
            // The end itself is damaged, and the client still gets the lines before it.
            Err(error) => chunks.chain(stream::iter([Err(error)])).boxed(),
        })
    }

    async fn open_tail(self, tail: Option<u64>) -> Option<JsonLines> {
        if !has_json_driver(self.container) {
            return self.open_damaged_records(tail).await;
        }

        let extent = tail.map_or(LogExtent::All, LogExtent::LastLines);
        open_files(self.engine, self.container, extent).await
    }

    /// Returns `None` for an intact log, because the engine keeps the bytes that are not UTF-8.
    async fn open_damaged_records(self, tail: Option<u64>) -> Option<JsonLines> {
        let damage = count_lines_after_damage(self.open_records(tail).await?).await;
        let is_intact = matches!(damage, Ok(None));
        if is_intact && !self.fails_at_compressed_file(tail).await {
            return None;
        }

        // After an error of the disk, the client gets the lines before it, and then that error.
        self.open_records(tail).await
    }

    /// Opens the files of the driver `local`, or the engine's cache of a remote driver.
    async fn open_records(self, tail: Option<u64>) -> Option<JsonLines> {
        let path = self.find_path()?;
        open_or_ask_engine(move || open_local_files(&path, FILES_MAX, tail)).await
    }

    /// Returns the path of the current file, unless the files are out of reach.
    fn find_path(self) -> Option<String> {
        if !self.engine.is_local() {
            return None;
        }

        let log = self.container.host_config.as_ref()?.log_config.as_ref()?;
        let name = match log.typ.as_deref()? {
            JSON_FILE => return self.container.log_path.clone(),
            "local" => "local-logs/container.log",
            _ => "container-cached.log",
        };

        // The engine reports no path for these logs. The file `hostname` of a sidecar is in the
        // directory of its primary, so only the directory above is certain.
        let containers = Path::new(self.container.hostname_path.as_ref()?).parent()?.parent()?;
        Some(format!("{}/{}/{name}", containers.display(), self.container.id.as_ref()?))
    }
}

async fn find_last_time(mut chunks: LogChunks) -> Result<Option<Timestamp>, ExecutorError> {
    let mut last = None;
    while let Some(chunk) = chunks.try_next().await? {
        last = entry_times(&chunk).last().or(last);
    }
    Ok(last)
}

fn entry_times(chunk: &[u8]) -> impl Iterator<Item = Timestamp> {
    timed_entries(chunk).filter_map(|(_, time, _)| Timestamp::parse(time).ok())
}

fn require_entry_since(chunks: LogChunks, since: Timestamp) -> LogChunks {
    const INCOMPLETE: &str =
        "the engine has stopped at a damaged entry of the log; try a shorter --tail, or none";

    let checked =
        stream::try_unfold((chunks, false), move |(mut chunks, is_complete)| async move {
            match chunks.try_next().await? {
                Some(chunk) => {
                    let is_complete = is_complete || entry_times(&chunk).any(|time| time >= since);
                    Ok(Some((chunk, (chunks, is_complete))))
                }
                None if is_complete => Ok(None),
                None => Err(ExecutorError::Rejected(INCOMPLETE.to_owned())),
            }
        });
    checked.boxed()
}

/// Only logs a failure, because the container must be removed anyway.
pub(in crate::executor::docker) async fn keep(
    engine: &Engine,
    id: &ContainerId,
    archive: &LogArchive,
) {
    let kept = timeout(KEEP_TIMEOUT, try_keep(engine, id, archive)).await;
    if let Err(error) = kept.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        tracing::warn!(
            container = ?id,
            error = %chain(&*error),
            "could not keep the log of a task"
        );
    }
}

async fn try_keep(
    engine: &Engine,
    id: &ContainerId,
    archive: &LogArchive,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let container = engine.inspect_container(id.as_str()).optional().await?;
    let Some(container) = &container else { return Ok(()) };
    let Some(task) = describe_task(container) else { return Ok(()) };

    if let Some(lines) =
        open_files(engine, container, LogExtent::LastBytes(KEPT_BYTES_PER_LOG)).await
    {
        return Ok(archive.keep(task, lines).await?);
    }

    let options = LogOptions {
        stdout: true,
        stderr: true,
        tail: Some(KEPT_LINES_MAX),
        tty: has_tty(container),
        ..LogOptions::default()
    };
    let log = ContainerLog { engine, id, container };
    let opened = match log.open_damaged_records(options.tail).await {
        Some(lines) => Ok(read_json_lines(lines, EntryFilter::new(&options)?)),
        None => read(engine, id, &options).await,
    };
    let mut chunks = match opened {
        Err(ExecutorError::Rejected(text)) if text.contains("does not support reading") => {
            return Ok(());
        }
        chunks => chunks?,
    };

    let mut lines = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        write_json_lines(&chunk, &mut lines);
        lines.drain(..lines.len().saturating_sub(KEPT_BYTES_PER_LOG as usize));
    }
    Ok(archive.keep(task, Box::new(Cursor::new(lines))).await?)
}

/// Returns `None` for a container that has never run, or that belongs to no service.
fn describe_task(container: &ContainerInspectResponse) -> Option<EndedTask> {
    let labels = container.config.as_ref()?.labels.as_ref()?;
    let state = container.state.as_ref()?;
    let time_of = |text: &Option<String>| {
        Timestamp::parse(text.as_deref()?).ok().filter(|time| !time.is_zero())
    };

    time_of(&state.started_at)?;
    let ended_at =
        time_of(&state.finished_at).unwrap_or_else(|| Timestamp::from_system(SystemTime::now()));
    let node = NodeId::parse(labels.get(LABEL_NODE_ID)?).ok()?;
    Some(EndedTask {
        log: describe_log(labels)?,
        node,
        exit_code: state.exit_code.unwrap_or(0),
        ended_at,
    })
}

pub(in crate::executor::docker) async fn list(
    engine: &Engine,
    node: NodeId,
) -> Result<Vec<KeptLog>, ExecutorError> {
    let label = format!("{LABEL_NODE_ID}={node}");
    let listed = engine.list_containers(ContainerListing::All, &[("label", &label)]).await?;

    // The engine lists the newest container first.
    Ok(listed
        .iter()
        .rev()
        .filter_map(|container| describe_log(container.labels.as_ref()?))
        .collect())
}

fn describe_log(labels: &HashMap<String, String>) -> Option<KeptLog> {
    let task = TaskId::parse(labels.get(LABEL_TASK_ID)?).ok()?;
    Some(KeptLog {
        task,
        service: ServiceId::parse(labels.get("com.docker.swarm.service.id")?).ok()?,
        service_name: labels.get("com.docker.swarm.service.name")?.clone(),
        // The name is `SERVICE.SLOT.TASK`. A global task has the id of its node in place of the
        // slot.
        slot: labels.get("com.docker.swarm.task.name")?.rsplit('.').nth(1)?.parse().unwrap_or(0),
        stack: labels.get(LABEL_STACK).and_then(|text| parse_stack(task, text)).map(str::to_owned),
    })
}

fn has_json_driver(container: &ContainerInspectResponse) -> bool {
    let log = container.host_config.as_ref().and_then(|host| host.log_config.as_ref());
    log.is_some_and(|log| log.typ.as_deref() == Some(JSON_FILE))
}

fn has_tty(container: &ContainerInspectResponse) -> bool {
    container.config.as_ref().is_some_and(|config| config.tty == Some(true))
}

/// Returns `None` if the engine must read the log.
async fn open_files(
    engine: &Engine,
    container: &ContainerInspectResponse,
    extent: LogExtent,
) -> Option<JsonLines> {
    let log = container.host_config.as_ref()?.log_config.as_ref()?;
    let option = |key: &str| log.config.as_ref()?.get(key).map(String::as_str);
    let file_count = option("max-file").map_or(Some(1), |count| count.parse().ok())?;
    if !engine.is_local() || !has_json_driver(container) || file_count > FILES_MAX {
        return None;
    }
    let path = container.log_path.clone()?;

    open_or_ask_engine(move || open_json_files(&path, file_count, extent)).await
}

async fn open_or_ask_engine(
    open: impl FnOnce() -> std::io::Result<JsonLines> + Send + 'static,
) -> Option<JsonLines> {
    run_blocking(open)
        .await
        .inspect_err(
            |error| tracing::debug!(%error, "could not open the files of a log; asking the engine"),
        )
        .ok()
}
