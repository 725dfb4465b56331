use super::*;
use std::{
    net::Shutdown,
    os::{fd::AsRawFd as _, unix::fs::FileExt as _},
};
use swarm_protocol::volumes::CopyMessage;

fn final_pass(attempt: u64) -> Pass {
    Pass {
        volume: NAME.into(),
        attempt,
        source_node: "source".into(),
        is_final: true,
        replaces_kept_copy: false,
        sets_aside: false,
    }
}

fn warm_pass() -> Pass {
    Pass { is_final: false, ..final_pass(1) }
}

/// `filter` sees each message of the source, and breaks the streams by returning false.
fn relay(
    source: &Node,
    target: &Node,
    pass: Pass,
    filter: impl FnMut(&mut CopyMessage) -> bool,
) -> Result {
    relay_with_responses(source, target, pass, filter, |_| true)
}

fn relay_with_responses(
    source: &Node,
    target: &Node,
    pass: Pass,
    mut filter: impl FnMut(&mut CopyMessage) -> bool,
    mut response_filter: impl FnMut(&mut CopyMessage) -> bool + Send,
) -> Result {
    let forward = |mut from: &UnixStream,
                   mut to: &UnixStream,
                   filter: &mut dyn FnMut(&mut CopyMessage) -> bool| {
        while from
            .receive_copy()
            .is_ok_and(|mut message| filter(&mut message) && to.send_copy(message).is_ok())
        {
        }
        to.shutdown(Shutdown::Write).unwrap();
    };
    let mut received = Ok(());
    let sent = source.call(Request::Send(pass.clone()), |sender| {
        received = target.call(Request::Receive(pass), |receiver| {
            thread::scope(|scope| {
                scope.spawn(|| forward(receiver, sender, &mut response_filter));
                forward(sender, receiver, &mut filter);
            });
        });
    });
    if matches!(sent, Err(VolumeError::Refused(_))) { sent } else { received }
}

/// Returns the number of blocks.
fn copy(source: &Node, target: &Node, pass: Pass) -> Result<usize> {
    let mut blocks = 0;
    relay(source, target, pass, |message| {
        blocks += usize::from(matches!(message, CopyMessage::Block { .. }));
        true
    })?;
    Ok(blocks)
}

#[test]
fn a_move_keeps_every_property_and_follows_every_change() {
    let source = Node::with_every_kind_of_file();
    let target = Node::new();
    source
        .shell("mkdir gone many; touch gone/x kind; seq 9 >short; echo 1 >one; ln one two; for n in $(seq 300); do ln hard many/$n; done");
    copy(&source, &target, warm_pass()).unwrap();
    assert!(!target.data().exists());
    source.shell("rm -r gone kind two; mkdir kind; ln -s dir gone; echo 22 >two; echo >short; : >numbers; truncate -s 1M numbers");
    let files = source.files();
    copy(&source, &target, final_pass(1)).unwrap();
    assert_eq!([target.files(), source.files()], [files.clone(), files]);
    assert!(
        target.data().join("sparse").metadata().unwrap().blocks()
            <= source.data().join("sparse").metadata().unwrap().blocks()
    );
    assert_eq!(target.names(), [NAME]);
    assert_eq!(
        target.engine.inspect_volume(NAME).unwrap().unwrap().labels.unwrap()["stack"],
        "shop"
    );
    assert_eq!(copy(&source, &target, final_pass(1)), Ok(0));
}

#[test]
fn only_the_changed_block_of_a_renamed_file_with_its_old_time_is_sent() {
    let source =
        Node::with_files("head -c 9M /dev/urandom >large; touch -d @5 large; seq 9 >other");
    let target = Node::new();
    copy(&source, &target, warm_pass()).unwrap();
    let changed_at = source.shell("stat -c %z large");
    while source.shell("touch -d @5 large; stat -c %z large") == changed_at {}
    source.shell("echo changed | dd of=large bs=1 seek=9000000 conv=notrunc; touch -d @5 large; mv large renamed");
    assert_eq!(copy(&source, &target, final_pass(1)), Ok(1));
    assert_eq!(target.files(), source.files());
}

