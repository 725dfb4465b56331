//! Tests the addresses of sticky slots, and fixed addresses.

use super::{add_subnet, network, on};
use crate::world::{World, constrain, label};
use std::sync::Arc;
use swarm_data::volumes::forget_volume;
use swarm_state::{Change, Object, ServiceSlot};
use swarm_types::{
    ADDRESS_LABEL, Actor, Mount, NetworkId, NodeState, ServiceSpec, TaskState, UpdateConfig,
    UpdateOrder, deploy::COMPOSE_LABEL, volumes::STICKY_LABEL,
};

/// Has a dual-stack network, and keeps no task history.
fn world_with(subnet: &str) -> (World, NetworkId) {
    let mut world = World::with_nodes(3);
    world.history_limit(1);
    let blue = network(&mut world, subnet, "10.0.1.1");
    add_subnet(&mut world, blue, "fd00::/64", "fd00::1");
    (world, blue)
}

fn sticky_on(network: NetworkId) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        on(network)(spec);
        label(STICKY_LABEL, "true")(spec);
        let mount = Mount { source: "data".into(), target: "/data".into(), ..Mount::default() };
        spec.task_template.container_spec.get_or_insert_default().mounts.push(mount);
    }
}

fn fixed_on(network: NetworkId, address: &str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        on(network)(spec);
        label(ADDRESS_LABEL, address)(spec);
    }
}

fn start_first(spec: &mut ServiceSpec) {
    let order = Some(UpdateOrder::StartFirst);
    spec.update_config = Some(UpdateConfig { order, ..UpdateConfig::default() });
}

/// Runs `db.1` on n1.
fn database() -> (World, NetworkId) {
    let (world, blue) = world_with("10.0.1.0/24");
    (world.service_with("db", 1, sticky_on(blue)).settled(), blue)
}

/// Waits until the slot runs, and returns its IPv4 and its IPv6 address.
#[track_caller]
fn addresses(world: &mut World, slot: &str) -> Vec<String> {
    world.settle_for(10);
    let task = world.newest(slot);
    assert_eq!(task.status.state, TaskState::Running, "{}", task.status.err);
    task.attachments[0].addresses.iter().map(|net| net.addr().to_string()).collect()
}

#[test]
fn a_sticky_slot_keeps_its_addresses_through_every_replacement() {
    let events: [fn(&mut World); 6] = [
        |world| world.report("db.1", TaskState::Failed),
        |world| world.image("db", "image:2"),
        |world| world.rollback("db"),
        |world| {
            world.scale("db", 0);
            world.settle();
            world.scale("db", 1);
        },
        |world| {
            world.drain("n1");
            world.settle_for(2);
            world.activate("n1");
        },
        // The old task stops only after the return of its node.
        |world| {
            world.down("n1");
            world.drain("n1");
            world.settle_for(2);
            world.activate("n1");
            world.node_state("n1", NodeState::Ready);
        },
    ];

    let (mut world, _) = database();
    let first = addresses(&mut world, "db.1");

    for (index, event) in events.iter().enumerate() {
        let old = world.newest("db.1").id;

        event(&mut world);

        assert_eq!(addresses(&mut world, "db.1"), first, "{index}");
        assert_ne!(world.newest("db.1").id, old, "{index}");
    }
}

#[test]
fn a_prepared_successor_starts_only_after_the_end_of_its_predecessor() {
    let (mut world, _) = database();
    let first = addresses(&mut world, "db.1");
    world.image("db", "image:2");
    world.step();
    world.report("db.1", TaskState::Ready);
    world.step();

    // The usual wait for a predecessor ends after a minute.
    world.advance(90);
    world.step();

    let prepared = world.newest("db.1");
    assert_eq!(prepared.desired_state, TaskState::Ready);
    assert_eq!(addresses(&mut world, "db.1"), first);
    assert_eq!(world.newest("db.1").id, prepared.id);
}

