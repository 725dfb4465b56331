use super::*;
use crate::repository::Cipher;
use nix::{sys::stat::Mode, unistd::mkfifo};
use std::{
    ffi::OsStr,
    io::Cursor,
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, symlink},
    },
    time::{Duration, UNIX_EPOCH},
};

#[test]
fn a_restore_keeps_each_kind_of_file_with_its_attributes() {
    let fixture = Fixture::new();
    let root = fixture.path("volume");
    fs::create_dir_all(root.join("a/empty")).unwrap();
    fs::write(root.join("a/file"), &random_chunks(2)[1..]).unwrap();
    fs::hard_link(root.join("a/file"), root.join("a.link")).unwrap();
    fs::write(root.join(OsStr::from_bytes(b"\"\\\n\xff")), "").unwrap();
    symlink(OsStr::from_bytes(b"/etc/\xfe"), root.join("symlink")).unwrap();
    mkfifo(&root.join("fifo"), Mode::S_IRUSR).unwrap();
    xattr::set(root.join("a/file"), "user.note", b"\0\n").unwrap();
    let sparse = fs::File::create(root.join("sparse")).unwrap();
    sparse.set_len(4 * CHUNK as u64).unwrap();
    sparse.set_modified(UNIX_EPOCH - Duration::from_millis(1500)).unwrap();
    sparse.set_permissions(fs::Permissions::from_mode(0o4711)).unwrap();
    fs::set_permissions(&root, fs::Permissions::from_mode(0o3750)).unwrap();

    let snapshot = fixture.save().unwrap();
    assert_eq!((snapshot.files, snapshot.bytes), (6, 8 * CHUNK as u64 - 2));
    assert_eq!(fixture.read(&snapshot, Transfer::Describe).unwrap().labels["stack"], "shop");
    assert_eq!(fixture.restore(&snapshot).unwrap(), snapshot);
    assert_eq!(describe_tree(&fixture.path("restored")), describe_tree(&root));
    assert!(fs::metadata(fixture.path("restored/sparse")).unwrap().blocks() <= 8);
}

#[test]
fn holes_of_any_size_and_position_return_as_holes() {
    let fixture = Fixture::new();
    let data = random_chunks(1);
    let layouts: [(&[usize], usize); 4] = [
        (&[], 255 * CHUNK + 7),
        (&[0, 3 * CHUNK + 5, 200 * CHUNK], 201 * CHUNK),
        (&[CHUNK], 9 * CHUNK),
        (&[130 * CHUNK - 1], 0),
    ];
    for (name, (offsets, bytes)) in layouts.into_iter().enumerate() {
        let file = fs::File::create(fixture.path(&format!("volume/{name}"))).unwrap();
        file.set_len(bytes as u64).unwrap();
        offsets.iter().for_each(|offset| file.write_all_at(&data, *offset as u64).unwrap());
    }
    fs::write(fixture.path("volume/written zeros"), vec![0; 2 * CHUNK]).unwrap();

    let first = fixture.save().unwrap();
    let second = fixture.save().unwrap();
    fixture.forget(&[&first], 0);
    fixture.forget(&[], 1);
    fixture.restore(&second).unwrap();

    assert_eq!(second.added_bytes, 0);
    assert_eq!(describe_tree(&fixture.path("restored")), describe_tree(&fixture.path("volume")));
    assert!(fs::metadata(fixture.path("restored/1")).unwrap().blocks() * 512 < 6 * CHUNK as u64);
    fixture.run(Operation::Verify(None)).unwrap();
}

#[test]
fn a_backup_reads_no_hole() {
    let fixture = Fixture::new();
    let file = fs::File::create(fixture.path("volume/file")).unwrap();
    file.write_all_at(b"end", 256 << 30).unwrap();

    let snapshot = fixture.save().unwrap();
    fixture.restore(&snapshot).unwrap();

    let restored = fs::File::open(fixture.path("restored/file")).unwrap();
    let mut end = [0; 3];
    restored.read_exact_at(&mut end, 256 << 30).unwrap();
    assert_eq!((&end, snapshot.bytes), (b"end", (256 << 30) + 3));
    assert!(restored.metadata().unwrap().blocks() * 512 <= CHUNK as u64);
}

#[test]
fn a_directory_may_be_empty_or_large() {
    let fixture = Fixture::new();
    for count in [0, 1100] {
        (0..count).for_each(|number| {
            fs::write(fixture.path(&format!("volume/{number:099}")), number.to_string()).unwrap()
        });
        assert_eq!(fixture.restore(&fixture.save().unwrap()).unwrap().files, count);
        assert_eq!(
            describe_tree(&fixture.path("restored")),
            describe_tree(&fixture.path("volume"))
        );
    }
}

#[test]
fn a_backup_adds_only_the_changed_chunks() {
    let fixture = Fixture::new();
    let old = random_chunks(8);
    let first = fixture.save_file(&old);
    let mut new = old.clone();
    new[3 * CHUNK] ^= 1;
    let second = fixture.save_file(&new);
    assert_eq!(second.added_bytes as usize / CHUNK, 1);
    let third = fixture.save().unwrap();
    assert_eq!(third.added_bytes, 0);
    fixture.assert_restores(&first, &old);
    fixture.assert_restores(&second, &new);
    assert_eq!(fixture.run(Operation::List).unwrap().snapshots, [first, second, third]);
}

#[test]
fn a_stream_returns_whole_in_parts_and_as_a_file() {
    let fixture = Fixture::new();
    assert_eq!(fixture.save_stream(io::empty()).unwrap().bytes, 0);
    let data = random_chunks(33);
    let snapshot = fixture.save_stream(Cursor::new(data.clone())).unwrap();
    assert_eq!((snapshot.stream.as_deref(), snapshot.bytes), (Some("dump"), data.len() as u64));
    for range in [0..data.len(), 5..data.len() - 1, 32 * CHUNK + 1..32 * CHUNK + 9] {
        fixture
            .read(&snapshot, Transfer::RestoreRange(range.start as u64..range.end as u64))
            .unwrap();
        assert!(fs::read(fixture.path("output")).unwrap() == data[range]);
    }
    fixture.restore(&snapshot).unwrap();
    assert!(fs::read(fixture.path("restored/dump")).unwrap() == data);
}

#[test]
fn a_file_may_equal_the_listing_of_a_directory() {
    let fixture = Fixture::new();
    let listing = b"{\"nodes\":[]}\n";
    fs::create_dir(fixture.path("volume/empty")).unwrap();
    fs::write(fixture.path("volume/other"), random_chunks(1)).unwrap();
    let first = fixture.save_file(listing);
    fs::remove_file(fixture.path("volume/other")).unwrap();
    let second = fixture.save().unwrap();
    fixture.forget(&[&first], 0);
    fixture.forget(&[], 1);
    fixture.assert_restores(&second, listing);
}

#[test]
fn the_key_of_a_repository_never_changes() {
    let key = Cipher::derive(&BackupKey::from_random([7; 32]), "state").master_key();
    assert_eq!(key.encrypt[..4], [72, 121, 224, 78]);
}
