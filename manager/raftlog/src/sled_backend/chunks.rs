//! Splits records into database rows of at most 16 KiB, and reassembles them.
//!
//! A record exists once its first chunk does. That chunk is written last and deleted first. A crash
//! therefore leaves either a complete record or orphaned chunks of an unacknowledged one.

use std::borrow::Cow;

use crate::backend::StoredRecord;

/// Largest value given to sled: 20 of them are far below a quarter of a segment.
const CHUNK_BYTES: usize = 16 * 1024;
/// Key of a chunk: index and chunk number, both big-endian so that keys sort in log order.
const KEY_BYTES: usize = 8 + 4;
/// The first chunk of a record starts with the record's length.
const LENGTH_BYTES: usize = 8;

/// The rows of a record, in the order in which they must be written.
pub(super) fn split(
    record: &StoredRecord,
) -> impl Iterator<Item = ([u8; KEY_BYTES], Cow<'_, [u8]>)> {
    let first_bytes = record.bytes.len().min(CHUNK_BYTES - LENGTH_BYTES);
    let (first, rest) = record.bytes.split_at(first_bytes);
    let rest = (1_u32..).zip(rest.chunks(CHUNK_BYTES));
    let rest = rest.map(|(chunk_index, chunk)| (key(record.index, chunk_index), chunk.into()));

    let mut value = Vec::with_capacity(LENGTH_BYTES + first.len());
    value.extend_from_slice(&(record.bytes.len() as u64).to_be_bytes());
    value.extend_from_slice(first);

    rest.chain([(key(record.index, 0), value.into())])
}

pub(super) fn key(index: u64, chunk_index: u32) -> [u8; KEY_BYTES] {
    let mut key = [0; KEY_BYTES];
    key[..8].copy_from_slice(&index.to_be_bytes());
    key[8..].copy_from_slice(&chunk_index.to_be_bytes());
    key
}

pub(super) fn parse_key(key: &[u8]) -> Option<(u64, u32)> {
    let (index, chunk_index) = key.split_first_chunk::<8>()?;
    let chunk_index = <[u8; 4]>::try_from(chunk_index).ok()?;
    Some((u64::from_be_bytes(*index), u32::from_be_bytes(chunk_index)))
}

/// Returns the bytes of a record that has only this row.
pub(super) fn whole_record<'a>(key: &[u8], value: &'a [u8]) -> Option<&'a [u8]> {
    let (length, bytes) = value.split_first_chunk::<LENGTH_BYTES>()?;
    let (_, chunk_index) = parse_key(key)?;

    let is_whole = chunk_index == 0 && u64::from_be_bytes(*length) == bytes.len() as u64;
    is_whole.then_some(bytes)
}

/// Reassembles records from their chunks.
#[derive(Default)]
pub(super) struct RecordReader {
    current: Option<PartialRecord>,
    /// The log index of orphaned chunks that a crash left.
    orphan: Option<u64>,
}

struct PartialRecord {
    record: StoredRecord,
    length_bytes: usize,
    next_chunk_index: u32,
}

impl RecordReader {
    /// Adds the next chunk, and returns the record that it completes. The error is the index of an
    /// incomplete record.
    pub(super) fn push_chunk(
        &mut self,
        index: u64,
        chunk_index: u32,
        value: &[u8],
    ) -> Result<Option<StoredRecord>, u64> {
        if chunk_index == 0 {
            self.finish()?;

            let (length, first) = value.split_first_chunk::<LENGTH_BYTES>().ok_or(index)?;
            let length_bytes = usize::try_from(u64::from_be_bytes(*length)).map_err(|_| index)?;
            self.current = Some(PartialRecord {
                record: StoredRecord { index, bytes: first.to_vec() },
                length_bytes,
                next_chunk_index: 1,
            });
        } else {
            match &mut self.current {
                Some(partial)
                    if partial.record.index == index && partial.next_chunk_index == chunk_index =>
                {
                    partial.record.bytes.extend_from_slice(value);
                    partial.next_chunk_index += 1;
                }
                // The next chunk of the current record is missing.
                Some(partial) => return Err(partial.record.index),
                // A crash left chunks without their first one. Only one record can be affected.
                None if self.orphan.is_none_or(|orphan| orphan == index) => {
                    self.orphan = Some(index);
                }
                None => return Err(index),
            }
        }

        let complete =
            |partial: &mut PartialRecord| partial.record.bytes.len() >= partial.length_bytes;
        match self.current.take_if(complete) {
            Some(partial) if partial.record.bytes.len() == partial.length_bytes => {
                Ok(Some(partial.record))
            }
            Some(partial) => Err(partial.record.index),
            None => Ok(None),
        }
    }

    /// Fails if the current record is incomplete.
    pub(super) fn finish(&mut self) -> Result<(), u64> {
        match self.current.take() {
            Some(partial) => Err(partial.record.index),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(index: u64, len: usize) -> StoredRecord {
        StoredRecord { index, bytes: vec![index as u8; len] }
    }

    /// Rows as the database would return them.
    fn rows(records: &[StoredRecord]) -> Vec<([u8; KEY_BYTES], Vec<u8>)> {
        let mut rows: Vec<_> =
            records.iter().flat_map(split).map(|(key, value)| (key, value.into_owned())).collect();
        rows.sort();
        rows
    }

    fn read(rows: &[([u8; KEY_BYTES], Vec<u8>)]) -> Result<Vec<StoredRecord>, u64> {
        let mut reader = RecordReader::default();
        let mut records = Vec::new();
        for (key, value) in rows {
            let (index, chunk_index) = parse_key(key).unwrap();
            if let Some(record) = reader.push_chunk(index, chunk_index, value)? {
                records.push(record);
            }
        }
        reader.finish()?;
        Ok(records)
    }

    #[test]
    fn records_of_any_length_are_reassembled() {
        let lengths = [0, 1, CHUNK_BYTES - LENGTH_BYTES, CHUNK_BYTES, 5 * CHUNK_BYTES + 3];
        let records: Vec<_> = (7..).zip(lengths).map(|(i, len)| record(i, len)).collect();
        let rows = rows(&records);
        assert!(rows.iter().all(|(_, value)| value.len() <= CHUNK_BYTES));
        assert_eq!(read(&rows), Ok(records));
    }

    #[test]
    fn a_record_is_absent_without_its_first_chunk_and_damaged_without_another() {
        let records = [record(1, 10), record(2, 3 * CHUNK_BYTES), record(3, 10)];
        let whole = rows(&records);
        for gone in 1..5 {
            let mut rows = whole.clone();
            rows.remove(gone);
            let found = read(&rows);
            match gone {
                1 => assert_eq!(found, Ok(vec![records[0].clone(), records[2].clone()])),
                _ => assert_eq!(found, Err(2), "row {gone}"),
            }
        }
    }
}
