//! A write-ahead journal that makes small changes durable without syncing sled.
//!
//! sled's file grows, so each sync costs several disk writes. The journal has a fixed size and is
//! overwritten in place, so its `fdatasync` costs one. Each sync writes the new changes as one
//! *frame*. After enough changes sled is synced and the journal rewinds.
//!
//! - sled stores the number of the last frame that it contains. Opening replays the later frames.
//!   Replay is idempotent, so sled may already contain a part of the next frame.
//! - Frame numbers have no gaps. A gap between sled's number and the first frame in the file means
//!   that sled lost synced data.
//! - Only intact frames count. A torn frame was never acknowledged. The [`mark`](super::mark)
//!   detects a frame that was damaged later.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use crate::LogError;
use crate::backend::{MetaKey, StoredRecord};
use crate::files;

/// Size of the file. Far more than all frames between two syncs of sled.
const FILE_BYTES: usize = 1024 * 1024;
/// A larger frame is not worth writing twice, so sled is synced instead.
pub(super) const FRAME_BYTES_MAX: usize = 96 * 1024;
/// The header holds the body length, the frame number, and a checksum of both and the body.
const HEADER_BYTES: usize = 4 + 8 + CHECKSUM_BYTES;
const CHECKSUM_BYTES: usize = 16;

/// A change to replay.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Op {
    Append(StoredRecord),
    Truncate { from: u64 },
    Meta { key: MetaKey, value: Vec<u8> },
}

const TAG_APPEND: u8 = 1;
const TAG_TRUNCATE: u8 = 2;
const TAG_META: u8 = 3;

#[derive(Debug)]
pub(super) struct Journal {
    file: File,
    path: PathBuf,
    /// Number of the last frame.
    last: u64,
    /// The file offset of the next frame.
    position: usize,
    /// The next frame, with a blank header.
    frame: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Frame {
    pub(super) number: u64,
    pub(super) ops: Vec<Op>,
}

impl Journal {
    /// Opens the journal and returns the frames after `last`, which is sled's last frame. Creates a
    /// missing file only if `last` is zero.
    pub(super) fn open(path: &Path, last: u64) -> Result<(Journal, Vec<Frame>), LogError> {
        let file = match File::options().read(true).write(true).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == ErrorKind::NotFound && last == 0 => create(path)?,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(damaged(path, "the file is missing"));
            }
            Err(error) => return Err(files::failed("open", path)(error).into()),
        };

