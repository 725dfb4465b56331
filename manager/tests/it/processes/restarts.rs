//! Tests that acknowledged writes survive stops, kills and power cuts. Without root and a loop
//! device, kills replace the power cuts.

use super::{
    disk::Disk,
    world::{World, until},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::collections::BTreeMap;

/// Enough for the snapshots and logs of all managers.
const DISK_BYTES: u64 = 3 << 30;
const CONFIG_BYTES: usize = 1_000_000 - 1;
/// More than the log keeps before a snapshot, and too few to trigger a new one.
const LARGE_CONFIGS: usize = 34;
const SMALL_CONFIGS: usize = 64;

/// Writes configs, restarts managers, and tracks the acknowledged writes.
struct RestartTest<'a> {
    world: World,
    disk: Option<&'a Disk>,
    rng: StdRng,
    acknowledged: BTreeMap<String, usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StopKind {
    Terminated,
    Killed,
    PowerCut,
}

impl RestartTest<'_> {
    fn write(&mut self, bytes: usize) {
        let name = format!("c{:04}", self.rng.random_range(0..10_000));
        if self.acknowledged.contains_key(&name) {
            return;
        }
        let to = self.rng.random_range(0..self.world.managers.len());
        self.world.managers[to].write(&name, &vec![b'a'; bytes]);
        self.acknowledged.insert(name, bytes);
    }

    fn delete(&mut self) {
        let Some(name) = self.acknowledged.keys().next().cloned() else { return };
        self.world.managers[0].delete(&name);
        self.acknowledged.remove(&name);
    }

    fn restart(&mut self, which: std::ops::Range<usize>, end: StopKind) {
        println!("{which:?} {end:?} with {} configs", self.acknowledged.len());
        let managers = &mut self.world.managers;
        match (end, self.disk) {
            (StopKind::Terminated, _) => {
                managers[which.clone()].iter_mut().for_each(|manager| manager.terminate())
            }
            (StopKind::PowerCut, Some(disk)) => {
                disk.cut_power();
                managers.iter_mut().for_each(|manager| manager.kill());
                disk.unmount();
                disk.mount();
            }
            (StopKind::Killed | StopKind::PowerCut, _) => {
                managers[which.clone()].iter_mut().for_each(|manager| manager.kill())
            }
        }
        for manager in managers.iter_mut().filter(|manager| !manager.is_started()) {
            manager.start();
        }
        managers.iter_mut().for_each(|manager| drop(manager.ready()));
        let expected: Vec<(String, usize)> = self.acknowledged.clone().into_iter().collect();
        for manager in managers.iter() {
            until("it has what was acknowledged", || (manager.configs() == expected).then_some(()));
        }
    }
}

async fn run_restarts(managers: usize, seed: u64) {
    let disk =
        Disk::create(DISK_BYTES).inspect_err(|reason| println!("no power cuts: {reason}")).ok();
    if let Some(disk) = &disk {
        disk.mount();
    }
    let mount = disk.as_ref().map(Disk::mount_point);
    let dir_of =
        |dir: &std::path::Path, n: usize| mount.as_deref().unwrap_or(dir).join(format!("m{n}"));
    let world = World::start_in(managers, &[], dir_of).await;
    let mut test = RestartTest {
        world,
        disk: disk.as_ref(),
        rng: StdRng::seed_from_u64(seed),
        acknowledged: BTreeMap::new(),
    };
    (0..LARGE_CONFIGS).for_each(|_| test.write(CONFIG_BYTES));
    (0..SMALL_CONFIGS).for_each(|_| test.write(10));
    test.restart(0..managers, StopKind::Terminated);
    test.restart(0..managers, StopKind::Terminated);
    for end in [StopKind::Killed, StopKind::PowerCut, StopKind::Terminated] {
        for _ in 0..test.rng.random_range(0..30) {
            match test.rng.random_range(0..4) {
                0 => test.delete(),
                1 => test.write(CONFIG_BYTES),
                _ => test.write(1000),
            }
        }
        let first = test.rng.random_range(0..managers);
        test.restart(first..managers, end);
    }
    drop(test);
    if let Some(disk) = &disk {
        disk.unmount();
    }
}

#[tokio::test]
#[ignore = "needs an optimized build"]
async fn a_single_manager_has_every_acknowledged_write_after_any_restarts() {
    run_restarts(1, 1).await;
}

#[tokio::test]
#[ignore = "long: `make test-long PART=endurance` runs it"]
async fn managers_have_every_acknowledged_write_after_any_restarts() {
    run_restarts(3, 2).await;
}
