//! Tests that a state of 200 MB is streamed to new and lagging managers during writes, and that the
//! log stays small.

use super::world::{Manager, World, until};
use std::{
    fs,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

const CONFIG_BYTES: usize = 1_000_000 - 1;
const CONFIGS: usize = 200;
/// Configs replaced while a manager is down. The snapshot after the one at 128 MB is due at 257 MB
/// of log, and 32 MB of log are kept. More than 57 replacements therefore purge entries that the
/// manager lacks.
const CHANGED: usize = 75;
/// Covers the log until a snapshot is due (64 MB or the state's size), 32 MB of kept entries,
/// writes during the snapshot, and sled's overhead.
const LOG_DIR_BYTES_MAX: u64 = 700 << 20;
/// Covers the state, a second copy while it is received, sled's cache, and the binary.
const MEMORY_BYTES_MAX: u64 = 1200 << 20;

fn dir_bytes(dir: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(dir) else { return 0 };
    let entries = entries.filter_map(Result::ok);
    entries
        .map(|e| {
            if e.path().is_dir() {
                dir_bytes(&e.path())
            } else {
                e.metadata().map_or(0, |m| m.len())
            }
        })
        .sum()
}

fn report(what: &str, manager: &Manager) {
    let (now, most) = manager.memory();
    let mb = |bytes: u64| bytes >> 20;
    let log = dir_bytes(&manager.state().join("log"));
    let snapshots = dir_bytes(&manager.state().join("snapshots"));
    println!(
        "{what}: memory {} MB (at most {}), log {} MB, snapshots {} MB",
        mb(now),
        mb(most),
        mb(log),
        mb(snapshots)
    );
    assert!(log < LOG_DIR_BYTES_MAX, "the log directory has {log} bytes");
    assert!(most < MEMORY_BYTES_MAX, "{most} bytes of memory");
}

/// Generates distinct, incompressible config data.
struct ConfigData(Vec<u8>);

impl ConfigData {
    fn new() -> Self {
        Self((0..CONFIG_BYTES).map(|i| (i.wrapping_mul(2_654_435_761) >> 7) as u8).collect())
    }

    fn of(&mut self, n: usize) -> &[u8] {
        self.0[..8].copy_from_slice(&n.to_be_bytes());
        &self.0
    }
}

fn has(manager: &Manager, name: &str) -> bool {
    matches!(manager.try_request("GET", &format!("/configs/{name}"), None), Some((200, _)))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: `make test-long PART=endurance` runs it"]
async fn a_state_of_200_mb_reaches_new_and_slow_managers_during_writes() {
    let mut world = World::start(1, &[]).await;
    let mut big = ConfigData::new();
    let start = Instant::now();
    for n in 0..CONFIGS {
        world.managers[0].write(&format!("big{n}"), big.of(n));
    }
    println!("{CONFIGS} configs of a megabyte in {:?}", start.elapsed());
    report("leader alone", &world.managers[0]);

    // The new managers join one after the other.
    let dir = world.managers[0].dir.clone();
    let addr = world.managers[0].addr.clone();
    let addr = |n: usize| format!("{}.{}:2377", addr.rsplit_once('.').unwrap().0, n + 1);
    let stop = AtomicBool::new(false);
    for n in 1..3 {
        let start = Instant::now();
        world.join(dir.with_file_name(format!("m{n}")), addr(n), &[]).await;
        println!("manager {n} joined after {:?}", start.elapsed());
        report("the new one", &world.managers[n]);
    }
    report("leader", &world.managers[0]);

    // One manager falls behind the start of the log, and catches up during small writes.
    let slow = 2 - usize::from(world.managers[2].is_leader());
    let writer = 3 - slow;
    world.managers[slow].kill();
    for n in 0..CHANGED {
        world.managers[writer].write(&format!("big{n}b"), big.of(n));
        world.managers[writer].delete(&format!("big{n}"));
    }
    report("leader after as many changes", &world.managers[world.leader()]);
    let mut longest = Duration::ZERO;
    let mut caught_up = Duration::ZERO;
    let mut counted = 0;
    let mut slow_one = world.managers.remove(slow);
    let through = &world.managers[writer.min(1)];
    std::thread::scope(|scope| {
        let stop = &stop;
        let writes = scope.spawn(move || {
            let mut longest = Duration::ZERO;
            let mut count = 0;
            while !stop.load(Ordering::SeqCst) {
                let start = Instant::now();
                through.write(&format!("small{count}"), b"content");
                longest = longest.max(start.elapsed());
                count += 1;
            }
            (longest, count)
        });
        let start = Instant::now();
        slow_one.start();
        slow_one.ready();
        let last = format!("big{}b", CHANGED - 1);
        until("the slow manager has caught up", || has(&slow_one, &last).then_some(()));
        caught_up = start.elapsed();
        stop.store(true, Ordering::SeqCst);
        (longest, counted) = writes.join().unwrap();
    });
    println!(
        "the slow manager caught up after {caught_up:?}; {counted} writes meanwhile, the longest took {longest:?}"
    );
    report("the slow one", &slow_one);
}
