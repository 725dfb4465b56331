//! Keeps the end of a task's log when its container is removed.
//!
//! Each log is one file with the name of its task: a [`KeptLogHeader`] in one line, and the
//! compressed lines in the format of `json-file`.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::{
    EntryFilter, JsonLines, LogChunks, read_json_lines, read_tail,
    retention::{KeptLogHeader, is_repetition, plan_removal},
};
use futures_util::{StreamExt as _, stream};
use std::{
    fs::{self, File},
    io::{self, BufRead as _, BufReader},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};
use swarm_files::{
    Durability, FileMode, Format, OnDamage, damaged, declare_record, ignore_not_found,
    remove_if_exists,
};
use swarm_host::{blocking::run_blocking, disk::DiskUsage, engine_error::ExecutorError};
use swarm_protocol::{
    LogOptions,
    logs::{KeptLog, KeptLogSelector},
};
use swarm_types::{NodeId, TaskId, Timestamp};

/// Before compression. It covers about 25,000 lines of a usual length.
pub(crate) const KEPT_BYTES_PER_LOG: u64 = 4 << 20;
/// The fastest level, because a removal waits for it.
const COMPRESSION_LEVEL: i32 = 1;
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);

declare_record! {
    /// A file may have megabytes, so the readers decode only its first line or stream the rest.
    const KEPT_LOG: Record<KeptLogFile> = Record {
        format: Format::custom(KeptLogFile::encode, KeptLogFile::decode),
        mode: FileMode::Private,
        durability: Durability::Unsynced,
        on_damage: OnDamage::Discard,
    };
}

pub(crate) struct EndedTask {
    pub log: KeptLog,
    pub node: NodeId,
    pub(crate) exit_code: i64,
    pub ended_at: Timestamp,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct LogArchive {
    dir: PathBuf,
    /// In the order of `ended_at`. `None` until the first use. Only blocking threads lock it.
    headers: Arc<Mutex<Option<Vec<KeptLogHeader>>>>,
}

impl LogArchive {
    pub fn new(dir: PathBuf) -> Self {
        Self { dir, headers: Arc::default() }
    }

    /// Replaces an earlier log of the task, and keeps no empty log. Dropping the future does not
    /// cancel the work.
    pub(crate) async fn keep(&self, task: EndedTask, mut lines: JsonLines) -> io::Result<()> {
        let archive = self.clone();
        run_blocking(move || {
            let mut encoder = zstd::Encoder::new(Vec::new(), COMPRESSION_LEVEL)?;
            if io::copy(&mut lines, &mut encoder)? == 0 {
                return Ok(());
            }

            let compressed = encoder.finish()?;
            archive.edit(|headers| archive.write(task, compressed, headers))
        })
        .await
    }

    /// Returns the oldest log first.
    pub async fn list(&self, node: NodeId, selector: KeptLogSelector) -> io::Result<Vec<KeptLog>> {
        let archive = self.clone();
        let is_selected =
            move |header: &&KeptLogHeader| header.node == node && selector.matches(&header.log);

        run_blocking(move || {
            archive.edit(|headers| {
                Ok(headers.iter().filter(is_selected).map(|header| header.log.clone()).collect())
            })
        })
        .await
    }

    pub async fn contains(&self, task: TaskId) -> bool {
        tokio::fs::metadata(self.path(task)).await.is_ok()
    }

    /// A missing log is empty.
    pub async fn read(
        &self,
        task: TaskId,
        options: &LogOptions,
    ) -> Result<LogChunks, ExecutorError> {
        let filter = &EntryFilter::new(options)?;
        read_tail(options.tail, || async move {
            let path = self.path(task);
            match ignore_not_found(run_blocking(move || open_lines(&path)).await) {
                Ok(Some(lines)) => Ok(read_json_lines(lines, filter.clone())),
                Ok(None) => Ok(stream::empty().boxed()),
                Err(error) => {
                    Err(ExecutorError::Rejected(format!("could not read the kept log: {error}")))
                }
            }
        })
        .await
    }

