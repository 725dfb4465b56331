//! Each slot starts on its data, or the plan has a blocker.

use crate::world::{World, mount, node, object};
use serde_json::json;
use swarm_types::Availability;

fn locations(world: &World, service: &str) -> Vec<String> {
    let volumes = world.planned(service).volumes;
    volumes
        .iter()
        .map(|used| {
            format!("{}: {} on {}", used.slot, used.volume, world.plan().hostname(used.node))
        })
        .collect()
}

#[test]
fn running_tasks_decide_between_the_copies() {
    let mut world = World::new()
        .volume("data", &[1, 2, 3])
        .service("db", 2, mount("volume", "data"))
        .running(2, 2)
        .running(3, 3);
    assert_eq!(locations(&world, "db"), ["1: data on h3", "2: data on h2"]);
    let planned = world.planned("db");
    assert!(planned.has_same_data(&world.inventory.tasks));
    world.inventory.tasks[0].node_id = Some(node(1));
    assert!(!planned.has_same_data(&world.inventory.tasks));
    world.inventory.nodes[2].spec.availability = Availability::Pause;
    world.assert_blocked("must start on h3");
}

#[test]
fn a_stopped_service_with_several_copies_needs_a_choice() {
    let mut world = World::new().volume("data", &[1, 3]).service("db", 0, mount("volume", "data"));
    world.assert_blocked("volume data is on h1, h3");
    assert!(
        swarm_adopt::plan_adoption(
            &world.inventory,
            &world.choices,
            &[world.plan().groups[0].services[0].docker_id].into()
        )
        .remarks
        .blockers
        .is_empty()
    );
    world.choices.volume_nodes.insert("data".into(), "h2".into());
    world.assert_blocked("no node h2 has a volume data");
    world.choices.volume_nodes.insert("data".into(), "h3".into());
    assert_eq!(locations(&world, "db"), ["1: data on h3"]);
}

#[test]
fn a_stopped_service_follows_the_running_user_of_its_volume() {
    let world = World::new().volume("data", &[1, 3]).service("dump", 0, mount("volume", "data"));
    assert_eq!(
        locations(&world.service("db", 1, mount("volume", "data")).running(1, 3), "dump"),
        ["1: data on h3"]
    );
}

#[test]
fn numbered_volumes_keep_their_slots() {
    let world = || {
        World::new().volume("d1", &[1, 2]).volume("d2", &[3]).service(
            "db",
            1,
            mount("volume", "d{{.Task.Slot}}"),
        )
    };
    assert_eq!(locations(&world().running(1, 2), "db"), ["1: d1 on h2", "2: d2 on h3"]);
    world().running(2, 3).assert_blocked("Scale it to 2 first");
}

#[test]
fn a_name_with_an_id_keeps_dockers_id() {
    for (field, id) in [("Service", node(0)), ("Node", node(2))] {
        let world = World::new().volume(id.as_str(), &[2]).service(
            "db",
            1,
            mount("volume", &format!("{{{{.{field}.ID}}}}")),
        );
        assert_eq!(locations(&world.running(1, 2), "db"), [format!("1: {id} on h2")]);
    }
    World::new()
        .service("db", 2, mount("volume", "{{.Node.ID}}"))
        .running(1, 1)
        .running(2, 2)
        .assert_blocked("would be empty");
}

#[test]
fn binds_and_shared_storage_become_constraints() {
    let world = |source| World::new().service("app", 2, mount("bind", source));
    assert_eq!(
        world("/srv").running(1, 2).running(2, 3).constraints("app"),
        "node.hostname in (h2, h3)"
    );
    assert_eq!(
        world("/srv").running(1, 2).running(2, 3).planned("app").spec.labels["swarm.volume.tied"],
        "true"
    );
    assert_eq!(world("/etc/localtime").running(1, 2).constraints("app"), "");
    world("/srv").assert_blocked("which node has the data in /srv");
    let mut world = World::new().service("app", 1, mount("volume", "files")).running(1, 2);
    world
        .engine(2)
        .volumes
        .insert("files".into(), object(0, json!({"Driver": "local", "Options": {"type": "nfs"}})));
    assert_eq!(
        (world.constraints("app"), locations(&world, "app")),
        ("node.hostname==h2".into(), vec![])
    );
    assert!(!world.planned("app").spec.labels.contains_key("swarm.volume.tied"));
}

#[test]
fn a_bind_of_a_path_that_each_host_has_ties_no_service() {
    let world = |source| World::new().service("app", 1, mount("bind", source)).running(1, 2);

    for source in ["/var/log", "/var/log/", "/tmp", "/etc/hostname", "/usr/share/zoneinfo/UTC"] {
        assert_eq!(world(source).constraints("app"), "", "{source}");
        assert!(!world(source).planned("app").spec.labels.contains_key("swarm.volume.tied"));
    }
    assert_eq!(world("/var/log/shop").constraints("app"), "node.hostname==h2");
}

#[test]
fn only_a_single_task_can_keep_its_anonymous_volume() {
    let name = "a".repeat(64);
    let world = |replicas| {
        let mut world =
            World::new().volume(&name, &[2]).service("db", replicas, json!({})).running(1, 2);
        world.engine(2).containers[0]
            .mounts
            .push(object(0, json!({"Name": name, "Destination": "/data"})));
        world
    };
    assert_eq!(locations(&world(1), "db"), [format!("1: {name} on h2")]);
    let mut world = world(2);
    world.assert_blocked("--renew-anonymous-volumes db");
    world.choices.renew_anonymous_volumes.insert("db".into());
    assert!(world.planned("db").anonymous_mounts.is_empty());
}

#[test]
fn a_volume_that_an_undo_has_named_is_still_missing_in_the_stack_file() {
    let name = "a".repeat(64);
    let mut spec = mount("volume", &name);
    spec["Labels"] = json!({swarm_types::STACK_LABEL: "shop"});
    let plan = World::new().volume(&name, &[2]).service("db", 1, spec).running(1, 2).plan();
    assert!(plan.remarks.file_changes().any(|change| change.contains(&name)));
    assert_eq!(plan.groups[0].services[0].anonymous_mounts.len(), 1);
}

#[test]
fn a_move_does_not_wait_for_the_tasks_of_a_lost_node() {
    let world = World::new()
        .volume("data", &[2, 3])
        .service("db", 2, mount("volume", "data"))
        .running(1, 2)
        .running(2, 3);
    let mut record = swarm_adopt::transfer::record_services(&world.plan().groups[0]).remove(0);
    for (lost, tasks) in [(1, 2), (2, 1), (3, 0)] {
        record.lose_node(node(lost));
        assert_eq!(
            (record.running_tasks, record.returning_tasks, record.data_nodes.len()),
            (tasks, tasks, 2)
        );
    }
}