#[test]
fn a_store_to_a_dirty_mapped_page_is_copied() {
    let source = Node::with_files("printf 0 >mapped");
    let target = Node::new();
    let file =
        fs::File::options().read(true).write(true).open(source.data().join("mapped")).unwrap();
    // SAFETY: the kernel chooses the address.
    let page = unsafe {
        libc::mmap(std::ptr::null_mut(), 1, libc::PROT_WRITE, libc::MAP_SHARED, file.as_raw_fd(), 0)
    };
    assert_ne!(page, libc::MAP_FAILED);
    drop(file);
    for (byte, pass) in [(b'1', warm_pass()), (b'2', final_pass(1))] {
        // SAFETY: the page stays mapped, and the file has this byte.
        unsafe { page.cast::<u8>().write_volatile(byte) };
        copy(&source, &target, pass).unwrap();
    }
    assert_eq!(target.shell("cat mapped"), b"2");
}

#[test]
fn a_file_with_a_reliable_stamp_is_not_read_again() {
    let source = Node::with_files("echo 1 >a");
    let target = Node::new();
    let mut stamps = Vec::new();
    for pass in [warm_pass(), final_pass(1)] {
        let relayed = relay(&source, &target, pass, |message| {
            if let CopyMessage::EndOfFile { is_stamp_reliable } = message {
                stamps.push(*is_stamp_reliable);
            }
            true
        });
        relayed.unwrap();
    }
    // The result depends on the file system of the temporary directory.
    assert!(stamps == [true] || stamps == [false, false], "{stamps:?}");
}

#[test]
fn the_stamp_of_a_recently_changed_file_does_not_count() {
    let now = SystemTime::now();
    let source = Node { now, ..Node::with_files("echo 1 >a") };
    relay(&source, &Node::new(), warm_pass(), |message| {
        !matches!(message, CopyMessage::EndOfFile { is_stamp_reliable: true })
    })
    .unwrap();
}

#[test]
fn a_pass_that_breaks_at_any_message_installs_nothing_and_can_be_repeated() {
    for count in 0.. {
        let source = Node::with_files("seq 20000 >a");
        let target = Node::new();
        copy(&source, &target, warm_pass()).unwrap();
        source.shell("seq 2 20000 >a");
        let mut remaining = 0..count;
        let Err(error) = relay(&source, &target, final_pass(1), |_| remaining.next().is_some())
        else {
            break;
        };
        assert!(matches!(error, VolumeError::Interrupted(_)) && !target.data().exists(), "{error}");
        copy(&source, &target, final_pass(1)).unwrap();
        assert_eq!(target.files(), source.files());
    }
}

#[test]
fn a_damaged_block_a_path_outside_or_a_late_write_fails_the_move() {
    let source = Node::with_files("echo 1 >a");
    let target = Node::new();
    for (attempt, reason) in
        (1..).zip(["differs from the source", "leads through", "after its tasks had stopped"])
    {
        let result = relay(&source, &target, final_pass(attempt), |message| {
            match (attempt, message) {
                (1, CopyMessage::Block { data, .. }) => data[0] = b'2',
                (2, CopyMessage::Batch(entries)) => entries[1].0.path = b"../a".to_vec().into(),
                (3, CopyMessage::Batch(_)) => drop(source.shell("echo 2 >>a")),
                _ => {}
            }
            true
        });
        assert_refused(result, reason);
        assert!(!target.data().exists());
    }
}

#[test]
fn a_move_replaces_only_an_unchanged_kept_copy() {
    let first = Node::with_files("echo 1 >a");
    let second = Node::new();
    let back = |attempt| Pass { replaces_kept_copy: true, ..final_pass(attempt) };
    assert_refused(
        copy(&first, &Node::with_files("touch own"), back(1)),
        "another volume data exists",
    );
    copy(&first, &second, final_pass(2)).unwrap();
    second.shell("mv a b");
    assert_refused(copy(&second, &first, final_pass(3)), "another volume data exists");
    assert_refused(copy(&second, &first, back(1)), "another volume data exists");
    copy(&second, &first, back(4)).unwrap();
    assert_eq!(
        [&first, &second].map(|node| crate::last_sent_attempt(&node.data())),
        [Ok(None), Ok(Some(4))]
    );
    assert_eq!(first.shell("ls"), b"b\n");
    second.shell("echo 2 >>b");
    assert_refused(copy(&first, &second, back(5)), "has changed since the last move");
    // As after a crash between the two renames.
    fs::remove_dir_all(second.data()).unwrap();
    copy(&first, &second, back(6)).unwrap();
    assert_eq!(second.files(), first.files());
}