#[test]
fn a_slot_keeps_its_addresses_if_its_task_fails_beside_an_outdated_successor() {
    let (mut world, _) = database();
    let first = addresses(&mut world, "db.1");
    let old = world.newest("db.1");
    world.image("db", "image:2");
    world.step();
    world.report("db.1", TaskState::Ready);

    world.image("db", "image:3");
    world.report_task(&old, TaskState::Failed);

    assert_eq!(addresses(&mut world, "db.1"), first);
}

#[test]
fn slots_that_were_scaled_away_cost_no_other_slot_its_address() {
    let (world, blue) = world_with("10.0.0.0/16");
    let mut world = world.service_with("idle", 0, sticky_on(blue)).settled();
    let mut full = (**world.state.network(blue).expect("is stored")).clone();
    for number in 1..=2048_u16 {
        let slot = ServiceSlot { service: world.get("idle").id, number: number.into(), node: None };
        let [high, low] = number.to_be_bytes();
        full.slot_addresses.insert([10, 0, 100 + high, low].into(), slot);
    }
    world.commit(Actor::Operator, vec![Change::update(Object::Network(Arc::new(full)))]);
    let mut world = world.service_with("db", 1, sticky_on(blue));
    let first = addresses(&mut world, "db.1");

    world.report("db.1", TaskState::Failed);

    assert_eq!(addresses(&mut world, "db.1"), first);
}

#[test]
fn a_global_slot_without_a_record_adopts_its_present_addresses() {
    let (world, blue) = world_with("10.0.1.0/24");
    let mut world = world.global_with("db", sticky_on(blue));
    let first = addresses(&mut world, "db.n2");
    let mut older = (**world.state.network(blue).expect("is stored")).clone();
    older.slot_addresses.clear();
    world.commit(Actor::Planner, vec![Change::update(Object::Network(Arc::new(older)))]);

    world.elect_leader_after(0);
    world.report("db.n2", TaskState::Failed);

    assert_eq!(addresses(&mut world, "db.n2"), first);
}

#[test]
fn on_a_full_network_only_a_removed_slot_loses_its_address() {
    let (world, blue) = world_with("10.0.1.0/29");
    let world = world.service_with("db", 1, sticky_on(blue)).settled();
    let mut world = world.service_with("web", 3, on(blue));
    let first = addresses(&mut world, "db.1");

    world.image("db", "image:2");
    assert_eq!((addresses(&mut world, "db.1"), world.running("web")), (first, 2));

    world.scale("db", 0);
    world.settle_for(2);
    assert_eq!(world.running("web"), 3);
}

#[test]
fn a_slot_adopts_other_addresses_while_its_old_task_may_run() {
    let events: [fn(&mut World); 3] = [
        |world| {
            world.update("db", start_first);
            world.image("db", "image:2");
        },
        |world| {
            world.down("n1");
            forget_data(world);
        },
        |world| {
            world.remove_node("n1");
            forget_data(world);
        },
    ];

    for event in events {
        let (mut world, _) = database();
        let first = addresses(&mut world, "db.1");

        event(&mut world);

        let second = addresses(&mut world, "db.1");
        assert!(second.iter().all(|address| !first.contains(address)), "{second:?}");
        world.report("db.1", TaskState::Failed);
        assert_eq!(addresses(&mut world, "db.1"), second);
    }
}

fn forget_data(world: &mut World) {
    world.settle_for(2);
    world.commit(
        Actor::Operator,
        forget_volume(&world.state, "data", "n1", world.now).expect("n1 is gone"),
    );
}

#[test]
fn a_restored_cluster_keeps_the_addresses_of_the_former_site() {
    let (mut world, _) = database();
    let first = addresses(&mut world, "db.1");
    let mut cluster = (**world.state.cluster().expect("is stored")).clone();
    cluster.restored_at = Some(world.now);
    world.commit(Actor::Operator, vec![Change::update(Object::Cluster(Arc::new(cluster)))]);

    world.elect_leader_after(1);
    world.down("n1");
    forget_data(&mut world);

    assert_eq!(addresses(&mut world, "db.1"), first);
}

