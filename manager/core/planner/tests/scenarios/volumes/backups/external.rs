//! Tests the backups of network storage and of the volumes of plugins.

use super::*;
use swarm_data::volumes::{claimed_copies, record_conditions};
use swarm_types::backups::mounts::SourceMount;
use swarm_types::claims::{CopyCondition, CopyReport};
use swarm_types::{Driver, VolumeOptions};

const NFS: [(&str, &str); 2] = [("type", "nfs"), ("device", ":/export")];

fn add_mount(mount: Mount) -> impl FnOnce(&mut ServiceSpec) {
    |spec| spec.task_template.container_spec.get_or_insert_default().mounts.push(mount)
}

fn volume(driver: &str, options: &[(&str, &str)]) -> Mount {
    let options = options.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    let driver_config = Some(Driver { name: driver.into(), options });
    Mount {
        source: "files".into(),
        target: "/files".into(),
        volume_options: Some(VolumeOptions { driver_config, ..VolumeOptions::default() }),
        ..Mount::default()
    }
}

/// Mounts the volume `files`.
pub(crate) fn included_nfs() -> impl FnOnce(&mut ServiceSpec) {
    both(add_mount(volume("local", &NFS)), label(INCLUDE_LABEL, "/files"))
}

fn is_complete(world: &World) -> bool {
    Coverage::of(&world.state).uncovered.iter().all(|data| !data.gap.is_omission())
}

#[test]
fn a_writable_mount_is_missing_until_a_label_decides() {
    for mount in [volume("local", &NFS), volume("nas", &[])] {
        let reader = add_mount(Mount { read_only: true, ..mount.clone() });
        let host = || World::with_nodes(1).with_plugin("nas");
        assert!(is_complete(&host().service_with("web", 1, reader).settled()));

        let mut world = host().service_with("web", 1, add_mount(mount)).settled();
        assert_eq!((&*coverage(&world), is_complete(&world)), ("files=External", false));

        world.update("web", label(INCLUDE_LABEL, "/files"));
        assert_eq!(coverage(&world), "files@n1");

        world.update("web", label(EXCLUDE_LABEL, "/files"));
        assert_eq!(coverage(&world), "files=Excluded");
    }
}

#[test]
fn the_node_tells_a_share_from_a_socket() {
    for (is_special_file, expected) in [(false, "/srv/peer=External"), (true, "/srv/peer=Host")] {
        let bind = Mount {
            kind: MountType::Bind,
            source: "/srv/peer".into(),
            target: "/peer".into(),
            ..Mount::default()
        };
        let mut world = World::with_nodes(1).service_with("web", 1, add_mount(bind)).settled();

        let node = world.node_id("n1");
        let claim = claimed_copies(&world.state)[&node][0].clone();
        let report = CopyReport {
            name: claim.name,
            recorded_at: claim.recorded_at,
            condition: CopyCondition::Exempt,
            is_blank: false,
            is_special_file,
        };
        world.commit(Actor::Planner, record_conditions(&world.state, node, &[report], world.now));

        assert_eq!(coverage(&world), expected);
    }
}

#[test]
fn shared_storage_has_one_repository_whichever_node_reads_it() {
    let world = World::with_nodes(3).global_with("web", included_nfs());
    let mut leader = Leader::new(world, "last=9");
    assert_eq!(leader.work_after(DAY), "files, state");

    let reader = leader.source("files").location().unwrap().hostname.clone();
    leader.world.down(&reader);
    leader.world.settle();

    assert_eq!(leader.work_after(DAY), "files, state");
    assert_eq!(leader.world.state.backups().sources_of("files").count(), 1);
    assert_eq!(leader.source("files").snapshots.len(), 2);
}

#[test]
fn storage_that_may_differ_is_saved_on_each_node() {
    let per_node = [("type", "nfs"), ("device", ":/{{.Node.Hostname}}")];
    for mount in [volume("local", &per_node), volume("disks", &[])] {
        let spec = both(add_mount(mount), label(INCLUDE_LABEL, "/files"));

        let world = World::with_nodes(2).with_plugin("disks").global_with("web", spec).settled();

        assert_eq!(Coverage::of(&world.state).covered.len(), 2);
    }
}

