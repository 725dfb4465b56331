//! Tests that a full disk stops the log, loses no acknowledged write, and is not reported as
//! damage.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use crate::common::disk::Disk;
use crate::common::workload::{SizeMix, Workload};
use crate::common::*;
use swarm_raftlog::LogError;

const DISK_BYTES: u64 = 64 << 20;
/// Each round fills the disk at a different point of the workload.
const ROUNDS: u64 = 4;

#[test]
#[ignore = "needs root and a loop device"]
fn a_full_disk_stops_the_log_and_loses_nothing() {
    let disk = Disk::create(DISK_BYTES).expect("the machine has loop devices");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(fill_and_write(&disk));
}

async fn fill_and_write(disk: &Disk) {
    let dir = disk.mount_point().join("raft");
    let filler = disk.mount_point().join("filler");
    disk.mount();
    for round in 0..ROUNDS {
        let mut workload = Workload::start(&dir, 300 + round, SizeMix::Usual).await;
        workload.read_reports(10);
        fill(&filler, 3 << 20);
        let (expected, stderr_text) = workload.wait_for_exit();
        assert!(
            stderr_text.contains("No space left on device") || stderr_text.contains("StorageFull"),
            "{stderr_text}"
        );
        // On a completely full disk the open fails without reporting damage.
        fill(&filler, 0);
        let error = open_error(&dir).await;
        assert!(matches!(error, LogError::File(_)) && !error.needs_rebuild(), "{error:?}");
        std::fs::remove_file(&filler).unwrap();
        let checked = expected.check(&dir).await;
        // The next round continues with the same log.
        println!("round {round}: {checked} acknowledged entries are there");
    }
    disk.unmount();
}

/// Fills the disk, including the blocks reserved for root, except for `left` bytes.
fn fill(path: &Path, left: u64) {
    let mut file = File::options().create(true).append(true).open(path).unwrap();
    let chunk = vec![7; 256 << 10];
    while file.write_all(&chunk).and_then(|()| file.sync_all()).is_ok() {}
    while left == 0 && file.write_all(&chunk[..512]).and_then(|()| file.sync_all()).is_ok() {}
    let bytes = file.metadata().unwrap().len();
    file.set_len(bytes.saturating_sub(left)).unwrap();
    file.sync_all().unwrap();
}
