//! Reads the log of a container in chunks of complete entries.
//!
//! On a [`LogSocket`], a truncated body looks like a complete one. At EOF the reader therefore
//! checks that the engine responds, and that a followed container has exited.

pub(super) mod limit;
pub(super) mod stored;

use super::{
    super::{ContainerId, ExecutorError, LogChunks, Phase},
    container_state,
};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use std::{
    ops::Range,
    time::{Duration, Instant},
};
use swarm_backend::ByteStream;
use swarm_engine::{Engine, EngineError, LogSocket};
use swarm_protocol::{
    LogOptions,
    logs::{CHUNK_BYTES, ENTRY_BYTES_MAX, Entry, put_entry},
};
use tokio::{
    io::AsyncReadExt as _,
    sync::broadcast,
    time::{timeout, timeout_at},
};

/// Entries wait this long for more, so that they cross the cluster in batches.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(2);
/// With a TTY the engine adds no framing, and splits a long line after this many bytes.
const TTY_CUT_BYTES: usize = 16 << 10;
/// Detects a container that another client starts or removes.
const INSPECT_INTERVAL: Duration = Duration::from_secs(30);

const ENGINE_ERROR_PREFIX: &str = "Error grabbing logs: ";

/// Waits until a container has started or never will. The engine closes the log of a container that
/// never ran at once, even with `follow`.
pub(super) async fn until_started(
    engine: &Engine,
    started_or_removed: &broadcast::Sender<ContainerId>,
    id: &ContainerId,
) -> Result<(), ExecutorError> {
    // Subscribes before the inspection, so that no start is missed.
    let mut started_or_removed = started_or_removed.subscribe();
    loop {
        let awaits_start = engine
            .inspect_container(id.as_str())
            .optional()
            .await?
            .is_some_and(|container| container_state::awaits_start(&container));
        if !awaits_start {
            return Ok(());
        }

        // A lagging receiver may have missed the id, so it also inspects again.
        let this_one = async {
            while started_or_removed
                .recv()
                .await
                .is_ok_and(|started_or_removed| started_or_removed != *id)
            {}
        };
        let _ = timeout(INSPECT_INTERVAL, this_one).await;
    }
}

