//! Tests the checks whose names start with `backup`, and the list of backups.

use crate::world::{DAY, HOUR, START, World, container_of};
use std::time::Duration;
use swarm_health::{SlowBackup, check_missing_backups, describe_backup_run, list_backups};
use swarm_state::{
    BackupAttempt, BackupFailure, BackupRun, BackupRunKind, BackupSettings, BackupSnapshot,
    BackupSource, BackupSubject, DataLocation, DeletionEffect, Object, Requester,
};
use swarm_types::{
    BackupRunId, BackupSourceId, Driver, Mount, MountType, TaskState, Version,
    backups::{BackupKey, BackupTarget, status::BackupCondition},
};

/// Returns a cluster with daily backups, and one snapshot of the volume `db` of `shop`.
fn world_with_source(edit: impl FnOnce(&mut BackupSource)) -> World {
    let mut world = World::new();
    let settings = BackupSettings {
        version: Version::default(),
        target: BackupTarget { url: "s3://bucket".into(), ..Default::default() },
        key: BackupKey::from_random([1; 32]),
        schedule: "@daily".into(),
        timezone: "UTC".into(),
        retention: Default::default(),
        min_age: Duration::ZERO,
        enabled_at: Some(START),
        ownership: Default::default(),
        deletion_effect: None,
    };
    world.put(Object::BackupSettings(settings.into()));

    let location = DataLocation {
        name: "db".into(),
        stack: "shop".into(),
        node: world.node("n1").id(),
        hostname: "n1".into(),
        slots: [].into(),
        is_external: false,
    };
    let id = BackupSourceId::from_random(world.next_id());
    let mut source = BackupSource::new(id, BackupSubject::Data(location), START);
    source.snapshots.push(BackupSnapshot { time: START, ..Default::default() });
    edit(&mut source);
    world.put(Object::BackupSource(source.into()));
    world
}

fn failed_attempt() -> BackupAttempt {
    let failure = BackupFailure {
        since: START,
        count: 1,
        error: "s3://bucket is gone".into(),
        lacked_space: false,
        lacked_mount: false,
    };
    BackupAttempt { ended_at: START, failure: Some(failure) }
}

#[test]
fn a_missed_backup_is_overdue() {
    let world = world_with_source(|_| {});

    assert_eq!(world.report(6 * HOUR), "");
    assert_eq!(world.report(2 * DAY), "Error backup: The backup of db on n1 is overdue");
    assert_eq!(world.actions(2 * DAY), "RunBackup: swarm backup run db");
}

#[test]
fn each_fault_of_a_backup_has_the_button_that_ends_it() {
    let failed = world_with_source(|source| source.last_backup = Some(failed_attempt()));
    let unverified = world_with_source(|source| source.last_verification = Some(failed_attempt()));
    let shrunk = world_with_source(|source| source.snapshots[0].held_below_bytes = Some(1));

    let actions = [failed, unverified, shrunk].map(|world| world.actions(0));

    assert_eq!(
        actions,
        [
            "RunBackup: swarm backup run db",
            "VerifyBackup: swarm backup verify db",
            "AcceptBackupSize: swarm backup accept --node n1 db",
        ]
    );
}

#[test]
fn the_path_of_a_bind_is_one_word_of_its_command() {
    let world = world_with_source(|source| {
        source.last_backup = Some(failed_attempt());
        if let BackupSubject::Data(location) = &mut source.subject {
            location.name = "/srv/ann's files".into();
        }
    });

    assert_eq!(world.actions(0), r"RunBackup: swarm backup run '/srv/ann'\''s files'");
}

#[test]
fn a_fault_is_an_error_unless_the_data_is_saved() {
    let failed = world_with_source(|source| source.last_backup = Some(failed_attempt()));
    let unverified = world_with_source(|source| source.last_verification = Some(failed_attempt()));
    let unpruned = world_with_source(|source| source.last_prune = Some(failed_attempt()));
    let shrunk = world_with_source(|source| source.snapshots[0].held_below_bytes = Some(1));

    for (world, check, condition) in [
        (failed, "Error backup", BackupCondition::Failed),
        (unverified, "Error backup-verify", BackupCondition::Unverified),
        (unpruned, "Warning backup-prune", BackupCondition::Unpruned),
        (shrunk, "Warning backup-size", BackupCondition::Shrunk),
    ] {
        assert_eq!(world.report(0).split(':').next(), Some(check));
        assert_eq!(list_backups(&world.admin(), None, START).sources[0].condition, condition);
    }
}

#[test]
fn the_failed_backup_of_a_retired_source_is_no_problem() {
    let world = world_with_source(|source| {
        source.last_backup = Some(failed_attempt());
        source.is_retired = true;
    });

    assert_eq!(world.report(2 * DAY), "");
}

