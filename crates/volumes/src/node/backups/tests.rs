use super::{
    cgroup::CgroupFreezer,
    contents::SnapshotContents,
    download::RestoredTree,
    dump::classify_dump,
    freeze::{Freeze, FreezeOrder},
    frozen::SourceTree,
    source::DataPath,
    *,
};
use crate::{
    ContainerMounts,
    ContainerState::{self, Paused, Running, Stopped},
    CopyMarker, Engine as _, FrozenEntries, FrozenFiles, VolumeDirectory,
    archive::read_archive,
    error::{Result, refused},
    tests::{NAME, Node, assert_refused, restore_request},
    tree::{Inode, SELINUX_XATTR, TreeBuilder},
};
use std::{
    collections::HashMap,
    fs,
    io::Write as _,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Once,
    time::{Duration, SystemTime},
};
use swarm_files::beneath::{Directory, LinkPolicy};
use swarm_protocol::volumes::RestoreRequest;
use swarm_types::{Labels, TaskId, Timestamp, access::PauseScope};

const HOUR: Duration = Duration::from_secs(3600);

fn unpack(files: &FrozenFiles) -> Node {
    let node = Node::with_files("");
    let root = node.data();
    let (parent, name) = Directory::open_parent(&root, LinkPolicy::All).unwrap();
    let tree = TreeBuilder::create(&parent, name).unwrap();
    let mut paths = HashMap::new();
    for file in FrozenEntries::open(&files.copy()).unwrap().map(Result::unwrap) {
        match paths.insert(file.inode, file.entry.path.clone()) {
            Some(original) => tree.add_hard_link(&file.entry.path, &original).unwrap(),
            None => {
                let FrozenContents::Copied(contents) = &file.contents else { panic!("no copy") };
                let mut data = vec![0; file.bytes as usize];
                contents.read_at(&mut data, 0).unwrap();
                tree.add(&file.entry, |mut copy| Ok(copy.write_all(&data)?)).unwrap();
            }
        }
    }
    node
}

fn add_container(node: &Node, state: ContainerState, mount: &str) {
    let mut containers = node.engine.containers.lock().unwrap();
    let id = containers.len().to_string();
    fs::create_dir(node.engine.find_cgroup(&id).unwrap()).unwrap();
    fs::write(
        node.engine.find_cgroup(&id).unwrap().join("freezer.state"),
        if state == Paused { "FROZEN" } else { "THAWED" },
    )
    .unwrap();
    containers.push(ContainerMounts { name: id.clone(), id, state, writable: vec![mount.into()] });
}

fn freezer_of(node: &Node, id: &str) -> CgroupFreezer {
    CgroupFreezer::new(id, node.engine.find_cgroup(id).unwrap()).unwrap()
}

/// Shows what the kernel does.
fn states(node: &Node) -> Vec<ContainerState> {
    let state_of = |container: &ContainerMounts| match freezer_of(node, &container.id).is_frozen() {
        Ok(Some(true)) => Paused,
        _ if container.state == Stopped => Stopped,
        _ => Running,
    };
    node.engine.list_mounts().unwrap().iter().map(state_of).collect()
}

/// Calls `on_pause` once, after the pause of the first container and before the first file of the
/// pass.
fn freeze(
    node: &Node,
    names: &[&str],
    limit: Duration,
    on_pause: impl Fn() + Sync,
) -> Result<Vec<FrozenFiles>> {
    let locations =
        names.iter().map(|name| DataPath::require(&node.engine, name)).collect::<Result<_>>()?;
    let order = FreezeOrder { locations, limit, pause: PauseScope::Any, caches: Vec::new() };
    let once = Once::new();
    let check = || {
        if states(node).first() == Some(&Paused) {
            once.call_once(&on_pause);
        }
        Ok(())
    };
    Freeze {
        engine: &node.engine,
        state_dir: node.engine.root.path(),
        order: &order,
        check: &check,
    }
    .copy_all()
}