    /// Removes old logs, forever.
    pub(crate) async fn run_expiry(self) {
        loop {
            let archive = self.clone();
            if let Err(error) = run_blocking(move || archive.edit(|_| Ok(()))).await {
                tracing::warn!(
                    %error,
                    dir = %self.dir.display(),
                    "could not remove the old logs of removed tasks"
                );
            }
            tokio::time::sleep(EXPIRY_INTERVAL).await;
        }
    }

    fn path(&self, task: TaskId) -> PathBuf {
        self.dir.join(task.as_str())
    }

    /// Runs `edit`, and then enforces the limits. Blocks.
    fn edit<T>(
        &self,
        edit: impl FnOnce(&mut Vec<KeptLogHeader>) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut loaded = self.headers.lock().expect("the lock is not poisoned");
        let headers = match &mut *loaded {
            Some(headers) => headers,
            empty => empty.insert(load_headers(&self.dir)?),
        };
        let result = edit(headers);

        let now = Timestamp::from_system(SystemTime::now());
        while let Some(index) = plan_removal(headers, now) {
            remove_if_exists(&self.path(headers[index].log.task))?;
            headers.remove(index);
        }
        result
    }

    fn write(
        &self,
        task: EndedTask,
        compressed: Vec<u8>,
        headers: &mut Vec<KeptLogHeader>,
    ) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        // The disk also holds the Raft log of a manager.
        if DiskUsage::of(&self.dir)?.is_full(false) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        let EndedTask { log, node, exit_code, ended_at } = task;
        let kept_at = Timestamp::from_system(SystemTime::now());
        let mut header = KeptLogHeader {
            log,
            node,
            exit_code,
            ended_at,
            kept_at,
            is_repetition: false,
            file_bytes: 0,
        };
        header.is_repetition = is_repetition(&header, headers);

        let content = KEPT_LOG.encode(&KeptLogFile { header: header.clone(), compressed })?;
        header.file_bytes = content.as_bytes().len() as u64;
        content.save(&self.path(header.log.task))?;

        headers.retain(|old| old.log.task != header.log.task);
        headers.insert(headers.partition_point(|old| old.ended_at <= ended_at), header);
        Ok(())
    }
}

struct KeptLogFile {
    header: KeptLogHeader,
    compressed: Vec<u8>,
}

impl KeptLogFile {
    fn encode(&self) -> io::Result<Vec<u8>> {
        Ok([&serde_json::to_vec(&self.header)?[..], b"\n", &self.compressed].concat())
    }

    fn decode(mut bytes: &[u8]) -> io::Result<Self> {
        let mut line = Vec::new();
        bytes.read_until(b'\n', &mut line)?;

        let header = serde_json::from_slice(&line).map_err(damaged)?;
        Ok(Self { header, compressed: bytes.to_vec() })
    }
}

/// Removes the files that a crash has left incomplete.
fn load_headers(dir: &Path) -> io::Result<Vec<KeptLogHeader>> {
    let mut headers = Vec::new();
    for entry in ignore_not_found(fs::read_dir(dir))?.into_iter().flatten() {
        let entry = entry?;
        let (line, _) = read_first_line(&entry.path())?;
        match KEPT_LOG.decode(&entry.path(), &line)? {
            Some(KeptLogFile { header, .. }) if entry.file_name() == header.log.task.as_str() => {
                headers.push(KeptLogHeader { file_bytes: entry.metadata()?.len(), ..header });
            }
            _ => remove_if_exists(&entry.path())?,
        }
    }

    headers.sort_by_key(|header| header.ended_at);
    Ok(headers)
}

fn read_first_line(path: &Path) -> io::Result<(Vec<u8>, BufReader<File>)> {
    let mut file = BufReader::new(File::open(path)?);
    let mut line = Vec::new();
    file.read_until(b'\n', &mut line)?;
    Ok((line, file))
}

fn open_lines(path: &Path) -> io::Result<JsonLines> {
    Ok(Box::new(zstd::Decoder::with_buffer(read_first_line(path)?.1)?))
}
