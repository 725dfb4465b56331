//! Tests what becomes of the data of a service that has no label.

use super::*;
use swarm_data::volumes::{
    AwaitedReport, check_shared_copies, check_sole_writers, check_takeover, check_unlisted_takeover,
};
use swarm_types::{
    claims::{CopyCondition, DISPOSABLE_LABEL, SHARED_LABEL},
    volumes::WRITERS_LABEL,
};

/// Stores what n1 has found in the copy.
pub(super) fn observe(world: &mut World, name: &str, condition: CopyCondition, is_blank: bool) {
    let mut volume =
        Volume::clone(world.state.volumes().named(name).expect("the data has a record"));
    let copy = volume.copies.get_mut(&world.node_id("n1")).expect("n1 has a copy");
    copy.condition = condition;
    copy.is_blank = is_blank;
    world.commit(Actor::Planner, vec![Change::update(Object::Volume(Arc::new(volume)))]);
}

/// Runs `db.1` on n1, with files in `data`.
fn filled() -> World {
    let mut world = World::with_nodes(3).service_with("db", 1, mount("data")).settled();
    observe(&mut world, "data", CopyCondition::Present, false);
    world
}

fn blank() -> World {
    let mut world = filled();
    observe(&mut world, "data", CopyCondition::Present, true);
    world
}

fn replicas(count: u64) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| spec.mode.replicated = Some(ReplicatedService { replicas: Some(count) })
}

fn start_first(spec: &mut ServiceSpec) {
    spec.update_config.get_or_insert_default().order = Some(UpdateOrder::StartFirst);
}

fn check_update(world: &World, edit: impl FnOnce(&mut ServiceSpec)) -> Result<(), String> {
    let service = world.get("db");
    let mut spec = ServiceSpec::clone(&service.current.spec);
    edit(&mut spec);
    check_shared_copies(&world.state, service, &spec).map_err(|error| error.to_string())
}

#[test]
fn one_replica_waits_for_its_files_whatever_takes_its_node() {
    let causes: [fn(&mut World); 4] = [
        |world| world.drain("n1"),
        |world| world.down("n1"),
        |world| world.remove_node("n1"),
        |world| world.update("db", constrain(&["node.hostname==n2"])),
    ];
    for cause in causes {
        let mut world = filled();

        cause(&mut world);

        assert_waits(&mut world, "db.1", "volume data is on node n1, which");
    }
}

#[test]
fn the_label_that_a_wait_names_frees_the_task() {
    for (name, value) in
        [(STICKY_LABEL, "false"), (DISPOSABLE_LABEL, "/data"), (SHARED_LABEL, "/data")]
    {
        let mut world = filled();
        world.down("n1");
        assert!(location(&mut world, "db.1").contains("swarm.volume.sticky=false"));

        world.update("db", label(name, value));

        assert_eq!(location(&mut world, "db.1"), "n2", "{name}");
    }
}

#[test]
fn an_empty_volume_and_network_storage_fail_over() {
    for (condition, is_blank) in [(CopyCondition::Present, true), (CopyCondition::Exempt, false)] {
        let mut world = filled();
        observe(&mut world, "data", condition, is_blank);

        world.down("n1");

        assert_eq!(location(&mut world, "db.1"), "n2");
        assert!(unsettled_copies(&world.state).is_empty());
    }
}

#[test]
fn a_task_leaves_an_empty_volume_only_if_its_stop_has_written_nothing() {
    let causes: [fn(&mut World); 2] =
        [|world| world.drain("n1"), |world| world.update("db", constrain(&["node.hostname==n2"]))];
    for cause in causes {
        for (last_report, expected) in [
            ((CopyCondition::Empty, true), "n2"),
            ((CopyCondition::Present, false), "volume data is on node n1, which"),
        ] {
            let mut world = blank();
            cause(&mut world);
            assert_waits(&mut world, "db.1", "volume data is on node n1, where the previous task");
            assert_eq!(world.running("db"), 0);

            observe(&mut world, "data", last_report.0, last_report.1);

            assert!(location(&mut world, "db.1").starts_with(expected));
        }
    }
}

#[test]
fn a_path_of_the_host_pins_nothing_and_another_bind_does() {
    for (source, expected) in [("/var/log", "n2"), ("/srv/db", "volume /srv/db is on node n1")] {
        let mut world =
            World::with_nodes(2).service_with("db", 1, super::claims::bind(source)).settled();

        world.down("n1");

        assert!(location(&mut world, "db.1").starts_with(expected), "{source}");
    }
}