#[test]
fn each_pass_makes_the_copy_equal_to_the_volume() {
    let node = Node::with_every_kind_of_file();
    let mut files = FrozenFiles::create(
        SourceTree { path: node.data().canonicalize().unwrap(), is_file: false },
        None,
        &node.data(),
    )
    .unwrap();
    for change in [
        "touch dir.x dir-x",
        "echo e >>numbers; echo f >hard; rm far; mv dir other; mkdir dir; truncate -s 0 sparse; truncate -s 3M sparse; seq 9 >empty",
        "truncate -s 100000 numbers; echo g | dd of=sparse bs=1M seek=1 conv=notrunc; rm -r other empty; echo h >other; mkdir empty",
        "truncate -s 300000 numbers; chmod 600 other",
        "seq 99999 >>numbers",
    ] {
        node.shell(change);
        files.run_pass(SystemTime::now(), &|| Ok(())).unwrap();
        assert_eq!(unpack(&files).files(), node.files(), "{change}");
    }
    // These passes trust the stamps.
    for change in ["", "echo i >>other; rm dir-x; touch dir/new"] {
        node.shell(change);
        files.run_pass(SystemTime::now() + HOUR, &|| Ok(())).unwrap();
        assert_eq!(unpack(&files).files(), node.files(), "{change}");
    }
}

#[test]
fn the_writers_of_all_volumes_pause_together_and_no_others() {
    let node = Node::with_files(
        "echo 1 >sum; mkdir ../../host; echo 1 >../../host/log; touch ../../host/other",
    );
    let host = node.engine.root.path().join("host").display().to_string();
    for (state, mount) in
        [(Running, NAME), (Running, &host), (Paused, NAME), (Stopped, NAME), (Running, "data2")]
    {
        add_container(&node, state, mount);
    }
    let before = states(&node);
    let copies = freeze(&node, &[NAME, &format!("{host}/log")], HOUR, || {
        assert_eq!(states(&node), [Paused, Paused, Paused, Stopped, Running]);
        node.shell("echo 2 >sum; echo 2 >../../host/log");
    });
    assert_eq!(states(&node), before);
    node.shell("echo 3 >sum");
    let contents =
        Vec::from_iter(copies.unwrap().iter().flat_map(|copy| unpack(copy).shell("ls; cat *")));
    assert_eq!(contents, b"sum\n2\nlog\n2\n");
}

#[test]
fn a_stack_pauses_no_other_writer_whenever_that_starts() {
    for starts_late in [false, true] {
        let node = Node::with_files("touch file");
        let task = TaskId::from_random([1; 16]);
        add_container(&node, Running, NAME);
        node.engine.containers.lock().unwrap()[0].name = format!("shop_db.1.{task}");
        let locations = vec![DataPath::require(&node.engine, NAME).unwrap()];
        let order = FreezeOrder {
            locations,
            limit: HOUR,
            pause: PauseScope::Tasks([task].into()),
            caches: Vec::new(),
        };
        let copy = |check: &(dyn Fn() -> Result + Sync)| {
            order.check_pause(&node.engine)?;
            Freeze {
                engine: &node.engine,
                state_dir: node.engine.root.path(),
                order: &order,
                check,
            }
            .copy_all()
            .map(drop)
        };
        assert_eq!(copy(&|| Ok(())), Ok(()));

        let other_writer = Once::new();
        if !starts_late {
            other_writer.call_once(|| add_container(&node, Running, NAME));
        }
        let outcome = copy(&|| {
            other_writer.call_once(|| add_container(&node, Running, NAME));
            assert_eq!(states(&node), [Running, Running]);
            Ok(())
        });

        assert!(outcome.unwrap_err().to_string().contains("outside the stack"));
    }
}

#[test]
fn a_writer_that_starts_during_the_freeze_repeats_it() {
    let node = Node::with_files("touch old");
    add_container(&node, Running, NAME);
    let copies = freeze(&node, &[NAME], HOUR, || {
        add_container(&node, Running, NAME);
        node.shell("touch new");
    });
    assert_eq!(unpack(&copies.unwrap()[0]).files(), node.files());
    assert_eq!(states(&node), [Running, Running]);
}

#[test]
fn the_freeze_ends_at_its_limit_while_a_read_hangs() {
    let node = Node::with_files("touch file");
    add_container(&node, Running, NAME);
    let hang = || {
        while states(&node) == [Paused] {
            std::thread::yield_now();
        }
    };
    assert_refused(
        freeze(&node, &[NAME], Duration::from_millis(50), hang).map(drop),
        "a pause of more than 50ms",
    );
    assert_eq!(states(&node), [Running]);
}

