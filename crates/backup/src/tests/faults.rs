use super::*;

/// Returns the pack of the listings and the pack of the chunks.
fn pack_paths(fixture: &Fixture) -> [PathBuf; 2] {
    let mut packs: Vec<_> = fixture
        .open()
        .list(Folder::Packs)
        .unwrap()
        .into_iter()
        .map(|(id, bytes)| (bytes, id.to_hex().to_string()))
        .collect();
    packs.sort();
    [&packs[0].1, &packs[1].1]
        .map(|name| fixture.path(&format!("target/volumes/db/data/{}/{name}", &name[..2])))
}

fn flip_bit(path: &Path) {
    let mut data = fs::read(path).unwrap();
    data[40] ^= 1;
    fs::write(path, data).unwrap();
}

#[test]
fn a_damaged_pack_is_one_error_and_the_next_backup_replaces_it() {
    let faults: [fn(&Path); 3] =
        [flip_bit, |path| fs::remove_file(path).unwrap(), |path| fs::write(path, "short").unwrap()];
    for (fault, pack) in faults.into_iter().flat_map(|fault| [(fault, 0), (fault, 1)]) {
        let fixture = Fixture::new();
        let data = random_chunks(1);
        let snapshot = fixture.save_file(&data);
        let path = &pack_paths(&fixture)[pack];
        fault(path);
        let expected =
            format!("the backup is damaged: the pack {}", path.file_name().unwrap().display());
        assert_fails(fixture.restore(&snapshot), &expected);
        assert_fails(
            (0..3).try_for_each(|part| fixture.run(Operation::Verify(Some((part, 3)))).map(drop)),
            &expected,
        );
        assert_fails(fixture.run(Operation::Verify(None)), &expected);
        fixture.save().unwrap();
        fixture.assert_restores(&snapshot, &data);
        fixture.forget(&[], 0);
        fixture.forget(&[], 1);
        assert!(!path.exists());
        fixture.assert_restores(&snapshot, &data);
    }
}

#[test]
fn a_backup_replaces_a_damaged_listing_that_it_needs() {
    let fixture = Fixture::new();
    let data = random_chunks(1);
    fixture.save_file(&data);
    flip_bit(&pack_paths(&fixture)[0]);
    fixture.assert_restores(&fixture.save().unwrap(), &data);
}

#[test]
fn a_damaged_index_or_snapshot_file_stops_no_other_backup() {
    let fixture = Fixture::new();
    let first = fixture.save_file(b"old");
    let only_file = |folder| {
        fs::read_dir(fixture.path("target/volumes/db").join(folder))
            .unwrap()
            .next()
            .unwrap()
            .unwrap()
            .path()
    };
    let snapshot_file = only_file("snapshots");
    flip_bit(&only_file("index"));
    assert_fails(fixture.run(Operation::Verify(None)), "the next backup replaces it");
    fixture.restore(&first).unwrap();
    fixture.save().unwrap();
    fixture.forget(&[], 0);
    fixture.assert_restores(&first, b"old");

    flip_bit(&snapshot_file);
    let second = fixture.save_file(b"new");
    fixture.restore(&second).unwrap();
    assert_fails(fixture.run(Operation::Forget(Vec::new())), "delete that file");
    fs::remove_file(snapshot_file).unwrap();
    fixture.assert_restores(&second, b"new");
}

#[test]
fn a_deleted_index_file_loses_no_snapshot() {
    let fixture = Fixture::new();
    let first = fixture.save_file(b"old");
    for file in fs::read_dir(fixture.path("target/volumes/db/index")).unwrap() {
        fs::remove_file(file.unwrap().path()).unwrap();
    }

    fixture.restore(&first).unwrap();
    assert_fails(fixture.run(Operation::Verify(None)), "a file of the index is missing");

    fixture.save_file(b"new");
    fixture.forget(&[], 0);
    fixture.forget(&[], 1);
    fixture.assert_restores(&first, b"old");
}

#[test]
fn the_verification_of_the_state_reads_the_epochs_as_a_restore_does() {
    let mut fixture = Fixture::new();
    fixture.location.path = swarm_backup_job::STATE_REPOSITORY.to_owned();
    fixture.run(Operation::Verify(None)).unwrap();

    fs::create_dir_all(fixture.path("target/state/epochs")).unwrap();
    fs::write(fixture.path("target/state/epochs/notice-0"), "other").unwrap();

    assert_fails(fixture.run(Operation::Verify(None)), "delete that file");
}

