//! Tests the scheduler's filters, ranking and spread preferences.

use crate::updates::pausing;
use crate::world::{GIB, World, constrain, host_port, reserve_memory, restart};
use std::time::Duration;
use swarm_types::*;

fn reason(world: &mut World) -> String {
    let planned = world.plan();
    let failure = planned.plan.placement_failures.first().expect("something is refused");
    failure.reason.clone()
}

#[test]
fn a_pending_task_knows_what_it_lacks_on_the_best_suitable_node() {
    let shortage = |world: &World| {
        world.newest("big.1").status.cause.as_ref().map(|cause| cause.shortage.memory_bytes / GIB)
    };
    let on = |constraint: &'static str, gibibytes: i64| {
        move |spec: &mut ServiceSpec| {
            reserve_memory(gibibytes * GIB)(spec);
            constrain(&[constraint])(spec);
        }
    };
    let world = World::with_nodes(3).service_with("a", 1, on("node.hostname==n1", 4)).service_with(
        "b",
        2,
        on("node.hostname==n2", 1),
    );
    let world = world.settled().service_with("big", 1, on("node.hostname!=n3", 8));
    let mut world = world.service_with("log", 1, crate::sidecars::sidecar_of("big", 1)).settled();
    assert_eq!(shortage(&world), Some(3));
    world.scale("b", 1);
    world.settle_for(30);
    assert_eq!(shortage(&world), Some(2));
    world.remove("log");
    world.remove("b");
    world.settle();
    assert_eq!((world.running("big"), shortage(&world)), (1, None));
}

#[test]
fn reservations_limit_placement() {
    let mut world = World::with_nodes(2).service_with("web", 5, reserve_memory(3 * GIB));
    world.step();
    world.settle();
    assert_eq!(world.spread("web"), [2, 2]);
    assert_eq!(
        world.newest("web.5").status.err,
        "no suitable node (insufficient resources on 2 nodes)"
    );
    assert_eq!(world.newest("web.5").status.message, "pending task scheduling");
    // A pending task uses new capacity at once.
    world.scale("web", 4);
    world.settle();
    world.update("web", |spec| {
        let mode = ReplicatedService { replicas: Some(5) };
        spec.mode.replicated = Some(mode);
    });
    world.settle();
    world.add_node("n3");
    assert_eq!(world.step(), "assign web.5 to n3\n");
}

#[test]
fn cpus_are_counted_in_billionths() {
    let mut world = World::with_nodes(1).service_with("web", 3, |spec| {
        let reservations = Some(Resources { nano_cpus: 1_500_000_000, ..Resources::default() });
        spec.task_template.resources =
            Some(ResourceRequirements { reservations, ..ResourceRequirements::default() });
    });
    world.settle();
    assert_eq!(world.running("web"), 2);
}

#[test]
fn limits_reserve_nothing() {
    let mut world = World::with_nodes(1).service_with("web", 3, |spec| {
        let limits = Some(Limits { memory_bytes: 100 * GIB, ..Limits::default() });
        spec.task_template.resources =
            Some(ResourceRequirements { limits, ..ResourceRequirements::default() });
    });
    world.settle();
    assert_eq!(world.running("web"), 3);
}

#[test]
fn a_stopping_task_still_holds_its_resources() {
    let mut world = World::with_nodes(1).service_with("web", 1, reserve_memory(5 * GIB)).settled();
    world.image("web", "image:2");
    let text = world.step();
    assert_eq!(
        text,
        "supersede web.1\nprepare web.1: no suitable node (insufficient resources on 1 node)\nservice web: update in progress\n"
    );
    assert_eq!(
        world.step(),
        "stop web.1 on n1\nwait web.1: no suitable node (insufficient resources on 1 node)\n"
    );
    world.run_agents();
    assert_eq!(world.step(), "assign web.1 to n1 and start it\n");
}

