//! Stores the runs of this manager in `runs.json`, by which nodes recognize a copy of its disk.
//!
//! Release 0.2.0 leaves the file alone, so it is still true after a downgrade and an upgrade.

use futures_util::FutureExt as _;
use std::{
    io,
    path::{Path, PathBuf},
};
use swarm_dispatcher::HistoryStorage;
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_protocol::history::RunLog;
use swarm_raft::RaftNode;
use swarm_store::blocking;

const FILE: &str = "runs.json";

declare_record! {
    /// Without the file, the manager refuses only the nodes that have seen further log entries.
    const RUNS: Record<RunLog> = Record {
        format: Format::json(),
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
        save: Box::new(move |runs| save(path.clone(), runs).boxed()),
    }
}

async fn save(path: PathBuf, runs: RunLog) -> io::Result<()> {
    blocking::run(move || RUNS.save(&path, &runs)).await?
}