#[test]
fn a_stray_key_file_fails_the_verification_until_it_is_deleted() {
    let fixture = Fixture::new();
    fixture.save_file(b"data");
    let stray = fixture.path(&format!("target/volumes/db/keys/{}", "f".repeat(64)));

    fs::write(&stray, "other").unwrap();
    assert_fails(fixture.run(Operation::Verify(None)), "is no valid key file");

    fs::remove_file(stray).unwrap();
    fixture.run(Operation::Verify(None)).unwrap();
}

#[test]
fn the_verification_rejects_the_key_file_of_another_repository_and_adds_a_missing_one() {
    let fixture = Fixture::new();
    fixture.save_file(b"data");
    let keys = fixture.path("target/volumes/db/keys");

    fs::remove_dir_all(&keys).unwrap();
    fs::rename(fixture.path("target/state/keys"), &keys).unwrap();
    assert_fails(fixture.run(Operation::Verify(None)), "delete that file");

    fs::remove_dir_all(&keys).unwrap();
    fixture.run(Operation::Verify(None)).unwrap();
    fixture.run(Operation::Verify(None)).unwrap();
    assert_eq!(fixture.open().list(Folder::Keys).unwrap().len(), 1);
}

#[test]
fn a_rehearsal_names_the_missing_key_file_that_it_cannot_add() {
    let mut fixture = Fixture::new();
    fixture.save_file(b"data");
    fs::remove_dir_all(fixture.path("target/volumes/db/keys")).unwrap();

    fixture.location.is_read_only = true;

    assert_fails(fixture.run(Operation::Verify(None)), "key file that restic needs is missing");
}

#[test]
fn a_read_error_leaves_no_snapshot() {
    let fixture = Fixture::new();
    let unreadable = fs::File::open(fixture.path("volume")).unwrap();
    assert_fails(fixture.save_stream(b"start".chain(unreadable)), "could not read dump");
    assert_eq!(fixture.run(Operation::List).unwrap().snapshots, []);
}

#[test]
fn a_wrong_key_and_a_read_only_target_change_nothing() {
    let mut fixture = Fixture::new();
    let snapshot = fixture.save_file(b"data");
    let before = describe_tree(&fixture.path("target"));
    fixture.location.is_read_only = true;
    fixture.assert_restores(&snapshot, b"data");
    assert_fails(fixture.save(), "is read-only");
    assert_fails(fixture.run(Operation::Prepare), "is read-only");
    assert_fails(fixture.run(Operation::Forget(vec![snapshot.id.clone()])), "is read-only");
    fixture.location.is_read_only = false;
    fixture.location.key = BackupKey::from_random([8; 32]);
    assert_fails(fixture.restore(&snapshot), "the key does not open the backups in file://");
    assert_fails(fixture.run(Operation::Prepare), "the key does not open");
    fixture.location.path = "volumes/new".to_owned();
    assert_fails(fixture.save(), "the key does not open");
    assert_eq!(describe_tree(&fixture.path("target")), before);
}

#[test]
fn no_backup_goes_to_an_empty_mount_point() {
    let fixture = Fixture::new();
    fs::remove_dir_all(fixture.path("target/state")).unwrap();
    assert_fails(fixture.save(), "has no backups any more");
    assert_eq!(fs::read_dir(fixture.path("target")).unwrap().count(), 0);
}

#[test]
fn a_target_has_a_valid_url() {
    let mut fixture = Fixture::new();
    for url in [
        "",
        "/backups",
        "file://backups",
        "file:///",
        "file:///a/../b",
        "s3://",
        "s3://user:secret@bucket",
        "s3://bucket//a",
    ] {
        fixture.location.target.url = url.to_owned();
        assert_fails(
            fixture.run(Operation::List),
            "must be s3://BUCKET[/PREFIX] or file:///DIRECTORY",
        );
    }
}

#[test]
fn a_link_in_the_target_leads_nowhere() {
    use crate::store::{Directory, Store as _};

    let fixture = Fixture::new();
    fs::create_dir(fixture.path("protected")).unwrap();
    fs::write(fixture.path("protected/file"), "kept").unwrap();
    std::os::unix::fs::symlink("../protected", fixture.path("target/volumes")).unwrap();
    std::os::unix::fs::symlink("../protected/file", fixture.path("target/object")).unwrap();
    let store = Directory(fixture.path("target"));

    assert_fails(fixture.save(), "leads through a link");
    assert_fails(store.remove("volumes/file"), "leads through a link");
    assert_fails(store.read("object", None), "not a regular file");

    assert_eq!(fs::read_dir(fixture.path("protected")).unwrap().count(), 1);
}
