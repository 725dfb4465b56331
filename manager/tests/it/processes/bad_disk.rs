//! Managers on disks that are slow or fail.

use super::world::{Manager, World, until};
use std::time::Duration;
use swarm_testkit::FaultInjector;

/// Longer than the 300 ms for which openraft waits for a vote.
const SYNC_DELAY: Duration = Duration::from_millis(400);

#[tokio::test]
#[ignore = "needs an optimized build"]
async fn managers_with_slow_disks_elect_a_leader_and_warn() {
    let mut world = World::start(3, &[]).await;
    world.managers.iter_mut().for_each(Manager::kill);
    for manager in &mut world.managers {
        manager
            .faults
            .insert(FaultInjector::new(&manager.dir).unwrap())
            .set_sync_delay(SYNC_DELAY)
            .unwrap();
        manager.start();
    }
    for (n, manager) in world.managers.iter().enumerate() {
        manager.write(&format!("through-{n}"), b"x");
        until("it warns of its disk", || {
            manager.status()?["warnings"][0]
                .as_str()?
                .contains("disk of this manager is slow")
                .then_some(())
        });
        assert!(manager.printed().contains("the disk of the log is slow"));
    }
}

#[tokio::test]
#[ignore = "needs an optimized build"]
async fn a_manager_exits_with_the_reason_when_its_log_fails() {
    let mut world = World::start(1, &[]).await;
    let manager = &mut world.managers[0];
    manager.kill();
    manager.faults = Some(FaultInjector::new(&manager.dir).unwrap());
    manager.start();
    manager.ready();
    manager.write("before", b"x");
    manager.faults.take().unwrap().set_syncs_fail(true).unwrap();
    assert!(manager.try_write("refused", b"x").is_none_or(|(status, _)| status != 201));
    assert_eq!(manager.wait_for_exit(), Some(1));
    assert!(manager.printed().contains("Raft cannot continue: "));
    manager.start();
    manager.ready();
    assert_eq!(manager.configs()[0].0, "before");
}
