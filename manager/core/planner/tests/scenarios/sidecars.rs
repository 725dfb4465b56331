//! Tests sidecars.

use crate::networks::{ingress_endpoint, with_ingress};
use crate::world::{GIB, World, constrain, label, reserve_memory, routed};
use swarm_planner::scheduler::{DrainOutcome, preview_drain, preview_placement};
use swarm_specs::{is_up_to_date, service_status::service_status};
use swarm_state::Task;
use swarm_types::{
    Availability, FailureAction, GenericResource, Mount, MountType, STACK_LABEL, ServiceSpec,
    TaskState, UpdateConfig, UpdateOrder, sidecar::SIDECAR_LABEL,
};

pub(crate) fn sidecar_of(primary: &str, gibibytes: i64) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        label(SIDECAR_LABEL, primary)(spec);
        reserve_memory(gibibytes * GIB)(spec);
    }
}

/// Asserts that exactly one task of the sidecar runs beside each running task of its primary.
pub(crate) fn assert_paired(world: &World, name: &str) {
    let state = &world.state;
    let sidecar = world.get(name);
    let [own, expected] = [Some(sidecar), state.primary_of(&sidecar.current.spec)].map(|service| {
        let tasks = service.into_iter().flat_map(|service| state.tasks_of_service(service.id));
        let running = tasks.filter(|task| task.status.state == TaskState::Running);
        let mut groups =
            Vec::from_iter(running.map(|task| (task.primary().unwrap_or(task.id), task.node_id)));
        groups.sort();
        groups
    });
    assert_eq!(own, expected, "{}", world.tasks(name));
}

fn pairs(replicas: u64) -> World {
    World::with_nodes(2)
        .service("web", replicas)
        .service_with("log", 1, sidecar_of("web", 0))
        .settled()
}

fn sorted_step(world: &mut World) -> String {
    let text = world.step();
    let mut lines = Vec::from_iter(text.lines());
    lines.sort_unstable();
    lines.join(", ")
}

#[test]
fn a_sidecar_follows_the_creation_the_count_and_the_removal_of_its_primary() {
    let mut world = World::with_nodes(2)
        .service_with("log", 1, sidecar_of("web", 0))
        .settled()
        .service("web", 1);
    assert_eq!(sorted_step(&mut world), "create log.1 on n1, create web.1 on n1");
    for replicas in [5, 2] {
        world.scale("web", replicas);
        world.settle();
        assert_paired(&world, "log");
        let status = service_status(&world.state, world.get("log"));
        assert_eq!((status.running_tasks, status.desired_tasks), (replicas, replicas));
    }
    world.remove("web");
    world.settle();
    assert_eq!(world.tasks("log"), "");
    let mut world = world.global("web").settled();
    assert_eq!(world.spread("log"), [1, 1]);
    world.update("web", label(STACK_LABEL, "other"));
    world.settle();
    assert_eq!(world.tasks("log"), "");
}

#[test]
fn a_node_must_hold_and_suit_the_whole_group() {
    let mut world = World::with_nodes(2).service_with("web", 2, reserve_memory(2 * GIB));
    world = world.service_with("log", 1, sidecar_of("web", 1)).service_with(
        "tls",
        1,
        sidecar_of("web", 2),
    );
    world.update("tls", constrain(&["node.hostname==n2"]));
    let reason = "no suitable node (insufficient resources on 1 node; scheduling constraints not satisfied on 1 node)";
    let preview =
        preview_placement(&world.state, &["web", "log", "tls"].map(|name| world.get(name).id))
            .failures;
    assert_eq!(
        Vec::from_iter(preview.iter().map(|failure| (failure.tasks, &*failure.reason))),
        [(1, reason)]
    );
    world.settle();
    assert_eq!(["web", "log", "tls"].map(|name| world.spread(name)), [[0, 1]; 3]);
    assert_eq!(world.newest("web.2").status.err, reason);
}

