//! Tests that the log stops when write-back fails, and that the next open reads the disk instead of
//! the page cache.

use crate::common::disk::Disk;
use crate::common::workload::{SizeMix, Workload};
use crate::common::{close, try_open};

const DISK_BYTES: u64 = 64 << 20;
const ROUNDS: u64 = 6;

#[test]
#[ignore = "needs root and a loop device"]
fn a_failed_sync_is_never_acknowledged() {
    let disk = Disk::create_thin(DISK_BYTES).expect("the machine has loop devices");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(fail_and_cut(&disk));
}

async fn fail_and_cut(disk: &Disk) {
    disk.mount();
    for round in 0..ROUNDS {
        let dir = disk.mount_point().join(format!("raft{round}"));
        let mut workload = Workload::start(&dir, 500 + round, SizeMix::Usual).await;
        workload.read_reports(10 + 5 * round);
        disk.fail_new_blocks();
        let (expected, stderr_text) = workload.wait_for_exit();
        // The error comes from the device. The file system has free space.
        assert!(stderr_text.contains("No space left on device"), "{stderr_text}");
        disk.accept_new_blocks();
        // After a restart the log is complete or reports damage. A loop device treats a short write
        // to its backing file as complete, so even synced data is sometimes missing.
        match try_open(&dir).await {
            Ok(log) => close(log).await,
            Err(error) => {
                assert!(error.needs_rebuild(), "{error:?}");
                println!("round {round}: {error}");
                std::fs::remove_dir_all(&dir).unwrap();
                continue;
            }
        }
        expected.check(&dir).await;
        // Later acknowledgements must depend only on data that is on the disk.
        let mut workload = Workload::start(&dir, 600 + round, SizeMix::Usual).await;
        workload.read_reports(3);
        disk.cut_power();
        let expected = workload.kill();
        disk.unmount();
        disk.mount();
        let checked = expected.check(&dir).await;
        println!("round {round}: {checked} acknowledged entries are there");
        std::fs::remove_dir_all(&dir).unwrap();
    }
    disk.unmount();
}