#[test]
fn no_task_stops_for_a_successor_that_would_not_fit() {
    let mut world = World::with_nodes(1)
        .service_with("other", 1, reserve_memory(5 * GIB))
        .service_with("web", 1, reserve_memory(3 * GIB))
        .settled();
    world.update("web", reserve_memory(6 * GIB));
    let refused = "no suitable node (insufficient resources on 1 node)";
    assert_eq!(
        world.step(),
        format!("supersede web.1\nprepare web.1: {refused}\nservice web: update in progress\n")
    );
    world.settle_for(10);
    assert_eq!((world.running("web"), world.newest("web.1").status.err.as_str()), (1, refused));
    // The old task stops once that frees enough memory, which is after the other service has
    // released its share.
    world.scale("other", 0);
    assert_eq!(world.step(), "remove other.1 on n1\n");
    world.run_agents();
    let text = world.step();
    assert!(text.contains("stop web.1 on n1\n"), "{text}");
    world.settle_for(6);
    assert_eq!(
        (world.running("web"), world.update_status("web").as_str()),
        (1, "completed: update completed")
    );
}

#[test]
fn no_task_stops_for_a_port_or_resource_that_another_service_holds() {
    let gpus = |count: i64| {
        move |spec: &mut ServiceSpec| {
            let generic_resources =
                vec![GenericResource::Discrete { kind: "GPU".into(), value: count }];
            let reservations = Some(Resources { generic_resources, ..Resources::default() });
            spec.task_template.resources =
                Some(ResourceRequirements { reservations, ..ResourceRequirements::default() });
        }
    };
    let mut world = World::with_nodes(1);
    let has = vec![GenericResource::Discrete { kind: "GPU".into(), value: 4 }];
    world.edit_node("n1", |n| n.api.description.resources.generic_resources = has);
    let taker = |spec: &mut ServiceSpec| {
        gpus(2)(spec);
        host_port(80)(spec);
    };
    let mut world = world.service_with("other", 1, taker).service_with("web", 1, gpus(1)).settled();
    for (edit, runs_on) in [
        (&gpus(3) as &dyn Fn(&mut ServiceSpec), true),
        (&|spec| host_port(80)(spec), true),
        (&gpus(2), false),
    ] {
        let before = world
            .state
            .tasks()
            .find(|t| t.status.state == TaskState::Running && world.task_name(t) == "web.1")
            .expect("runs")
            .id;
        world.update("web", |spec| {
            spec.endpoint_spec = None;
            gpus(1)(spec);
            edit(spec);
        });
        world.settle_for(10);
        assert_eq!(world.running("web"), 1);
        assert_eq!(
            world.state.task(before).is_some_and(|t| t.desired_state == TaskState::Running),
            runs_on
        );
    }
}

/// Publishes this host port and no other.
fn only_port(port: u32) -> impl Fn(&mut ServiceSpec) {
    move |spec| {
        spec.endpoint_spec = None;
        host_port(port)(spec);
    }
}

#[test]
fn services_can_swap_host_ports() {
    for is_global in [false, true] {
        let world = World::with_nodes(if is_global { 2 } else { 1 });
        let world = if is_global {
            world.global_with("blue", only_port(80)).global_with("green", only_port(8080))
        } else {
            world.service_with("blue", 1, only_port(80)).service_with("green", 1, only_port(8080))
        };
        let mut world = world.service_with("big", 1, reserve_memory(GIB)).settled();
        // An update that can never be scheduled does not block the swap.
        world.update("big", reserve_memory(100 * GIB));
        world.update("blue", only_port(8080));
        world.settle_for(20);
        world.update("green", only_port(80));
        world.settle_for(30);
        for name in ["blue", "green"] {
            assert_eq!(
                world.update_status(name),
                "completed: update completed",
                "{}",
                world.tasks(name)
            );
            assert_eq!(world.running(name), if is_global { 2 } else { 1 });
        }
        assert_eq!(world.running("big"), 1);
    }
}

