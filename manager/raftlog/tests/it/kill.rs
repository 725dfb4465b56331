//! `kill -9` in the middle of writing: nothing that was acknowledged is lost.

use crate::common::workload::{SizeMix, SplitMix64, Workload};

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_kill_9() {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = SplitMix64(7);
    for round in 0..6 {
        let mut workload = Workload::start(dir.path(), round, SizeMix::Usual).await;
        workload.read_reports(20 + rng.below(150));
        let expected = workload.kill();
        let checked = expected.check(dir.path()).await;
        println!("round {round}: {checked} acknowledged entries are there");
    }
    let blobs = std::fs::read_dir(dir.path().join("log/blobs")).unwrap();
    assert_eq!(blobs.count(), 0, "no value is large enough for a file of its own");
}