#[test]
fn a_failed_primary_restarts_with_its_sidecar() {
    let mut world = pairs(1);
    world.report("web.1", TaskState::Failed);
    assert_eq!(
        sorted_step(&mut world),
        "prepare log.1 on n1, prepare web.1 on n1, stop log.1 on n1, stop web.1 on n1"
    );
    world.settle_for(4);
    world.advance(1);
    assert_eq!(sorted_step(&mut world), "start log.1 on n1, start web.1 on n1");
}

#[test]
fn a_failed_sidecar_returns_beside_the_same_task_also_on_a_paused_node() {
    let mut world = pairs(1);
    let primary = world.newest("web.1");
    world.availability("n1", Availability::Pause);
    world.report("log.1", TaskState::Failed);
    world.settle_for(5);
    assert_paired(&world, "log");
    assert_eq!(world.newest("web.1"), primary);
}

#[test]
fn a_drain_moves_the_pair() {
    let mut world = pairs(1);
    world.update("web", routed);
    world.settle();
    let outcomes = Vec::from_iter(
        preview_drain(&world.state, world.node_id("n1")).into_iter().map(|(_, outcome)| outcome),
    );
    assert_eq!(outcomes, vec![DrainOutcome::Moves(world.node_id("n2")); 2]);
    world.drain("n1");
    assert_eq!(sorted_step(&mut world), "create log.1 on n2, create web.1 on n2, supersede web.1");
    world.run_agents();
    assert_eq!(sorted_step(&mut world), "stop log.1 on n1, stop web.1 on n1");
}

#[test]
fn both_services_can_be_updated_on_a_full_node() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut world = World::with_nodes(1)
            .service_with("web", 1, reserve_memory(4 * GIB))
            .service_with("log", 1, sidecar_of("web", 4))
            .settled();
        for name in ["web", "log"] {
            world.update(name, |spec| {
                spec.update_config =
                    Some(UpdateConfig { order: Some(order), ..UpdateConfig::default() })
            });
            world.image(name, "image:2");
            world.settle_for(10);
            assert_eq!(world.update_status(name), "completed: update completed", "{name} {order}");
            assert_paired(&world, "log");
        }
    }
}

#[test]
fn an_update_of_a_sidecar_follows_its_policy_and_keeps_the_primaries() {
    let mut world = pairs(3);
    let primaries = world.tasks("web");
    let policy = UpdateConfig {
        parallelism: 2,
        failure_action: Some(FailureAction::Rollback),
        ..UpdateConfig::default()
    };
    world.update("log", |spec| spec.update_config = Some(policy));
    world.image("log", "image:2");
    assert_eq!(world.step().matches("prepare log").count(), 2);
    let new = Task::clone(
        world.state.tasks().find(|task| task.is_part_of_update()).expect("the update has begun"),
    );
    world.report_task(&new, TaskState::Rejected);
    world.settle_for(20);
    assert_eq!(world.update_status("log"), "rollback_completed: rollback completed");
    assert_paired(&world, "log");
    assert_eq!(world.tasks("web"), primaries);
}

#[test]
fn a_canary_task_gets_a_sidecar_that_counts_as_no_replica() {
    let mut world = pairs(2);
    world.update("web", label("swarm.canary", "1"));
    world.image("web", "image:2");
    world.settle();
    assert_eq!(world.running("log"), 3);
    assert_eq!(
        world
            .state
            .tasks_of_service(world.get("log").id)
            .filter(|task| is_up_to_date(&world.state, task))
            .count(),
        2
    );
    world.promote("web").expect("the canary runs");
    world.settle_for(10);
    assert_eq!(world.running("log"), 2);
    assert_paired(&world, "log");
}

#[test]
fn a_bad_sidecar_is_rolled_back_if_its_primary_changes_too() {
    let mut world = pairs(1);
    world.update("log", |spec| {
        spec.update_config.get_or_insert_default().failure_action = Some(FailureAction::Rollback)
    });
    world.image("log", "image:2");
    world.image("web", "image:2");
    world.settle();
    world.report("log.1", TaskState::Failed);
    world.settle_for(20);
    assert_eq!(world.update_status("log"), "rollback_completed: rollback completed");
    assert_paired(&world, "log");
}

