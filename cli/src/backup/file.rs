//! Encodes, decodes and verifies backup files.

use super::chunk_reader::ChunkReader;
use super::encryption::{FileEncryptor, decrypt_file};
use super::keys::{DAMAGED, DecryptionFlags};
use crate::error::{CliError, CliResult};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use swarm_types::backups::{BackupHeader, BackupHeaderError, TRAILER};
use swarm_types::limits::STATE_BACKUP_BYTES_MAX;
use swarm_types::read_limit::ReadLimit;

/// The fastest regular level, because the backup shares its host with a manager.
const COMPRESSION_LEVEL: i32 = 1;
/// The block size of zstd.
const CHUNK_BYTES: usize = 128 << 10;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Verifies, compresses and encrypts `stream`.
pub(super) fn write_file(
    stream: impl BufRead,
    encryptor: FileEncryptor,
    file: &File,
) -> CliResult<BackupHeader> {
    encryptor.encrypt(file, |plaintext| {
        let mut compressor = zstd::Encoder::new(plaintext, COMPRESSION_LEVEL)?;
        compressor.include_checksum(true)?;

        let header = copy_and_verify(stream, &mut compressor, |mut line| {
            BackupHeader::read_any_version(&mut line)
        })?;

        compressor.finish()?;
        Ok(header)
    })
}

/// Verifies a whole file in constant memory.
pub(super) fn verify_file(path: &str, flags: &DecryptionFlags) -> CliResult<BackupHeader> {
    copy_and_verify(
        BufReader::with_capacity(CHUNK_BYTES, open_file(path, flags)?),
        io::sink(),
        |mut line| BackupHeader::read(&mut line),
    )
}

/// Verifies a whole file and returns its stream.
pub(crate) fn load_file(path: &str, flags: &DecryptionFlags) -> CliResult<Vec<u8>> {
    let stream = read_stream(open_file(path, flags)?, STATE_BACKUP_BYTES_MAX as u64)?;
    copy_and_verify(stream.as_slice(), io::sink(), |mut line| BackupHeader::read(&mut line))?;
    Ok(stream)
}

/// The public key suffices to write a small file that expands without end.
fn read_stream(input: impl Read, bytes_max: u64) -> CliResult<Vec<u8>> {
    let mut stream = Vec::new();
    ReadLimit::new("the state in the backup", bytes_max)
        .wrap(input)
        .read_to_end(&mut stream)
        .map_err(describe_read_error)?;
    Ok(stream)
}

/// Copies a stream, and checks its header and its trailer.
fn copy_and_verify(
    mut stream: impl BufRead,
    mut output: impl Write,
    parse_header: fn(&[u8]) -> Result<BackupHeader, BackupHeaderError>,
) -> CliResult<BackupHeader> {
    let mut line = Vec::new();
    stream
        .by_ref()
        .take(CHUNK_BYTES as u64)
        .read_until(b'\n', &mut line)
        .map_err(describe_read_error)?;
    let header = parse_header(&line).map_err(|error| error.to_string())?;
    output.write_all(&line)?;

    let mut tail = Vec::new();
    loop {
        let chunk = stream.fill_buf().map_err(describe_read_error)?;
        let length = chunk.len();
        if length == 0 {
            return if tail == TRAILER { Ok(header) } else { Err(DAMAGED.into()) };
        }

        output.write_all(chunk)?;
        tail.extend_from_slice(&chunk[length.saturating_sub(TRAILER.len())..]);
        tail.drain(..tail.len().saturating_sub(TRAILER.len()));
        stream.consume(length);
    }
}

/// Returns the stream of a file. A second thread decrypts while the caller's thread decompresses.
fn open_file(path: &str, flags: &DecryptionFlags) -> CliResult<impl Read> {
    let mut compressed = read_in_background(decrypt_file(path, flags)?);
    if !compressed.fill_buf().map_err(describe_read_error)?.starts_with(&ZSTD_MAGIC) {
        return Err(BackupHeaderError::NotBackup.to_string().into());
    }
    Ok(zstd::Decoder::with_buffer(compressed)?)
}

/// Reads `input` on a new thread, which stops when the returned reader is dropped.
fn read_in_background(mut input: impl Read + Send + 'static) -> ChunkReader {
    let (chunks_tx, reader) = ChunkReader::channel();
    std::thread::spawn(move || {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let result = input.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
            let is_last = !matches!(result, Ok(CHUNK_BYTES));
            if chunks_tx.send(result.map(|_| chunk.into())).is_err() || is_last {
                return;
            }
        }
    });
    reader
}

/// Keeps the errors of the operating system and of the size limit. All errors of age and zstd mean
/// the same to the operator.
fn describe_read_error(error: io::Error) -> CliError {
    let is_about_size =
        matches!(error.kind(), io::ErrorKind::OutOfMemory | io::ErrorKind::FileTooLarge);
    if error.raw_os_error().is_some() || is_about_size { error.into() } else { DAMAGED.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_above_the_limit_is_not_reported_as_damage() {
        let error = read_stream(&[0; 11][..], 10).unwrap_err();

        assert!(
            format!("{error:?}").contains("the state in the backup exceeds 10 bytes"),
            "{error:?}"
        );
    }
}
