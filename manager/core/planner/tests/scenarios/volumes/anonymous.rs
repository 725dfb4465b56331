//! Tests that an anonymous volume belongs to its slot.

use super::*;
use swarm_data::{
    backups::{Coverage, check_backup_spec},
    volumes::{
        has_anonymous_data, image_volume_rules, slot_holders, slot_volumes, take_over_volumes,
    },
};
use swarm_state::Cluster;
use swarm_types::{
    anonymous_volumes::{ANONYMOUS_LABEL, VolumesByTarget, slot_volume_name},
    backups::policy::EXCLUDE_LABEL,
    claims::DISPOSABLE_LABEL,
};

fn upgraded_world() -> World {
    let mut world = World::with_nodes(3);
    world.history_limit(5);

    let mut cluster = Cluster::clone(world.state.cluster().expect("the limit has created it"));
    cluster.min_release = Some(Release::CURRENT);
    world.commit(Actor::Operator, vec![Change::update(Object::Cluster(Arc::new(cluster)))]);
    world
}

/// Runs `db.1` on n1, `db.2` on n2, and so on.
fn labelled(replicas: u64) -> World {
    upgraded_world().service_with("db", replicas, label(ANONYMOUS_LABEL, "slot")).settled()
}

fn report_volume(world: &mut World, slot: &str) {
    let task = world.newest(slot);
    world.report_change(&task, |mut status| {
        status.container_status.get_or_insert_default().slot_volume_targets = vec!["/data".into()];
        status
    });
}

/// Returns the volume that the node of the slot is told to mount.
fn assigned_volume(world: &World, slot: &str) -> Option<String> {
    slot_volumes(&world.state, &world.newest(slot))?.recorded.get("/data").cloned()
}

fn take_over(world: &mut World, slot: &str, name: &str) {
    let task = world.newest(slot);
    let volumes = VolumesByTarget::from([("/data".to_owned(), name.to_owned())]);
    let (changes, _) = take_over_volumes(&world.state, &[(&*task, volumes)]);
    if !changes.is_empty() {
        world.commit(Actor::Operator, changes);
    }
    world.settle();
}

#[test]
fn a_volume_binds_its_slot_from_the_first_report() {
    let mut world = labelled(2);
    let home = location(&mut world, "db.2");

    report_volume(&mut world, "db.2");
    world.drain(&home);

    assert_waits(&mut world, "db.2", "volume db.2.data-");
    assert_eq!(assigned_volume(&world, "db.1"), None);
}

#[test]
fn a_volume_has_backups_and_moves() {
    let mut world = labelled(1);
    let name = slot_volume_name("db", 1, "/data");
    report_volume(&mut world, "db.1");
    world.settle();

    start(&mut world, &name, "n3").unwrap();
    advance_to(&mut world, MovePhase::Completed);

    assert_eq!(location(&mut world, "db.1"), "n3");
    let covered = Coverage::of(&world.state).covered;
    assert_eq!(Vec::from_iter(covered.iter().map(|data| &data.location.name)), [&name]);
}

#[test]
fn a_volume_outlives_its_service_and_its_label() {
    let mut world = labelled(1);
    report_volume(&mut world, "db.1");
    world.settle();

    world.remove("db");
    let mut world = world.settled().service_with("db", 1, label(ANONYMOUS_LABEL, "slot")).settled();
    assert!(assigned_volume(&world, "db.1").is_some());

    report_volume(&mut world, "db.1");
    world.settle();
    world.update("db", |spec| spec.labels.clear());
    assert!(assigned_volume(&world, "db.1").is_some());
}

#[test]
fn a_volume_of_compose_returns_after_its_stack_is_removed() {
    let name = "a".repeat(64);
    let of_project = |spec: &mut ServiceSpec| {
        label(ANONYMOUS_LABEL, "slot")(spec);
        label(swarm_types::deploy::COMPOSE_LABEL, "true")(spec);
        label(swarm_types::STACK_LABEL, "shop")(spec);
    };
    let taken_over = |spec: &mut ServiceSpec| {
        of_project(spec);
        let container = spec.task_template.container_spec.as_mut().expect("it has a container");
        container.mounts.push(swarm_types::Mount {
            kind: swarm_types::MountType::Volume,
            source: name.clone(),
            target: "/data".into(),
            ..swarm_types::Mount::default()
        });
    };
    let mut world = upgraded_world().service_with("db", 1, taken_over).settled();
    assert_eq!(assigned_volume(&world, "db.1"), None, "the spec has the mount");

    world.remove("db");
    let world = world.settled().service_with("db", 1, of_project).settled();

    assert_eq!(assigned_volume(&world, "db.1"), Some(name));
}