#[test]
fn a_task_leaves_nothing_behind_in_a_path_of_the_host() {
    for source in ["/var/log", "/tmp"] {
        let mut world =
            World::with_nodes(2).service_with("db", 1, super::claims::bind(source)).settled();
        assert_eq!(location(&mut world, "db.1"), "n1");

        world.update("db", constrain(&["node.hostname==n2"]));

        assert_eq!(location(&mut world, "db.1"), "n2", "{source}");
        assert!(unsettled_copies(&world.state).is_empty(), "{source}");
        let record = world.state.volumes().named(source).expect("the bind has a record");
        assert!(record.copies.values().all(|copy| copy.problem().is_none()), "{record:?}");
    }
}

#[test]
fn six_replicas_with_a_cache_fail_over_and_a_volume_for_each_slot_waits() {
    for (sources, survivors) in [("cache", 6), ("cache data-{{.Task.Slot}}", 4)] {
        let mut world = World::with_nodes(3).service_with("web", 6, mount(sources)).settled();
        assert_eq!(world.spread("web"), [2, 2, 2]);

        world.down("n1");
        world.settle_for(1);

        let running = world.state.tasks().filter(|task| {
            task.status.state == TaskState::Running && task.node_id != Some(world.node_id("n1"))
        });
        assert_eq!(running.count(), survivors, "{sources}");
    }
}

#[test]
fn the_services_that_share_the_volume_of_one_replica_join_its_copy() {
    let mut world =
        filled().service_with("worker", 1, mount("data")).service_with("web", 2, mount("data"));

    let nodes = ["worker.1", "web.1", "web.2"].map(|slot| location(&mut world, slot));

    assert_eq!(nodes, ["n1"; 3]);
}

#[test]
fn the_data_of_one_replica_gets_more_tasks_only_with_a_label() {
    let world = filled();

    assert!(check_update(&world, replicas(4)).unwrap_err().contains("more than one replica"));
    assert!(check_update(&world, start_first).unwrap_err().contains("start-first"));
    for (name, value) in
        [(WRITERS_LABEL, "many"), (STICKY_LABEL, "true"), (DISPOSABLE_LABEL, "/data")]
    {
        assert_eq!(check_update(&world, both(replicas(4), label(name, value))), Ok(()));
    }
    assert_eq!(check_update(&blank(), replicas(4)), Ok(()));
}

#[test]
fn neither_a_stop_nor_a_removal_lifts_that_refusal() {
    let mut world = filled();
    let mut spec = ServiceSpec::clone(&world.get("db").current.spec);
    replicas(4)(&mut spec);

    world.scale("db", 0);
    world.settle();
    assert!(check_update(&world, replicas(4)).is_err());

    world.remove("db");
    world.settle();
    world.commit(Actor::Planner, release_unused_copies(&world.state));
    assert!(check_sole_writers(&world.state, None, &spec).is_err());
}

#[test]
fn a_service_keeps_the_writers_that_it_has_had() {
    let mut web = World::with_nodes(1).service_with("db", 3, mount("data")).settled();
    web.scale("db", 1);
    web.settle();
    let overlapping =
        World::with_nodes(1).service_with("db", 1, both(mount("data"), start_first)).settled();

    assert_eq!(check_update(&web, replicas(3)), Ok(()));
    assert_eq!(check_update(&overlapping, label("any", "change")), Ok(()));
}

#[test]
fn another_service_may_read_the_data_of_one_replica_and_not_write_it() {
    let world = filled();
    let mut spec = ServiceSpec::clone(&world.get("db").current.spec);
    spec.name = "twin".into();
    assert!(check_sole_writers(&world.state, None, &spec).is_err());

    spec.task_template.container_spec.as_mut().unwrap().mounts[0].read_only = true;

    assert_eq!(check_sole_writers(&world.state, None, &spec), Ok(()));
}

#[test]
fn with_the_label_for_writers_the_new_replicas_join_the_copy() {
    let mut world = filled();

    world.update("db", both(replicas(3), label(WRITERS_LABEL, "many")));

    assert_eq!(["db.1", "db.2", "db.3"].map(|slot| location(&mut world, slot)), ["n1"; 3]);
}

