//! Holds the newest audit records within a size limit.
//!
//! A full log drops the oldest record of the author that takes the most space. A flood of requests therefore displaces only the records of
//! its own author.

use imbl::OrdMap;
use std::sync::Arc;
use swarm_types::access::AuditRecord;

/// About 25,000 records. All managers must apply the same limit, so a change needs the version gate.
const BYTES_MAX: usize = 8 << 20;
/// The memory of a record beside its texts.
const RECORD_BYTES: usize = 256;

/// Invariant: no author is without records.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AuditLog {
    authors: OrdMap<Arc<str>, AuthorLog>,
    bytes: usize,
    last_sequence: u64,
}

#[derive(Debug, Clone, Default, PartialEq)]
struct AuthorLog {
    records: OrdMap<u64, Arc<AuditRecord>>,
    bytes: usize,
}

impl AuditLog {
    /// Returns the sequence number of the newest record, or zero.
    #[must_use]
    pub fn last_sequence(&self) -> u64 {
        self.last_sequence
    }

    /// Returns the records with a higher sequence number, oldest first.
    #[must_use]
    pub fn after(&self, sequence: u64) -> Vec<&Arc<AuditRecord>> {
        let newer = self.authors.values().flat_map(|author| author.records.range(sequence.saturating_add(1)..));
        let mut records: Vec<_> = newer.map(|(_, record)| record).collect();
        records.sort_by_key(|record| record.sequence);
        records
    }

    /// The record must have a higher sequence number than all others.
    pub(crate) fn append(&mut self, record: Arc<AuditRecord>) {
        let bytes = size_of_record(&record);
        while self.bytes + bytes > BYTES_MAX && self.evict().is_some() {}
        self.bytes += bytes;
        self.last_sequence = record.sequence;
        let author = self.authors.entry(record.author().into()).or_default();
        author.bytes += bytes;
        author.records.insert(record.sequence, record);
    }

    fn evict(&mut self) -> Option<()> {
        let name = Arc::clone(self.authors.iter().max_by_key(|(_, author)| author.bytes)?.0);
        let author = self.authors.get_mut(&name)?;
        let oldest = author.records.get_min()?.0;
        let bytes = size_of_record(&*author.records.remove(&oldest)?);
        author.bytes -= bytes;
        self.bytes -= bytes;
        if author.records.is_empty() {
            self.authors.remove(&name);
        }
        Some(())
    }
}

fn size_of_record(record: &AuditRecord) -> usize {
    let AuditRecord { sequence: _, time: _, verdict: _, user, address, action, object, stack, detail } = record;
    RECORD_BYTES + [user, address, action, object, stack, detail].map(String::len).iter().sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, Change, Object, State};
    use swarm_types::Actor;

    #[test]
    fn a_flood_displaces_only_its_own_records_and_a_snapshot_has_the_rest() {
        let mut state = State::default();
        let flood = (0..200).map(|n| format!("service:shop_{n}"));
        for (index, user) in (1..).zip(["ci".to_owned(), "ci".to_owned()].into_iter().chain(flood)) {
            let record = AuditRecord { user, detail: "x".repeat(BYTES_MAX / 100), ..AuditRecord::default() };
            let changes = vec![Change::create(Object::AuditRecord(record.into()))];
            state.apply(index, vec![Batch { by: Actor::Operator, guards: Vec::new(), changes }]);
        }
        let sequences: Vec<_> = state.access().audit_log().after(0).iter().map(|record| record.sequence).collect();
        assert_eq!(sequences, Vec::from_iter((1..=2).chain(106..=202)));
        let mut snapshot = Vec::new();
        state.write_to(&mut snapshot).unwrap();
        assert!(State::read_from(&mut &snapshot[..]).unwrap() == state);
    }
}
