//! Reads a log file that the engine has compressed after a rotation.
//!
//! For example, a power cut leaves `container.log.1.gz` empty or cut off. Its lost end then counts
//! as one damaged line, and the reader goes on with the newer files.

#![expect(clippy::disallowed_methods, reason = "these files are the engine's")]

use super::json_lines::DAMAGED_LINE;
use flate2::read::GzDecoder;
use std::{
    fs,
    io::{self, Read},
};

/// `file_count` includes the current file, which is at `path`. Blocks.
pub(crate) fn has_compressed_files(path: &str, file_count: usize) -> bool {
    (1..file_count).any(|number| fs::metadata(format!("{path}.{number}.gz")).is_ok())
}

/// Fails only with an error of the disk.
pub(super) struct CompressedLog(Box<dyn Read + Send>);

impl CompressedLog {
    pub(super) fn new(file: impl Read + Send + 'static) -> Self {
        Self(Box::new(GzDecoder::new(file)))
    }
}

impl Read for CompressedLog {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer) {
            // The errors of the decoder have no code of the system.
            Err(error) if error.raw_os_error().is_none() => {
                self.0 = Box::new(DAMAGED_LINE);
                self.0.read(buffer)
            }
            result => result,
        }
    }
}
