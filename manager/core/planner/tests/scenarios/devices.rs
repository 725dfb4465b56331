//! Tests that each device goes to one task, by whichever name a service requests it.

use crate::world::{World, label};
use std::{collections::BTreeSet, sync::Arc};
use swarm_planner::accounting::device_statuses;
use swarm_specs::predicates::is_on_node;
use swarm_state::{Change, Cluster, Object};
use swarm_types::{host_access::held_devices, *};

fn gpu(index: usize, uuid: &str) -> NodeDevice {
    NodeDevice {
        name: format!("nvidia.com/gpu={uuid}"),
        aliases: vec![format!("nvidia.com/gpu={index}")],
    }
}

/// Returns one node with an integrated GPU, two others and a serial adapter.
fn world() -> World {
    let mut world = World::with_nodes(1);
    world.history_limit(5);
    let mut cluster = Cluster::clone(world.state.cluster().expect("the limit is stored"));
    cluster.api.spec.host_access = Some(true);
    world.commit(Actor::Operator, vec![Change::update(Object::Cluster(Arc::new(cluster)))]);
    let integrated = NodeDevice { name: "intel.com/gpu=card0".into(), aliases: Vec::new() };
    let adapter =
        NodeDevice { name: "/dev/serial/by-id/stick".into(), aliases: vec!["/dev/ttyUSB0".into()] };
    world
        .edit_node("n1", |node| node.devices = vec![integrated, gpu(0, "a"), gpu(1, "b"), adapter]);
    world
}

fn settle_without_sharing(world: &mut World) {
    for _ in 0..20 {
        while !world.step().is_empty() || world.run_agents() {
            let held: Vec<_> = world
                .state
                .tasks()
                .filter(|task| is_on_node(task))
                .flat_map(|task| held_devices(&task.generic_resources))
                .collect();
            assert_eq!(BTreeSet::from_iter(&held).len(), held.len(), "{held:?}");
        }
        world.advance(1);
    }
}

#[test]
fn a_second_service_gets_only_what_the_first_has_left() {
    const IN_USE: &str = "no suitable node (device already in use on 1 node)";
    const MISSING: &str = "no suitable node (missing device on 1 node)";
    for (first, second, expected) in [
        ("gpus 1", "gpus 1", "nvidia.com/gpu=b"),
        ("gpus device=1", "gpus 1", "nvidia.com/gpu=a"),
        ("gpus 1", "gpus 2", IN_USE),
        ("gpus 1", "gpus 3", MISSING),
        ("gpus 1", "gpus all", IN_USE),
        ("gpus device=0", "device nvidia.com/gpu=a", IN_USE),
        ("device nvidia.com/gpu=all", "gpus 1", IN_USE),
        ("gpus all", "gpus all,driver=intel", "intel.com/gpu=card0"),
        ("gpus all", "gpus all,driver=amd", MISSING),
        ("device /dev/ttyUSB0", "gpus device=0,a,1", "nvidia.com/gpu=a nvidia.com/gpu=b"),
        ("device /dev/ttyUSB0", "device /dev/serial/by-id/stick:/dev/zigbee", IN_USE),
        ("device /dev/ttyUSB0", "device /dev/ttyUSB1", MISSING),
        ("device /dev/fuse", "device /dev/fuse", ""),
    ] {
        let mut world = world();
        for (name, request) in [("first", first), ("second", second)] {
            let (option, value) = request.split_once(' ').unwrap();
            world = world.service_with(name, 1, label(&format!("swarm.{option}"), value)).settled();
        }
        let task = world.newest("second.1");
        assert_eq!(
            Vec::from_iter(held_devices(&task.generic_resources).cloned()).join(" ")
                + &task.status.err,
            expected,
            "{first}, {second}"
        );
    }
}

#[test]
fn an_update_without_a_spare_device_completes_in_either_order() {
    for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
        let mut world = world().service_with("web", 2, label("swarm.gpus", "1")).settled();
        world.update("web", |spec| {
            spec.update_config =
                Some(UpdateConfig { parallelism: 1, order: Some(order), ..UpdateConfig::default() })
        });
        let old = world.newest("web.2").id;
        world.update("web", label("swarm.shm-size", "1g"));
        settle_without_sharing(&mut world);
        assert_eq!(
            (world.running("web"), world.update_status("web").as_str()),
            (2, "completed: update completed")
        );
        assert_ne!(world.newest("web.2").id, old);
    }
}

#[test]
fn two_services_swap_their_devices() {
    let mut world = world()
        .service_with("a", 1, label("swarm.gpus", "device=0"))
        .service_with("b", 1, label("swarm.gpus", "device=1"))
        .settled();
    world.update("a", label("swarm.gpus", "device=1"));
    world.update("b", label("swarm.gpus", "device=0"));
    settle_without_sharing(&mut world);
    assert_eq!(
        [world.update_status("a"), world.update_status("b")],
        ["completed: update completed"; 2]
    );
}

#[test]
fn a_canary_waits_for_a_device_of_its_own() {
    let mut world = world().service_with("web", 2, label("swarm.gpus", "1")).settled();
    world.update("web", label("swarm.canary", "1"));
    world.image("web", "image:2");
    settle_without_sharing(&mut world);
    assert!(
        world.running("web") == 2 && world.newest("web.3").status.err.contains("already in use"),
        "{}",
        world.tasks("web")
    );
    world.edit_node("n1", |node| node.devices.push(gpu(2, "c")));
    settle_without_sharing(&mut world);
    world.promote("web").unwrap();
    settle_without_sharing(&mut world);
    assert_eq!(
        (world.running("web"), world.update_status("web").as_str()),
        (2, "completed: update completed")
    );
}

#[test]
fn a_task_keeps_a_device_that_vanishes_and_returns_with_another_index() {
    let mut world = world().service_with("web", 1, label("swarm.gpus", "device=0")).settled();
    world.edit_node("n1", |node| node.devices.clear());
    assert_eq!(world.step(), "");
    assert!(
        matches!(&device_statuses(&world.state, world.node("n1"))[..], [status] if status.missing && status.task.starts_with("web.1."))
    );
    world.edit_node("n1", |node| node.devices = vec![gpu(1, "a")]);
    assert_eq!(
        world.service_with("other", 1, label("swarm.gpus", "device=1")).settled().running("other"),
        0
    );
}