        let mut bytes = vec![0; FILE_BYTES];
        match file.read_exact_at(&mut bytes, 0) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                return Err(damaged(path, "the file is truncated"));
            }
            Err(error) => return Err(files::failed("read", path)(error).into()),
        }

        let mut frames = Vec::new();
        let mut rest = bytes.as_slice();
        let mut expected: Option<u64> = None;
        while let Some((number, body, after)) = next_frame(rest) {
            // Frames from before the last rewind can follow the current ones.
            if expected.is_some_and(|expected| expected != number) {
                break;
            }

            let ops = decode(body).ok_or_else(|| damaged(path, "a frame cannot be decoded"))?;
            frames.push(Frame { number, ops });
            expected = Some(number + 1);
            rest = after;
        }

        if frames.first().is_some_and(|first| first.number > last + 1) {
            return Err(LogError::Reverted {
                lost: format!("frame {} of the journal", last + 1),
                path: path.to_path_buf(),
            });
        }

        frames.retain(|frame| frame.number > last);
        let last = frames.last().map_or(last, |frame| frame.number);

        // The journal counts as full until sled is synced with these frames.
        let journal = Journal {
            file,
            path: path.to_path_buf(),
            last,
            position: FILE_BYTES,
            frame: Vec::new(),
        };
        Ok((journal, frames))
    }

    /// Adds an append to the next frame.
    pub(super) fn record_append(&mut self, record: &StoredRecord) {
        self.record(TAG_APPEND, record.index, &record.bytes);
    }

    pub(super) fn record_truncate(&mut self, from: u64) {
        self.record(TAG_TRUNCATE, from, &[]);
    }

    pub(super) fn record_meta(&mut self, key: MetaKey, value: &[u8]) {
        self.record(TAG_META, key as u64, value);
    }

    fn record(&mut self, tag: u8, number: u64, bytes: &[u8]) {
        if self.frame.is_empty() {
            self.frame.resize(HEADER_BYTES, 0);
        }

        if self.frame.len() + bytes.len() > FRAME_BYTES_MAX {
            // An oversized frame is never written, so only its length matters.
            self.frame.resize(FRAME_BYTES_MAX + 1, 0);
            return;
        }

        self.frame.push(tag);
        self.frame.extend_from_slice(&number.to_be_bytes());
        self.frame.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
        self.frame.extend_from_slice(bytes);
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.frame.is_empty()
    }

    /// Whether the next frame is small enough and fits into the file.
    pub(super) fn frame_fits(&self) -> bool {
        self.frame.len() <= FRAME_BYTES_MAX && self.position + self.frame.len() <= FILE_BYTES
    }

    /// Allocates the number of the next frame. The caller must store it in sled after the frame's
    /// changes.
    pub(super) fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Writes and syncs the pending changes under the last allocated frame number.
    pub(super) fn write(&mut self) -> Result<(), LogError> {
        let (head, body) = self.frame.split_at_mut(HEADER_BYTES);
        let length =
            u32::try_from(body.len()).map_err(|_| damaged(&self.path, "a frame is too long"))?;
        head[..4].copy_from_slice(&length.to_be_bytes());
        head[4..12].copy_from_slice(&self.last.to_be_bytes());
        let checksum = checksum(length, self.last, body);
        head[12..].copy_from_slice(&checksum);

        let written = self
            .file
            .write_all_at(&self.frame, self.position as u64)
            .and_then(|()| self.file.sync_data());
        written.map_err(files::failed("write", &self.path))?;

        self.position += self.frame.len();
        self.clear_pending();
        Ok(())
    }

    /// Call this after sled was synced with all frames.
    pub(super) fn rewind(&mut self) {
        self.position = 0;
    }

    /// Call this after the pending changes became durable.
    pub(super) fn clear_pending(&mut self) {
        self.frame.clear();
    }
}

/// Creates the file at its full length, so that later writes change no file system metadata.
fn create(path: &Path) -> Result<File, LogError> {
    let temporary = path.with_extension("tmp");
    let file = files::create_private(&temporary)?;
    file.write_all_at(&vec![0; FILE_BYTES], 0)
        .and_then(|()| file.sync_all())
        .map_err(files::failed("write", &temporary))?;

    files::publish(&temporary, path)?;
    Ok(file)
}

/// Returns the number and body of the first frame, and the remaining bytes; `None` if the frame is
/// not intact.
fn next_frame(bytes: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let (number, rest) = rest.split_first_chunk::<8>()?;
    let (found, rest) = rest.split_first_chunk::<CHECKSUM_BYTES>()?;
    let length = u32::from_be_bytes(*length);
    let number = u64::from_be_bytes(*number);

    let (body, after) = rest.split_at_checked(usize::try_from(length).ok()?)?;
    (checksum(length, number, body) == *found).then_some((number, body, after))
}

/// Detects torn writes and bit rot. The records are authenticated separately.
fn checksum(length: u32, number: u64, body: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let digest = Sha256::new_with_prefix(length.to_be_bytes())
        .chain_update(number.to_be_bytes())
        .chain_update(body)
        .finalize();

    let mut checksum = [0; CHECKSUM_BYTES];
    checksum.copy_from_slice(&digest[..CHECKSUM_BYTES]);
    checksum
}

