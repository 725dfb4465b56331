//! A hash index that is cheap to clone.
//!
//! A large persistent tree misses the processor's cache on each level, and each write copies a
//! path. This index is a few hash tables of growing size. A write copies only the smallest one, and
//! a full table is merged into the next.
//!
//! The index holds no keys, and an entry may outlive its row. The caller compares the key with that
//! of the object in the row.

use crate::rows::Row;
use hashbrown::HashTable;
use std::sync::Arc;

/// A table is merged at this size. The table after the last limit is unbounded.
const TABLE_ENTRIES_MAX: [usize; 3] = [1 << 8, 1 << 12, 1 << 16];
/// Entries of removed rows are deleted when they outnumber the other entries by this many.
const STALE_ENTRIES_MIN: usize = 256;

#[derive(Debug, Clone, Copy)]
struct Entry {
    hash: u64,
    row: Row,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct RowIndex {
    tables: Arc<[Arc<HashTable<Entry>>; TABLE_ENTRIES_MAX.len() + 1]>,
}

impl RowIndex {
    /// Returns the rows that were inserted with this hash.
    pub(crate) fn candidates(&self, hash: u64) -> impl Iterator<Item = Row> {
        let entries = self.tables.iter().rev().flat_map(move |table| table.iter_hash(hash));
        entries.filter(move |entry| entry.hash == hash).map(|entry| entry.row)
    }

    pub(crate) fn insert(&mut self, hash: u64, row: Row) {
        let tables = Arc::make_mut(&mut self.tables);
        Arc::make_mut(&mut tables[0]).insert_unique(hash, Entry { hash, row }, |entry| entry.hash);

        for (level, entries_max) in TABLE_ENTRIES_MAX.into_iter().enumerate() {
            if tables[level].len() < entries_max {
                break;
            }

            let full = std::mem::take(&mut tables[level]);
            let next = Arc::make_mut(&mut tables[level + 1]);
            next.reserve(full.len(), |entry| entry.hash);
            for entry in full.iter() {
                next.insert_unique(entry.hash, *entry, |entry| entry.hash);
            }
        }
    }

    /// Deletes the entries of removed rows if they are the majority. `row_count` is the number of
    /// existing rows.
    pub(crate) fn trim(&mut self, row_count: usize, exists: impl Fn(Row) -> bool) {
        if self.entry_count() < 2 * row_count + STALE_ENTRIES_MIN {
            return;
        }

        let old = std::mem::take(self);
        for entry in
            old.tables.iter().flat_map(|table| table.iter()).filter(|entry| exists(entry.row))
        {
            self.insert(entry.hash, entry.row);
        }
    }

    fn entry_count(&self) -> usize {
        self.tables.iter().map(|table| table.len()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each hash belongs to two rows.
    fn hash(row: Row) -> u64 {
        (row / 2).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    #[test]
    fn each_clone_keeps_its_entries_across_merges() {
        let mut index = RowIndex::default();
        let mut clones = Vec::new();
        for row in 0..70_000 {
            clones.extend((row % 9973 == 0).then(|| (index.clone(), row)));
            index.insert(hash(row), row);
        }
        for (index, end) in clones {
            assert!((0..70_000).step_by(7).all(|row| index.candidates(hash(row)).any(|found| found == row) == (row < end)), "{end}");
        }
    }

    #[test]
    fn entries_of_removed_rows_do_not_accumulate() {
        let mut index = RowIndex::default();
        for row in 0..10_000 {
            index.insert(hash(row), row);
            index.trim(2, |other| other == 0 || other == row);
            assert!(
                index.entry_count() < 2 * STALE_ENTRIES_MIN
                    && index.candidates(hash(0)).any(|found| found == 0)
            );
        }
    }
}