#[test]
fn services_can_swap_cpu_for_memory() {
    let reserve = |cores: i64, gib: i64| {
        move |spec: &mut ServiceSpec| {
            let reservations = Some(Resources {
                nano_cpus: cores * 1_000_000_000,
                memory_bytes: gib * GIB,
                ..Resources::default()
            });
            spec.task_template.resources =
                Some(ResourceRequirements { reservations, ..ResourceRequirements::default() });
        }
    };
    let mut world = World::with_nodes(1)
        .service_with("blue", 1, reserve(3, 2))
        .service_with("green", 1, reserve(1, 6))
        .settled();
    world.update("blue", reserve(1, 6));
    world.update("green", reserve(3, 2));
    world.settle_for(10);
    assert_eq!(
        (world.update_status("blue"), world.running("blue")),
        ("completed: update completed".to_owned(), 1)
    );
    assert_eq!(
        (world.update_status("green"), world.running("green")),
        ("completed: update completed".to_owned(), 1)
    );
}

#[test]
fn no_task_stops_for_a_swap_that_does_not_fit() {
    let mut world = World::with_nodes(1);
    for (name, port) in [("blue", 80), ("green", 8080), ("red", 9000)] {
        world = world.service_with(name, 1, only_port(port));
    }
    let mut world = world.settled();
    for (name, port) in [("blue", 8080), ("green", 80), ("red", 80)] {
        world.update(name, only_port(port));
    }
    world.settle_for(10);
    assert_eq!(["blue", "green", "red"].map(|name| world.running(name)), [1, 1, 1]);
    // The swap proceeds once the third service returns to its old port.
    world.update("red", only_port(9000));
    world.settle_for(10);
    assert_eq!(
        ["blue", "green", "red"].map(|name| world.update_status(name)),
        ["completed: update completed"; 3]
    );
}

#[test]
fn constraints_must_all_hold() {
    let mut world = World::with_nodes(3).service_with(
        "web",
        2,
        constrain(&["node.labels.zone == east", "node.hostname != n1"]),
    );
    world.label("n1", "zone", "east");
    world.label("n3", "zone", "East");
    world.settle();
    assert_eq!(world.spread("web"), [0, 0, 2]);
    let mut world = world.service_with("none", 1, constrain(&["node.role==manager"]));
    assert_eq!(
        reason(&mut world),
        "no suitable node (scheduling constraints not satisfied on 3 nodes)"
    );
}

#[test]
fn nodes_count_for_the_first_failing_filter_and_reasons_are_sorted() {
    let mut world = World::with_nodes(4).service_with("web", 1, |spec| {
        constrain(&["node.labels.zone==east"])(spec);
        reserve_memory(9 * GIB)(spec);
    });
    for node in ["n1", "n2"] {
        world.edit_node(node, |n| n.api.description.resources.memory_bytes = 16 * GIB);
    }
    world.drain("n4");
    assert_eq!(
        reason(&mut world),
        "no suitable node (scheduling constraints not satisfied on 2 nodes; 1 node not available for new tasks; insufficient resources on 1 node)"
    );
}

#[test]
fn a_fixed_host_port_is_given_once_per_node_and_protocol() {
    let world = World::with_nodes(2).service_with("web", 3, host_port(80)).settled();
    assert_eq!(world.spread("web"), [1, 1]);
    assert_eq!(
        world.newest("web.3").status.err,
        "no suitable node (host-mode port already in use on 2 nodes)"
    );
    let mut world = world
        .service_with("dns", 2, |spec| {
            host_port(80)(spec);
            spec.endpoint_spec.get_or_insert_default().ports[0].protocol = PortProtocol::Udp;
        })
        .service_with("any", 4, host_port(0))
        .settled();
    assert_eq!((world.running("dns"), world.running("any")), (2, 4));
    world.report("web.1", TaskState::Failed);
    world.settle();
    assert_eq!(world.spread("web"), [1, 1]);
}

#[test]
fn no_more_than_max_replicas_per_node() {
    let mut world = World::with_nodes(2).service_with("web", 5, |spec| {
        spec.task_template.placement.get_or_insert_default().max_replicas = 2;
    });
    world.settle();
    assert_eq!(world.spread("web"), [2, 2]);
    assert_eq!(
        world.newest("web.5").status.err,
        "no suitable node (max replicas per node limit exceed)"
    );
}