pub(super) async fn read(
    engine: &Engine,
    id: &ContainerId,
    options: &LogOptions,
) -> Result<LogChunks, ExecutorError> {
    let LogSocket { socket, raw } = match engine.open_log(id.as_str(), options).await {
        Ok(Some(opened)) => opened,
        Ok(None) => return Ok(stream::empty().boxed()),
        // The reader of the log sees the engine's own text.
        Err(error @ EngineError::Refused { .. }) if error.is_temporary() => {
            return Err(ExecutorError::Transient { what: error.to_string(), source: None });
        }
        Err(error) => return Err(error.into()),
    };

    let log = LogStream {
        engine: engine.clone(),
        id: id.clone(),
        options: options.clone(),
        socket,
        raw,
        chunk: BytesMut::new(),
        is_eof: false,
    };
    let chunks = stream::unfold(Some(log), |log| async {
        let mut log = log?;
        match log.next().await {
            Ok(Some(chunk)) => Some((Ok(chunk), Some(log))),
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    });
    Ok(chunks.boxed())
}

struct LogStream {
    engine: Engine,
    id: ContainerId,
    options: LogOptions,
    socket: Box<dyn ByteStream>,
    /// Received bytes that are not parsed yet.
    raw: BytesMut,
    /// Complete entries that are not returned yet.
    chunk: BytesMut,
    is_eof: bool,
}

impl LogStream {
    /// Returns the next chunk, or `None` at the end. Not cancel-safe.
    async fn next(&mut self) -> Result<Option<Bytes>, ExecutorError> {
        let mut until: Option<tokio::time::Instant> = None;
        loop {
            let is_full = self.fill()?;
            if is_full || (self.is_eof && !self.chunk.is_empty()) {
                return Ok(Some(self.chunk.split().freeze()));
            }
            if self.is_eof {
                return self.check_end().await.map(|()| None);
            }

            self.raw.reserve(CHUNK_BYTES);
            let mut spare = (&mut self.raw).limit(CHUNK_BYTES);
            let read = self.socket.read_buf(&mut spare);
            let read = if self.chunk.is_empty() {
                read.await
            } else {
                let until = *until.get_or_insert_with(|| (Instant::now() + BATCH_DELAY_MAX).into());
                match timeout_at(until, read).await {
                    Ok(read) => read,
                    Err(_) => return Ok(Some(self.chunk.split().freeze())),
                }
            };

            match read {
                Ok(0) => self.is_eof = true,
                Ok(_) => {}
                Err(error) => return Err(self.engine.report_broken_socket(error).into()),
            }
        }
    }

    /// Moves complete entries into the chunk. Returns whether the chunk is full.
    fn fill(&mut self) -> Result<bool, ExecutorError> {
        while let Some((output, text)) = self.peek_entry()? {
            // Any stream other than stdout (1) and stderr (2) carries an error of the engine.
            if output == 0 || output > 2 {
                if !self.chunk.is_empty() {
                    return Ok(true); // Earlier entries precede the error.
                }
                let text = String::from_utf8_lossy(&self.raw[text]);
                return Err(ExecutorError::Rejected(
                    text.trim_start_matches(ENGINE_ERROR_PREFIX).trim_end().to_owned(),
                ));
            }
            if !self.chunk.is_empty() && self.chunk.len() + text.end > CHUNK_BYTES {
                return Ok(true);
            }

            let end = text.end;
            put_entry(output, &[&self.raw[text]], &mut self.chunk);
            self.raw.advance(end);
        }
        Ok(false)
    }

    /// Returns the stream number and the text range of the first entry, or `None` if it is
    /// incomplete.
    fn peek_entry(&self) -> Result<Option<(u8, Range<usize>)>, ExecutorError> {
        let unreadable =
            || ExecutorError::Rejected("the engine's response is malformed".to_owned());
        if self.options.tty {
            let end = tty_entry(&self.raw, self.options.details, self.is_eof)
                .map_err(|_| unreadable())?;
            // An engine error has no timestamp.
            let is_failure = self.raw.starts_with(ENGINE_ERROR_PREFIX.as_bytes());
            return Ok(end.map(|end| (if is_failure { 3 } else { 1 }, 0..end)));
        }

        let mut rest = &self.raw[..];
        let entry = Entry::take(&mut rest).map_err(|_| unreadable())?;
        Ok(entry.map(|Entry { output, text }| {
            let end = self.raw.len() - rest.len();
            (output, end - text.len()..end)
        }))
    }

    /// Distinguishes the end of the log from a truncated response.
    async fn check_end(&mut self) -> Result<(), ExecutorError> {
        let truncated =
            |what: &str| ExecutorError::Transient { what: what.to_owned(), source: None };
        if !self.raw.is_empty() {
            return Err(truncated("the engine closed the log in the middle of an entry"));
        }

        let container = self.engine.inspect_container(self.id.as_str()).optional().await?;
        let runs = container
            .as_ref()
            .and_then(container_state::container)
            .is_some_and(|container| matches!(container.phase, Phase::Running(_)));

        if self.options.follow && runs {
            Err(truncated("the engine closed the log of a running container"))
        } else {
            Ok(())
        }
    }
}

struct EntryTooLong;

/// Returns the length of the first TTY entry: a line or a part of a long line. Each entry starts
/// with a timestamp.
fn tty_entry(raw: &[u8], details: bool, is_eof: bool) -> Result<Option<usize>, EntryTooLong> {
    let prefix_fields = if details { 2 } else { 1 };
    let mut text = 0;
    for _ in 0..prefix_fields {
        text += raw[text..].iter().position(|byte| *byte == b' ').map_or(0, |space| space + 1);
    }
    let cut = text + TTY_CUT_BYTES;
    let line = raw.iter().position(|byte| *byte == b'\n').map(|feed| feed + 1);

    match line {
        Some(end) if end <= cut => Ok(Some(end)),
        _ if raw.get(cut..).is_some_and(is_time) => Ok(Some(cut)),
        Some(end) => Ok(Some(end)),
        None if raw.len() > ENTRY_BYTES_MAX => Err(EntryTooLong),
        None => Ok((is_eof && !raw.is_empty()).then_some(raw.len())),
    }
}

/// Whether the text starts with a timestamp such as `2026-01-02T03:04:05.000000006Z`.
fn is_time(text: &[u8]) -> bool {
    let form = b"0000-00-00T00:00:00.000000000";
    text.len() > form.len()
        && form
            .iter()
            .zip(text)
            .all(|(form, byte)| if *form == b'0' { byte.is_ascii_digit() } else { form == byte })
}

#[cfg(test)]
mod tests {
    use super::{
        super::{super::Executor as _, DockerExecutor},
        *,
    };
    use swarm_agent_peers::stub_dockerd::engine;
    use tokio::io::{AsyncWriteExt as _, DuplexStream};

    const TIME: &str = "2026-01-02T03:04:05.000000006Z";

    fn options(tty: bool) -> LogOptions {
        LogOptions { stdout: true, stderr: true, tty, ..LogOptions::default() }
    }

    fn log(options: LogOptions) -> (DuplexStream, LogStream) {
        let (writer, socket) = tokio::io::duplex(1 << 20);
        let engine = Engine::at("unix:///nonexistent/docker.sock").expect("an address");
        let raw = BytesMut::new();
        let chunk = BytesMut::new();
        (
            writer,
            LogStream {
                engine,
                id: ContainerId::new("c"),
                options,
                socket: Box::new(socket),
                raw,
                chunk,
                is_eof: false,
            },
        )
    }

    fn entry(output: u8, text: &str) -> BytesMut {
        let mut out = BytesMut::new();
        put_entry(output, &[text.as_bytes()], &mut out);
        out
    }

    #[tokio::test]
    async fn chunks_hold_complete_entries() {
        let (mut engine, mut log) = log(options(false));
        let first = entry(1, &format!("{TIME} a\n"));
        let second = entry(2, &format!("{TIME} b\n"));
        engine.write_all(&[&first[..], &second[..5]].concat()).await.unwrap();
        assert_eq!(log.next().await.unwrap().unwrap(), first);
        engine.write_all(&second[5..]).await.unwrap();
        engine.write_all(&first).await.unwrap();
        assert_eq!(log.next().await.unwrap().unwrap(), [&second[..], &first[..]].concat());
        let long = entry(1, &"x".repeat(3 * CHUNK_BYTES));
        engine.write_all(&[&first[..], &long[..], &first[..]].concat()).await.unwrap();
        for chunk in [&first, &long, &first] {
            assert_eq!(log.next().await.unwrap().unwrap().len(), chunk.len());
        }
        engine.write_all(&entry(3, "Error grabbing logs: unexpected EOF\n")).await.unwrap();
        assert!(
            matches!(log.next().await, Err(ExecutorError::Rejected(text)) if text == "unexpected EOF")
        );
    }

    #[tokio::test]
    async fn a_truncated_response_is_an_error() {
        let (mut engine, mut log) = log(options(false));
        engine.write_all(&entry(1, "x")[..5]).await.unwrap();
        drop(engine);
        assert!(log.next().await.is_err_and(|error| error.is_temporary()));
        let (engine, mut log) = self::log(options(false));
        drop(engine);
        assert!(
            log.next().await.is_err_and(|error| error.is_temporary()),
            "the engine is gone too"
        );
    }

    #[tokio::test]
    async fn tty_output_is_split_where_the_engine_split_it() {
        let (mut engine, mut log) = log(options(true));
        let long = format!("{TIME} {}", "x".repeat(TTY_CUT_BYTES));
        let line = format!("{TIME} a b\r\n");
        engine
            .write_all([&line[..], &long, &line, &long[..200]].concat().as_bytes())
            .await
            .unwrap();
        drop(engine);
        let chunk = log.next().await.unwrap().unwrap();
        let mut rest = &chunk[..];
        let lengths: Vec<usize> =
            std::iter::from_fn(|| Entry::take(&mut rest).unwrap().map(|entry| entry.text.len()))
                .collect();
        assert_eq!(lengths, [line.len(), long.len(), line.len(), 200]);
    }

    /// The manager requests the log as soon as the container exists, which can be long before it
    /// starts.
    #[tokio::test]
    async fn a_followed_log_waits_for_the_container_to_start() {
        let (requested_tx, mut requested_rx) = tokio::sync::watch::channel(false);
        let mut status = "created";
        let (dir, address) = engine(move |request| match request {
            text if text.contains("/containers/c/start") => {
                status = "exited";
                (204, String::new())
            }
            text if text.contains("/containers/c/") => {
                requested_tx.send_replace(true);
                let wrote = if status == "created" {
                    String::new()
                } else {
                    String::from_utf8(entry(1, "a\n").to_vec()).unwrap()
                };
                let inspected = format!(
                    r#"{{"Id":"c","State":{{"Status":"{status}","Running":false,"Error":""}}}}"#
                );
                (200, if text.contains("/c/logs?") { wrote } else { inspected })
            }
            _ => (200, r#"{"ApiVersion":"1.41"}"#.to_owned()),
        });
        let executor = DockerExecutor::connect(&address, "sw", dir.path()).unwrap();
        let id = ContainerId::new("c");
        let follow = LogOptions { follow: true, ..options(false) };
        let read = async { executor.logs(&id, &follow).await.unwrap().count().await };
        let start = async {
            requested_rx.wait_for(|requested| *requested).await.unwrap();
            executor
                .start(swarm_types::TaskId::from_random([1; 16]), &id, Default::default())
                .await
                .unwrap();
        };
        assert_eq!(tokio::join!(read, start).0, 1);
    }

    #[tokio::test]
    async fn errors_keep_the_engine_text_and_a_missing_container_has_an_empty_log() {
        let (_dir, address) = engine(|request| match request {
            text if text.contains("/containers/none/") => {
                (501, r#"{"message":"no reading"}"#.to_owned())
            }
            text if text.contains("/containers/gone/") => {
                (404, r#"{"message":"no container"}"#.to_owned())
            }
            _ => (200, r#"{"ApiVersion":"1.41"}"#.to_owned()),
        });
        let engine = Engine::at(&address).unwrap();
        let refused =
            read(&engine, &ContainerId::new("none"), &options(false)).await.err().unwrap();
        assert!(matches!(refused, ExecutorError::Rejected(text) if text == "no reading"));
        assert_eq!(
            read(&engine, &ContainerId::new("gone"), &options(false)).await.unwrap().count().await,
            0
        );
    }
}