#[test]
fn a_task_moves_for_a_later_sidecar_unless_it_has_local_data() {
    let bind = Mount {
        kind: MountType::Bind,
        source: "/srv".into(),
        target: "/data".into(),
        ..Mount::default()
    };
    for (mounts, host, spread, sidecars) in
        [(vec![], "n2", [0, 1], 1), (vec![bind], "n2", [1, 0], 0), (vec![], "n3", [1, 0], 0)]
    {
        let world = World::with_nodes(2).service_with("web", 1, |spec| {
            spec.task_template.container_spec.get_or_insert_default().mounts = mounts
        });
        let mut world = world.settled().service_with("log", 1, sidecar_of("web", 0));
        world.update("log", constrain(&[&format!("node.hostname=={host}")]));
        world.settle_for(20);
        assert_eq!(
            (world.spread("web"), world.running("web"), world.running("log")),
            (spread.into(), 1, sidecars)
        );
        world.remove("log");
        world.settle();
        assert_eq!(world.newest("web.1").status.state, TaskState::Running);
    }
}

#[test]
fn a_task_and_its_sidecar_get_different_devices() {
    let mut world = World::with_nodes(2).service_with("web", 1, reserve_memory(GIB)).service_with(
        "log",
        1,
        sidecar_of("web", 0),
    );
    let gpus =
        ["a", "b"].map(|name| GenericResource::Named { kind: "gpu".into(), value: name.into() });
    for (node, service, count) in [("n1", "web", 1), ("n2", "log", 2)] {
        world.edit_node(node, |node| {
            node.api.description.resources.generic_resources = gpus[..count].to_vec()
        });
        world.update(service, |spec| {
            let reserved = spec
                .task_template
                .resources
                .get_or_insert_default()
                .reservations
                .get_or_insert_default();
            reserved
                .generic_resources
                .push(GenericResource::Discrete { kind: "gpu".into(), value: 1 });
        });
    }
    assert!(sorted_step(&mut world).starts_with("create log.1 on n2, create web.1 on n2"));
    assert_eq!(
        ["web.1", "log.1"].map(|task| world.newest(task).generic_resources[0].clone()),
        gpus
    );
}

fn published_pairs(replicas: u64) -> World {
    let world = with_ingress(2)
        .service_with("web", replicas, |spec| spec.endpoint_spec = Some(ingress_endpoint(80)));
    world.service_with("log", 1, sidecar_of("web", 0)).settled()
}

fn serving(world: &World) -> Vec<&Task> {
    world
        .state
        .tasks_of_service(world.get("web").id)
        .map(|task| &**task)
        .filter(|task| task.is_in_service())
        .collect()
}

#[test]
fn a_published_task_is_out_of_service_while_its_sidecar_is_updated_unless_it_is_the_last() {
    for (replicas, serving_min) in [(3, 2), (1, 1)] {
        let mut world = published_pairs(replicas);
        world.image("log", "image:2");
        let mut counts = Vec::new();
        for _ in 0..40 {
            world.step();
            let has_sidecar = |primary: &&Task| {
                world
                    .state
                    .tasks()
                    .any(|task| task.primary() == Some(primary.id) && task.is_in_service())
            };
            assert!(
                replicas == 1 || serving(&world).iter().all(has_sidecar),
                "{}",
                world.tasks("log")
            );
            counts.push(serving(&world).len() as u64);
            world.run_agents();
            world.advance(1);
        }
        assert_eq!((counts.iter().min(), counts.last()), (Some(&serving_min), Some(&replicas)));
        assert_eq!(world.update_status("log"), "completed: update completed");
    }
}

#[test]
fn a_task_serves_again_without_its_sidecar_or_as_the_last_one() {
    let changes: [fn(&mut World); 2] = [
        |world| world.remove("log"),
        |world| {
            let other = serving(world)[0].clone();
            world.report_task(&other, TaskState::Failed);
        },
    ];
    for change in changes {
        let mut world = published_pairs(2);
        world.image("log", "image:2");
        world.step();
        world.run_agents();
        world.step();
        assert_eq!(serving(&world).len(), 1);
        change(&mut world);
        world.step();
        assert!(world.state.tasks().all(|task| !task.awaits_sidecar()));
    }
}