#[test]
fn a_client_of_a_stack_learns_neither_the_target_nor_other_sources() {
    let world = world_with_source(|source| source.last_backup = Some(failed_attempt()));
    let view = world.viewer("shop");

    world.assert_cause(0, "bucket");
    assert!(!world.problems(&view, 0)[0].cause.contains("bucket"));
    assert!(!format!("{:?}", list_backups(&view, None, START)).contains("bucket"));
    assert!(list_backups(&world.viewer("bank"), None, START).sources.is_empty());
}

#[test]
fn a_slow_step_is_a_problem() {
    let mut world = world_with_source(|_| {});
    let source = world.state.backups().sources().next().unwrap().id;

    world.slow_backups.push(SlowBackup { source, since: START, cause: "the dump runs".into() });

    assert_eq!(world.report(0), "Warning backup-slow: The backup of db on n1 is slow");
}

#[test]
fn the_quota_for_backups_is_a_problem_from_eighty_percent() {
    for (bytes, report) in [
        (799, ""),
        (800, "Warning backup-share: The backups of stack shop nearly fill its quota"),
        (1000, "Warning backup-share: The backups of stack shop fill its quota"),
    ] {
        let mut world = world_with_source(|source| source.usage.bytes = bytes);

        world.add_policy("shop", |policy| policy.backup_bytes = Some(1000));

        assert_eq!(world.report(0), report);
    }
}

#[test]
fn a_source_whose_backups_pause_is_a_problem() {
    let world =
        world_with_source(|source| source.snapshots = vec![source.snapshots[0].clone(); 500]);

    assert_eq!(world.report(0), "Warning backup-share: The backups of db on n1 are too frequent");
}

#[test]
fn a_mount_that_does_not_come_back_is_a_problem_until_a_label_decides() {
    for (source, label, is_missing) in [
        ("/srv/site", "other", true),
        ("/srv/site", "swarm.backup.include", false),
        ("/srv/site", "swarm.backup.exclude", false),
        ("/var/log/shop", "other", true),
        ("/var/log", "other", false),
        ("/proc", "other", false),
        ("/srv/app.sock", "other", false),
        ("", "other", true),
        ("", "swarm.volume.disposable", false),
        ("files", "other", false),
        ("files", "swarm.volume.shared", true),
        ("files-{{.Node.Hostname}}", "other", true),
    ] {
        let mut world = world_with_source(|_| {});
        let service = world.add_service("web", |spec| {
            spec.labels.insert(label.into(), "/files".into());
            container_of(spec).mounts.push(Mount {
                kind: if source.starts_with('/') { MountType::Bind } else { MountType::Volume },
                source: source.into(),
                target: "/files".into(),
                read_only: true,
                ..Mount::default()
            });
        });

        world.add_task(&service, TaskState::Running, |_| {});

        let rows = list_backups(&world.admin(), None, START).sources;
        assert!(rows.len() > 1, "{source} is not listed");
        assert_eq!(rows.iter().any(|row| row.is_missing), is_missing, "{source} {label}");
        assert_eq!(world.report(0).contains("backup-coverage"), is_missing, "{source} {label}");
        assert!(world.problems(&world.viewer("bank"), 0).is_empty());
    }
}

#[test]
fn a_constraint_that_no_new_host_can_meet_is_a_problem() {
    for (text, label, is_missing) in [
        ("node.id==ID", "other", true),
        ("node.id in (ID, other)", "other", true),
        ("node.id==ID", "swarm.compose", false),
        ("node.id!=other", "other", false),
        ("node.id==finished", "other", false),
        ("node.hostname==n1", "other", false),
    ] {
        let mut world = world_with_source(|_| {});
        let id = world.admin().state.nodes().next().unwrap().id();

        world.add_service("web", |spec| {
            spec.labels.insert(label.into(), "true".into());
            spec.labels.insert(swarm_types::STACK_LABEL.into(), "shop".into());
            let placement = spec.task_template.placement.get_or_insert_default();
            placement.constraints.push(text.replace("ID", id.as_str()));
        });

        assert_eq!(world.report(0).contains("backup-coverage"), is_missing, "{text} {label}");
    }
}

#[test]
fn a_volume_that_would_lose_its_driver_options_is_a_problem() {
    for (flags, device, is_missing) in [
        ("noatime", "/dev/sdb1", true),
        ("bind", "/srv/{{.Task.Slot}}", false),
        ("bind", "/srv/{{index .Service.Labels `disk`}}", true),
    ] {
        let mut world = world_with_source(|_| {});
        let options = [("o".into(), flags.into()), ("device".into(), device.into())].into();
        let mut mount =
            Mount { source: "files".into(), target: "/files".into(), ..Mount::default() };
        mount.volume_options.get_or_insert_default().driver_config =
            Some(Driver { name: "local".into(), options });

        let service =
            world.add_service("web", |spec| container_of(spec).mounts.push(mount.clone()));
        world.add_task(&service, TaskState::Running, |_| {});

        assert_eq!(world.report(0).contains("backup-coverage"), is_missing, "{device}");
    }
}

