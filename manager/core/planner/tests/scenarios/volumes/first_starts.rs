//! Tests that a task which is stopped during its first start leaves no files behind.

use super::{claims::bind, defaults::observe, *};
use swarm_types::claims::CopyCondition;

/// Each takes `db.1` away from n1.
const CAUSES: [fn(&mut World); 5] = [
    |world| world.drain("n1"),
    |world| world.label("n1", "zone", "b"),
    |world| world.update("db", constrain(&["node.hostname==n2"])),
    |world| {
        world.scale("db", 0);
        world.step();
        world.drain("n1");
        world.scale("db", 1);
    },
    |world| {
        let removed = ServiceSpec::clone(&world.get("db").current.spec);
        world.remove("db");
        world.step();
        world.drain("n1");
        world.add_service("db", removed.mode.clone(), |spec| *spec = removed);
    },
];

/// Assigns the first task of `db` to n1, which has reported nothing yet.
fn assign_database(name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut world = World::with_nodes(2);
    world.label("n1", "zone", "a");
    world.label("n2", "zone", "a");
    world.commit(Actor::Planner, record_search(&world.state, &["data".into()], &[].into()));

    let mut world = world.service_with("db", 1, |spec| {
        if name.starts_with('/') {
            bind(name)(spec);
        } else {
            mount(name)(spec);
        }
        constrain(&["node.labels.zone==a"])(spec);
        edit(spec);
    });
    world.step();

    assert_eq!(world.newest("db.1").node_id, Some(world.node_id("n1")));
    world
}

/// Reports a state of a task whose container has no process, unless the managers have ended it.
fn report_container(world: &mut World, task: TaskId, state: TaskState) {
    if world.state.task(task).is_none_or(|task| task.status.state.is_terminal()) {
        return;
    }

    let container_status = Some(ContainerStatus::default());
    let status = TaskStatus { state, container_status, ..TaskStatus::default() };
    world.record_reports(world.node_id("n1"), &[(task, status)]);
}

/// The container runs and exits with 0 between two reports of n1.
fn interrupt_start(world: &mut World, cause: fn(&mut World)) {
    let first = world.newest("db.1").id;

    cause(world);
    for _ in 0..3 {
        world.step();
    }
    report_container(world, first, TaskState::Shutdown);

    world.settle_for(10);
}

/// Returns whether each use is awaited, and whether its report is outstanding.
fn list_uses(world: &World) -> Vec<(bool, bool)> {
    let services = world.state.services().map(|service| &**service);
    let uses = volume_uses(&world.state, services, Some(world.node_id("n1")));
    Vec::from_iter(uses.iter().map(|used| (used.sticky, used.is_unchecked)))
}

#[test]
fn a_task_that_may_have_run_keeps_its_home_until_its_node_has_looked() {
    for name in ["data", "/srv/db"] {
        for (index, cause) in CAUSES.into_iter().enumerate() {
            for (condition, runs) in [(CopyCondition::Present, false), (CopyCondition::Empty, true)]
            {
                let mut world = assign_database(name, |_| {});

                interrupt_start(&mut world, cause);
                assert_eq!(world.running("db"), 0, "{name}, cause {index}:\n{}", world.tasks("db"));
                observe(&mut world, name, condition, runs);
                world.settle_for(10);

                let outcome = location(&mut world, "db.1");
                let expected =
                    if runs { "n2".to_owned() } else { format!("volume {name} is on node n1") };
                assert!(outcome.starts_with(&expected), "cause {index}: {outcome}");
            }
        }
    }
}

#[test]
fn a_sticky_bind_keeps_its_home_through_an_interrupted_start() {
    for (index, cause) in CAUSES.into_iter().enumerate() {
        let mut world = assign_database("/srv/db", label(STICKY_LABEL, "true"));

        interrupt_start(&mut world, cause);

        let outcome = location(&mut world, "db.1");
        assert!(outcome.starts_with("volume /srv/db is on node n1"), "cause {index}: {outcome}");
    }
}

#[test]
fn a_task_that_has_had_no_container_moves_without_a_report() {
    for name in ["data", "/srv/db"] {
        let mut world = assign_database(name, |_| {});

        world.drain("n1");
        world.step();
        world.settle_for(10);

        assert_eq!(location(&mut world, "db.1"), "n2", "{name}");
        assert!(unsettled_copies(&world.state).is_empty());
    }
}

#[test]
fn an_update_during_the_first_start_on_a_bind_stays_on_its_node() {
    let mut world = assign_database("/srv/db", |_| {});
    let first = world.newest("db.1").id;
    world.advance(1);

    world.image("db", "image:2");
    world.step();

    assert_ne!(world.newest("db.1").id, first);
    assert_eq!(world.newest("db.1").node_id, Some(world.node_id("n1")));
}

#[test]
fn a_node_that_dies_during_the_first_start_keeps_the_task() {
    for name in ["data", "/srv/db"] {
        let mut world = assign_database(name, |_| {});
        let first = world.newest("db.1").id;
        report_container(&mut world, first, TaskState::Starting);

        world.down("n1");

        assert_waits(&mut world, "db.1", &format!("volume {name} is on node n1"));
    }
}

#[test]
fn a_node_that_is_lost_before_it_reports_a_container_keeps_the_task() {
    for name in ["data", "/srv/db"] {
        let mut world = assign_database(name, |_| {});

        world.down("n1");

        assert_waits(&mut world, "db.1", &format!("volume {name} is on node n1"));
    }
}

#[test]
fn a_drain_awaits_the_report_on_a_first_start() {
    for name in ["data", "/srv/db"] {
        let mut world = assign_database(name, |_| {});
        assert_eq!(list_uses(&world), [(true, true)], "{name}");

        world.settle();
        observe(&mut world, name, CopyCondition::Present, true);
        assert!(list_uses(&world).is_empty(), "{name}");

        // The node finds the copy empty while the next task still pulls its image.
        world.scale("db", 0);
        world.settle();
        world.scale("db", 1);
        world.step();
        assert_eq!(list_uses(&world), [(true, true)], "{name}");
    }
}
