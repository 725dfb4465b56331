//! Serves a request for JSON lines with two subscriptions. The first reads the existing lines, and
//! the second follows.
//!
//! One subscription could not order the existing lines, because the engine does not mark their end
//! in a followed log.

use super::{
    LogQuery, Logs, QUEUED_CHUNKS_MAX,
    backlog::Backlog,
    line::{LogLine, encode_lines},
    output::LogOutput,
    selection::TaskSelection,
    subscription::Subscription,
};
use bytes::Bytes;
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    sync::mpsc::{self, error::SendError},
    time::timeout,
};

/// A following client receives the lines of a slower node later, and out of order.
const FOLLOWED_BACKLOG_TIMEOUT: Duration = Duration::from_secs(3);
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(30);
/// Covers the lines that a task writes between the two subscriptions. Without a tail, the engine
/// would read its whole log.
const RESUME_TAIL: u64 = 5000;
const LINES_PER_CHUNK: usize = 64;

/// Fails if the client has disconnected.
pub(super) async fn send_lines(
    logs: &Logs,
    query: LogQuery,
    chunks_tx: &mpsc::Sender<Bytes>,
) -> Result<(), SendError<Bytes>> {
    let state = logs.store.state();
    let mut selection = TaskSelection::default();
    let (tasks, notice) = selection.scan(&state, &query.source, BTreeMap::new());
    let mut backlog = Backlog::new(query.tail, tasks.len());
    if let Some(notice) = notice {
        backlog.add(notice);
    }
    let tail = Some(backlog.lines_per_task);

    let (mut existing, lines_rx) =
        prepare(logs, LogQuery { follow: false, tail, ..query.clone() }, TaskSelection::default());
    if tail != Some(0) {
        for task in &tasks {
            existing.add_log(&state, task, query.since, tail);
        }
    }
    logs.start(existing);

    // The second subscription would not make up for a late kept log, and would repeat a slow
    // search.
    let is_urgent = query.follow && query.kept.is_none() && query.grep.is_empty();
    let time_limit = if is_urgent { FOLLOWED_BACKLOG_TIMEOUT } else { BACKLOG_TIMEOUT };
    let is_complete = timeout(time_limit, collect(lines_rx, &mut backlog)).await.is_ok();
    if !is_complete && (!query.follow || query.kept.is_some()) {
        backlog.add(LogLine::notice(
            "Some lines are left out, because their nodes did not send them in time.",
        ));
    }

    if !query.follow {
        drop(state);
        return send_chunks(backlog.take_lines(), chunks_tx).await;
    }

    let (mut followed, mut lines_rx) =
        prepare(logs, LogQuery { kept: None, ..query.clone() }, selection);
    for task in tasks {
        // The first subscription has read this log to its end.
        if is_complete && task.status.state.is_terminal() {
            continue;
        }

        match backlog.newest_time(task.id) {
            Some(newest) => {
                followed.add_log(&state, task, newest, Some(backlog.lines_per_task + RESUME_TAIL))
            }
            // The log was empty, so all its lines are new.
            None if is_complete && tail != Some(0) && !backlog.has_notices() => {
                followed.add_log(&state, task, query.since, Some(RESUME_TAIL))
            }
            None => followed.add_log(&state, task, query.since, tail),
        }
    }

    // An old state must not stay in memory as long as the client follows.
    drop(state);
    logs.start(followed);

    send_chunks(backlog.take_lines(), chunks_tx).await?;
    while let Some(lines) = lines_rx.recv().await {
        send_chunks(backlog.join(lines), chunks_tx).await?;
    }
    Ok(())
}

fn prepare(
    logs: &Logs,
    query: LogQuery,
    selection: TaskSelection,
) -> (Subscription, mpsc::Receiver<Vec<LogLine>>) {
    let (lines_tx, lines_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
    (logs.prepare(query, LogOutput::Lines(lines_tx)).with_selection(selection), lines_rx)
}

async fn collect(mut lines_rx: mpsc::Receiver<Vec<LogLine>>, backlog: &mut Backlog) {
    while let Some(lines) = lines_rx.recv().await {
        lines.into_iter().for_each(|line| backlog.add(line));
    }
}

async fn send_chunks(
    lines: Vec<LogLine>,
    chunks_tx: &mpsc::Sender<Bytes>,
) -> Result<(), SendError<Bytes>> {
    for chunk in lines.chunks(LINES_PER_CHUNK) {
        chunks_tx.send(encode_lines(chunk)).await?;
    }
    Ok(())
}