#[test]
fn the_advice_for_a_dead_node_with_backups_restores_all_its_data() {
    for (host, has_backups) in [("n1", true), ("n2", false)] {
        let mut world = world_with_source(|_| {});
        world.edit_node(host, |node| node.status.state = swarm_types::NodeState::Down);

        let command = format!("`swarm volume restore --all --from {host}`");
        let problems = world.problems(&world.admin(), 0);
        assert_eq!(problems.iter().any(|problem| problem.advice.contains(&command)), has_backups);
    }
}

#[test]
fn a_run_warns_of_a_port_on_the_address_of_a_host() {
    let mut world = world_with_source(|_| {});
    let mut node = world.node("n1");
    node.host_addresses = vec![[10, 0, 0, 5].into()];
    world.put(Object::Node(node.into()));
    world.add_service("web", |spec| {
        spec.labels.insert("swarm.publish".into(), "10.0.0.5:80:80,127.0.0.1:81:81".into());
    });

    let view = world.admin();
    let run = BackupRun {
        id: BackupRunId::from_random([1; 16]),
        version: Version::default(),
        kind: BackupRunKind::Backup,
        started_at: START,
        ended_at: Some(START),
        results: view.state.backups().sources().map(|source| (source.id, Some(Ok(())))).collect(),
        requester: Requester::Cluster,
    };
    let status = describe_backup_run(&view, &run, |_| None, START).unwrap();

    let need = "a host with the address 10.0.0.5, or a change of the ports on it";
    assert_eq!(status.warnings, [format!("A restore of web needs {need}.")]);
    assert!(status.omissions.is_empty());

    // With a further source, the run is one of named data, which `web` does not use.
    let id = BackupSourceId::from_random(world.next_id());
    world.put(Object::BackupSource(BackupSource::new(id, BackupSubject::State, START).into()));
    let status = describe_backup_run(&world.admin(), &run, |_| None, START).unwrap();
    assert!(status.warnings.is_empty(), "{:?}", status.warnings);
}

fn world_with_deletions(effect: DeletionEffect) -> World {
    let mut world = world_with_source(|_| {});
    let old = BackupSettings::clone(world.admin().state.backups().settings().unwrap());
    let target = BackupTarget { url: "s3://bucket/prod".into(), ..Default::default() };
    let settings = BackupSettings { target, deletion_effect: Some(effect), ..old };
    world.put(Object::BackupSettings(settings.into()));
    world
}

#[test]
fn a_bucket_that_keeps_deleted_backups_is_a_problem_with_its_remedy() {
    let world = world_with_deletions(DeletionEffect::KeepsVersions);

    let [for_admin, for_viewer] = [world.admin(), world.viewer("shop")]
        .map(|view| list_backups(&view, None, START).settings.unwrap().deleted_data);

    assert_eq!(
        world.report(HOUR),
        "Warning backup-versions: The bucket of the backups never frees space"
    );
    assert!(for_admin.unwrap().advice.contains("lifecycle rule for the prefix `prod/`"));
    assert_eq!(for_viewer, None);
}

#[test]
fn a_bucket_that_expires_live_backups_is_an_error() {
    let world = world_with_deletions(DeletionEffect::ExpiresBackups);

    let report = world.report(HOUR);

    assert_eq!(report, "Error backup-versions: The bucket deletes backups that are still needed");
}

#[test]
fn a_bucket_with_unreadable_settings_is_only_a_note() {
    for (effect, is_note) in
        [(DeletionEffect::Unknown, Some(true)), (DeletionEffect::FreesSpace, None)]
    {
        let world = world_with_deletions(effect);

        let finding = list_backups(&world.admin(), None, START).settings.unwrap().deleted_data;

        assert_eq!(world.report(HOUR), "");
        assert_eq!(finding.map(|finding| finding.is_note()), is_note);
    }
}

#[test]
fn shared_storage_keeps_its_backups_on_a_new_node() {
    for has_snapshot in [true, false] {
        let mut world = world_with_source(|source| {
            if let BackupSubject::Data(location) = &mut source.subject {
                location.is_external = true;
            }
            source.snapshots.truncate(usize::from(has_snapshot));
        });
        let service = world.add_service("web", |spec| {
            let options = [("type".to_owned(), "nfs".to_owned())].into();
            let driver_config = Some(Driver { name: "local".into(), options });
            container_of(spec).mounts.push(Mount {
                source: "db".into(),
                target: "/data".into(),
                volume_options: Some(swarm_types::VolumeOptions {
                    driver_config,
                    ..Default::default()
                }),
                ..Mount::default()
            });
            spec.labels.insert("swarm.backup.include".into(), "/data".into());
        });
        let new_node = world.node("n2").id();

        world.add_task(&service, TaskState::Running, |task| task.node_id = Some(new_node));

        assert_eq!(check_missing_backups(&world.state).is_none(), has_snapshot);
    }
}
