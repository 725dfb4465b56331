//! Stores what this node has seen of the managers, so that it refuses a copy of them after a reboot
//! too.
//!
//! The marks change every few seconds, and older ones stay true. So the agent overwrites one sector
//! and leaves the flush to the kernel. A sync would wear the disk, and a rename without one can
//! leave an empty file after a power failure.

#![expect(clippy::disallowed_methods, reason = "this file is in the state directory")]

use std::{
    fs::OpenOptions,
    io,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    sync::Arc,
    time::Duration,
};
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_host::blocking::run_blocking;
use swarm_protocol::history::HistoryMarks;
use tokio::{sync::watch, time::sleep};

/// A full disk rarely recovers sooner.
const RETRY_DELAY: Duration = Duration::from_secs(10);

declare_record! {
    /// Without the file, only its generation protects the node until its next session.
    const MARKS: Record<HistoryMarks> = Record {
        format: Format::message_pack(),
        mode: FileMode::Private,
        durability: Durability::Unsynced,
        on_damage: OnDamage::Discard,
    };
}

pub(super) fn load_marks(path: &Path) -> HistoryMarks {
    MARKS.load_or_discard(path).unwrap_or_default()
}

/// Runs until it is dropped, or the channel closes.
pub(super) async fn store_marks(path: &Path, mut history_rx: watch::Receiver<HistoryMarks>) {
    while let Err(error) = write_each_change(path, &mut history_rx).await {
        tracing::warn!(path = %path.display(), %error, "could not store the managers' marks");
        sleep(RETRY_DELAY).await;
    }
}

/// Opens the file once, so that a late write cannot create it again after `swarm leave`.
async fn write_each_change(
    path: &Path,
    history_rx: &mut watch::Receiver<HistoryMarks>,
) -> io::Result<()> {
    let file =
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    let file = Arc::new(file);

    loop {
        let bytes = MARKS.encode(&history_rx.borrow_and_update())?.as_bytes().to_vec();
        let file = Arc::clone(&file);
        run_blocking(move || {
            file.write_all_at(&bytes, 0)?;
            file.set_len(bytes.len() as u64)
        })
        .await?;

        if history_rx.changed().await.is_err() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_protocol::history::HistoryMark;

    #[tokio::test]
    async fn fewer_marks_replace_more() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("marks");
        let mark = HistoryMark { run_id: u64::MAX, tick: 7, index: 9 };

        for voter_count in [3, 1] {
            let by_raft_id = (1..).take(voter_count).map(|raft_id| (raft_id, mark)).collect();
            let marks = HistoryMarks { voter_count, by_raft_id };
            let (history_tx, history_rx) = watch::channel(marks.clone());
            drop(history_tx);

            store_marks(&path, history_rx).await;

            assert_eq!(load_marks(&path), marks);
        }
    }
}