#[test]
fn the_platform_must_be_one_of_the_images() {
    let platform =
        |architecture: &str| Platform { os: "linux".into(), architecture: architecture.into() };
    let mut world = World::with_nodes(2).service_with("web", 2, |spec| {
        spec.task_template.placement.get_or_insert_default().platforms = vec![platform("arm64")];
    });
    assert_eq!(reason(&mut world), "no suitable node (unsupported platform on 2 nodes)");
    world.edit_node("n2", |n| n.api.description.platform = platform("aarch64"));
    world.settle();
    assert_eq!(world.spread("web"), [0, 2]);
}

/// Only n4 is no Arm machine. It has a zone of its own.
fn mixed_world() -> World {
    let mut world = World::with_nodes(4);
    for name in ["n1", "n2", "n3"] {
        world.edit_node(name, |node| node.api.description.platform.architecture = "aarch64".into());
    }
    world.label("n4", "zone", "east");
    world
}

/// Runs for 30 s, in which only n4 can start a task. Returns the number of rejected tasks.
fn run_without_arm_build(world: &mut World) -> usize {
    let mut rejections = 0;
    for _ in 0..30 {
        world.step();
        let is_unfit = |task: &swarm_state::Task| {
            task.status.state == TaskState::Assigned && task.node_id != Some(world.node_id("n4"))
        };
        let unfit: Vec<_> = world
            .state
            .tasks()
            .filter(|task| is_unfit(task))
            .map(|task| (task.node_id.expect("is assigned"), task.id))
            .collect();
        rejections += unfit.len();
        for (node, task) in unfit {
            let mut status = TaskStatus { state: TaskState::Rejected, ..TaskStatus::default() };
            let kind = swarm_types::CauseKind::WrongArchitecture { detail: String::new() };
            status.set_error(kind, "wrong architecture: the swarm has the image only for amd64");
            world.record_reports(node, &[(task, status)]);
        }
        world.run_agents();
        world.advance(1);
    }
    rejections
}

#[test]
fn one_rejection_moves_a_slot_to_the_architecture_of_its_image() {
    let edits: [fn(&mut ServiceSpec); 4] = [
        |_| {},
        |spec| restart(RestartCondition::None, Duration::ZERO, 0)(spec),
        |spec| restart(RestartCondition::Any, Duration::from_secs(3600), 1)(spec),
        |spec| {
            let placement =
                r#"{"Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}]}"#;
            spec.task_template.placement = serde_json::from_str(placement).unwrap();
        },
    ];
    for history in [5, 1, 0] {
        for (index, edit) in edits.iter().enumerate() {
            let mut world = mixed_world().service_with("web", 4, edit);
            world.history_limit(history);
            let rejections = run_without_arm_build(&mut world);
            assert!(rejections <= 3, "{rejections} in case {index} with a history of {history}");
            assert_eq!(world.running("web"), 4, "case {index} with a history of {history}");
        }
    }
}

#[test]
fn an_update_fails_for_the_architecture_only_if_no_node_fits() {
    for (availability, expected) in
        [(Availability::Active, "completed"), (Availability::Pause, "wrong architecture")]
    {
        let mut world = mixed_world().service_with("web", 4, pausing(|_| {})).settled();
        world.availability("n4", availability);
        world.image("web", "web:latest");
        assert!(run_without_arm_build(&mut world) > 0);
        assert!(world.update_status("web").contains(expected), "{}", world.update_status("web"));
        assert_eq!(world.running("web"), 4);
    }
}

#[test]
fn a_later_build_starts_on_the_architecture_that_lacked_one() {
    let mut world = mixed_world().service("web", 1);
    world.drain("n4");
    let rejections = run_without_arm_build(&mut world);
    assert!(rejections < 10, "{rejections} tasks have ignored the restart delay");
    world.settle_for(10);
    assert_eq!(world.running("web"), 1);
}

