//! Stores the runs of this manager in a file, by which nodes recognize a copy of its disk.

use futures_util::FutureExt as _;
use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};
use swarm_dispatcher::HistoryStorage;
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record, ignore_not_found};
use swarm_protocol::history::RunLog;
use swarm_raft::RaftNode;
use swarm_store::blocking;

const FILE: &str = "runs";

declare_record! {
    /// Without the file, the manager refuses only the nodes that have seen further log entries.
    const RUNS: Record<RunLog> = Record {
        format: Format::message_pack(),
        mode: FileMode::Private,
        durability: Durability::Synced,
        on_damage: OnDamage::Discard,
    };
}

/// Reads the runs of the member `raft` from its state directory.
#[must_use]
pub fn open(dir: &Path, raft: &RaftNode) -> HistoryStorage {
    let path = dir.join(FILE);
    HistoryStorage {
        runs: RunLog::resume(RUNS.load_or_discard(&path), raft.raft_id),
        log_index: raft.index_at_start,
        read_durable_index: Box::new(raft.durable_index_reader()),
        save: Box::new(move |runs| save(path.clone(), runs).boxed()),
    }
}

async fn save(path: PathBuf, runs: RunLog) -> io::Result<()> {
    blocking::run(move || write_runs(&path, &runs)).await?
}

/// Nearly every tick changes one byte, which a power failure cannot tear. Overwriting it syncs one
/// block, whereas a new file commits the journal twice and needs free space.
fn write_runs(path: &Path, runs: &RunLog) -> io::Result<()> {
    let encoded = RUNS.encode(runs)?;
    let stored = ignore_not_found(fs::read(path))?.unwrap_or_default();
    let Some(offset) = find_only_difference(&stored, encoded.as_bytes()) else {
        return encoded.save(path);
    };

    let file = OpenOptions::new().write(true).open(path)?;
    file.write_all_at(&encoded.as_bytes()[offset..=offset], offset as u64)?;
    file.sync_data()
}

fn find_only_difference(old: &[u8], new: &[u8]) -> Option<usize> {
    if old.len() != new.len() {
        return None;
    }

    let mut offsets = (0..new.len()).filter(|offset| old[*offset] != new[*offset]);
    match (offsets.next(), offsets.next()) {
        (Some(offset), None) => Some(offset),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt as _;

    #[test]
    fn only_a_tick_that_changes_several_bytes_replaces_the_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join(FILE);
        let inode = || fs::metadata(&path).map(|file| file.ino()).ok();
        let mut runs = RunLog::resume(None, 1);
        runs.begin_run(7, 0);
        (1..510).for_each(|_| runs.tick());

        let mut replacing_ticks = Vec::new();
        for tick in 510..515 {
            let previous_inode = inode();
            runs.tick();
            write_runs(&path, &runs).expect("the disk works");

            assert_eq!(RUNS.load_or_discard(&path).as_ref(), Some(&runs));
            if inode() != previous_inode {
                replacing_ticks.push(tick);
            }
        }

        assert_eq!(replacing_ticks, [510, 512]);
    }
}