#[test]
fn a_label_or_another_mount_gives_the_volume_up_until_a_rollback() {
    let edits: [fn(&mut ServiceSpec); 3] = [
        |spec| label(ANONYMOUS_LABEL, "task")(spec),
        |spec| label(DISPOSABLE_LABEL, "/data")(spec),
        |spec| mount("data")(spec),
    ];
    for edit in edits {
        let mut world = labelled(1);
        report_volume(&mut world, "db.1");
        world.settle();

        world.update("db", edit);
        world.settle_for(20);
        assert_eq!(assigned_volume(&world, "db.1"), None);

        world.rollback("db");
        world.settle_for(20);
        assert!(assigned_volume(&world, "db.1").is_some());
    }
}

#[test]
fn each_slot_takes_over_the_volume_of_its_running_container() {
    let mut world = upgraded_world().service("db", 2).global("each").settled();
    let slots = [("db.1", "a"), ("db.2", "b"), ("each.n1", "c"), ("each.n2", "d")];
    let first = world.newest("db.1");
    world.report_change(&first, |mut status| {
        status.container_status.get_or_insert_default().has_anonymous_volume = true;
        status
    });

    for (slot, digit) in slots {
        take_over(&mut world, slot, &digit.repeat(64));
    }
    world.update("db", label(ANONYMOUS_LABEL, "slot"));
    world.settle_for(20);
    assert_eq!(slot_holders(&world.state, world.get("db"))[0].id, first.id);
    assert!(!has_anonymous_data(&world.state, &world.newest("db.1")));

    world.image("db", "db:2");
    world.image("each", "each:2");
    world.settle_for(30);
    for (slot, digit) in slots {
        assert_eq!(assigned_volume(&world, slot), Some(digit.repeat(64)), "{slot}");
    }
    assert_eq!(assigned_volume(&world, "each.n3"), None);
}

#[test]
fn a_node_cannot_claim_the_volume_of_another_service() {
    let mut world = upgraded_world().service("db", 1).service("thief", 1).settled();
    take_over(&mut world, "db.1", &"a".repeat(64));

    take_over(&mut world, "thief.1", &"a".repeat(64));
    take_over(&mut world, "thief.1", "bank_data");

    assert_eq!(assigned_volume(&world, "thief.1"), None);
}

/// Reports that the task of the slot uses a volume that its node keeps without a label.
fn report_image_volume(world: &mut World, slot: &str, has_crashed: bool) {
    let task = world.newest(slot);
    let mut status = task.status.clone();
    status.container_status.get_or_insert_default().has_image_volume = true;
    if has_crashed {
        status.state = TaskState::Failed;
    }

    world.record_reports(task.node_id.expect("it runs"), &[(task.id, status)]);
}

#[test]
fn a_slot_stays_with_the_volume_of_its_image_through_crashes() {
    let mut world = upgraded_world().service("db", 1).settled();
    let home = location(&mut world, "db.1");

    for _ in 0..8 {
        report_image_volume(&mut world, "db.1", true);
        world.settle_for(10);

        assert_eq!(location(&mut world, "db.1"), home);
    }
}

#[test]
fn an_update_waits_for_the_port_on_the_node_of_the_image_volume() {
    let mut world = upgraded_world().service_with("db", 1, host_port(80)).settled();
    let old = world.newest("db.1");
    report_image_volume(&mut world, "db.1", false);

    world.image("db", "db:2");
    world.settle_for(30);

    let new = world.newest("db.1");
    assert_ne!(new.id, old.id);
    assert_eq!((new.node_id, new.status.state), (old.node_id, TaskState::Running));
}

#[test]
fn the_volume_of_an_image_pins_nothing_and_is_stale_when_its_slot_returns() {
    let mut world = upgraded_world().service("db", 1).settled();
    let first = location(&mut world, "db.1");
    report_image_volume(&mut world, "db.1", false);
    world.drain(&first);
    world.settle_for(10);
    assert_ne!(location(&mut world, "db.1"), first);
    report_image_volume(&mut world, "db.1", false);

    world.activate(&first);
    world.update("db", constrain(&[&format!("node.hostname=={first}")]));
    world.settle_for(30);

    assert_eq!(location(&mut world, "db.1"), first);
    assert_eq!(told_arrival(&world, "db.1"), world.newest("db.1").created_at);
}

/// Returns the time before which the node of the slot takes its volumes for stale ones.
fn told_arrival(world: &World, slot: &str) -> Timestamp {
    let mut task = swarm_state::Task::clone(&world.newest(slot));
    task.status.state = TaskState::Assigned;
    image_volume_rules(&world.state, &task).expect("the node keeps the volume").arrived_at
}

