//! Tests the allocation and release of addresses and ingress ports.

mod dead_hosts;
mod slot_addresses;

use crate::world::World;
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};
use swarm_planner::service_gap::{ServiceGap, find_gap};
use swarm_state::{Change, Network, Object, Table};
use swarm_types::{
    Actor, EndpointSpec, FailureAction, NetworkAttachmentConfig, NetworkId, NetworkSpec,
    PortConfig, ServiceSpec, Subnet, TaskState, UpdateConfig,
};

pub(crate) fn network(world: &mut World, cidr: &str, gateway: &str) -> NetworkId {
    named(world, "blue", 7, cidr, gateway)
}

fn named(world: &mut World, name: &str, number: u8, cidr: &str, gateway: &str) -> NetworkId {
    let id = NetworkId::from_random([number; 16]);
    let subnet = Subnet {
        subnet: cidr.parse().expect("a subnet"),
        gateway: gateway.parse().expect("an address"),
        range: None,
        reserved: std::collections::BTreeMap::new(),
    };
    let network = Network {
        id,
        version: swarm_types::Version::default(),
        created_at: world.now,
        spec: NetworkSpec { name: name.into(), ..NetworkSpec::default() },
        subnets: vec![subnet],
        vni: 4089 + u32::from(number),
        cursors: vec![],
        quarantined: Default::default(),
        slot_addresses: Default::default(),
        removed_at: None,
    };
    world.commit(Actor::Operator, vec![Change::create(Object::Network(Arc::new(network)))]);
    id
}

pub(crate) fn on(network: NetworkId) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        spec.task_template.networks = vec![NetworkAttachmentConfig {
            target: network.to_string(),
            ..NetworkAttachmentConfig::default()
        }];
    }
}

/// Counts the allocated addresses. Asserts that each belongs to exactly one live task or service.
fn in_use(world: &World, network: NetworkId) -> usize {
    let mut live: Vec<IpAddr> = Vec::new();
    for task in world.state.tasks().filter(|t| !t.status.state.is_terminal()) {
        live.extend(task.attachments.iter().flat_map(|a| &a.addresses).map(|net| net.addr()));
    }
    live.extend(
        world
            .state
            .services()
            .flat_map(|s| s.virtual_addresses().map(|(_, address)| address).collect::<Vec<_>>()),
    );
    let held: BTreeSet<IpAddr> =
        world.state.addresses_of(network).map(|(address, _)| address).collect();
    assert_eq!(live.len(), held.len(), "no address is held twice");
    assert_eq!(live.into_iter().collect::<BTreeSet<_>>(), held);
    held.len()
}

#[test]
fn new_tasks_get_an_address_or_stay_pending() {
    let mut world = World::with_nodes(2);
    // Eight addresses: network, broadcast, gateway, one VIP and four for tasks.
    let blue = network(&mut world, "10.0.1.0/29", "10.0.1.1");
    let mut world = world.service_with("web", 6, on(blue)).settled();
    assert_eq!(world.running("web"), 4);
    assert_eq!(in_use(&world, blue), 5);
    let waiting = world.newest("web.6");
    assert_eq!(waiting.status.state, TaskState::Pending);
    assert_eq!(waiting.status.err, "network blue: 0 of 5 addresses free");
    world.scale("web", 3);
    world.settle();
    assert_eq!((world.running("web"), in_use(&world, blue)), (3, 4));
    world.scale("web", 4);
    world.settle();
    assert_eq!((world.running("web"), in_use(&world, blue)), (4, 5));
    world.remove("web");
    world.settle();
    assert_eq!(in_use(&world, blue), 0);
    let numbers: BTreeSet<u32> = world.state.nodes().map(|n| n.data_path_index).collect();
    assert_eq!(numbers, BTreeSet::from([1, 2]));
}

/// Adds a subnet to an unused network.
fn add_subnet(world: &mut World, network: NetworkId, cidr: &str, gateway: &str) {
    let mut wider = (**world.state.network(network).expect("is stored")).clone();
    let subnet = cidr.parse().expect("a subnet");
    let gateway = gateway.parse().expect("an address");
    wider.subnets.push(Subnet {
        subnet,
        gateway,
        range: None,
        reserved: std::collections::BTreeMap::new(),
    });
    world.commit(Actor::Operator, vec![Change::update(Object::Network(Arc::new(wider)))]);
}