#[test]
fn the_journal_ends_the_freeze_of_a_crashed_process_once() {
    let node = Node::new();
    add_container(&node, Running, NAME);
    let freezers = [freezer_of(&node, "0")];
    let journal = FreezeJournal::new(node.engine.root.path());
    let locked = journal.lock(vec!["0".to_owned()]).unwrap();
    catch_unwind(AssertUnwindSafe(|| {
        locked.while_frozen(&freezers, &|| Ok(()), || panic!("crash"))
    }))
    .unwrap_err();
    for expected in [Running, Paused] {
        assert_eq!(states(&node), [Paused]);
        journal.thaw_abandoned().unwrap();
        assert_eq!(states(&node), [expected]);
        freezers[0].set_frozen(true).unwrap();
    }
    assert_eq!(["0", "1"].map(|id| journal.list_freezes(id).unwrap().len()), [1, 0]);
}

#[test]
fn a_freeze_neither_delays_nor_ends_that_of_other_containers() {
    let node = Node::with_files("touch file; mkdir ../../host");
    let host = node.engine.root.path().join("host").display().to_string();
    add_container(&node, Running, NAME);
    add_container(&node, Running, &host);

    let outer = freeze(&node, &[NAME], Duration::from_secs(60), || {
        freeze(&node, &[&host], HOUR, || ()).unwrap();
        assert!(FreezeJournal::new(node.engine.root.path()).thaw_abandoned().unwrap());
        assert_eq!(states(&node), [Paused, Running]);
    });

    outer.unwrap();
    assert_eq!(states(&node), [Running, Running]);
}

#[test]
fn a_volume_with_too_many_holes_fails_before_the_freeze() {
    let node = Node::with_files("truncate -s 5T a b");
    add_container(&node, Running, NAME);

    let outcome = freeze(&node, &[NAME], HOUR, || panic!("the task was frozen"));

    assert_refused(outcome.map(drop), "more than 8 TiB of holes");
}

#[test]
fn a_cache_survives_a_failed_preload_and_expires_without_backups() {
    let node = Node::with_files("");
    let caches = CacheDirectory::new(&node.data());
    let write = |text: &str, outcome: Result| {
        caches.replace_cache("/photos".as_ref(), |_, mut next| {
            next.write_all(text.as_bytes())?;
            outcome
        })
    };

    write("whole", Ok(())).unwrap();
    write("partial", Err(refused("no bucket"))).unwrap_err();

    for (days, expected) in [(31, "whole"), (36, "")] {
        caches.remove_unused(SystemTime::now() + days * 24 * HOUR).unwrap();
        assert_eq!(node.shell("find . -type f -exec cat {} +"), expected.as_bytes());
    }
}

#[test]
fn a_bind_follows_no_link_that_a_task_could_make() {
    let node = Node::with_files("mkdir -p real/inner; ln -s real link");
    for path in ["link", "link/inner", "real/../real"] {
        let name = node.data().join(path).display().to_string();
        assert_refused(freeze(&node, &[&name], HOUR, || ()).map(drop), "use the real path");
        assert_refused(restore_as(&node, &name, true, Some("new")), "use the real path");
    }
}

#[test]
fn only_an_archive_of_the_volume_counts_as_its_files() {
    let node = Node::with_files("mkdir sub; seq 999 >sub/table");
    let location = DataPath::require(&node.engine, NAME).unwrap();
    for (command, is_archive) in [
        ("tar c .", true),
        ("tar c --posix sub", true),
        ("tar c -C sub .", false),
        ("cat sub/table", false),
    ] {
        let contents = classify_dump(&node.shell(command), &location, NAME).unwrap();
        assert_eq!(matches!(contents, SnapshotContents::Archive { .. }), is_archive, "{command}");
        assert_eq!(SnapshotContents::take_from(&mut contents.add_to(Labels::new())), Ok(contents));
    }
    assert_refused(classify_dump(b"", &location, NAME), "printed nothing");
    let archive = node.shell("tar c .");
    assert_eq!(read_archive(&mut &archive[..], None), Ok(()));
    assert_refused(read_archive(&mut &archive[..2048], None), "truncated");
}

#[test]
fn a_dump_without_contents_is_refused() {
    let node = Node::with_files("seq 999 >table");
    let location = DataPath::require(&node.engine, NAME).unwrap();

    let classify = |output: &[u8]| classify_dump(output, &location, NAME);

    assert_refused(classify(b"\n"), "printed nothing");
    assert_refused(classify(&node.shell("true | gzip")), "empty gzip");
    assert_refused(classify(b"\x28\xb5\x2f\xfd\x24\0\x01\0\0\x99\xe9\xd8\x51"), "empty zstd");
    assert_refused(classify(b"BZh9\x17rE8P\x90\0\0\0\0"), "empty bzip2");
    classify(&node.shell("echo | gzip")).unwrap();
}

