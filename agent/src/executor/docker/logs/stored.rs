//! Searches the log of a container, and hands its end to the archive. Both read the files of
//! `json-file` directly, because the engine needs ten microseconds per line. They ask the engine
//! for other drivers, for compressed files, and if the files are out of reach.

use super::{limit::JSON_FILE, read};
use crate::{
    blocking::run_blocking,
    chain,
    executor::{ContainerId, ExecutorError, LogChunks},
    log_files::{
        EndedTask, EntryFilter, JsonLines, KEPT_BYTES_PER_LOG, LogArchive, filter_chunks,
        open_json_files, read_json_lines, read_tail, timed_entries, write_json_lines,
    },
    task_labels::{LABEL_NODE_ID, LABEL_STACK, LABEL_TASK_ID, parse_stack},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    collections::HashMap,
    error::Error,
    io::Cursor,
    time::{Duration, SystemTime},
};
use swarm_engine::{ContainerListing, Engine, models::ContainerInspectResponse};
use swarm_protocol::{LogOptions, logs::KeptLog};
use swarm_types::{NodeId, ServiceId, TaskId, Timestamp};
use tokio::time::timeout;

/// The engine reads a log with more files, because each one takes a descriptor.
const FILES_MAX: usize = 100;
/// Covers the lines that a task writes while the engine begins to follow its log.
const FOLLOW_OVERLAP_LINES: u64 = 200;
/// The engine is asked for this many lines of a log that is kept.
const KEPT_LINES_MAX: u64 = 10_000;
/// The removal of a container waits at most this long for its log.
const KEEP_TIMEOUT: Duration = Duration::from_secs(15);

/// A followed search has two parts, which meet at the newest existing entry.
pub(in crate::executor::docker) async fn search(
    engine: &Engine,
    id: &ContainerId,
    options: &LogOptions,
) -> Result<LogChunks, ExecutorError> {
    if !options.follow {
        return search_existing(engine, id, options).await;
    }

    let all = LogOptions { since: Timestamp::default(), ..options.clone() };
    let followed =
        read(engine, id, &LogOptions { tail: Some(FOLLOW_OVERLAP_LINES), ..all.clone() }).await?;

    // The engine counts both streams for the tail.
    let last = LogOptions { follow: false, tail: Some(1), stdout: true, stderr: true, ..all };
    let last = read(engine, id, &last).await?.try_collect::<Vec<_>>().await?.concat();
    let Some(newest) =
        timed_entries(&last).filter_map(|(_, time, _)| Timestamp::parse(time).ok()).max()
    else {
        return Ok(filter_chunks(followed, EntryFilter::new(options)?));
    };

    let earlier = LogOptions { follow: false, until: newest, ..options.clone() };
    let existing = search_existing(engine, id, &earlier).await?;
    let later = LogOptions {
        since: options.since.max(newest.after(Duration::from_nanos(1))),
        ..options.clone()
    };
    Ok(existing.chain(filter_chunks(followed, EntryFilter::new(&later)?)).boxed())
}

async fn search_existing(
    engine: &Engine,
    id: &ContainerId,
    options: &LogOptions,
) -> Result<LogChunks, ExecutorError> {
    let filter = &EntryFilter::new(options)?;
    let Some(container) = &engine.inspect_container(id.as_str()).optional().await? else {
        return Ok(stream::empty().boxed());
    };

    read_tail(options.tail, || async move {
        Ok(match open_files(engine, container, u64::MAX).await {
            Some(lines) => read_json_lines(lines, filter.clone()),
            None => {
                let whole = LogOptions { tail: None, tty: has_tty(container), ..options.clone() };
                let chunks = read(engine, id, &whole).await?;
                filter_chunks(chunks, filter.clone())
            }
        })
    })
    .await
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

    if let Some(lines) = open_files(engine, container, KEPT_BYTES_PER_LOG).await {
        return Ok(archive.keep(task, lines).await?);
    }

    let options = LogOptions {
        stdout: true,
        stderr: true,
        tail: Some(KEPT_LINES_MAX),
        tty: has_tty(container),
        ..LogOptions::default()
    };
    let mut chunks = match read(engine, id, &options).await {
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

fn has_tty(container: &ContainerInspectResponse) -> bool {
    container.config.as_ref().is_some_and(|config| config.tty == Some(true))
}

/// Returns `None` if the engine must read the log.
async fn open_files(
    engine: &Engine,
    container: &ContainerInspectResponse,
    bytes_max: u64,
) -> Option<JsonLines> {
    let log = container.host_config.as_ref()?.log_config.as_ref()?;
    let option = |key: &str| log.config.as_ref()?.get(key).map(String::as_str);
    let file_count = option("max-file").map_or(Some(1), |count| count.parse().ok())?;
    let is_plain =
        log.typ.as_deref() == Some(JSON_FILE) && matches!(option("compress"), None | Some("false"));
    if !engine.is_local() || !is_plain || file_count > FILES_MAX {
        return None;
    }
    let path = container.log_path.clone()?;

    let opened = run_blocking(move || open_json_files(&path, file_count, bytes_max)).await;
    opened
        .inspect_err(
            |error| tracing::debug!(%error, "could not open the files of a log; asking the engine"),
        )
        .ok()
}
