//! Tests the task counts of services and the API commands.

use crate::world::{World, reserve_memory};
use swarm_planner::commands::{remove_node, rollback_service, update_service};
use swarm_specs::service_status::service_status;
use swarm_state::{Change, Object};
use swarm_types::{ServiceStatus, TaskState};

fn counts(world: &World, service: &str) -> (u64, u64) {
    let ServiceStatus { running_tasks, desired_tasks, completed_tasks, .. } =
        service_status(&world.state, world.get(service));
    assert_eq!(completed_tasks, 0);
    (running_tasks, desired_tasks)
}

#[test]
fn desired_counts_follow_the_service_mode() {
    let mut world =
        World::with_nodes(3).service_with("web", 4, reserve_memory(5 << 30)).global("agent");
    assert_eq!((counts(&world, "web"), counts(&world, "agent")), ((0, 4), (0, 0)));
    world.settle();
    assert_eq!((counts(&world, "web"), counts(&world, "agent")), ((3, 4), (3, 3)));
    world.report("web.1", TaskState::Failed);
    world.step();
    assert_eq!(counts(&world, "web"), (2, 4));
    world.drain("n1");
    world.settle();
    assert_eq!(counts(&world, "agent"), (2, 2));
}

#[test]
fn a_global_service_desires_the_task_that_waits_for_its_restart() {
    let mut world = World::with_nodes(1).global("agent");
    world.settle();

    world.report("agent.n1", TaskState::Failed);
    world.step();

    assert_eq!(counts(&world, "agent"), (0, 1));
}

fn touches_template(changes: &[Change]) -> bool {
    changes.iter().any(|c| matches!(c, Change::Put { object: Object::Spec(_), .. }))
}

#[test]
fn a_new_template_is_stored_only_when_tasks_would_differ() {
    let mut world = World::with_nodes(1).service("web", 1);
    let service = world.get("web").clone();
    let mut ids = world.ids.clone();
    let mut spec = (*service.current.spec).clone();
    spec.mode.replicated = Some(swarm_types::ReplicatedService { replicas: Some(7) });
    assert!(!touches_template(&update_service(&service, spec.clone(), world.now, &mut ids)));
    spec.task_template.force_update = 1;
    assert!(touches_template(&update_service(&service, spec, world.now, &mut ids)));
    // An update back to the previous spec reuses its template.
    let first = service.current.template;
    world.image("web", "image:2");
    world.image("web", "image:1");
    assert_eq!(world.get("web").current.template, first);
    assert_eq!(world.state.specs().count(), 2);
}

#[test]
fn a_rollback_needs_a_previous_spec() {
    let world = World::with_nodes(1).service("web", 1);
    let error = rollback_service(world.get("web"), world.now).expect_err("there is none");
    assert_eq!(error.to_string(), "service web does not have a previous spec");
}

#[test]
fn a_removed_node_stays_listed_until_its_certificate_expires() {
    let mut world = World::with_nodes(2);
    world.history_limit(5); // Creates the cluster object.
    world.edit_node("n1", |n| {
        n.certificate_until = swarm_types::Timestamp::from_nanos(1_700_000_100_000_000_000)
    });
    let n1 = world.node_id("n1");
    let n2 = world.node_id("n2");
    world.remove_node("n1");
    world.remove_node("n2");
    let removed = &world.state.cluster().expect("the cluster exists").removed_nodes;
    assert_eq!(removed[&n1].to_string(), "2023-11-21T22:15:00Z");
    assert_eq!(removed[&n2].since(world.now).as_secs(), 97 * 24 * 3600);
    world.advance(8 * 24 * 3600);
    world.add_node("n3");
    world.remove_node("n3");
    let removed = &world.state.cluster().expect("the cluster exists").removed_nodes;
    assert!(!removed.contains_key(&n1) && removed.contains_key(&n2));
    assert_eq!(remove_node(&world.state, n1, world.now), []);
}