/// The snapshot has one file with `text`. Without a text the download fails.
fn restore_as(node: &Node, name: &str, is_final: bool, text: Option<&str>) -> Result {
    restore(
        &node.engine,
        &RestoreRequest { sets_aside: true, is_final, ..restore_request(name, 7) },
        &mut |staging| {
            let tree = TreeBuilder::create(staging, "tree")?;
            tree.root()
                .create_file("file", 0o644)?
                .write_all(text.ok_or_else(|| refused("no bucket"))?.as_bytes())?;
            Ok(RestoredTree {
                labels: [("stack".into(), "shop".into())].into(),
                is_file: name.ends_with("/file"),
            })
        },
    )
}

#[test]
fn a_restore_keeps_the_present_files_and_an_abort_brings_them_back() {
    for (bind, file, kept) in [
        (None, "file", "../../data.replaced.7/_data/file"),
        (Some("dir"), "dir/file", "dir.replaced.7/file"),
        (Some("file"), "file", "file.replaced.7"),
    ] {
        let node = Node::with_files("mkdir dir; printf old >file; cp file dir");
        let name =
            &bind.map_or(NAME.to_owned(), |path| node.data().join(path).display().to_string());
        let read = |path: &str| fs::read_to_string(node.data().join(path)).unwrap();
        let beside = restore_request(name, 6);
        assert_refused(
            restore(&node.engine, &beside, &mut |_| Err(refused("no bucket"))),
            "already has files",
        );
        node.set_user(false, true);
        add_container(&node, Running, name);
        assert_refused(restore_as(&node, name, false, None), "no bucket");
        restore_as(&node, name, false, Some("new")).unwrap();
        assert_refused(restore_as(&node, name, true, None), "uses");
        assert_eq!(read(file), "old");
        node.set_user(false, false);
        node.engine.containers.lock().unwrap()[0].state = Stopped;
        for _ in 0..2 {
            restore_as(&node, name, true, None).unwrap();
            assert_eq!([read(file), read(kept)], ["new", "old"]);
        }
        for _ in 0..2 {
            abort(&node.engine, name, 7).unwrap();
            assert_eq!(
                (read(file), node.names(), node.shell("ls -A")),
                ("old".into(), vec![NAME.into()], b"dir\nfile\n".into())
            );
        }
    }
}

#[test]
fn a_refusal_says_whether_the_present_files_are_newer_than_the_backup() {
    let node = Node::with_files(
        "mkdir -p dir/sub; touch -d 2020-06-01T00:00Z dir/sub/table
        touch -d 2020-01-01T00:00Z dir/sub dir .",
    );
    let path = |inner: &str| node.data().join(inner).display().to_string();

    for name in [NAME.to_owned(), path("dir"), path("dir/sub/table")] {
        for (backup_time, age) in
            [("2020-03-01T00:00:00Z", "newer"), ("2020-09-01T00:00:00Z", "not newer")]
        {
            let taken_at = Some(Timestamp::parse(backup_time).unwrap());
            let request = RestoreRequest { taken_at, ..restore_request(&name, 6) };

            let outcome = restore(&node.engine, &request, &mut |_| Err(refused("no bucket")));

            let expected = format!(
                "files that are {age} than the backup of {backup_time}; they last changed at \
                 2020-06-01T00:00:00Z"
            );
            assert_refused(outcome, &expected);
        }
    }
}

#[test]
fn only_an_installed_restore_makes_a_lost_or_superseded_volume_current() {
    for former in [None, Some(CopyMarker { superseded_at_ms: 5 })] {
        let node = Node::with_files("touch old");
        let marker = || VolumeDirectory::read(&node.data()).unwrap().unwrap().marker;
        former.inspect(|marker| marker.write(&node.data()).unwrap());
        restore_as(&node, NAME, true, Some("new")).unwrap();
        assert_eq!(marker(), Some(CopyMarker::default()));
        abort(&node.engine, NAME, 7).unwrap();
        assert_eq!(marker(), former);
    }
}