fn decode(mut body: &[u8]) -> Option<Vec<Op>> {
    let mut ops = Vec::new();
    while let Some((tag, rest)) = body.split_first() {
        let (number, rest) = rest.split_first_chunk::<8>()?;
        let (length, rest) = rest.split_first_chunk::<4>()?;
        let number = u64::from_be_bytes(*number);
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (bytes, after) = rest.split_at_checked(length)?;

        ops.push(match *tag {
            TAG_APPEND => Op::Append(StoredRecord { index: number, bytes: bytes.to_vec() }),
            TAG_TRUNCATE => Op::Truncate { from: number },
            TAG_META => Op::Meta {
                key: MetaKey::ALL.into_iter().find(|key| *key as u64 == number)?,
                value: bytes.to_vec(),
            },
            _ => return None,
        });
        body = after;
    }
    Some(ops)
}

fn damaged(path: &Path, reason: &str) -> LogError {
    LogError::Damaged {
        action: "read the journal of",
        path: path.to_path_buf(),
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(index: u64) -> StoredRecord {
        StoredRecord { index, bytes: vec![index as u8; 1000] }
    }

    fn write(journal: &mut Journal, index: u64) {
        journal.record_append(&record(index));
        assert!(journal.frame_fits());
        journal.next_number();
        journal.write().unwrap();
    }

    fn found(path: &Path, last: u64) -> Vec<u64> {
        let (_, frames) = Journal::open(path, last).unwrap();
        frames.iter().map(|frame| frame.number).collect()
    }

    #[test]
    fn open_returns_the_frames_that_sled_lacks_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let (mut journal, frames) = Journal::open(&path, 0).unwrap();
        assert!(frames.is_empty() && !journal.has_pending());
        journal.rewind();
        journal.record_append(&record(7));
        journal.record_truncate(3);
        journal.record_meta(MetaKey::Vote, b"vote");
        journal.next_number();
        journal.write().unwrap();
        write(&mut journal, 8);
        let (_, frames) = Journal::open(&path, 0).unwrap();
        let vote = Op::Meta { key: MetaKey::Vote, value: b"vote".to_vec() };
        assert_eq!(frames[0].ops, [Op::Append(record(7)), Op::Truncate { from: 3 }, vote]);
        assert_eq!(found(&path, 0), [1, 2]);
        assert_eq!(found(&path, 1), [2]);
        assert!(found(&path, 5).is_empty(), "sled was synced later");
        // Old frames after the overwritten one are ignored.
        journal.rewind();
        write(&mut journal, 9);
        assert_eq!(found(&path, 2), [3]);
        let reverted = Journal::open(&path, 1);
        assert!(matches!(reverted, Err(LogError::Reverted { .. })), "frame 2 is lost");
    }

    #[test]
    fn a_torn_frame_ends_the_journal() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let (mut journal, _) = Journal::open(&path, 0).unwrap();
        journal.rewind();
        for index in 0..3 {
            write(&mut journal, index);
        }
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[HEADER_BYTES + 1013 + HEADER_BYTES + 500] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(found(&path, 0), [1]);
        std::fs::write(&path, &bytes[..1000]).unwrap();
        assert!(matches!(Journal::open(&path, 0), Err(LogError::Damaged { .. })));
        std::fs::remove_file(&path).unwrap();
        assert!(matches!(Journal::open(&path, 1), Err(LogError::Damaged { .. })));
    }

    #[test]
    fn large_groups_of_changes_are_left_to_sled() {
        let dir = tempfile::tempdir().unwrap();
        let (mut journal, _) = Journal::open(&dir.path().join("journal"), 0).unwrap();
        journal.rewind();
        for index in 0..200 {
            journal.record_append(&record(index));
        }
        assert!(!journal.frame_fits());
        journal.next_number();
        journal.clear_pending();
        journal.rewind();
        let mut filled = 0;
        journal.record_append(&record(filled));
        while journal.frame_fits() {
            journal.next_number();
            journal.write().unwrap();
            filled += 1;
            journal.record_append(&record(filled));
        }
        assert!(filled > 900);
        assert_eq!(found(&dir.path().join("journal"), 1).len() as u64, filled);
    }
}