#[test]
fn allocation_continues_in_the_next_subnet_and_covers_both_families() {
    let mut world = World::with_nodes(2);
    let blue = network(&mut world, "10.0.1.0/29", "10.0.1.1");
    add_subnet(&mut world, blue, "fd00::/64", "fd00::1");
    add_subnet(&mut world, blue, "10.0.9.0/29", "10.0.9.1");
    // Each IPv4 subnet has five addresses. One of the ten is the VIP.
    let mut world = world.service_with("web", 10, on(blue)).settled();
    assert_eq!((world.running("web"), in_use(&world, blue)), (9, 20));
    assert_eq!(world.newest("web.10").status.err, "network blue: 0 of 10 addresses free");
    let vips: Vec<_> =
        world.get("web").endpoint.virtual_ips.iter().map(|vip| vip.addr.clone()).collect();
    assert_eq!(vips, ["10.0.1.2/29", "fd00::2/64"]);
    for task in world.state.tasks().filter(|t| t.status.state == TaskState::Running) {
        let kinds: Vec<_> =
            task.attachments[0].addresses.iter().map(|net| net.addr().is_ipv4()).collect();
        assert_eq!(kinds, [true, false]);
    }
    for round in 0..20 {
        world.scale("web", 1 + round * 7 % 9);
        world.step();
        in_use(&world, blue);
    }
    world.remove("web");
    world.settle();
    assert_eq!(in_use(&world, blue), 0);
}

#[test]
fn a_service_from_an_earlier_version_gets_its_missing_vip() {
    let mut world = World::with_nodes(1);
    let blue = network(&mut world, "10.0.1.0/24", "10.0.1.1");
    add_subnet(&mut world, blue, "fd00::/64", "fd00::1");
    let mut world = world.service_with("web", 1, on(blue)).settled();
    let mut old = (**world.get("web")).clone();
    old.endpoint.virtual_ips.truncate(1);
    let before = old.endpoint.virtual_ips.clone();
    world.commit(Actor::Planner, vec![Change::update(Object::Service(Arc::new(old)))]);
    world.scale("web", 2);
    world.settle();
    let after = &world.get("web").endpoint.virtual_ips;
    assert_eq!((after.len(), &after[..1]), (2, &before[..]));
}

#[test]
fn a_task_that_waits_for_one_network_takes_nothing_of_another() {
    let mut world = World::with_nodes(1);
    let blue = network(&mut world, "10.0.1.0/29", "10.0.1.1");
    let full = named(&mut world, "full", 8, "10.0.2.0/29", "10.0.2.1");
    let on_both = move |spec: &mut ServiceSpec| {
        let target = |id: NetworkId| NetworkAttachmentConfig {
            target: id.to_string(),
            ..NetworkAttachmentConfig::default()
        };
        spec.task_template.networks = vec![target(blue), target(full)];
    };
    // Each network has five addresses. Three tasks and two VIPs fill the second one.
    let world = world.service_with("taker", 3, on(full)).settled();
    let world = world.service_with("a-waits", 3, on_both).settled();
    assert_eq!(world.running("a-waits"), 0);
    let mut world = world.service_with("db", 3, on(blue)).settled();
    assert_eq!(world.running("db"), 3, "a pending task holds no partial allocation");
    assert_eq!(world.step(), "", "pending tasks cause no further changes");
}

#[test]
fn churn_neither_leaks_nor_duplicates_addresses() {
    let mut world = World::with_nodes(3);
    let blue = network(&mut world, "10.0.1.0/24", "10.0.1.1");
    let mut world =
        world.service_with("web", 5, on(blue)).service_with("db", 3, on(blue)).settled();
    for round in 0..30 {
        world.image("web", &format!("image:{round}"));
        world.scale("db", round % 6);
        world.step();
        in_use(&world, blue);
        world.settle();
        assert_eq!(in_use(&world, blue), 2 + 5 + usize::try_from(round % 6).expect("small"));
    }
    world.down("n1");
    world.settle();
    in_use(&world, blue);
    world.remove("web");
    world.remove("db");
    world.settle_for(120);
    let left = in_use(&world, blue);
    let waiting = world.state.tasks().filter(|t| !t.status.state.is_terminal()).count();
    assert_eq!(left, waiting, "only tasks on the lost node keep theirs");
}

