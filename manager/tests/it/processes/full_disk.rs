//! Tests that managers with a full disk reject writes, keep running, and recover when space is
//! freed.

use super::{
    disk::Disk,
    world::{Manager, World, until},
};
use serde_json::json;
use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    time::Instant,
};

/// The manager reserves an eighth of the disk.
const DISK_BYTES: u64 = 256 << 20;
const REASON: &str = "no space left on the disk of the manager's state directory";

/// Fills the disk except for `left` bytes.
fn fill(disk: &Path, left: u64) -> PathBuf {
    let path = disk.join("filler");
    let mut file = File::options().create(true).append(true).open(&path).unwrap();
    for chunk in [vec![7; 1 << 20], vec![7; 4096]] {
        // The blocks of a removed file become free only when the journal is committed.
        File::open(disk).and_then(|directory| directory.sync_all()).unwrap();
        while file.write_all(&chunk).and_then(|()| file.sync_all()).is_ok() {}
    }
    let bytes = file.metadata().unwrap().len();
    file.set_len(bytes.saturating_sub(left)).unwrap();
    file.sync_all().unwrap();
    path
}

/// Attempts one write, and returns the error message if it is rejected.
fn refusal(manager: &Manager, name: &str) -> Option<String> {
    let (status, response) = manager.try_write(name, &[7; 1000]).unwrap();
    (status != 201).then(|| response["message"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test]
#[ignore = "needs root and a loop device"]
async fn a_single_manager_with_a_full_disk_rejects_writes_and_recovers() {
    let disk = Disk::create(DISK_BYTES).expect("the machine has loop devices");
    disk.mount();
    let mount = disk.mount_point();
    {
        let mut world = World::start_in(1, &[], |_, _| mount.join("m0")).await;
        let manager = &mut world.managers[0];
        manager.write("before", b"content");
        let filler = fill(&mount, 8 << 20);
        let text = refusal(manager, "refused").expect("the disk is full");
        assert!(
            text.contains(REASON) && text.contains("rpc error: code = ResourceExhausted"),
            "{text}"
        );
        assert_eq!(manager.configs(), [("before".to_owned(), 7)], "reads still work");
        fs::remove_file(&filler).unwrap();
        manager.write("again", b"content");
        assert!(
            manager.is_running() && !manager.printed().contains("cannot continue"),
            "{}",
            manager.printed()
        );

        // After a restart without the ballast, the manager waits on a completely full disk instead
        // of crash-looping.
        manager.kill();
        fs::remove_file(manager.state().join("ballast")).unwrap();
        let filler = fill(&mount, 0);
        manager.start();
        until("the manager logs that it waits", || {
            manager.printed().contains("waits for disk space").then_some(())
        });
        assert!(manager.is_running());
        fs::remove_file(&filler).unwrap();
        manager.ready();
        let names: Vec<String> = manager.configs().into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["again", "before"]);
        manager.write("at-the-end", b"content");
    }
    disk.unmount();
}

#[tokio::test]
#[ignore = "needs root and a loop device"]
async fn a_leader_with_a_full_disk_transfers_leadership() {
    let disk = Disk::create(DISK_BYTES).expect("the machine has loop devices");
    disk.mount();
    let mount = disk.mount_point();
    {
        let mut world = World::start_in(3, &[], |dir, n| {
            if n == 0 { mount.join("m0") } else { dir.join(format!("m{n}")) }
        })
        .await;
        world.managers[1].write("before", &[7; 1000]);
        if !world.managers[0].is_leader() {
            let leader = world.leader();
            world.managers[leader].kill();
            until("the one with the small disk leads, or the third", || {
                world.managers.iter().position(|m| m.is_leader())
            });
            world.managers[leader].start();
            world.managers[leader].ready();
        }
        let led = world.managers[0].is_leader();
        let filler = fill(&mount, 8 << 20);
        let start = Instant::now();
        let mut written = vec!["before".to_owned()];
        let mut refused = Vec::new();
        while written.len() < 30 {
            let name = format!("c{:03}", written.len() + refused.len());
            match refusal(&world.managers[0], &name) {
                None => written.push(name),
                Some(text) => refused.push((start.elapsed(), text)),
            }
            assert!(start.elapsed() < super::world::WAIT_TIMEOUT, "{refused:?}");
        }
        println!(
            "{} writes refused, the last one after {:?}",
            refused.len(),
            refused.last().map(|(at, _)| *at)
        );
        assert!(
            !led || refused.first().is_none_or(|(_, text)| text.contains(REASON)),
            "{refused:?}"
        );
        assert!(!world.managers[0].is_leader());

        // With no free byte the manager keeps running, and the cluster accepts writes.
        fs::remove_file(&filler).unwrap();
        let filler = fill(&mount, 0);
        for n in 0..10 {
            let name = format!("d{n}");
            world.managers[1].write(&name, &[7; 1000]);
            written.push(name);
        }
        assert!(world.managers[0].is_running(), "{}", world.managers[0].printed());
        fs::remove_file(&filler).unwrap();
        // Manager 0 must catch up to form a quorum with manager 1.
        world.managers[2].kill();
        world.managers[1].write("late", &[7; 1000]);
        written.push("late".to_owned());
        assert!(world.managers[0].is_running(), "{}", world.managers[0].printed());
        world.managers[0].kill();
        world.managers[2].start();
        world.managers[0].start();
        world.managers[0].ready();
        let mut found: Vec<String> =
            world.managers[0].configs().into_iter().map(|(name, _)| name).collect();
        // A write that failed with an unknown outcome may have been stored.
        found.retain(|name| written.contains(name));
        written.sort();
        assert_eq!(found, written);
    }
    disk.unmount();
}

#[tokio::test]
#[ignore = "needs root and a loop device"]
async fn followers_with_full_disks_fail_writes_in_time_and_lose_nothing() {
    let disk = Disk::create(DISK_BYTES).expect("the machine has loop devices");
    disk.mount();
    let mount = disk.mount_point();
    {
        let dir_of = |dir: &Path, n: usize| {
            if n == 0 { dir.join("m0") } else { mount.join(format!("m{n}")) }
        };
        let mut world = World::start_in(3, &[], dir_of).await;
        world.managers[0].write("before", b"content");
        let filler = fill(&mount, 8 << 20);
        let leader = world.leader();
        // The followers first use up the reserves of their logs.
        let write = |n| world.managers[leader].try_write(&format!("c{n}"), &[7; 900_000]).unwrap();
        let (_, text) = (0..50)
            .map(write)
            .find(|(status, _)| *status != 201)
            .expect("no quorum has disk space");
        println!("refused: {text}");
        assert!(world.managers.iter_mut().all(Manager::is_running));
        fs::remove_file(&filler).unwrap();
        world.managers[0].write("after", b"content");
        let names: Vec<String> =
            world.managers[1].configs().into_iter().map(|(name, _)| name).collect();
        assert!(
            names.contains(&"before".to_owned()) && names.contains(&"after".to_owned()),
            "{names:?}"
        );
        let stopped = world.managers.iter().find(|m| m.printed().contains("cannot continue"));
        assert!(stopped.is_none(), "{}", stopped.map_or_else(String::new, Manager::printed));
    }
    disk.unmount();
}

/// Writes configs until the disk is full, and removes them again.
async fn fill_with_configs_and_remove_them(managers: usize, disk_bytes: u64) {
    let disk = Disk::create(disk_bytes).expect("the machine has loop devices");
    disk.mount();
    let mount = disk.mount_point();
    {
        let mut world = World::start_in(managers, &[], |_, n| mount.join(format!("m{n}"))).await;
        for round in 0..3 {
            let mut written = Vec::new();
            let mut write = |bytes: usize| {
                let name = format!("r{round}-{:05}", written.len());
                written.push(name.clone());
                // The leader hands over when its disk gets full, and the outcome of a write is
                // unknown then.
                until("a write is stored or refused", || {
                    match world.managers[0].try_write(&name, &vec![b'a'; bytes])? {
                        (201 | 409, _) => Some(true),
                        (_, response) => {
                            response["message"].as_str()?.contains(REASON).then_some(false)
                        }
                    }
                })
            };
            // Smaller configs fill the space that the larger ones leave. A snapshot may free space
            // meanwhile, and then the largest come again.
            while [1_000_000 - 1, 100_000, 10_000, 1000]
                .into_iter()
                .any(|bytes| (0..20).all(|_| write(bytes)))
            {}
            println!("round {round}: {} configs fill the disk", written.len());
            if round == 1 {
                world.managers.iter_mut().for_each(Manager::kill);
                world.managers.iter_mut().for_each(Manager::start);
                world.managers.iter_mut().for_each(|manager| drop(manager.ready()));
            }
            for name in written {
                world.managers[0].delete(&name);
            }
            let name = format!("after-{round}");
            let start = Instant::now();
            world.managers[0].write(&name, &[b'a'; 1_000_000 - 1]);
            println!(
                "round {round}: all of them are removed, and writes succeed again after {:?}",
                start.elapsed()
            );
            assert_eq!(world.managers[0].configs().len(), 1);
            world.managers[0].delete(&name);
        }
        assert!(world.managers.iter_mut().all(Manager::is_running));
    }
    disk.unmount();
}

#[tokio::test]
#[ignore = "needs root and a loop device"]
async fn removals_free_a_full_disk() {
    fill_with_configs_and_remove_them(1, DISK_BYTES).await;
}

#[tokio::test]
#[ignore = "needs root and a loop device"]
async fn removals_free_the_full_disk_of_three_managers() {
    fill_with_configs_and_remove_them(3, 2 * DISK_BYTES).await;
}

#[tokio::test]
#[ignore = "needs root and a loop device"]
async fn tasks_of_a_removed_service_are_deleted_on_a_full_disk() {
    let disk = Disk::create(DISK_BYTES).expect("the machine has loop devices");
    disk.mount();
    let mount = disk.mount_point();
    {
        let world = World::start_in(1, &[], |_, _| mount.join("m0")).await;
        let manager = &world.managers[0];
        let create = |name: &str, replicas: u32| {
            let mode = json!({"Replicated": {"Replicas": replicas}});
            let spec = json!({"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "web"}}, "Mode": mode});
            let (status, response) = manager.request("POST", "/services/create", Some(&spec));
            assert_eq!(status, 201, "{response}");
        };
        create("removed", 1);
        let task = until("its task is there", || {
            manager.request("GET", "/tasks", None).1[0]["ID"].as_str().map(str::to_owned)
        });
        fill(&mount, 44 << 20);
        create("large", 400_000);
        // These tasks never fit. The ballast only shortens the way to the part of the reserve that
        // is for removals.
        let free = nix::sys::statvfs::statvfs(&mount)
            .map(|disk| disk.blocks_available() * disk.fragment_size())
            .unwrap();
        let ballast = File::create(mount.join("ballast")).unwrap();
        nix::fcntl::posix_fallocate(
            &ballast,
            0,
            free.saturating_sub(23 << 20).max(1).try_into().unwrap(),
        )
        .unwrap();
        until("the planner has no space", || {
            manager.printed().contains("a pass of the leader has failed").then_some(())
        });
        assert_eq!(manager.request("DELETE", "/services/removed", None).0, 200);
        until("its task is gone", || {
            (manager.request("GET", &format!("/tasks/{task}"), None).0 == 404).then_some(())
        });
    }
    disk.unmount();
}
