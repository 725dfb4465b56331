use super::*;
use crate::beneath::LinkPolicy;
use std::os::unix::fs::{PermissionsExt as _, symlink};

fn record<T>(format: Format<T>, on_damage: OnDamage<T>) -> Record<T> {
    Record { format, mode: FileMode::Private, durability: Durability::Synced, on_damage }
}

#[test]
fn a_file_has_the_declared_format_and_mode() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("record");
    let cases: [(Format<Vec<u8>>, &[u8]); 4] = [
        (Format::json(), b"[7]"),
        (Format::pretty_json(), b"[\n  7\n]"),
        (Format::message_pack(), b"\x91\x07"),
        (Format::bytes(), b"\x07"),
    ];

    for (format, bytes) in cases {
        let record = record(format, OnDamage::Fail);
        record.save(&path, &vec![7]).unwrap();

        assert_eq!(fs::read(&path).unwrap(), bytes);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(record.load(&path).unwrap(), Some(vec![7]));
    }
}

#[test]
fn a_failed_read_is_no_damage() {
    let unreadable = tempfile::tempdir().unwrap();
    let cache = record::<u64>(Format::json(), OnDamage::Discard);

    assert_eq!(cache.load(unreadable.path()).unwrap_err().kind(), ErrorKind::IsADirectory);
    assert_eq!(cache.load_or_discard(unreadable.path()), None);
}

#[test]
fn the_file_of_a_newer_release_is_not_discarded() {
    let format = Format::custom(|_| Ok(Vec::new()), |_| Err(ErrorKind::Unsupported.into()));

    let loaded = record::<u64>(format, OnDamage::Discard).decode(Path::new("record"), b"");

    assert_eq!(loaded.unwrap_err().kind(), ErrorKind::Unsupported);
}

#[test]
fn a_load_in_a_directory_follows_no_link() {
    let dir = tempfile::tempdir().unwrap();
    let directory = Directory::open(dir.path(), LinkPolicy::All).unwrap();
    let cache = record::<u64>(Format::json(), OnDamage::Discard);

    cache.save_in(&directory, "record", &7).unwrap();
    symlink("record", dir.path().join("link")).unwrap();

    assert_eq!(cache.load_in(&directory, "record").unwrap(), Some(7));
    assert_eq!(cache.load_in(&directory, "missing").unwrap(), None);
    assert!(cache.load_in(&directory, "link").is_err());
}

#[test]
#[should_panic(expected = "a block of zeros")]
fn the_damage_test_rejects_a_format_that_overlooks_damage() {
    record::<u64>(Format::message_pack(), OnDamage::Discard).run_damage_test();
}

#[test]
#[should_panic(expected = "a power cut")]
fn the_damage_test_rejects_an_unsynced_promise() {
    let promise = record::<u64>(Format::json(), OnDamage::Fail);

    Record { durability: Durability::Unsynced, ..promise }.run_damage_test();
}
