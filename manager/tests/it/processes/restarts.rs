//! Managers that are stopped, killed or lose their power, at other moments each time: the state is the one that was acknowledged.
//! Power cuts need root and a loop device; where there are none, the managers are killed instead.

use super::{
    disk::Disk,
    world::{World, until},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::collections::BTreeMap;

/// The managers, with all their snapshots and logs.
const DISK_BYTES: u64 = 3 << 30;
const CONFIG_BYTES: usize = 1_000_000 - 1;
/// More than the log keeps behind a snapshot, and less than a new snapshot is made for.
const LARGE_CONFIGS: usize = 34;
const SMALL_CONFIGS: usize = 64;

/// Writes, ends and starts managers, and knows what they acknowledged.
struct Lives<'a> {
    world: World,
    disk: Option<&'a Disk>,
    rng: StdRng,
    acknowledged: BTreeMap<String, usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Terminated,
    Killed,
    PowerCut,
}

impl Lives<'_> {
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

    /// Ends the managers of this range and starts them again.
    fn restart(&mut self, which: std::ops::Range<usize>, end: End) {
        println!("{which:?} {end:?} with {} configs", self.acknowledged.len());
        let managers = &mut self.world.managers;
        match (end, self.disk) {
            (End::Terminated, _) => managers[which.clone()].iter_mut().for_each(|manager| manager.terminate()),
            (End::PowerCut, Some(disk)) => {
                disk.cut_power();
                managers.iter_mut().for_each(|manager| manager.kill());
                disk.unmount();
                disk.mount();
            }
            (End::Killed | End::PowerCut, _) => managers[which.clone()].iter_mut().for_each(|manager| manager.kill()),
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

async fn live(managers: usize, seed: u64) {
    let disk = Disk::create(DISK_BYTES).inspect_err(|reason| println!("no power cuts: {reason}")).ok();
    if let Some(disk) = &disk {
        disk.mount();
    }
    let mount = disk.as_ref().map(Disk::mount_point);
    let place = |dir: &std::path::Path, n: usize| mount.as_deref().unwrap_or(dir).join(format!("m{n}"));
    let world = World::start_in(managers, &[], place).await;
    let mut lives = Lives { world, disk: disk.as_ref(), rng: StdRng::seed_from_u64(seed), acknowledged: BTreeMap::new() };
    (0..LARGE_CONFIGS).for_each(|_| lives.write(CONFIG_BYTES));
    (0..SMALL_CONFIGS).for_each(|_| lives.write(10));
    lives.restart(0..managers, End::Terminated);
    lives.restart(0..managers, End::Terminated);
    for end in [End::Killed, End::PowerCut, End::Terminated] {
        for _ in 0..lives.rng.random_range(0..30) {
            match lives.rng.random_range(0..4) {
                0 => lives.delete(),
                1 => lives.write(CONFIG_BYTES),
                _ => lives.write(1000),
            }
        }
        let first = lives.rng.random_range(0..managers);
        lives.restart(first..managers, end);
    }
    drop(lives);
    if let Some(disk) = &disk {
        disk.unmount();
    }
}

#[tokio::test]
async fn a_single_manager_has_every_acknowledged_write_after_any_restarts() {
    live(1, 1).await;
}

#[tokio::test]
async fn managers_have_every_acknowledged_write_after_any_restarts() {
    live(3, 2).await;
}