#[test]
fn only_the_tasks_of_the_source_may_run_and_only_before_the_final_pass() {
    let source = Node::with_files("touch a");
    let target = Node::with_files("");
    source.set_user(false, false);
    assert_refused(copy(&source, &target, warm_pass()), "container db uses");
    source.set_user(true, true);
    copy(&source, &target, warm_pass()).unwrap();
    assert_refused(copy(&source, &target, final_pass(1)), "container db uses");
    target.set_user(true, true);
    assert_refused(copy(&source, &target, warm_pass()), "container db uses");
}

#[test]
fn an_abort_removes_only_the_unchanged_copy_of_its_attempt() {
    let source = Node::with_files("touch a");
    let target = Node::new();
    let abort = |node: &Node, attempt| {
        node.call(Request::Abort { volume: NAME.into(), attempt }, |_| ())
            .map(|()| node.names().len())
    };
    copy(&source, &target, warm_pass()).unwrap();
    assert_eq!(abort(&target, 1), Ok(0));
    copy(&source, &target, final_pass(2)).unwrap();
    assert_eq!([abort(&source, 2), abort(&target, 1), abort(&target, 2)], [Ok(1), Ok(1), Ok(0)]);
    copy(&source, &target, final_pass(3)).unwrap();
    target.shell("touch b");
    assert_eq!(abort(&target, 3), Ok(1));
}

fn pass_to_used_volume(is_final: bool) -> Pass {
    Pass { is_final, sets_aside: true, ..final_pass(1) }
}

#[test]
fn a_move_sets_the_files_of_a_used_volume_aside() {
    let source = Node::with_files("touch rows");
    let target = Node::with_files("touch fresh");
    target.set_user(true, true);
    copy(&source, &target, pass_to_used_volume(false)).unwrap();
    assert_refused(copy(&source, &target, pass_to_used_volume(true)), "container db uses");
    target.set_user(true, false);
    for _ in 0..2 {
        copy(&source, &target, pass_to_used_volume(true)).unwrap();
        assert_eq!(target.shell("ls; ls ../../data.replaced.1/_data"), b"rows\nfresh\n");
    }
    assert_eq!(crate::last_exchange_attempt(&target.data()), Ok(Some(1)));
    target.shell("touch later");
    target.call(Request::Abort { volume: NAME.into(), attempt: 1 }, |_| ()).unwrap();
    assert_eq!(target.shell("ls; ls ../../data.replaced.1/_data"), b"later\nrows\nfresh\n");
}

#[test]
fn an_abort_returns_the_files_of_a_used_volume_after_any_step() {
    let before_exchange =
        "cd ../..; mv data/_data new; mv data.replaced.1/_data data; mv new data.replaced.1/_data";
    let before_install =
        "cd ../..; mv data/_data new; mv data.replaced.1/_data data; mkdir data.replaced.1/_data";
    for (files, crash) in [
        ("", ""),
        ("touch fresh", ""),
        ("touch fresh", before_exchange),
        ("touch fresh", before_install),
    ] {
        for is_repeated in [false, true] {
            let source = Node::with_files("touch rows");
            let target = Node::with_files(files);
            let before = target.shell("ls");
            copy(&source, &target, pass_to_used_volume(true)).unwrap();
            assert_eq!(target.names().len(), if files.is_empty() { 1 } else { 2 });
            target.shell(crash);
            if is_repeated {
                copy(&source, &target, pass_to_used_volume(true)).unwrap();
                assert_eq!(target.shell("ls"), b"rows\n");
            }
            for _ in 0..2 {
                target.call(Request::Abort { volume: NAME.into(), attempt: 1 }, |_| ()).unwrap();
                assert_eq!(target.names(), [NAME]);
                assert_eq!(target.shell("ls"), before);
            }
            assert_eq!(crate::last_exchange_attempt(&target.data()), Ok(None));
        }
    }
}

#[test]
fn an_abandoned_staging_volume_is_removed_after_a_day() {
    let target = Node::with_files("");
    copy(&Node::with_files("touch a"), &target, warm_pass()).unwrap();
    for (hours, count) in [(1, 2), (25, 1)] {
        target
            .volumes
            .remove_abandoned_staging(SystemTime::now() + Duration::from_secs(hours * 3600))
            .unwrap();
        assert_eq!(target.names().len(), count);
    }
}

fn pass_back(is_final: bool) -> Pass {
    Pass { is_final, replaces_kept_copy: true, ..final_pass(2) }
}

/// Returns the node that has the volume afterwards.
fn move_away(home: &Node) -> Node {
    let away = Node::new();
    copy(home, &away, final_pass(1)).unwrap();
    away
}

