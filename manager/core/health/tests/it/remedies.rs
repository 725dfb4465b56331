//! Tests the action of the problems of nodes and tasks. `World::problems` checks that each problem
//! of each test has one.

use crate::world::{START, World};
use swarm_health::merge_nodes;
use swarm_state::{CopyState, Object, Volume, VolumeCopy};
use swarm_types::{
    CauseKind, Finding, NodeState, PortConfig, PublishMode, REBOOT_LABEL, ROUTE_LABEL, Role,
    TaskState, access::UserRole, causes::Filter,
};

#[test]
fn a_node_that_is_down_is_removed_only_if_it_has_no_data_and_does_not_reboot() {
    for (situation, expected) in [
        ("worker", "RemoveNode: swarm node rm ID"),
        ("manager", "DemoteNode: swarm node demote ID"),
        ("reboot", "swarm doctor # on that host"),
        ("data", "swarm doctor # on that host"),
    ] {
        let mut world = World::new();
        world.edit_node("n1", |node| {
            node.status.state = NodeState::Down;
            node.spec.role = if situation == "manager" { Role::Manager } else { Role::Worker };
            if situation == "reboot" {
                node.spec.labels.insert(REBOOT_LABEL.into(), "active,1".into());
            }
        });
        let node = world.node("n1");
        if situation == "data" {
            let copies = [(node.id(), VolumeCopy::new(&node, CopyState::InUse, START))].into();
            world.put(Object::Volume(Volume { copies, ..Volume::new("db") }.into()));
        }

        assert_eq!(world.actions(0), expected.replace("ID", node.id().as_str()), "{situation}");
    }
}

#[test]
fn a_viewer_gets_the_command_and_no_button() {
    let mut world = World::new();
    world.edit_node("n1", |node| node.status.state = NodeState::Down);
    let mut view = world.admin();
    view.principal.rights.role = UserRole::Viewer;

    let problem = world.problems(&view, 0).remove(0);

    assert_eq!(problem.repair, None);
    assert!(problem.command.starts_with("swarm node "), "{problem:?}");
}

#[test]
fn a_row_of_several_nodes_has_no_action_for_only_one_of_them() {
    let mut world = World::new();
    world.edit_node("n1", |node| node.status.state = NodeState::Down);
    world.edit_node("n2", |node| node.status.state = NodeState::Down);

    let merged = merge_nodes(world.problems(&world.admin(), 0)).remove(0);

    assert_eq!((merged.command.as_str(), merged.repair), ("swarm node ls", None));
}

#[test]
fn a_finding_has_the_command_of_its_advice_unless_that_names_several() {
    for (advice, expected) in [
        ("Run `swarm ca --rotate`", "swarm ca --rotate"),
        ("Run `swarm leave --force` or `swarm reconnect`", "swarm doctor"),
        ("Set `mtu` in daemon.json", "swarm doctor"),
        ("Run `swarm node rm a;b`", "swarm doctor"),
        ("", "swarm doctor"),
    ] {
        let mut world = World::new();

        world.findings = vec![Finding::warning("certificate", "a fault", advice)];

        assert_eq!(world.actions(0), expected);
    }
}

#[test]
fn the_action_for_a_task_follows_its_cause() {
    let no_node = |filter| CauseKind::NoNode { filters: vec![filter] };

    for (state, kind, expected) in [
        (
            TaskState::Rejected,
            CauseKind::MissingImage { detail: "nginx".into() },
            "ChangeImage: swarm service update --image IMAGE shop_web",
        ),
        (
            TaskState::Failed,
            CauseKind::Exit { code: 3, detail: String::new() },
            "swarm service logs shop_web",
        ),
        (TaskState::Rejected, CauseKind::Other, "swarm service ps --no-trunc shop_web"),
        (
            TaskState::Pending,
            no_node(Filter::MaxReplicas),
            "ScaleService: swarm service update --replicas COUNT shop_web",
        ),
        (TaskState::Pending, no_node(Filter::Ready), "swarm node ls"),
    ] {
        let mut world = World::new();
        let web = world.add_service("shop_web", |_| {});

        world.add_task(&web, state, |task| {
            task.status.container_status.get_or_insert_default().container_id = "c0ffee".into();
            task.status.set_error(kind, "any words");
            if state == TaskState::Pending {
                task.node_id = None;
            }
        });

        assert_eq!(world.actions(11), expected);
    }
}

#[test]
fn the_action_for_a_wrong_port_replaces_that_port() {
    for (publish_mode, published_port, further, added) in [
        (PublishMode::Ingress, 8080, None, "8080:80"),
        (PublishMode::Ingress, 0, None, "80"),
        (PublishMode::Host, 8080, None, "mode=host,published=8080,target=80"),
        (PublishMode::Ingress, 8080, Some(9000_u16), "8080:PORT"),
    ] {
        let mut world = World::new();
        let port =
            PortConfig { target_port: 81, published_port, publish_mode, ..PortConfig::default() };
        let web = world.add_service("shop_web", |spec| {
            spec.endpoint_spec.get_or_insert_default().ports.push(port);
        });

        world.add_task(&web, TaskState::Starting, |task| {
            let mut status = swarm_fixtures::listening(81, 80, task.status.clone());
            status.listening.as_mut().expect("the fixture sets it").open.extend(further);
            task.record_status(status, START);
        });

        let command =
            format!("swarm service update --publish-rm 81 --publish-add {added} shop_web");
        assert_eq!(world.actions(11), command);
        let finding = world.problems(&world.admin(), 11).remove(0).into_finding();
        assert!(finding.advice.ends_with(&format!(". Command: `{command}`")), "{finding:?}");
    }
}

#[test]
fn the_action_for_a_wrong_route_replaces_that_route() {
    let mut world = World::new();
    let web = world.add_service("shop_web", |spec| {
        spec.labels.insert(ROUTE_LABEL.into(), "shop.test/api:81,shop.test:80".into());
    });

    world.add_task(&web, TaskState::Starting, |task| {
        let mut status = swarm_fixtures::listening(81, 80, task.status.clone());
        let missing = &mut status.listening.as_mut().expect("the fixture sets it").missing;
        missing.routed = std::mem::take(&mut missing.published);
        task.record_status(status, START);
    });

    assert_eq!(world.actions(11), "swarm service update --route-add shop.test/api:80 shop_web");
}
