//! Tests the reason that a service with data gives for the pause of its update.

use super::*;

/// Returns the status of an update whose first task has ended in this state.
fn status_after(end: TaskState) -> String {
    let mut world = database();
    world.advance(60);
    world.image("db", "broken");
    world.step();

    world.report("db.1", end);
    world.step();
    world.update_status("db")
}

#[test]
fn a_version_that_never_started_has_converted_no_data() {
    let status = status_after(TaskState::Rejected);

    assert!(status.starts_with("paused: "), "{status}");
    assert!(status.ends_with("because the service has data"), "{status}");
}

#[test]
fn a_task_that_completes_is_described_by_its_exit_code() {
    let status = status_after(TaskState::Complete);

    assert!(status.contains(": it exited with code 0;"), "{status}");
}
