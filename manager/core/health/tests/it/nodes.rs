//! Tests the checks `node`, `identity`, `device` and `rehearsal`, and the findings of the nodes.

use crate::world::{START, World};
use swarm_health::merge_nodes;
use swarm_state::{Cluster, Object, Rehearsal};
use swarm_types::{
    Availability, ClusterId, Finding, GenericResource, NodeDevice, NodeState, Role, TaskState,
    access::UserRole,
    hosts::{HostAddress, OtherHost},
};

fn new_cluster() -> Cluster {
    Cluster::new(swarm_fixtures::swarm(ClusterId::from_random([1; 16]), START), String::new())
}

#[test]
fn a_node_that_is_down_is_an_error_unless_it_is_drained() {
    let mut world = World::new();

    world.edit_node("n1", |node| node.spec.availability = Availability::Drain);
    assert_eq!(world.report(0), "");

    world.edit_node("n1", |node| node.status.state = NodeState::Down);
    world.edit_node("n2", |node| node.status.state = NodeState::Down);
    assert_eq!(world.report(0), "Error node: n2 is down\nWarning node: n1 is down");
}

#[test]
fn only_the_removal_of_a_dead_manager_starts_with_its_demotion() {
    for (role, needs_demotion) in [(Role::Manager, true), (Role::Worker, false)] {
        let mut world = World::new();
        world.edit_node("n1", |node| {
            node.spec.role = role;
            node.status.state = NodeState::Down;
        });

        let problems = world.problems(&world.admin(), 0);

        let advice = &problems[0].advice;
        assert_eq!(advice.contains("`swarm node demote "), needs_demotion, "{advice}");
        assert!(advice.contains("`swarm node rm "), "{advice}");
    }
}

#[test]
fn a_copy_of_a_host_is_an_error_that_names_its_address() {
    let mut world = World::new();
    let mut node = world.node("n1");

    let address = HostAddress { source: "192.0.2.1".into(), data_path: "10.0.0.9".parse().ok() };
    node.hosts.copies.push(OtherHost { address, since: START });
    world.put(Object::Node(node.into()));

    assert_eq!(world.report(0), "Error identity: n1 shares its identity with a second host");
    world.assert_cause(0, "its copy at 10.0.0.9 (via 192.0.2.1)");
}

#[test]
fn a_copy_that_may_have_had_the_node_is_reported_with_its_writes() {
    let mut world = World::new();
    let mut node = world.node("n1");

    let address = HostAddress { source: "10.0.0.9".into(), data_path: None };
    node.hosts.copies.push(OtherHost { address, since: START });
    node.hosts.moves = 2;
    world.put(Object::Node(node.into()));

    world.assert_cause(0, "may hold writes that the node lacks");
}

#[test]
fn a_displaced_copy_is_reported_for_a_day_after_it_is_gone() {
    let mut world = World::new();
    let mut node = world.node("n1");

    let address = HostAddress { source: "10.0.0.9".into(), data_path: None };
    node.hosts.displaced = Some(OtherHost { address, since: START });
    world.put(Object::Node(node.into()));

    world.assert_cause(24 * 3600 - 1, "host at 10.0.0.9 had the node");
    assert_eq!(world.report(24 * 3600), "");
}

#[test]
fn an_agent_has_thirty_seconds_to_connect() {
    let mut world = World::new();

    world.edit_node("n1", |node| node.status.state = NodeState::Unknown);

    assert_eq!(world.report(30), "");
    assert_eq!(world.report(31), "Warning session: n1 is not connected");
}

#[test]
fn a_ready_node_that_gets_no_tasks_is_an_error() {
    let mut world = World::new();

    world.edit_node("n1", |node| node.description.engine.disk_full = true);
    world.edit_node("n2", |node| node.description.engine.unresponsive = true);

    assert_eq!(
        world.report(0),
        "Error disk: n1 is short of disk space\nError engine: The engine needs attention on n2"
    );
}

#[test]
fn the_findings_of_one_check_and_node_become_one_problem() {
    let mut world = World::new();
    let node_id = Some(world.node("n1").id());

    world.findings = vec![
        Finding { node_id, ..Finding::warning("disk", "/a is low", "") },
        Finding { node_id, ..Finding::error("disk", "/b is full", "") },
    ];

    assert_eq!(world.report(0), "Error disk: n1 is short of disk space");
    world.assert_cause(0, "/b is full. /a is low.");
}

#[test]
fn a_viewer_of_the_cluster_sees_only_the_finding_about_the_quorum() {
    let mut world = World::new();
    world.findings = ["certificate", "quorum"].map(|check| Finding::warning(check, "a", "")).into();
    let mut view = world.admin();
    view.principal.rights.role = UserRole::Viewer;

    let problems = world.problems(&view, 0);

    assert_eq!(problems.len(), 1);
    assert_eq!(problems[0].key, "quorum/cluster");
}

#[test]
fn equal_problems_of_several_nodes_merge() {
    let mut world = World::new();
    world.edit_node("n1", |node| node.status.state = NodeState::Down);
    world.edit_node("n2", |node| node.status.state = NodeState::Down);

    let merged = merge_nodes(world.problems(&world.admin(), 0));

    assert_eq!(merged.len(), 1);
    assert_eq!(merged[0].title, "2 nodes are down");
}

#[test]
fn a_held_device_that_the_node_no_longer_has_is_a_problem() {
    let mut world = World::new();
    let mut cluster = new_cluster();
    cluster.api.spec.host_access = Some(true);
    world.put(Object::Cluster(cluster.into()));
    let web = world.add_service("shop_web", |_| {});
    let device =
        GenericResource::Named { kind: NodeDevice::KIND.into(), value: "a.test/gpu=0".into() };

    world.add_task(&web, TaskState::Running, |task| task.generic_resources.push(device));

    assert_eq!(world.report(0), "Warning device: The device a.test/gpu=0 is gone from n1");
}

#[test]
fn a_rehearsal_is_a_problem_that_names_its_stacks() {
    let mut world = World::new();
    let rehearsal =
        Rehearsal { stacks: ["shop".into()].into(), omitted_services: ["shop_nfs".into()].into() };

    world.put(Object::Cluster(Cluster { rehearsal: Some(rehearsal), ..new_cluster() }.into()));

    assert_eq!(world.report(0), "Warning rehearsal: This swarm is a rehearsal");
    world.assert_cause(0, "the restore of shop, without shop_nfs");
}
