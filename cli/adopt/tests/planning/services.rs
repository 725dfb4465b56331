//! A service runs as it did in Docker.

use crate::world::{World, mount, node};
use serde_json::json;
use swarm_adopt::{Handover, IdMap};

#[test]
fn finished_services_start_no_task() {
    let once = |replicas| {
        World::new().service(
            "app",
            replicas,
            json!({"TaskTemplate": {"RestartPolicy": {"Condition": "on-failure"}}}),
        )
    };
    assert_eq!(
        json!(once(1).task(1, 1, "complete").planned("app").spec.mode)["Replicated"]["Replicas"],
        0
    );
    once(2).task(1, 1, "complete").running(2, 2).assert_blocked("would run again");
    let job = |mode: &str| {
        World::new().service("app", 0, json!({"Mode": {"Replicated": null, mode: {}}}))
    };
    assert_eq!(
        json!(job("ReplicatedJob").task(0, 1, "complete").planned("app").spec.mode)["ReplicatedJob"]
            ["TotalCompletions"],
        0
    );
    assert_eq!(job("GlobalJob").task(0, 1, "complete").constraints("app"), "node.id==finished");
    job("GlobalJob").running(0, 1).assert_blocked("has not finished");
}

#[test]
fn a_service_that_docker_is_about_to_restart_has_not_finished() {
    let world = World::new().service(
        "app",
        1,
        json!({"TaskTemplate": {"RestartPolicy": {"Condition": "on-failure"}}}),
    );
    assert_ne!(world.task(1, 1, "failed").planned("app").handover, Handover::Idle);
}

#[test]
fn only_services_that_may_run_twice_overlap() {
    let overlaps = |replicas, patch| {
        World::new().service("app", replicas, patch).running(1, 1).planned("app").handover
            == Handover::Overlap
    };
    assert!(
        overlaps(2, json!({})) && overlaps(1, json!({"UpdateConfig": {"Order": "start-first"}}))
    );
    assert!(overlaps(2, mount("bind", "/var/run/docker.sock")));
    assert!(
        !overlaps(1, json!({}))
            && !overlaps(2, mount("volume", "data"))
            && !overlaps(2, mount("bind", "/srv"))
    );
    assert!(!overlaps(
        2,
        json!({"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishMode": "host"}]}})
    ));
}

#[test]
fn the_spec_keeps_its_meaning() {
    let patch = json!({
        "Labels": {"swarm.privileged": "true", "swarm.cronjob.enable": "true"},
        "EndpointSpec": {"Ports": [{"TargetPort": 80}, {"TargetPort": 80, "PublishedPort": 8080}]},
        "TaskTemplate": {"Placement": {"Constraints": [format!("node.id != {}", node(1))]}},
    });
    let mut world = World::new().service("app", 0, patch);
    world.inventory.services[0]["Endpoint"]["Ports"] =
        json!([8080, 30001].map(|port| json!({"TargetPort": 80, "PublishedPort": port})));
    let ids = IdMap { nodes: [(node(1), node(7))].into(), ..IdMap::default() };
    let spec = json!(ids.translate(&world.planned("app").spec).unwrap());
    assert_eq!(spec["Labels"], json!({"swarm.cronjob.enable": "true"}));
    assert_eq!(spec["EndpointSpec"]["Ports"][0]["PublishedPort"], 30001);
    assert_eq!(
        spec["TaskTemplate"]["Placement"]["Constraints"][0],
        format!("node.id != {}", node(7))
    );
}

#[test]
fn unsupported_settings_and_unfinished_updates_block() {
    let world = |patch| World::new().service("app", 1, patch).running(1, 1);
    world(json!({"TaskTemplate": {"Later": {"Size": 1}}}))
        .assert_blocked("Spec.TaskTemplate.Later.Size is not supported");
    world(json!({"TaskTemplate": {"Placement": {"Constraints": ["zone==a"]}}}))
        .assert_blocked("`zone==a` is invalid");
    world(mount("cluster", "data")).assert_blocked("CSI");
    for state in ["updating", "paused"] {
        let mut world = world(json!({}));
        world.inventory.services[0]["UpdateStatus"] = json!({"State": state});
        world.planned("app");
        world.inventory.services[0]["Spec"]["TaskTemplate"]["ContainerSpec"]["User"] = json!("new");
        world.assert_blocked("docker service rollback");
    }
}

#[test]
fn an_unpinned_service_stays_on_its_image() {
    let mut world = World::new().service("app", 1, json!({})).running(1, 2);
    world.engine(3).image_ids.clear();
    assert_eq!(world.constraints("app"), "");
    world.engine(1).image_ids.insert("app:1".into(), "newer".into());
    assert_eq!(world.constraints("app"), "node.hostname==h2");
    world.engine(2).image_ids.insert("app:1".into(), "newer".into());
    world.assert_blocked("no longer names the image that runs");
    let digest = format!("sha256:{}", "0".repeat(64));
    world.inventory.registry_digests.insert(("app:1".into(), "build".into()), digest.clone());
    assert_eq!(
        world.planned("app").spec.task_template.container_spec.unwrap().image,
        format!("app:1@{digest}")
    );
}