#[test]
fn addresses_of_a_removed_node_are_quarantined() {
    let mut world = World::with_nodes(3);
    // The gateway and the VIP use two of the fourteen addresses.
    let blue = network(&mut world, "10.0.1.0/28", "10.0.1.1");
    let mut world = world.service_with("web", 3, on(blue)).settled();
    let addresses = |world: &World, slot: &str| world.newest(slot).attachments[0].addresses.clone();
    let (lost, slot) = (1..=3)
        .map(|n| format!("web.{n}"))
        .find_map(|slot| {
            (world.newest(&slot).node_id == Some(world.node_id("n1")))
                .then(|| (addresses(&world, &slot), slot))
        })
        .expect("one is on the node");
    world.remove_node("n1");
    world.settle();
    assert_eq!((world.running("web"), in_use(&world, blue)), (3, 4));
    assert_ne!(addresses(&world, &slot), lost);
    // The cursor wraps around the subnet.
    for round in 0..8 {
        world.image("web", &format!("image:{round}"));
        world.settle_for(10);
        assert!((1..=3).all(|n| addresses(&world, &format!("web.{n}")) != lost), "round {round}");
    }
    world.scale("web", 12);
    world.settle();
    assert_eq!(
        (world.running("web"), in_use(&world, blue)),
        (12, 13),
        "the quarantined address is the last resort"
    );
}

pub(crate) fn ingress_endpoint(port: u32) -> EndpointSpec {
    let port = PortConfig { target_port: 80, published_port: port, ..PortConfig::default() };
    EndpointSpec { mode: None, ports: vec![port] }
}

pub(crate) fn with_ingress(nodes: usize) -> World {
    let mut world = World::with_nodes(nodes);
    let id = network(&mut world, "10.0.0.0/24", "10.0.0.1");
    let mut ingress = (**world.state.network(id).expect("is stored")).clone();
    ingress.spec.ingress = true;
    world.commit(Actor::Operator, vec![Change::update(Object::Network(Arc::new(ingress)))]);
    world
}

#[test]
fn dynamic_ports_come_from_the_range_and_survive_updates() {
    let mut world =
        with_ingress(2).service_with("web", 1, |s| s.endpoint_spec = Some(ingress_endpoint(0)));
    world.update("web", |_| ());
    let mut world =
        world.service_with("db", 1, |s| s.endpoint_spec = Some(ingress_endpoint(0))).settled();
    let port = |world: &World, name: &str| world.get(name).endpoint.ports[0].published_port;
    let ports = BTreeSet::from([port(&world, "web"), port(&world, "db")]);
    assert_eq!(ports, BTreeSet::from([30_000, 30_001]));
    let before = port(&world, "web");
    world.image("web", "image:2");
    world.settle_for(10);
    assert_eq!(port(&world, "web"), before);
}

#[test]
fn an_automatic_rollback_waits_for_a_taken_port() {
    let on_failure = |spec: &mut ServiceSpec| {
        spec.endpoint_spec = Some(ingress_endpoint(8080));
        spec.update_config = Some(UpdateConfig {
            parallelism: 1,
            failure_action: Some(FailureAction::Rollback),
            ..UpdateConfig::default()
        });
    };
    let mut world = with_ingress(2).service_with("web", 1, on_failure).settled();
    world.update("web", |spec| {
        spec.endpoint_spec = Some(ingress_endpoint(9090));
        spec.task_template.force_update = 1;
    });
    world.step();
    let mut world =
        world.service_with("other", 1, |s| s.endpoint_spec = Some(ingress_endpoint(8080)));
    world.settle();
    world.report("web.1", TaskState::Failed);
    world.settle();
    assert!(
        world.update_status("web").starts_with("rollback_started"),
        "{}",
        world.update_status("web")
    );
    assert_eq!((world.running("other"), world.running("web")), (1, 0));
    let waits = world.newest("web.1");
    let other = world.get("other").id;
    assert_eq!(
        waits.status.err,
        format!("port '8080' is already in use by service 'other' ({other}) as an ingress port")
    );
    world.remove("other");
    world.settle_for(5);
    assert_eq!(
        (world.running("web"), world.get("web").endpoint.ports[0].published_port),
        (1, 8080)
    );
}

/// The only task of `web` has just left the network, in an update that rolls back if it fails.
fn leaving_a_network() -> (World, Network) {
    let mut world = World::with_nodes(1);
    let blue = network(&mut world, "10.0.1.0/24", "10.0.1.1");
    let on_failure = |spec: &mut ServiceSpec| {
        on(blue)(spec);
        let failure_action = Some(FailureAction::Rollback);
        spec.update_config =
            Some(UpdateConfig { parallelism: 1, failure_action, ..UpdateConfig::default() });
    };

    let mut world = world.service_with("web", 1, on_failure).settled();
    world.update("web", |spec| spec.task_template.networks.clear());
    world.settle();

    let blue = Network::clone(world.state.network(blue).expect("is there"));
    (world, blue)
}