#[test]
fn the_label_also_frees_a_volume_that_an_adoption_has_pinned() {
    let mut world = World::with_nodes(3);
    let adoption = adopt_volume(&world.state, "data", world.node("n3"), "", world.now).unwrap();
    world.commit(Actor::Operator, adoption);
    let mut world = world.service_with("db", 1, both(mount("data"), label(STICKY_LABEL, "false")));
    assert_eq!(location(&mut world, "db.1"), "n3");

    world.down("n3");

    assert_eq!(location(&mut world, "db.1"), "n1");
}

fn read_only(spec: &mut ServiceSpec) {
    mount("data")(spec);
    spec.task_template.container_spec.as_mut().expect("a container").mounts[0].read_only = true;
}

#[test]
fn neither_a_reader_nor_a_helper_lifts_the_refusal_of_more_replicas() {
    let world =
        filled().service_with("web", 2, read_only).service_with("dump", 1, mount("data")).settled();

    assert!(check_update(&world, replicas(4)).is_err());
}

#[test]
fn a_stopped_service_does_not_return_beside_its_successor() {
    let mut world = filled();
    world.scale("db", 0);

    let world = world.settled().service_with("next", 1, mount("data")).settled();

    assert!(check_update(&world, replicas(1)).unwrap_err().contains("another service"));
}

#[test]
fn a_new_service_waits_until_it_is_known_which_of_two_copies_has_files() {
    let world = World::with_nodes(2).service_with("db", 1, mount("data"));
    let mut world = searched(world, &["n1", "n2"]);
    assert_waits(&mut world, "db.1", "volume data is on 2 nodes");

    observe(&mut world, "data", CopyCondition::Empty, true);

    assert_eq!(location(&mut world, "db.1"), "n2");
}

#[test]
fn a_constraint_gives_a_second_service_its_own_bind_and_a_renamed_one_none() {
    for (is_renamed, expected) in [(false, "n2"), (true, "volume /srv/db is on node n1")] {
        let bind = || super::claims::bind("/srv/db");
        let mut world = World::with_nodes(2).service_with("first", 1, bind()).settled();
        if is_renamed {
            world.remove("first");
        }

        let mut world = world.settled().service_with(
            "second",
            1,
            both(bind(), constrain(&["node.hostname==n2"])),
        );

        assert!(location(&mut world, "second.1").starts_with(expected));
    }
}

/// Marks a service as `docker stack deploy` does.
fn join_stack(spec: &mut ServiceSpec) {
    label(STACK_LABEL, "shop")(spec);
    label(STACK_IMAGE_LABEL, "image:1")(spec);
}

fn filled_stack() -> World {
    let mut world = filled();
    world.update("db", join_stack);
    world.settled()
}

/// Returns the creation of `database` with the spec of `db`.
fn copy_service(
    world: &mut World,
    edit: impl FnOnce(&mut ServiceSpec),
) -> (ServiceId, Vec<Change>) {
    let mut spec = ServiceSpec::clone(&world.get("db").current.spec);
    spec.name = "database".into();
    edit(&mut spec);
    new_service(spec, world.now, &mut world.ids)
}

#[test]
fn a_rename_by_the_docker_cli_adds_no_replicas_without_a_label() {
    for (count, name, is_refused) in
        [(4, "any", true), (1, "any", false), (4, WRITERS_LABEL, false)]
    {
        let mut world = filled_stack();
        let (id, mut changes) =
            copy_service(&mut world, both(replicas(count), label(name, "many")));

        track_writers(&world.state, &mut changes, 7);

        let verdict = check_unlisted_takeover(&world.state, id, &changes);
        assert_eq!(verdict.is_err(), is_refused, "{count} replicas with {name}: {verdict:?}");
    }
}

#[test]
fn a_file_adds_replicas_beside_the_writer_and_not_in_its_place() {
    let with_helper = filled_stack().service_with("dump", 1, both(mount("data"), join_stack));
    for mut world in [filled_stack(), with_helper.settled()] {
        let (id, changes) = copy_service(&mut world, replicas(4));
        let after = world.state.preview_changes(changes);

        let beside = check_takeover(&world.state, &after, &[id], &[].into());
        let in_place = check_takeover(&world.state, &after, &[id], &[world.get("db").id].into());

        assert_eq!(beside, Ok(()));
        assert!(in_place.unwrap_err().to_string().contains("more than one replica"));
    }
}