#[derive(Debug, Default)]
struct Traffic {
    /// In both directions.
    bytes: usize,
    comparisons: usize,
    has_unreliable_stamp: bool,
}

/// Runs the three passes of a move, and checks both copies.
fn move_back(away: &Node, home: &Node) -> Traffic {
    let kept_files = home.files();
    let traffic = Mutex::new(Traffic::default());
    let count = |message: &mut CopyMessage| {
        let mut traffic = traffic.lock().unwrap();
        // The length and the tag of `Message::Copy` take ten bytes.
        traffic.bytes += 10 + rmp_serde::to_vec_named(message).unwrap().len();
        traffic.comparisons += usize::from(matches!(message, CopyMessage::Compare(_)));
        traffic.has_unreliable_stamp |=
            matches!(message, CopyMessage::EndOfFile { is_stamp_reliable: false });
        true
    };
    for is_final in [false, false, true] {
        assert_eq!(home.files(), kept_files);
        relay_with_responses(away, home, pass_back(is_final), count, count).unwrap();
    }
    assert_eq!(home.files(), away.files());
    traffic.into_inner().unwrap()
}

#[test]
fn a_move_back_sends_only_the_changed_pages() {
    const BYTES: usize = 2000 * 8192;
    for stride in [1, 8, 100] {
        let home = Node::with_files(&format!("head -c {BYTES} /dev/urandom >table"));
        let away = move_away(&home);
        // Each pass compares a file that is open for writing.
        let table = fs::File::options().write(true).open(away.data().join("table")).unwrap();
        (0..BYTES / 8192 / 100).for_each(|index| {
            table.write_all_at(&[1; 8192], (index * stride * 8192) as u64).unwrap()
        });
        let traffic = move_back(&away, &home);
        assert!(traffic.bytes < BYTES / 50, "{stride}: {traffic:?}");
    }
}

#[test]
fn a_move_back_needs_no_round_trip_for_an_unchanged_small_file() {
    let home = Node::with_files("head -c 6400000 /dev/urandom | split -b 32000");
    let away = move_away(&home);
    away.shell("head -c 64000 /dev/urandom | split -b 32000");
    let traffic = move_back(&away, &home);
    assert!(
        traffic.bytes < 6_400_000 / 20
            && (traffic.comparisons == 4 || traffic.has_unreliable_stamp),
        "{traffic:?}"
    );
}

#[test]
fn a_move_back_follows_every_change() {
    let home = Node::with_every_kind_of_file();
    home.shell("seq 99999 | tee shorter longer >hollow; head -c 9M /dev/urandom >rewritten");
    let away = move_away(&home);
    away.shell(
        "rm hard pipe; echo b | tee hard >pipe; truncate -s 70000 shorter; seq 99999 >>longer; : >hollow; truncate -s 200K hollow
        echo e | dd of=sparse bs=1 seek=9000 conv=notrunc; head -c 9M /dev/urandom >rewritten",
    );
    move_back(&away, &home);
    assert!(
        ["sparse", "hollow"]
            .iter()
            .all(|file| home.data().join(file).metadata().unwrap().blocks() < 300)
    );
}

#[test]
fn a_move_back_reads_nothing_through_a_link_of_the_kept_copy() {
    let home = Node::with_files("echo 1 >../secret; ln -s .. dir; ln -s ../secret file");
    let away = move_away(&home);
    away.shell("rm dir file; mkdir dir; echo 1 | tee file >dir/secret");
    assert_eq!(copy(&away, &home, pass_back(false)), Ok(2));
}

#[test]
fn a_move_back_that_breaks_at_any_message_leaves_the_kept_copy_and_continues_from_it() {
    for count in 0.. {
        let home = Node::with_files("yes | head -c 9M >a");
        let away = move_away(&home);
        away.shell("echo changed | dd of=a conv=notrunc");
        let kept_files = home.files();
        // A crash just before the installation leaves stamps without contents.
        copy(&away, &home, pass_back(false)).unwrap();
        home.shell("rm -r ../../incoming.*/_data/contents");
        let mut remaining = 0..count;
        if relay(&away, &home, pass_back(true), |_| remaining.next().is_some()).is_ok() {
            break;
        }
        assert_eq!(home.files(), kept_files);
        assert!(copy(&away, &home, pass_back(true)).unwrap() <= 1);
        assert_eq!(home.files(), away.files());
    }
}
