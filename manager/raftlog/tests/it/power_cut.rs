//! Emulates power cuts: shuts down an ext4 file system without flushing its journal, which discards
//! unsynced data.

use swarm_raftlog::{LogBackend, MetaKey, PurgeStep, SledBackend, StoredRecord};

use crate::common::disk::Disk;
use crate::common::workload::{SizeMix, SplitMix64, Workload};

/// Power cuts per run, all on the same log.
const CUTS: u64 = 8;
const CUTS_OF_MEGABYTES: u64 = 5;
const DISK_BYTES: u64 = 384 << 20;

#[test]
#[ignore = "needs root and a loop device"]
fn acknowledged_writes_survive_a_power_cut() {
    on_a_disk(|disk| async move { write_and_cut(&disk, SizeMix::Usual, CUTS, 200).await });
}

/// Most entries have the largest size that the API accepts.
#[test]
#[ignore = "needs root and a loop device"]
fn acknowledged_megabytes_survive_a_power_cut() {
    on_a_disk(|disk| async move {
        write_and_cut(&disk, SizeMix::Megabytes, CUTS_OF_MEGABYTES, 30).await
    });
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_power_cut_after_a_purge_is_not_reported_as_damage() {
    on_a_disk(async |disk| {
        disk.mount();
        let path = disk.mount_point().join("log");
        let large = |index| StoredRecord { index, bytes: vec![7; 1 << 20] };
        let backend = SledBackend::open(&path).unwrap();
        // The sync after a vote also syncs the mark, which then names entry 0.
        backend.put_meta(MetaKey::Vote, b"vote").unwrap();
        backend.sync().unwrap();
        for index in 0..12 {
            backend.append(&[large(index)]).unwrap();
            backend.sync().unwrap();
        }
        while backend.purge(9).unwrap() == PurgeStep::More {}
        std::fs::File::open(path.join("values")).unwrap().sync_all().unwrap();
        disk.cut_power();
        drop(backend);
        disk.unmount();
        disk.mount();
        assert!(
            SledBackend::open(&path).unwrap().read(10..12, usize::MAX).unwrap().records
                == [large(10), large(11)]
        );
        disk.unmount();
    });
}

fn on_a_disk<F: Future<Output = ()>>(test: impl FnOnce(Disk) -> F + Send + 'static) {
    let disk = Disk::create(DISK_BYTES).expect("the machine has loop devices");
    // The runtime's threads inherit this thread's mount namespace.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(test(disk));
}

async fn write_and_cut(disk: &Disk, mix: SizeMix, cuts: u64, lines_max: u64) {
    let mut rng = SplitMix64(11);
    let dir = disk.mount_point().join("raft");
    for cut in 0..cuts {
        disk.mount();
        let mut workload = Workload::start(&dir, 100 + cut, mix).await;
        workload.read_reports(20 + rng.below(lines_max));
        disk.cut_power();
        let expected = workload.kill();
        disk.unmount();

        disk.mount();
        let checked = expected.check(&dir).await;
        println!("cut {cut}: {checked} acknowledged entries are there");
        let blobs = std::fs::read_dir(dir.join("log/blobs")).unwrap();
        assert_eq!(blobs.count(), 0, "no value is large enough for a file of its own");
        disk.unmount();
    }
}
