//! Tests that a manager detects and reports each kind of disk damage, and rebuilds from the other
//! managers.

use super::world::{Manager, World, until};
use serde_json::Value;
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// Frequent snapshots, and a log that is too short to replace one.
const SNAPSHOTS_OFTEN: [&str; 4] = ["--raft-snapshot-interval", "20", "--raft-entries-kept", "5"];

fn raft_id(manager: &Manager) -> u64 {
    let member: Value =
        serde_json::from_slice(&fs::read(manager.state().join("member.json")).unwrap()).unwrap();
    assert_eq!(member["finished"], true, "{member}");
    member["raft_id"].as_u64().unwrap()
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn flip_middle(bytes: &mut [u8]) {
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &target)
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// One kind of damage, and the fragments that the manager must log.
struct Damage {
    name: &'static str,
    /// `earlier` is a copy of the state directory from a few writes before.
    cause: fn(state: &Path, earlier: &Path),
    log_fragments: &'static [&'static str],
}

const DAMAGES: &[Damage] = &[
    Damage {
        name: "the log is noise",
        cause: |state, _| {
            change(&state.join("log/db"), |bytes| {
                bytes.iter_mut().enumerate().for_each(|(i, b)| *b ^= (i % 251) as u8)
            })
        },
        log_fragments: &["log"],
    },
    Damage {
        name: "the log went back in time",
        cause: |state, earlier| {
            fs::remove_dir_all(state.join("log")).unwrap();
            copy_dir(&earlier.join("log"), &state.join("log"));
        },
        log_fragments: &["went back in time", "is lost"],
    },
    Damage {
        name: "the log is gone",
        cause: |state, _| fs::remove_dir_all(state.join("log")).unwrap(),
        log_fragments: &["went back in time"],
    },
    Damage {
        name: "the mark is torn",
        cause: |state, _| fs::write(state.join("log.mark"), b"torn").unwrap(),
        log_fragments: &["read the mark of", "log.mark"],
    },
    Damage {
        name: "the mark is gone",
        cause: |state, _| fs::remove_file(state.join("log.mark")).unwrap(),
        log_fragments: &["log.mark", "missing"],
    },
    Damage {
        name: "the snapshot is altered",
        cause: |state, _| {
            snapshots(state).iter().for_each(|path| change(path, |bytes| flip_middle(bytes)))
        },
        log_fragments: &["chunk 0 of snapshot", "fails authentication"],
    },
    Damage {
        name: "the snapshot is torn",
        cause: |state, _| {
            snapshots(state)
                .iter()
                .for_each(|path| change(path, |bytes| bytes.truncate(bytes.len() - 3)))
        },
        log_fragments: &["snapshot", "does not end with its last chunk"],
    },
    Damage {
        name: "the snapshot is gone",
        cause: |state, _| snapshots(state).iter().for_each(|path| fs::remove_file(path).unwrap()),
        log_fragments: &["the log begins at", "but the newest snapshot ends at 0"],
    },
    Damage {
        name: "the data key is torn",
        cause: |state, _| change(&state.join("dek.json"), |bytes| bytes.truncate(10)),
        log_fragments: &["dek.json is not a data key file"],
    },
    Damage {
        name: "the member file is torn",
        cause: |state, _| fs::write(state.join("member.json"), b"{\"raft_id").unwrap(),
        log_fragments: &["member.json is malformed"],
    },
    Damage {
        name: "the member file is gone",
        cause: |state, _| fs::remove_file(state.join("member.json")).unwrap(),
        log_fragments: &["member.json is missing"],
    },
];

/// Usually one file; two if the kill preceded the removal of the older one.
fn snapshots(state: &Path) -> Vec<PathBuf> {
    let Ok(files) = fs::read_dir(state.join("snapshots")) else { return Vec::new() };
    files
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|e| e == "snap"))
        .collect()
}