#[test]
fn a_network_stays_while_an_update_may_roll_back_to_it() {
    let (mut world, blue) = leaving_a_network();
    let removal =
        |world: &World| swarm_planner::allocator::remove_network(&world.state, &blue, world.now);

    let refusal = removal(&world).expect_err("the rollback needs the network").to_string();
    assert!(refusal.ends_with("; an update may still roll back to it"), "{refusal}");

    world.settle_for(60);
    assert_eq!(world.update_status("web"), "completed: update completed");
    assert!(removal(&world).is_ok());
}

#[test]
fn no_rollback_goes_to_a_network_that_is_gone() {
    let (mut world, blue) = leaving_a_network();
    let removed = Network { removed_at: Some(world.now), ..blue };
    world.commit(Actor::Operator, vec![Change::update(Object::Network(Arc::new(removed)))]);

    world.report("web.1", TaskState::Failed);
    world.settle_for(6);

    let status = world.update_status("web");
    assert!(
        status.starts_with("paused")
            && status.ends_with("; it cannot be rolled back without network blue"),
        "{status}"
    );
    assert_eq!(world.running("web"), 1);
}

#[test]
fn a_removed_network_is_kept_until_its_tasks_are_gone_and_some_time_more() {
    let mut world = World::with_nodes(1);
    let blue = network(&mut world, "10.0.1.0/24", "10.0.1.1");
    let mut world = world.service_with("web", 2, on(blue)).settled();
    let removal = |world: &World| {
        swarm_planner::allocator::remove_network(
            &world.state,
            world.state.network(blue).expect("is there"),
            world.now,
        )
    };
    assert!(matches!(removal(&world), Err(swarm_planner::allocator::NetworkInUse::Service(..))));
    world.remove("web");
    world.step();
    let (_, changes) = removal(&world).expect("only tasks that stop are on it");
    world.commit(Actor::Operator, changes);
    assert!(
        world.state.live_network(blue).is_none() && world.state.network_named("blue").is_none()
    );
    assert!(in_use(&world, blue) > 0, "tasks that stop keep their addresses");
    world.settle();
    assert_eq!(in_use(&world, blue), 0);
    assert!(world.state.network(blue).is_some());
    world.settle_for(61);
    assert!(world.state.network(blue).is_none());
}

#[test]
fn the_subnet_of_a_removed_network_is_reused_when_no_other_is_free() {
    let mut world = World::with_nodes(1);
    world.history_limit(5);
    let mut cluster = (**world.state.cluster().expect("a cluster")).clone();
    cluster.api.default_addr_pool = vec!["10.9.0.0/22".into()];
    world.commit(Actor::Operator, vec![Change::update(Object::Cluster(Arc::new(cluster)))]);
    let create = |world: &mut World, number: u8| {
        let create = swarm_types::NetworkCreate {
            name: format!("n{number}"),
            driver: "overlay".into(),
            ..Default::default()
        };
        let checked = swarm_types::validate::check_network(create).expect("the request is valid");
        world.now = world.now.after(std::time::Duration::from_secs(1));
        let (id, _, changes) =
            swarm_planner::allocator::new_network(&world.state, &checked, world.now, &mut || {
                [number; 16]
            })
            .ok()?;
        world.commit(Actor::Operator, changes);
        world.state.network(id).cloned()
    };
    create(&mut world, 1).expect("a free subnet");
    let mut subnets = Vec::new();
    for number in 2..9 {
        let network = create(&mut world, number).expect("a free or a released subnet");
        subnets.push(network.subnets[0].subnet.to_string());
        let (_, changes) =
            swarm_planner::allocator::remove_network(&world.state, &network, world.now)
                .expect("the network is unused");
        world.commit(Actor::Operator, changes);
    }
    assert_eq!(subnets, [1, 2, 3, 1, 2, 3, 1].map(|third| format!("10.9.{third}.0/24")));
    assert_eq!(
        (9..14).filter_map(|number| create(&mut world, number)).count(),
        3,
        "live networks never overlap"
    );
}

#[test]
fn address_allocation_does_not_change_the_network_version() {
    let mut world = World::with_nodes(1);
    let blue = network(&mut world, "10.0.1.0/24", "10.0.1.1");
    let version = world.state.network(blue).map(|n| n.version);
    let changed = world.state.changed(Table::Networks);
    let world = world.service_with("web", 3, on(blue)).settled();
    let after = world.state.network(blue).expect("is there");
    assert!(!after.cursors.is_empty());
    assert_eq!((Some(after.version), world.state.changed(Table::Networks)), (version, changed));
}