#[test]
fn a_fixed_address_holds_through_a_drain_and_a_start_first_update() {
    let (world, blue) = world_with("10.0.1.0/24");
    // The VIP would get this address first.
    let mut world = world.service_with("dns", 1, fixed_on(blue, "10.0.1.2"));
    assert_eq!(addresses(&mut world, "dns.1")[0], "10.0.1.2");

    world.drain("n1");
    assert_eq!(addresses(&mut world, "dns.1")[0], "10.0.1.2");

    world.update("dns", start_first);
    world.image("dns", "image:2");
    assert_eq!(addresses(&mut world, "dns.1")[0], "10.0.1.2");
}

#[test]
fn a_fixed_address_leaves_a_dead_host_and_is_contested_for_a_day() {
    let (world, blue) = world_with("10.0.1.0/24");
    let mut world = world.service_with("dns", 1, fixed_on(blue, "10.0.1.53")).settled();
    let is_contested = |world: &World| {
        world.state.network(blue).expect("is stored").contests_address_of(&world.newest("dns.1"))
    };

    world.down("n1");
    assert_eq!(addresses(&mut world, "dns.1")[0], "10.0.1.53");
    assert!(is_contested(&world));

    world.advance(24 * 60 * 60);
    world.settle();
    assert!(!is_contested(&world));
}

#[test]
fn a_starting_task_that_no_longer_fits_keeps_its_address_until_it_has_stopped() {
    let (world, blue) = world_with("10.0.1.0/24");
    let mut world = world.service_with("dns", 1, |spec| {
        fixed_on(blue, "10.0.1.53")(spec);
        constrain(&["node.labels.ssd!=no"])(spec);
    });
    world.step();
    world.report("dns.1", TaskState::Starting);
    let old = world.newest("dns.1");

    world.label("n1", "ssd", "no");
    for _ in 0..2 {
        world.step();
        world.advance(6);
    }

    assert_eq!(world.state.task(old.id).map(|task| task.status.state), Some(TaskState::Starting));
    assert_eq!(world.newest("dns.1").desired_state, TaskState::Ready);
    assert_eq!(addresses(&mut world, "dns.1")[0], "10.0.1.53");
}

#[test]
fn a_fixed_address_displaces_a_vip_and_no_task() {
    let (mut world, blue) = database();
    let of_database = addresses(&mut world, "db.1").remove(0);
    let mut world = world.service_with("dns", 1, fixed_on(blue, "10.0.1.2"));
    assert_eq!(addresses(&mut world, "dns.1")[0], "10.0.1.2");

    world.update("dns", label(ADDRESS_LABEL, &of_database));
    world.settle_for(10);
    let expected = format!("the address {of_database} is in use by a task of db");
    assert_eq!((&world.newest("dns.1").status.err, world.running("dns")), (&expected, 1));

    world.image("db", "image:2");
    assert_eq!(addresses(&mut world, "dns.1")[0], of_database);
}

#[test]
fn a_fixed_address_replaces_no_container_of_an_older_compose_project() {
    let (world, blue) = world_with("10.0.1.0/24");
    let world = world.service_with("dns", 1, |spec| {
        on(blue)(spec);
        label(COMPOSE_LABEL, "true")(spec);
    });
    let mut world = world.settled();
    let old = world.newest("dns.1").id;

    world.update("dns", label(ADDRESS_LABEL, "10.0.1.53"));
    world.settle_for(10);
    assert_eq!(world.newest("dns.1").id, old);

    world.image("dns", "image:2");
    assert_eq!(addresses(&mut world, "dns.1")[0], "10.0.1.53");
}

#[test]
fn a_sticky_task_whose_start_is_not_reported_yet_keeps_its_address_until_it_has_stopped() {
    let (mut world, _) = database();
    world.scale("db", 0);
    world.settle();
    world.update("db", constrain(&["node.labels.ssd!=no"]));
    world.settle_for(10);
    world.scale("db", 1);
    world.step();
    let old = world.newest("db.1").id;

    world.label("n1", "ssd", "no");
    world.step();

    let old = world.state.task(old).expect("the task has not ended");
    assert_eq!((old.status.state, old.desired_state), (TaskState::Assigned, TaskState::Shutdown));
}
