//! Groups, nodes, networks and secrets.

use crate::world::{World, mount, object};
use serde_json::json;
use swarm_types::{Availability, NodeState, OPTION_VXLAN_IDS};

#[test]
fn networks_volumes_containers_and_traefik_form_groups() {
    let on = |network| json!({"TaskTemplate": {"Networks": [{"Target": network}]}});
    let mut world = World::new()
        .volume("data", &[1])
        .service("a", 0, mount("volume", "data"))
        .service("b", 0, mount("volume", "data"))
        .service("c", 0, on("front"))
        .service("d", 0, on("back"))
        .service("e", 0, on("host"))
        .service("f", 0, on("host"))
        .service("g", 0, json!({"Labels": {"traefik.enable": "true"}}))
        .service("h", 0, json!({"TaskTemplate": {"ContainerSpec": {"Image": "traefik:3"}}}));
    world.inventory.networks.extend(
        ["front", "back", "host"]
            .map(|name| object(0, json!({"Id": name, "Name": name, "Driver": "overlay"}))),
    );
    world
        .engine(2)
        .containers
        .push(object(0, json!({"NetworkSettings": {"Networks": {"front": {}, "back": {}}}})));
    assert_eq!(
        Vec::from_iter(world.plan().groups.into_iter().map(|group| group.name)),
        ["c, d", "e", "f", "g, h", "a, b"]
    );
    assert_eq!(world.planned("h").calls, ["g".to_owned()].into());
}

#[test]
fn ingress_loses_its_vni_and_a_subnet_that_contains_a_host() {
    for (subnet, is_kept) in [("10.0.0.0/24", true), ("10.9.0.0/24", false)] {
        let mut world = World::new();
        let ipam = json!({"Config": [{"Subnet": subnet}]});
        let ingress = json!({"Name": "ingress", "Driver": "overlay", "Ingress": true, "IPAM": ipam, "Options": {OPTION_VXLAN_IDS: "4096"}});
        world.inventory.networks.push(object(0, ingress));
        let network = world.plan().networks.remove(0);
        assert_eq!((network.options.len(), network.ipam.is_some()), (0, is_kept));
    }
}

#[test]
fn a_secret_that_no_manager_can_read_needs_a_file() {
    let mut world = World::new();
    world
        .inventory
        .secrets
        .push(object(0, json!({"Spec": {"Name": "key", "Templating": {"Name": "golang"}}})));
    world.assert_blocked("--secret-file key=FILE");
    world.inventory.secrets[0].spec.templating = None;
    world.inventory.nodes[0].spec.availability = Availability::Drain;
    world.assert_blocked("no manager accepts tasks");
    world.choices.secret_files.insert("key".into(), "key.txt".into());
    assert!(world.plan().remarks.blockers.is_empty());
}

#[test]
fn each_node_must_be_ready_and_have_its_own_name() {
    let mut world = World::new();
    world.inventory.nodes[1].status.state = NodeState::Down;
    world.assert_blocked("node h2: is not ready");
    for (hostname, blocker) in [("H1", "the same host name"), ("a, b", "may have only letters")] {
        world.inventory.nodes[2].description.hostname = hostname.into();
        world.assert_blocked(blocker);
    }
}