#[test]
fn plugins_must_be_there() {
    let plugin =
        |kind: &str, name: &str| PluginDescription { kind: kind.into(), name: name.into() };
    let mut world = World::with_nodes(2).service_with("web", 1, |spec| {
        let driver_config = Some(Driver { name: "nfs".into(), ..Driver::default() });
        let volume_options = Some(VolumeOptions { driver_config, ..VolumeOptions::default() });
        let mount = Mount { target: "/data".into(), volume_options, ..Mount::default() };
        spec.task_template.container_spec.get_or_insert_default().mounts.push(mount);
        spec.task_template.log_driver =
            Some(Driver { name: "fluentd".into(), ..Driver::default() });
    });
    assert_eq!(reason(&mut world), "no suitable node (missing plugin on 2 nodes)");
    // Listing log drivers without this one rules the node out; listing none does not.
    world.edit_node("n1", |n| {
        n.api.description.engine.plugins = vec![plugin("Volume", "nfs"), plugin("Log", "json-file")]
    });
    assert_eq!(reason(&mut world), "no suitable node (missing plugin on 2 nodes)");
    world.edit_node("n2", |n| {
        n.api.description.engine.plugins = vec![plugin("Volume", "nfs:latest")]
    });
    world.settle();
    assert_eq!(world.spread("web"), [0, 1]);
}

#[test]
fn generic_resources_are_handed_out() {
    let gpu = |value: &str| GenericResource::Named { kind: "GPU".into(), value: value.into() };
    let mut world = World::with_nodes(2);
    world.edit_node("n1", |n| {
        n.api.description.resources.generic_resources = vec![gpu("a"), gpu("b"), gpu("c")]
    });
    let mut world = world
        .service_with("train", 2, |spec| {
            let generic_resources =
                vec![GenericResource::Discrete { kind: "GPU".into(), value: 2 }];
            let reservations = Some(Resources { generic_resources, ..Resources::default() });
            spec.task_template.resources =
                Some(ResourceRequirements { reservations, ..ResourceRequirements::default() });
        })
        .settled();
    assert_eq!(world.newest("train.1").generic_resources, [gpu("a"), gpu("b")]);
    assert_eq!(
        world.newest("train.2").status.err,
        "no suitable node (insufficient resources on 2 nodes)"
    );
    world.report("train.1", TaskState::Failed);
    world.step();
    // The resources of an ended task go to the lowest pending slot.
    assert_eq!(world.newest("train.1").generic_resources, [gpu("a"), gpu("b")]);
    world.scale("train", 1);
    world.settle_for(6);
    world.scale("train", 2);
    world.edit_node("n2", |n| {
        n.api.description.resources.generic_resources =
            vec![GenericResource::Discrete { kind: "GPU".into(), value: 2 }]
    });
    world.settle();
    assert_eq!(
        world.newest("train.2").generic_resources,
        [GenericResource::Discrete { kind: "GPU".into(), value: 2 }]
    );
}

#[test]
fn the_services_task_count_ranks_before_the_total_count() {
    let mut world =
        World::with_nodes(3).service_with("big", 6, constrain(&["node.hostname!=n3"])).settled();
    world = world.service("web", 1).settled();
    assert_eq!(world.spread("web"), [0, 0, 1]);
    world.scale("web", 3);
    world.settle();
    assert_eq!(world.spread("web"), [1, 1, 1]);
    world.scale("web", 4);
    world.settle();
    assert_eq!(world.spread("web"), [1, 1, 2]);
}

fn spread_over(labels: &[&str]) -> impl FnOnce(&mut ServiceSpec) {
    let preferences = labels.iter().map(|label| PlacementPreference {
        spread: Some(SpreadOver { spread_descriptor: (*label).to_owned() }),
    });
    let preferences = preferences.collect();
    move |spec| spec.task_template.placement.get_or_insert_default().preferences = preferences
}

#[test]
fn preferences_share_tasks_out_over_label_values_first() {
    // One node in the west, three in the east, one without a zone.
    let mut world = World::with_nodes(5);
    for (node, zone) in [("n1", "west"), ("n2", "east"), ("n3", "east"), ("n4", "east")] {
        world.label(node, "zone", zone);
    }
    let mut world = world.service_with("web", 9, spread_over(&["node.labels.zone"])).settled();
    assert_eq!(world.spread("web"), [3, 1, 1, 1, 3]);
    // The share of an unavailable branch goes to the other branches.
    world.availability("n1", Availability::Pause);
    world.scale("web", 15);
    world.settle();
    assert_eq!(world.spread("web"), [3, 2, 2, 2, 6]);
}