/// Lets `db.1` write on n1, and then on n2, while n1 is down.
fn failed_over() -> World {
    let mut world = upgraded_world().service("db", 1).settled();
    report_image_volume(&mut world, "db.1", false);
    world.settle();

    world.down("n1");
    world.settle_for(10);
    assert_eq!(location(&mut world, "db.1"), "n2");
    report_image_volume(&mut world, "db.1", false);
    world.settled()
}

/// Removes `db`, lets the leader prune its records, and creates it again under another leader.
fn deploy_again(mut world: World, edit: impl FnOnce(&mut ServiceSpec)) -> World {
    world.remove("db");
    world.settle();
    assert_eq!(prune_volume_records(&world.state), []);

    world.elect_leader_after(10);
    world.service_with("db", 1, edit)
}

#[test]
fn a_service_that_is_created_again_finds_the_last_volume_of_its_image() {
    let mut world = failed_over();
    let arrived_at = world.newest("db.1").created_at;
    world.node_state("n1", NodeState::Ready);

    let mut world = deploy_again(world, |_| {});

    assert_eq!(location(&mut world, "db.1"), "n2");
    assert_eq!(told_arrival(&world, "db.1"), arrived_at);
}

#[test]
fn a_pruned_named_volume_does_not_take_a_slot_from_the_volume_of_its_image() {
    let mut world = upgraded_world().service_with("db", 1, mount("wrong")).settled();
    report_image_volume(&mut world, "db.1", false);
    let mut world = world.service_with("web", 2, constrain(&["node.hostname==n1"])).settled();
    world.remove("db");
    world.settle();
    defaults::observe(&mut world, "wrong", swarm_types::claims::CopyCondition::Lost, false);
    world.commit(Actor::Planner, release_unused_copies(&world.state));

    let mut world = world.service_with("db", 1, mount("wrong"));

    assert_eq!(location(&mut world, "db.1"), "n1");
}

#[test]
fn a_label_excludes_the_volume_of_an_image_from_the_backups_and_keeps_it() {
    let list_omissions = |world: &World| {
        let uncovered = Coverage::of(&world.state).uncovered;
        Vec::from_iter(uncovered.iter().map(|data| data.gap.is_omission()))
    };
    let mut world = upgraded_world().service("db", 1).settled();
    world.report_change(&world.newest("db.1"), |mut status| {
        status.container_status.get_or_insert_default().has_anonymous_volume = true;
        status
    });
    assert_eq!(list_omissions(&world), [true]);

    world.update("db", label(EXCLUDE_LABEL, "/typo"));
    let refusal = check_backup_spec(&world.get("db").current.spec, None).unwrap_err().to_string();
    assert!(refusal.contains("the word VOLUME"), "{refusal}");
    assert_eq!(list_omissions(&world), [true]);

    world.update("db", label(EXCLUDE_LABEL, "VOLUME"));

    let service = world.get("db");
    assert_eq!(check_backup_spec(&service.current.spec, None), Ok(()));
    assert_eq!(list_omissions(&world), [false]);
    assert!(has_anonymous_data(&world.state, &world.newest("db.1")));
}

#[test]
fn a_service_that_is_created_again_resumes_no_stale_volume_of_its_image() {
    let mut world = failed_over();
    world.node_state("n1", NodeState::Ready);

    let mut world = deploy_again(world, constrain(&["node.hostname==n1"]));

    assert_eq!(location(&mut world, "db.1"), "n1");
    assert_eq!(told_arrival(&world, "db.1"), world.newest("db.1").created_at);
}

#[test]
fn a_service_of_another_stack_inherits_no_volume_of_an_image() {
    let mut world = deploy_again(failed_over(), label(STACK_LABEL, "other"));

    world.settle();

    assert_eq!(world.newest("db.1").image_volume_home, None);
}

#[test]
fn a_slot_finds_the_last_volume_of_its_image_after_a_scale_down() {
    let mut world = failed_over();
    let arrived_at = world.newest("db.1").created_at;
    world.scale("db", 0);
    world.settle_for(1);
    world.node_state("n1", NodeState::Ready);
    world.settle_for(1);

    world.scale("db", 1);

    assert_eq!(location(&mut world, "db.1"), "n2");
    assert_eq!(told_arrival(&world, "db.1"), arrived_at);
}

#[test]
fn a_scale_down_keeps_the_lowest_slots_of_a_service_with_image_volumes() {
    let mut world = upgraded_world().service("db", 2).settled();
    report_image_volume(&mut world, "db.2", false);
    report_image_volume(&mut world, "db.1", true);

    world.scale("db", 1);
    world.settle_for(10);

    assert_eq!(location(&mut world, "db.1"), "n1");
}