#[test]
fn a_restore_creates_a_volume_with_its_labels_and_repeats_a_lost_download() {
    let node = Node::new();
    restore_as(&node, NAME, false, Some("first")).unwrap();
    fs::remove_file(node.engine.root.path().join(&node.names()[0]).join("_data/tree/file"))
        .unwrap();
    restore_as(&node, NAME, true, Some("second")).unwrap();
    assert_eq!((node.shell("cat file"), node.names()), (b"second".into(), vec![NAME.into()]));
    assert_eq!(DataPath::require(&node.engine, NAME).unwrap().labels["stack"], "shop");
}

/// Restores the bind `shop/data`. `meanwhile` runs as the owner of `shop` would, just before the
/// download writes its file.
fn restore_bind(node: &Node, is_final: bool, meanwhile: &str) -> Result {
    let volume = node.data().join("shop/data").display().to_string();
    restore(
        &node.engine,
        &RestoreRequest { sets_aside: true, is_final, ..restore_request(&volume, 7) },
        &mut |staging| {
            node.shell(meanwhile);
            TreeBuilder::create(staging, "tree")?
                .root()
                .create_file("file", 0o644)?
                .write_all(b"new")?;
            Ok(RestoredTree { labels: Labels::new(), is_file: false })
        },
    )
}

fn node_with_bind() -> Node {
    Node::with_files("mkdir -p shop/data protected; printf old >shop/data/file")
}

#[test]
#[ignore = "needs root"]
fn a_restored_bind_keeps_the_selinux_label_that_its_operator_has_set() {
    let node = node_with_bind();
    let label = b"system_u:object_r:container_file_t:s0".to_vec();
    let inode = |path: &str| Inode::resolve(&node.data().join(path), LinkPolicy::All).unwrap();
    inode("shop/data").set_xattr(SELINUX_XATTR, &label).unwrap();

    restore_bind(&node, true, "").unwrap();

    assert_eq!(node.shell("cat shop/data/file"), b"new");
    let found = ["shop/data", "shop/data/file", "shop"]
        .map(|path| inode(path).read_xattr(SELINUX_XATTR).unwrap());
    assert_eq!(found, [Some(label.clone()), Some(label), None]);
}

#[test]
fn a_restore_fails_and_writes_nothing_elsewhere_if_a_directory_becomes_a_link() {
    for swap in [
        "mv shop/.data.swarm-restore moved; ln -s ../protected shop/.data.swarm-restore",
        "mv shop moved; mkdir protected/.data.swarm-restore; ln -s protected shop",
    ] {
        let node = node_with_bind();

        let outcome = restore_bind(&node, true, swap);

        assert_eq!(
            node.shell("find protected -type f; find . -name file -exec cat {} +"),
            b"old",
            "{swap}"
        );
        assert_refused(outcome, "moved or replaced");
    }
}

#[test]
fn a_restore_uses_no_staging_directory_that_others_can_enter() {
    let node = node_with_bind();
    restore_bind(&node, false, "").unwrap();

    node.shell("cd shop; mv .data.swarm-restore moved; cp -r moved .data.swarm-restore; chmod 777 .data.swarm-restore");

    assert_refused(restore_bind(&node, true, ""), "not the private directory");
    assert_eq!(node.shell("cat shop/data/file"), b"old");
}

#[test]
fn a_restore_installs_no_staged_files_that_have_changed() {
    let node = node_with_bind();
    restore_bind(&node, false, "").unwrap();

    node.shell("echo forged >shop/.data.swarm-restore/staged/file");
    restore_bind(&node, true, "").unwrap();

    assert_eq!(node.shell("cat shop/data/file"), b"new");
}

#[test]
fn a_repeated_restore_fails_if_the_path_has_other_files() {
    let node = node_with_bind();
    restore_bind(&node, true, "").unwrap();

    node.shell("mv shop/data shop/moved; mkdir shop/data");

    assert_refused(restore_bind(&node, true, ""), "moved or replaced");
}

#[test]
fn neither_a_restore_nor_its_abort_deletes_a_neighbour_with_the_name_of_the_staging_directory() {
    let node = node_with_bind();
    node.shell(
        "mkdir -m 700 shop/keys; printf kept >shop/keys/key; mv shop/keys shop/.data.swarm-restore",
    );

    let outcome = restore_bind(&node, true, "");
    abort(&node.engine, &node.data().join("shop/data").display().to_string(), 7).unwrap();

    assert_eq!(node.shell("find . -name key -exec cat {} +; cat shop/data/file"), b"keptold");
    assert_refused(outcome, "not the private directory");
}