#[test]
fn a_node_local_network_needs_its_driver_on_the_node() {
    let mut world = World::with_nodes(1);
    let create = swarm_types::NetworkCreate {
        name: "lan".into(),
        driver: "weave".into(),
        ..Default::default()
    };
    let checked = swarm_types::validate::check_network(create).expect("the request is valid");
    let (id, _, changes) =
        swarm_planner::allocator::new_network(&world.state, &checked, world.now, &mut || [7; 16])
            .expect("the name is free");
    world.commit(Actor::Operator, changes);
    let world = world.service_with("web", 1, on(id)).settled();
    assert_eq!(
        world.state.tasks().next().expect("a task").status.err,
        "no suitable node (missing plugin on 1 node)"
    );
    assert_eq!(in_use(&world, id), 0);
}

#[test]
fn a_route_replaces_only_the_tasks_without_a_network() {
    let mut world = World::with_nodes(1);
    let blue = network(&mut world, "10.0.1.0/24", "10.0.1.1");
    let ingress = named(&mut world, "ingress", 8, "10.0.0.0/24", "10.0.0.1");
    let mut stored = Network::clone(world.state.network(ingress).expect("a network"));
    stored.spec.ingress = true;
    world.commit(Actor::Operator, vec![Change::update(Object::Network(Arc::new(stored)))]);
    let mut world = world.service("bare", 1).service_with("attached", 1, on(blue)).settled();
    for (service, is_replaced) in [("attached", false), ("bare", true)] {
        let before = world.newest(&format!("{service}.1")).id;
        world.update(service, |spec| {
            drop(spec.labels.insert(swarm_types::ROUTE_LABEL.into(), "shop.example.com".into()))
        });
        world.settle();
        assert_eq!(world.newest(&format!("{service}.1")).id != before, is_replaced);
        assert_eq!(world.state.addresses_of(ingress).count(), usize::from(is_replaced));
    }
}

#[test]
fn a_subnet_that_a_node_routes_is_the_last_choice() {
    for (first, second, expected) in [
        ("10.0.0.0/16", "10.1.0.7/32", "10.1.1.0/24"),
        ("10.0.1.0/24", "fd00::/64", "10.0.0.0/24"),
        ("10.0.0.0/9", "10.128.0.0/9", "10.0.0.0/24"),
    ] {
        let mut world = World::with_nodes(2);
        for (name, subnet) in [("n1", first), ("n2", second)] {
            world.edit_node(name, |node| {
                node.host_subnets = vec![subnet.parse().expect("a subnet")]
            });
        }
        let request = swarm_types::NetworkCreate {
            name: "blue".into(),
            driver: "overlay".into(),
            ..Default::default()
        };
        let checked = swarm_types::validate::check_network(request).expect("a valid network");
        let (id, _, changes) =
            swarm_planner::allocator::new_network(&world.state, &checked, world.now, &mut || {
                [7; 16]
            })
            .expect("a subnet is free");
        world.commit(Actor::Operator, changes);
        assert_eq!(
            world.state.network(id).expect("the network").subnets[0].subnet.to_string(),
            expected
        );
    }
}

#[test]
fn a_task_that_serves_is_stopped_before_it_is_rejected() {
    let mut world = World::with_nodes(2);
    let blue = network(&mut world, "10.0.1.0/24", "10.0.1.1");
    let mut world = world.service_with("web", 1, |spec| {
        on(blue)(spec);
        crate::world::constrain(&["node.labels.ssd!=no"])(spec);
    });
    world.settle_for(1);
    let old = world.newest("web.1").id;

    world.label("n1", "ssd", "no");
    for _ in 0..2 {
        world.step();
        world.advance(6);
    }

    let stopping = world.state.task(old).expect("the task is stored");
    assert_eq!(stopping.status.state, TaskState::Running);
    assert_eq!(stopping.desired_state, TaskState::Shutdown);
    assert_eq!(world.newest("web.1").desired_state, TaskState::Ready);
    assert_eq!(find_gap(&world.state, world.get("web").id), Some(ServiceGap::Planned));

    world.settle_for(1);

    assert!(world.state.task(old).is_some_and(|task| task.status.is_rejected_by_enforcer()));
    assert_eq!(world.running("web"), 1);
}
