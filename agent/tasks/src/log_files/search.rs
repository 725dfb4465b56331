//! Runs a filter over a log, in turns on blocking threads.

use super::{
    EntryFilter, JsonLines, LogChunks,
    json_lines::{JsonScanner, LINE_BYTES_MAX, is_intact},
};
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    future::ready,
    io::{self, BufRead as _, BufReader, Read as _},
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};
use swarm_host::{blocking::run_blocking, engine_error::ExecutorError};
use swarm_protocol::logs::{CHUNK_BYTES, Entry};
use tokio::sync::Semaphore;

/// A search yields its thread after this time, at the end of a block.
const TURN: Duration = Duration::from_millis(10);

/// One permit per thread. The searches get them in the order of their requests.
static THREADS: LazyLock<Semaphore> = LazyLock::new(|| {
    Semaphore::new(std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).max(1)))
});

pub(crate) fn read_json_lines(input: JsonLines, filter: EntryFilter) -> LogChunks {
    let chunks = stream::try_unfold(Some(JsonScanner::new(input, filter)), |scanner| async move {
        let Some(scanner) = scanner else { return Ok(None) };
        take_turn(move || scan(scanner)).await.map(Some).map_err(|error| unreadable(&error))
    });
    without_empty_chunks(chunks.boxed())
}

/// Also returns the scanner, unless its input has ended.
fn scan(mut scanner: JsonScanner) -> io::Result<(Bytes, Option<JsonScanner>)> {
    let started_at = Instant::now();
    let mut chunk = BytesMut::new();
    while chunk.len() < CHUNK_BYTES / 2 && started_at.elapsed() < TURN {
        if !scanner.scan_block(&mut chunk)? {
            return Ok((chunk.freeze(), None));
        }
    }
    Ok((chunk.freeze(), Some(scanner)))
}

fn unreadable(error: &io::Error) -> ExecutorError {
    ExecutorError::Rejected(format!("could not read the log: {error}"))
}

/// Counts the lines after the last one that the engine cannot decode. Returns `None` if all lines
/// are intact.
pub(crate) async fn count_lines_after_damage(
    input: JsonLines,
) -> Result<Option<u64>, ExecutorError> {
    let mut scan =
        DamageScan { input: BufReader::new(input), lines_after_damage: None, has_ended: false };
    while !scan.has_ended {
        scan = take_turn(move || scan.advance()).await.map_err(|error| unreadable(&error))?;
    }
    Ok(scan.lines_after_damage)
}

struct DamageScan {
    input: BufReader<JsonLines>,
    lines_after_damage: Option<u64>,
    has_ended: bool,
}

impl DamageScan {
    fn advance(mut self) -> io::Result<Self> {
        let started_at = Instant::now();
        let mut line = Vec::new();
        while !self.has_ended && started_at.elapsed() < TURN {
            line.clear();
            (&mut self.input).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line)?;

            if line.is_empty() {
                self.has_ended = true;
            } else if !is_intact(&line) {
                self.lines_after_damage = Some(0);
            } else if let Some(count) = &mut self.lines_after_damage {
                *count += 1;
            }
        }
        Ok(self)
    }
}

pub(crate) fn filter_chunks(chunks: LogChunks, filter: EntryFilter) -> LogChunks {
    let filter = Arc::new(filter);
    let filtered = chunks.and_then(move |chunk| {
        let filter = Arc::clone(&filter);
        take_turn(move || Ok(filter.apply(&chunk).freeze()))
    });
    without_empty_chunks(filtered.boxed())
}

/// Returns the last `tail` entries of the log that `open` reads. A first pass counts the entries,
/// so that none waits in memory.
pub(crate) async fn read_tail<F>(
    tail: Option<u64>,
    open: impl Fn() -> F,
) -> Result<LogChunks, ExecutorError>
where
    F: Future<Output = Result<LogChunks, ExecutorError>>,
{
    let Some(tail) = tail else { return open().await };

    let mut count = 0;
    if tail > 0 {
        let mut chunks = open().await?;
        while let Some(chunk) = chunks.try_next().await? {
            count += split_entries(&chunk, u64::MAX).0;
        }
    }
    if count == 0 {
        return Ok(stream::empty().boxed());
    }

    let mut to_skip = count.saturating_sub(tail);
    // The log may have grown since the first pass.
    let mut to_send = count - to_skip;
    let chunks = open().await?.map_ok(move |chunk| {
        let (skipped, start) = split_entries(&chunk, to_skip);
        let (sent, length) = split_entries(&chunk[start..], to_send);
        to_skip -= skipped;
        to_send -= sent;
        chunk.slice(start..start + length)
    });
    Ok(without_empty_chunks(chunks.boxed()))
}

/// Returns the number and the bytes of the first entries, up to `count_max`.
fn split_entries(chunk: &[u8], count_max: u64) -> (u64, usize) {
    let mut rest = chunk;
    let mut count = 0;
    while count < count_max && matches!(Entry::take(&mut rest), Ok(Some(_))) {
        count += 1;
    }
    (count, chunk.len() - rest.len())
}

/// The manager rejects an empty chunk.
fn without_empty_chunks(chunks: LogChunks) -> LogChunks {
    chunks.try_filter(|chunk| ready(!chunk.is_empty())).boxed()
}

/// The work holds its permit to the end, also if the future is dropped.
async fn take_turn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let permit = THREADS.acquire().await.expect("the semaphore is never closed");
    run_blocking(move || {
        let _permit = permit;
        work()
    })
    .await
}