#[test]
fn preferences_nest_in_the_order_given() {
    let mut world = World::with_nodes(6);
    for (node, zone, rack) in [
        ("n1", "a", "1"),
        ("n2", "a", "1"),
        ("n3", "a", "2"),
        ("n4", "b", "1"),
        ("n5", "b", "1"),
        ("n6", "b", "1"),
    ] {
        world.label(node, "zone", zone);
        world.label(node, "rack", rack);
    }
    let world = world
        .service_with("web", 12, spread_over(&["node.labels.zone", "node.labels.rack"]))
        .settled();
    assert_eq!(world.spread("web"), [2, 1, 3, 2, 2, 2]);
}

#[test]
fn preferences_without_a_label_are_ignored() {
    let mut world = World::with_nodes(4);
    for (node, zone) in [("n1", "a"), ("n2", "b"), ("n3", "b"), ("n4", "b")] {
        world.label(node, "zone", zone);
    }
    let mut world =
        world.service_with("web", 8, spread_over(&["node.id", "node.hostname"])).settled();
    assert_eq!(world.spread("web"), [2, 2, 2, 2]);
    world.remove("web");
    let world = world
        .service_with("api", 6, spread_over(&["node.id", "node.labels.zone", "rack"]))
        .settled();
    assert_eq!(world.spread("api"), [3, 1, 1, 1]);
}

#[test]
fn a_full_branch_passes_its_share_on() {
    let mut world = World::with_nodes(2);
    world.label("n1", "zone", "a");
    world.label("n2", "zone", "b");
    let world = world
        .service_with("web", 6, |spec| {
            spread_over(&["node.labels.zone"])(spec);
            reserve_memory(GIB)(spec);
        })
        .service_with("small", 1, reserve_memory(GIB));
    let mut world = world;
    world.edit_node("n1", |n| n.api.description.resources.memory_bytes = 2 * GIB);
    world.settle();
    assert_eq!(world.spread("web"), [2, 4]);
}

#[test]
fn repeated_generic_reservations_add_up() {
    let gpu = |value: &str| GenericResource::Named { kind: "GPU".into(), value: value.into() };
    let mut world = World::with_nodes(1);
    world.edit_node("n1", |n| {
        n.api.description.resources.generic_resources = vec![gpu("a"), gpu("b"), gpu("c")]
    });
    let mut world = world
        .service_with("train", 1, |spec| {
            let one = GenericResource::Discrete { kind: "GPU".into(), value: 1 };
            let reservations = Some(Resources {
                generic_resources: vec![one.clone(), one],
                ..Resources::default()
            });
            spec.task_template.resources =
                Some(ResourceRequirements { reservations, ..ResourceRequirements::default() });
        })
        .settled();
    assert_eq!(world.newest("train.1").generic_resources, [gpu("a"), gpu("b")]);
    assert_eq!((world.running("train"), world.step().as_str()), (1, ""));
}

#[test]
fn a_standalone_container_counts_tasks_and_other_containers() {
    use swarm_types::standalone::{ContainerPlacement, ContainerReservation};
    let world = World::with_nodes(2).service_with("web", 1, reserve_memory(3 * GIB)).settled();
    let busy = world.newest("web.1").node_id.unwrap();
    let idle = ["n1", "n2"]
        .map(|name| world.node_id(name))
        .into_iter()
        .find(|node| *node != busy)
        .unwrap();
    let memory = |gib| ContainerReservation { memory_bytes: gib * GIB, ports: vec![] };
    let place = |gib, on_idle: &[i64]| {
        let candidates =
            [(busy, vec![]), (idle, on_idle.iter().map(|gib| memory(*gib)).collect())].into();
        let placement = ContainerPlacement {
            reservation: memory(gib),
            candidates,
            ..ContainerPlacement::default()
        };
        swarm_planner::scheduler::place_container(&world.state, &placement)
            .map_err(|error| error.to_string())
    };
    assert_eq!(
        [place(0, &[]), place(0, &[0, 0]), place(6, &[0, 0])],
        [Ok(idle), Ok(busy), Ok(idle)]
    );
    assert_eq!(
        place(6, &[3]),
        Err("no suitable node (insufficient resources on 2 nodes)".to_owned())
    );
}
