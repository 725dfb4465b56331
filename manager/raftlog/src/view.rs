//! Keeps the bounds of the log and its most recent entries in memory.

use std::collections::VecDeque;
use std::ops::Range;

use openraft::entry::RaftEntry;

use crate::backend::ByteBudget;
use crate::{LeaderId, LogId, LogUsage};

/// Encoded bytes kept in memory. Unwritten entries may exceed this limit.
const TAIL_BYTES_MAX: usize = 3 * 1024 * 1024;
/// Number of entries kept in memory, for logs of tiny entries.
const TAIL_ENTRIES_MAX: usize = 4096;

/// The bounds and the tail of the log, including queued writes.
///
/// The tail is contiguous and ends with the last entry. An entry is evicted only after the writer
/// has stored it, so every entry is in the tail or in the backend.
#[derive(Debug)]
pub(crate) struct LogView<E> {
    purged: Option<LogId>,
    /// Index of the first entry and id of the last one; `None` if there are none.
    entries: Option<(u64, LogId)>,
    tail: VecDeque<TailEntry<E>>,
    tail_bytes: usize,
    usage: LogUsage,
}

#[derive(Debug)]
pub(crate) struct TailEntry<E> {
    pub(crate) entry: E,
    pub(crate) encoded_bytes: usize,
    /// The sequence number of the append that stores this entry.
    pub(crate) write: u64,
}

impl<E: RaftEntry<CommittedLeaderId = LeaderId>> TailEntry<E> {
    fn index(&self) -> u64 {
        self.entry.log_id().index
    }
}

impl<E: RaftEntry<CommittedLeaderId = LeaderId>> LogView<E> {
    pub(crate) fn new(purged: Option<LogId>) -> Self {
        LogView {
            purged,
            entries: None,
            tail: VecDeque::new(),
            tail_bytes: 0,
            usage: LogUsage::default(),
        }
    }

    pub(crate) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub(crate) fn usage(&self) -> &LogUsage {
        &self.usage
    }

    /// Id of the last entry, or of the last purged one if there are no entries.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.entries.map(|(_, last)| last).or(self.purged)
    }

    /// The index that the next entry must have; `None` if the log never had an entry.
    pub(crate) fn next_index(&self) -> Option<u64> {
        self.last().map(|last| last.index + 1)
    }

    /// Adds entries that continue the log. Evicts old entries whose append number is at most
    /// `written`.
    pub(crate) fn append(&mut self, entries: impl IntoIterator<Item = TailEntry<E>>, written: u64) {
        for added in entries {
            let log_id = added.entry.log_id();
            let first = self.entries.map_or(log_id.index, |(first, _)| first);
            self.entries = Some((first, log_id));
            self.tail_bytes += added.encoded_bytes;
            self.usage.appended(log_id.index, added.encoded_bytes);
            self.tail.push_back(added);
        }

        while (self.tail_bytes > TAIL_BYTES_MAX || self.tail.len() > TAIL_ENTRIES_MAX)
            && self.tail.front().is_some_and(|oldest| oldest.write <= written)
        {
            self.evict_oldest();
        }
    }

    /// Drops the entries from `from` on. `before` is the id of the entry before it, if there is
    /// one.
    pub(crate) fn truncate(&mut self, from: u64, before: Option<LogId>) {
        let Some((first, last)) = self.entries else {
            return;
        };
        if from > last.index {
            return;
        }

        self.usage.truncated(from);
        self.entries = match before {
            Some(new_last) if first < from => Some((first, new_last)),
            // No entry remains.
            _ => None,
        };

        while self.tail.back().is_some_and(|newest| newest.index() >= from) {
            let newest = self.tail.pop_back();
            self.tail_bytes -= newest.map_or(0, |newest| newest.encoded_bytes);
        }
    }

    /// Drops the entries up to and including `upto`, which may be beyond the last one.
    pub(crate) fn purge(&mut self, upto: LogId) {
        self.purged = self.purged.max(Some(upto));
        self.usage.purged(upto.index);
        self.entries = match self.entries {
            Some((first, last)) if last.index > upto.index => {
                Some((first.max(upto.index + 1), last))
            }
            // No entry remains.
            _ => None,
        };

        while self.tail.front().is_some_and(|oldest| oldest.index() <= upto.index) {
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        let oldest = self.tail.pop_front();
        self.tail_bytes -= oldest.map_or(0, |oldest| oldest.encoded_bytes);
    }

    /// The part of `range` that is in the log.
    pub(crate) fn clamp(&self, range: &Range<u64>) -> Range<u64> {
        match self.entries {
            Some((first, last)) => range.start.max(first)..range.end.min(last.index + 1),
            None => 0..0,
        }
    }

    /// Index of the first entry in memory, or of the next entry if none is.
    pub(crate) fn tail_start(&self) -> u64 {
        match self.tail.front() {
            Some(oldest) => oldest.index(),
            None => self.next_index().unwrap_or(0),
        }
    }
}

