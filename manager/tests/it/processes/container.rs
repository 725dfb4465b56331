//! A manager in a container of its own.

use super::world::World;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_manager_runs_as_pid_1_of_a_container() {
    let mut world = World::start(1, &[]).await;
    let manager = &mut world.managers[0];
    manager.write("before", b"1");
    manager.kill();
    manager.start_in_container();
    manager.ready();
    assert_eq!(manager.configs(), [("before".to_owned(), 1)]);
}
