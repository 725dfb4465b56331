//! Tests for which data `swarm restore` waits, and which data makes it fail.

use super::*;
use swarm_planner::volume_moves::list_missing_data;

fn list_states(world: &mut World) -> String {
    let missing = list_missing_data(&world.state, world.now, &mut world.ids);
    Vec::from_iter(missing.iter().map(|data| format!("{} {}", data.name, data.state))).join(", ")
}

#[test]
fn the_wait_lasts_until_the_present_nodes_have_their_data() {
    let mut world = World::with_nodes(1);
    world.label("n1", "disk", "ssd");
    let world = world.service_with("db", 1, sticky("data")).service_with(
        "fast",
        1,
        both(sticky("index"), constrain(&["node.labels.disk==ssd"])),
    );
    let mut world = restored(saved(world));
    assert_eq!(list_states(&mut world), "data awaits new node, index awaits new node");

    world.add_node("n2");
    assert_eq!(list_states(&mut world), "data awaits former node, index awaits former node");

    // The leader has yet to start the restore.
    world.down("n1");
    assert_eq!(list_states(&mut world), "data restoring, index awaits new node");

    recover(&mut world);
    assert_eq!(list_states(&mut world), "data restoring, index awaits new node");

    complete(&mut world);
    assert_eq!(list_states(&mut world), "index awaits new node");
}

#[test]
fn a_failed_restore_blocks_once_no_other_node_is_left_and_names_each_choice() {
    let mut world = restored_with(saved(database()), FormerHosts::Gone);
    world.add_node("n4");
    recover(&mut world);

    end_pass(&mut world, Err("it has files"));

    assert_eq!(list_states(&mut world), "data blocked");
    let missing = list_missing_data(&world.state, world.now, &mut world.ids);
    let (old, new) = (world.node_id("n1"), world.node_id("n4"));
    for command in [
        format!("`swarm volume restore --from {} --node {} data`", old.short(), new.short()),
        format!("`swarm volume adopt --from {} data {}`", old.short(), new.short()),
    ] {
        assert!(missing[0].message.contains(&command), "{missing:?}");
    }

    world.add_node("n5");
    assert_eq!(list_states(&mut world), "data restoring");
}

#[test]
fn data_without_a_backup_blocks_unless_a_label_excludes_it() {
    let excluded = both(sticky("cache"), label(EXCLUDE_LABEL, "/cache"));
    let world = saved(World::with_nodes(1).service_with("web", 1, excluded));
    let world = world.service_with("db", 1, sticky("data")).settled();

    let mut world = restored_with(world, FormerHosts::Gone);
    world.add_node("n2");

    assert_eq!(list_states(&mut world), "cache dispensable, data blocked");
}

#[test]
fn the_volume_of_a_plugin_blocks_until_the_operator_decides() {
    let of_plugin = |spec: &mut ServiceSpec| {
        let driver_config = Some(Driver { name: "disks".into(), ..Driver::default() });
        spec.task_template.container_spec.get_or_insert_default().mounts[0].volume_options =
            Some(VolumeOptions { driver_config, ..VolumeOptions::default() });
    };
    let world = saved(World::with_nodes(1).with_plugin("disks"));
    let world = world.service_with("db", 1, both(mount("data"), of_plugin)).settled();

    let mut world = restored_with(world, FormerHosts::Gone);
    world.add_node("n2");

    assert_eq!(list_states(&mut world), "data blocked");
}

#[test]
fn a_node_with_a_known_copy_gets_the_restore_if_no_other_one_fits() {
    let mut world = restored_with(saved(database()), FormerHosts::Gone);
    let id = world.add_node("n4");
    let mut volume = Volume::clone(world.state.volumes().named("data").unwrap());
    volume.copies.insert(id, VolumeCopy::new(world.node("n4"), CopyState::Kept, world.now));

    world.commit(Actor::Planner, vec![Change::update(Object::Volume(Arc::new(volume)))]);

    assert_eq!(list_states(&mut world), "data restoring");
}

#[test]
fn the_volume_of_a_removed_service_is_unused_and_lacks_nothing() {
    let world = saved(World::with_nodes(1).service_with("old", 1, sticky("saved")));
    let mut world = world.service_with("new", 1, sticky("unsaved")).settled();
    world.remove("old");
    world.remove("new");
    world.settle();
    reconcile_sources(&mut world);

    let mut world = restored_with(world, FormerHosts::Gone);
    world.add_node("n2");

    assert_eq!(list_states(&mut world), "saved unused, unsaved unused");
    let missing = list_missing_data(&world.state, world.now, &mut world.ids);
    assert!(missing[0].message.contains("`swarm volume restore saved`"), "{missing:?}");
    assert!(missing[1].message.ends_with("because no task uses it"), "{missing:?}");
}

#[test]
fn the_advice_for_a_host_with_a_kept_copy_has_the_flag_that_its_adoption_needs() {
    let mut world = restored_with(saved(database()), FormerHosts::Gone);
    let id = world.add_node("n4");
    let mut volume = Volume::clone(world.state.volumes().named("data").unwrap());
    volume.copies.insert(id, VolumeCopy::new(world.node("n4"), CopyState::Kept, world.now));
    world.commit(Actor::Planner, vec![Change::update(Object::Volume(Arc::new(volume)))]);
    recover(&mut world);

    end_pass(&mut world, Err("it has files"));

    let missing = list_missing_data(&world.state, world.now, &mut world.ids);
    assert!(missing[0].message.contains("`swarm volume adopt --force --from"), "{missing:?}");
}

#[test]
fn the_wait_for_a_former_node_omits_a_volume_without_a_task() {
    let world = World::with_nodes(1).service_with("old", 1, sticky("spare"));
    let mut world = saved(world.service_with("db", 1, sticky("data")));
    world.remove("old");
    world.settle();
    reconcile_sources(&mut world);

    let mut world = restored(world);
    world.add_node("n2");

    assert_eq!(list_states(&mut world), "data awaits former node, spare unused");
}

#[test]
fn the_advice_to_adopt_names_the_nodes_by_their_ids() {
    let world = saved(World::with_nodes(1));
    let world = world.service_with("db", 1, sticky("data")).settled();
    let former = world.node_id("n1");

    let mut world = restored_with(world, FormerHosts::Gone);
    world.add_node("n2");

    let missing = list_missing_data(&world.state, world.now, &mut world.ids);
    let command = format!("`swarm volume adopt --from {} data NODE_ID`", former.short());
    assert!(missing[0].message.contains(&command), "{missing:?}");
}
