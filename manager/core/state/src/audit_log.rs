//! Holds the newest audit records within a size limit.
//!
//! A full log takes the group with the most space, and drops the oldest record of the author with
//! the most space in it. A flood therefore displaces only the records of its own group, under
//! however many names it runs.

use imbl::OrdMap;
use std::sync::Arc;
use swarm_types::access::AuditRecord;

/// About 25,000 records. All managers must apply the same limit, so a change needs the version
/// gate.
const BYTES_MAX: usize = 8 << 20;
/// Other groups displace no record of the cluster's admins within this size. One user may be the
/// admin of hundreds of stacks.
const ADMIN_BYTES_RESERVED: usize = BYTES_MAX / 2;
/// The memory of a record beside its texts. It includes the group. Like the limit, it must be the
/// same on all managers.
const RECORD_BYTES: usize = 256;

/// Invariant: no group and no author is without records.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AuditLog {
    groups: OrdMap<Arc<str>, GroupLog>,
    bytes: usize,
    last_sequence: u64,
}

#[derive(Debug, Clone, Default, PartialEq)]
struct GroupLog {
    authors: OrdMap<Arc<str>, AuthorLog>,
    bytes: usize,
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
        let authors = self.groups.values().flat_map(|group| group.authors.values());
        let newer = authors.flat_map(|author| author.records.range(sequence.saturating_add(1)..));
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

        let group = self.groups.entry(record.group.as_str().into()).or_default();
        group.bytes += bytes;

        let author = group.authors.entry(record.author().into()).or_default();
        author.bytes += bytes;
        author.records.insert(record.sequence, record);
    }

    fn evict(&mut self) -> Option<()> {
        let unreserved = self.groups.iter().filter(|(name, group)| {
            &***name != AuditRecord::ADMINS || group.bytes > ADMIN_BYTES_RESERVED
        });
        let name = Arc::clone(unreserved.max_by_key(|(_, group)| group.bytes)?.0);

        let group = self.groups.get_mut(&name)?;
        self.bytes -= group.evict()?;
        if group.authors.is_empty() {
            self.groups.remove(&name);
        }
        Some(())
    }
}

impl GroupLog {
    /// Returns the size of the dropped record.
    fn evict(&mut self) -> Option<usize> {
        let name = Arc::clone(self.authors.iter().max_by_key(|(_, author)| author.bytes)?.0);
        let author = self.authors.get_mut(&name)?;
        let oldest = author.records.get_min()?.0;
        let bytes = size_of_record(&*author.records.remove(&oldest)?);

        author.bytes -= bytes;
        self.bytes -= bytes;
        if author.records.is_empty() {
            self.authors.remove(&name);
        }
        Some(bytes)
    }
}

fn size_of_record(record: &AuditRecord) -> usize {
    let AuditRecord {
        sequence: _,
        time: _,
        verdict: _,
        group: _,
        user,
        address,
        action,
        object,
        stack,
        detail,
    } = record;
    RECORD_BYTES
        + [user, address, action, object, stack, detail].map(String::len).iter().sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_users_displace_no_other_group_and_many_groups_no_admin() {
        let mut log = AuditLog::default();
        let mut append = |group: &str, user: &str| {
            let record = AuditRecord {
                group: group.into(),
                user: user.into(),
                detail: "x".repeat(BYTES_MAX / 100),
                ..AuditRecord::default()
            };
            log.append(AuditRecord { sequence: log.last_sequence + 1, ..record }.into());
            ["root", "(local)", "ann"]
                .map(|user| log.after(0).iter().filter(|record| record.user == user).count())
        };
        for (group, user) in
            [(AuditRecord::ADMINS, "root"), (AuditRecord::ADMINS, "(local)"), ("users:blog", "ann")]
                .repeat(20)
        {
            append(group, user);
        }
        (0..420).for_each(|n| assert_eq!(append("users:shop", &format!("u{n}")), [20; 3]));
        (0..420).for_each(|n| assert_eq!(append(&format!("users:s{n}"), "u")[..2], [20; 2]));
    }
}