#[test]
fn a_rename_keeps_start_first_and_does_not_add_it() {
    let overlapping =
        World::with_nodes(3).service_with("db", 1, both(mount("data"), start_first)).settled();

    for (mut world, is_refused) in [(filled(), true), (overlapping, false)] {
        observe(&mut world, "data", CopyCondition::Present, false);
        let (id, changes) = copy_service(&mut world, start_first);
        let after = world.state.preview_changes(changes);

        let verdict = check_takeover(&world.state, &after, &[id], &[world.get("db").id].into());

        let refusal = verdict.err().map(|error| error.to_string()).unwrap_or_default();
        assert_eq!(refusal.contains("keep stop-first"), is_refused, "{refusal}");
        assert_eq!(refusal.is_empty(), !is_refused, "{refusal}");
    }
}

#[test]
fn a_service_returns_with_start_first_only_if_it_has_last_had_it() {
    for had_start_first in [false, true] {
        for name in ["db", "database"] {
            let mut world = filled();
            let mut spec = ServiceSpec::clone(&world.get("db").current.spec);
            spec.name = name.into();
            if had_start_first {
                world.update("db", start_first);
                world.settle();
            }

            world.remove("db");
            world.settle();
            world.commit(Actor::Planner, release_unused_copies(&world.state));

            assert_eq!(check_sole_writers(&world.state, None, &spec), Ok(()));
            start_first(&mut spec);
            let verdict = check_sole_writers(&world.state, None, &spec);
            assert_eq!(verdict.is_ok(), had_start_first, "{name}: {verdict:?}");
        }
    }
}

#[test]
fn a_mount_that_passes_to_another_service_keeps_its_one_replica() {
    let mut world = filled();
    let mut spec = ServiceSpec::clone(&world.get("db").current.spec);
    spec.name = "database".into();
    replicas(4)(&mut spec);

    world.update("db", |spec| {
        spec.task_template.container_spec.get_or_insert_default().mounts.clear();
    });
    world.settle();

    assert!(check_sole_writers(&world.state, None, &spec).is_err());
}

#[test]
fn a_rename_adds_no_replicas_after_a_prune_of_the_writer_and_its_readers() {
    for pruned in [&["db"][..], &["db", "web"]] {
        let mut world =
            filled_stack().service_with("web", 3, both(read_only, join_stack)).settled();
        let mut spec = ServiceSpec::clone(&world.get("db").current.spec);
        spec.name = "database".into();

        for name in pruned {
            world.remove(name);
        }
        world.settle();
        world.commit(Actor::Planner, release_unused_copies(&world.state));

        assert_eq!(check_sole_writers(&world.state, None, &spec), Ok(()));
        replicas(4)(&mut spec);
        assert!(check_sole_writers(&world.state, None, &spec).is_err(), "{pruned:?}");
    }
}

#[test]
fn the_replicas_of_a_reader_do_not_become_writers_without_a_label() {
    let mut world = filled().service_with("web", 3, read_only).settled();
    let web = Arc::clone(world.state.service_named("web").expect("it exists"));
    let mut spec = ServiceSpec::clone(&web.current.spec);
    spec.task_template.container_spec.as_mut().unwrap().mounts[0].read_only = false;
    let check = |world: &World| check_sole_writers(&world.state, Some(&*web), &spec);
    assert!(check(&world).unwrap_err().to_string().contains("another service"));

    world.remove("db");
    world.settle();

    assert!(check(&world).unwrap_err().to_string().contains("more than one replica"));
}

#[test]
fn a_refusal_awaits_only_a_report_that_can_arrive() {
    let endings: [fn(&mut World); 3] = [
        |world| observe(world, "data", CopyCondition::Present, true),
        |world| observe(world, "data", CopyCondition::Present, false),
        |world| world.down("n1"),
    ];
    for ending in endings {
        let mut world = World::with_nodes(1).service_with("db", 1, mount("data")).settled();
        let mut spec = ServiceSpec::clone(&world.get("db").current.spec);
        assert_eq!(AwaitedReport::find(&world.state, &spec), None);
        assert!(check_update(&world, replicas(4)).unwrap_err().contains("may have filled"));
        replicas(4)(&mut spec);
        let report = AwaitedReport::find(&world.state, &spec).expect("n1 has yet to report");

        ending(&mut world);

        assert!(report.is_settled(&world.state));
        assert_eq!(AwaitedReport::find(&world.state, &spec), None);
    }
}