/// Runs a backup of `files` whose node has read these mounts.
fn save_from(leader: &mut Leader, mounts: &[SourceMount]) {
    leader.request("files").expect("the run starts");
    let step = leader
        .steps()
        .into_iter()
        .find(|step| describe(step) == "save files")
        .expect("the run saves the files");
    let mut output = leader.execute(&step).expect("the step succeeds");
    output.mounts.insert(output.snapshots[0].id.clone(), mounts.to_vec());

    let changes = backups::record_step(&leader.world.state, &step, &Ok(output), leader.world.now);
    leader.world.commit(Actor::Planner, changes);
    leader.work_after(0);
}

fn accept(leader: &mut Leader) {
    let changes = backups::accept_shrinkage(&leader.world.state, &|own| own.name() == "files");
    leader.world.commit(Actor::Operator, changes);
}

#[test]
fn a_mount_is_expected_until_the_operator_accepts_its_absence() {
    let mounts = [SourceMount { point: "/mnt/nas".into(), is_network: true }];
    let mut leader =
        Leader::new(World::with_nodes(1).service_with("web", 1, mount("files")), "last=9");
    save_from(&mut leader, &mounts);

    accept(&mut leader);
    leader.failing = "save files";
    leader.work_after(DAY);
    accept(&mut leader);
    assert_eq!(leader.source("files").expected_mounts(), mounts);

    leader.request("files").unwrap();
    let step = leader.steps().into_iter().find(|step| describe(step) == "save files").unwrap();
    let fault = Some(swarm_types::backups::BackupFault::MissingMount);
    let error = backups::StepError { text: "not mounted".into(), fault };
    let changes = backups::record_step(&leader.world.state, &step, &Err(error), leader.world.now);
    leader.world.commit(Actor::Planner, changes);

    accept(&mut leader);
    assert!(leader.source("files").expected_mounts().is_empty());
}

#[test]
fn another_reader_needs_the_share_but_not_the_disk() {
    let share = SourceMount { point: "/mnt/nas".into(), is_network: true };
    let disk = SourceMount { point: "/mnt".into(), is_network: false };
    let mut leader = Leader::new(World::with_nodes(2).global_with("web", included_nfs()), "last=9");
    save_from(&mut leader, &[disk, share.clone()]);

    let reader = leader.source("files").location().unwrap().hostname.clone();
    leader.world.down(&reader);
    leader.world.settle();
    leader.steps();

    assert_eq!(leader.source("files").expected_mounts(), [share]);
}

#[test]
fn a_bind_on_a_share_has_the_same_files_only_for_one_service() {
    let included_bind = || {
        both(super::super::claims::bind("/mnt/data"), |spec: &mut ServiceSpec| {
            let container = spec.task_template.container_spec.get_or_insert_default();
            spec.labels.insert(INCLUDE_LABEL.into(), container.mounts[0].target.clone());
        })
    };
    let replicas = World::with_nodes(2).service_with("web", 2, included_bind());
    let apart = World::with_nodes(2)
        .service_with("minio1", 1, both(included_bind(), constrain(&["node.hostname==n1"])))
        .service_with("minio2", 1, both(included_bind(), constrain(&["node.hostname==n2"])));

    for (mut world, expected) in [(replicas.settled(), 1), (apart.settled(), 2)] {
        for (node, claims) in claimed_copies(&world.state) {
            let name = claims[0].name.clone();
            let report = CopyReport::new(name, claims[0].recorded_at, CopyCondition::Exempt);
            let changes = record_conditions(&world.state, node, &[report], world.now);
            world.commit(Actor::Planner, changes);
        }

        assert_eq!(Coverage::of(&world.state).covered.len(), expected);
    }
}

#[test]
fn storage_that_no_task_has_mounted_is_missing_until_it_is_saved_or_excluded() {
    for mount in [volume("local", &NFS), volume("nas", &[])] {
        let host = World::with_nodes(1).with_plugin("nas");
        let mut world = host.service_with("web", 0, add_mount(mount)).settled();
        assert_eq!((&*coverage(&world), is_complete(&world)), ("files=External", false));

        world.update("web", label(INCLUDE_LABEL, "/files"));
        assert_eq!((&*coverage(&world), is_complete(&world)), ("files=Unmounted", false));

        world.update("web", label(EXCLUDE_LABEL, "/files"));
        assert!(is_complete(&world));
    }
}
