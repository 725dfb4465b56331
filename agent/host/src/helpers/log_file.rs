//! Rotates the log file of a helper, and reads its last line to explain an exit.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Seek as _, SeekFrom},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

/// The rotation threshold. One rotated file is kept.
const BYTES_MAX: u64 = 16 << 20;
const TAIL_BYTES: u64 = 16 << 10;

#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    /// The offset at which the current run's output starts.
    begin: u64,
}

impl LogFile {
    pub fn new(path: &Path) -> Self {
        let begin = fs::metadata(path).map_or(0, |meta| meta.size());
        Self { path: path.to_owned(), begin }
    }

    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    /// Opens the file for a new run of the process.
    pub fn open(&mut self) -> io::Result<File> {
        self.rotate_if_large();
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&self.path)?;
        self.begin = file.metadata()?.size();
        Ok(file)
    }

    /// Copies the file and truncates it. The process appends, so it continues at offset zero. Lines
    /// written between the two steps are lost.
    pub fn rotate_if_large(&mut self) {
        if fs::metadata(&self.path).map_or(0, |meta| meta.size()) <= BYTES_MAX {
            return;
        }

        let rotated = self.path.with_extension("log.1");
        let moved = fs::copy(&self.path, rotated)
            .and_then(|_| OpenOptions::new().write(true).open(&self.path)?.set_len(0));
        match moved {
            Ok(()) => self.begin = 0,
            Err(error) => {
                tracing::warn!(%error, path = %self.path.display(), "could not rotate a log file")
            }
        }
    }

    /// Ignores the output of earlier runs.
    pub fn last_line(&self) -> Option<String> {
        let mut file = File::open(&self.path).ok()?;
        let end = file.metadata().ok()?.size();
        let begin = self.begin.max(end.saturating_sub(TAIL_BYTES)).min(end);

        file.seek(SeekFrom::Start(begin)).ok()?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes).ok()?;

        let text = String::from_utf8_lossy(&bytes);
        let line = text.lines().rev().map(str::trim).find(|line| !line.is_empty())?;
        let message =
            line.trim_start_matches("swarm-manager: ").trim_start_matches("swarm-proxy: ");
        Some(message.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn the_last_line_is_from_this_run_and_large_files_are_rotated() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("manager.log");
        fs::write(&path, "of an earlier run\n").expect("writes");
        let mut log = LogFile::new(&path);
        let mut file = log.open().expect("opens");
        assert_eq!(log.last_line(), None);
        file.write_all(b"one\nswarm-manager: two\n\n").expect("writes");
        assert_eq!(log.last_line().as_deref(), Some("two"));
        file.write_all(&vec![b'x'; BYTES_MAX as usize]).expect("writes");
        log.rotate_if_large();
        file.write_all(b"three\n").expect("writes");
        assert_eq!(fs::read(&path).expect("reads"), b"three\n");
        assert_eq!(log.last_line().as_deref(), Some("three"));
    }
}