impl<E: RaftEntry<CommittedLeaderId = LeaderId> + Clone> LogView<E> {
    /// Copies the entries of `range` with their encoded lengths, up to `bytes_max`. The range must
    /// be in memory.
    pub(crate) fn copy(&self, range: Range<u64>, bytes_max: usize) -> Vec<(usize, E)> {
        let skip = usize::try_from(range.start - self.tail_start()).unwrap_or(usize::MAX);
        let count = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);

        let mut budget = ByteBudget::new(bytes_max);
        self.tail
            .iter()
            .skip(skip)
            .take(count)
            .take_while(|cached| budget.try_spend(cached.encoded_bytes))
            .map(|cached| (cached.encoded_bytes, cached.entry.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use openraft::{EntryPayload, Membership};

    use super::*;

    type Entry = openraft::Entry<LeaderId, EntryPayload<String, Membership<u64, ()>>>;

    fn log_id(index: u64) -> LogId {
        crate::log_id(1, 1, index)
    }

    fn entries(indexes: Range<u64>, encoded_bytes: usize, write: u64) -> Vec<TailEntry<Entry>> {
        indexes
            .map(|index| TailEntry { entry: Entry::new_blank(log_id(index)), encoded_bytes, write })
            .collect()
    }

    #[test]
    fn only_written_entries_are_evicted() {
        let mut view = LogView::new(None);
        let third = TAIL_BYTES_MAX / 3;
        view.append(entries(0..3, third, 1), 0);
        view.append(entries(3..6, third, 2), 0);
        assert_eq!(view.tail_start(), 0, "nothing is written yet");
        view.append(entries(6..7, third, 3), 1);
        assert_eq!(view.tail_start(), 3, "only the first write is stored");
        view.append(entries(7..8, third, 4), 3);
        assert_eq!(view.tail_start(), 5);
        assert_eq!(view.clamp(&(0..100)), 0..8);
        assert_eq!(view.copy(6..8, usize::MAX).len(), 2);
        assert_eq!(view.copy(6..8, 1).len(), 1, "the first one passes whatever its size");
    }

    #[test]
    fn truncating_before_the_tail_keeps_the_earlier_entries() {
        let mut view = LogView::new(Some(log_id(9)));
        view.append(entries(10..20, TAIL_BYTES_MAX, 1), 1);
        assert_eq!(view.tail_start(), 19);
        view.truncate(15, Some(log_id(14)));
        assert_eq!(view.clamp(&(0..100)), 10..15);
        assert_eq!((view.next_index(), view.tail_start()), (Some(15), 15));
        view.truncate(10, Some(log_id(9)));
        assert!(view.clamp(&(0..100)).is_empty());
        assert_eq!(view.last(), Some(log_id(9)));
    }

    #[test]
    fn a_purge_moves_the_start_and_never_back() {
        let mut view = LogView::new(None);
        view.append(entries(0..10, 1, 1), 0);
        view.purge(log_id(3));
        view.purge(log_id(2));
        assert_eq!(view.clamp(&(0..100)), 4..10);
        assert_eq!(view.tail_start(), 4);
        view.purge(log_id(50));
        assert_eq!(view.next_index().unwrap(), 51);
        assert!(view.clamp(&(0..100)).is_empty());
    }
}