/// The number of managers that the leader reports.
fn members(world: &World) -> usize {
    let status = world.managers[world.leader()].status().unwrap();
    status["remote_managers"].as_array().unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an optimized build"]
async fn a_manager_with_a_damaged_state_rebuilds_from_its_peers() {
    let mut world = World::start(3, &SNAPSHOTS_OFTEN).await;
    let mut written = Vec::new();
    let mut write = |manager: &Manager, count: usize| {
        for _ in 0..count {
            let name = format!("c{}", written.len());
            manager.write(&name, name.as_bytes());
            written.push((name.clone(), name.len()));
        }
        let mut sorted = written.clone();
        sorted.sort();
        sorted
    };
    write(&world.managers[0], 60);
    for (round, damage) in DAMAGES.iter().enumerate() {
        // The rotation includes the founder, which still runs with `--init`.
        let n = round % 3;
        let earlier = tempfile::tempdir().unwrap();
        world.managers[n].kill();
        copy_dir(&world.managers[n].state(), earlier.path());
        world.managers[n].start();
        world.managers[n].ready();
        write(&world.managers[n], 45);
        until("there is a snapshot", || {
            (!snapshots(&world.managers[n].state()).is_empty()).then_some(())
        });
        let former = raft_id(&world.managers[n]);
        let printed = world.managers[n].printed().len();
        world.managers[n].kill();
        (damage.cause)(&world.managers[n].state(), earlier.path());
        let all = write(&world.managers[(n + 1) % 3], 3);

        world.managers[n].start();
        world.managers[n].ready();
        let output = world.managers[n].printed()[printed..].to_owned();
        let found = output
            .lines()
            .find(|line| line.contains("ERROR") && line.contains("rejoins as a new member"))
            .unwrap_or_default();
        let is_named = damage.log_fragments.iter().all(|words| found.contains(words));
        assert!(is_named, "{}: {:?} in {found:?}\n{output}", damage.name, damage.log_fragments);
        assert_ne!(raft_id(&world.managers[n]), former, "{}", damage.name);
        assert_eq!(world.managers[n].configs(), all, "{}", damage.name);
        assert_eq!(members(&world), 3, "{}: the old Raft id is removed", damage.name);
        let aside = fs::read_dir(world.managers[n].state()).unwrap();
        let aside = aside
            .filter(|e| e.as_ref().unwrap().file_name().to_str().unwrap().starts_with("set-aside-"))
            .count();
        assert_eq!(aside, round / 3 + 1, "{}: every damaged state is kept", damage.name);
        println!("{}: {found}", damage.name);
    }
    // All managers were rebuilt. Each pair must work without the third.
    for n in 0..3 {
        world.managers[n].kill();
        let all = write(&world.managers[(n + 1) % 3], 1);
        assert_eq!(world.managers[(n + 2) % 3].configs(), all);
        world.managers[n].start();
        world.managers[n].ready();
        assert_eq!(world.managers[n].configs(), all);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an optimized build"]
async fn a_rebuild_completes_after_a_kill_at_any_moment() {
    let mut world = World::start(3, &SNAPSHOTS_OFTEN).await;
    for n in 0..60 {
        world.managers[1].write(&format!("c{n}"), b"content");
    }
    let all = world.managers[1].configs();
    let former = raft_id(&world.managers[0]);
    world.managers[0].kill();
    // Removes the whole log, because the journal could repair a damaged database.
    fs::remove_dir_all(world.managers[0].state().join("log")).unwrap();
    for round in 0..12u64 {
        world.managers[0].start();
        // The sleep spreads the kills over the whole rebuild.
        std::thread::sleep(Duration::from_millis(10 + round * round * 8));
        world.managers[0].kill();
    }
    world.managers[0].start();
    world.managers[0].ready();
    assert_ne!(raft_id(&world.managers[0]), former);
    assert_eq!(world.managers[0].configs(), all);
    assert_eq!(members(&world), 3);
    // The rebuilt manager is a voter, so the quorum survives the loss of another one.
    world.managers[2].kill();
    world.managers[0].write("after", b"content");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an optimized build"]
async fn a_damaged_database_loses_no_data() {
    let mut world = World::start(3, &SNAPSHOTS_OFTEN).await;
    for n in 0..60 {
        world.managers[1].write(&format!("c{n}"), b"content");
    }
    let all = world.managers[1].configs();
    world.managers[0].kill();
    change(&world.managers[0].state().join("log/db"), |bytes| bytes.fill(7));
    world.managers[0].start();
    world.managers[0].ready();
    assert_eq!(
        world.managers[0].configs(),
        all,
        "healed from the journal or rebuilt from the others, but whole"
    );
    assert_eq!(members(&world), 3);
    world.managers[2].kill();
    world.managers[0].write("after", b"content");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an optimized build"]
async fn a_single_manager_reports_a_damaged_state_and_changes_nothing() {
    let mut world = World::start(1, &[]).await;
    let manager = &mut world.managers[0];
    manager.write("c", b"content");
    until("the list of managers is saved", || {
        manager.state().join("managers.json").exists().then_some(())
    });
    manager.kill();
    let original = fs::read(manager.state().join("log.mark")).unwrap();
    fs::write(manager.state().join("log.mark"), b"torn").unwrap();
    for _ in 0..2 {
        let printed = manager.printed().len();
        manager.start();
        assert_ne!(manager.wait_for_exit(), Some(0));
        let output = manager.printed()[printed..].to_owned();
        let last = output.lines().last().unwrap();
        assert!(
            last.contains("log.mark")
                && last.contains("no other manager is known")
                && last.contains("swarm leave --force"),
            "{output}"
        );
    }
    // The manager accepts a file that the operator restores.
    fs::write(manager.state().join("log.mark"), original).unwrap();
    manager.start();
    manager.ready();
    assert_eq!(manager.configs(), [("c".to_owned(), 7)]);
}

#[tokio::test]
#[ignore = "needs an optimized build"]
async fn a_follower_catches_up_after_a_rollback_of_its_whole_disk() {
    // A new leader would not know what the follower has acknowledged.
    let mut world = World::start(3, &["--raft-election-ms", "5000,6000"]).await;
    let leader = world.leader();
    world.managers.swap(0, leader);
    let [leader, follower, _] = &mut world.managers[..] else { unreachable!() };
    let earlier = follower.dir.join("earlier");
    follower.kill();
    copy_dir(&follower.state(), &earlier);
    follower.start();
    follower.ready();
    leader.write("later", b"content");
    assert_eq!(follower.configs().len(), 1);

    follower.kill();
    fs::remove_dir_all(follower.state()).unwrap();
    fs::rename(earlier, follower.state()).unwrap();
    follower.start();
    leader.write("latest", b"content");
    follower.ready();
    assert_eq!(follower.configs().len(), 2);
    assert!(leader.is_running() && !leader.printed().contains("panicked"), "{}", leader.printed());
}
