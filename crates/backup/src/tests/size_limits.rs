//! Each input is just above one limit, and small enough for a reader without that limit.

use super::{hostile_node::serve, *};
use crate::{
    messages::Request,
    repository::{Blob, Index, IndexFile, IndexPack, IndexWriter, PackBuilder, check_pack, hash},
};
use rustic_core::{Id, repofile::BlobType};
use serde_json::{Value, json};
use std::{
    io::{BufRead as _, Write as _},
    net::TcpListener,
    num::NonZeroU32,
};

/// Packs the directory `data` of a snapshot. It has `innermost` below `levels` directories, each of
/// which exists under all `names`.
fn pack_tree(
    fixture: &Fixture,
    innermost: Value,
    levels: usize,
    names: &[&str],
) -> (PackBuilder, Id) {
    let cipher = fixture.open().cipher;
    let mut pack = PackBuilder::default();
    let mut add_listing = |nodes: Value| {
        pack.add_plain(&cipher, BlobType::Tree, json!({ "nodes": nodes }).to_string().as_bytes())
    };

    let mut subtree = add_listing(innermost);
    for _ in 0..levels {
        subtree = add_listing(
            names
                .iter()
                .map(|name| json!({ "name": name, "type": "dir", "subtree": subtree }))
                .collect(),
        );
    }
    let root = add_listing(json!([{ "name": "data", "type": "dir", "subtree": subtree }]));
    (pack, root)
}

fn commit_tree(innermost: Value, levels: usize, names: &[&str]) -> Result<Snapshot> {
    let fixture = Fixture::new();
    fixture.save_file(b"good");
    let (pack, tree) = pack_tree(&fixture, innermost, levels, names);

    let add_pack = Request::AddPack(pack.finish(&fixture.open().cipher).into());
    let commit = || Request::Commit { tree, labels: Labels::new() };
    serve(&fixture, &append_access(), &[Request::BeginBackup, add_pack, commit(), commit()])
}

#[test]
fn a_node_cannot_commit_a_file_with_a_huge_description() {
    let commit = |node: Value| commit_tree(json!([node]), 0, &[]);

    commit(json!({ "name": "a".repeat(1024), "type": "file", "user": "a".repeat(1_500_000) }))
        .unwrap();
    assert_fails(
        commit(json!({ "name": "a".repeat(1025), "type": "file" })),
        "the name of a file exceeds 1024 bytes",
    );
    assert_fails(
        commit(json!({ "name": "a", "type": "file", "user": "a".repeat(3 << 20) })),
        "the description of a file exceeds",
    );
    assert_fails(
        commit(json!({ "name": "a", "type": "fifo", "content": [Id::default()] })),
        "is invalid",
    );
}

#[test]
fn a_node_cannot_commit_a_tree_that_expands_without_limit() {
    let linked_file = json!([{ "name": "a", "type": "file", "links": 2 }]);
    let long_names = ["a".repeat(250), "b".repeat(250)];

    commit_tree(json!([]), 200, &["a"]).unwrap();
    commit_tree(linked_file.clone(), 10, &["a", "b"]).unwrap();
    assert_fails(commit_tree(json!([]), 201, &["a"]), "more than 200 levels");
    assert_fails(commit_tree(json!([]), 28, &["a", "b"]), "entries");
    assert_fails(commit_tree(linked_file, 20, &[&long_names[0], &long_names[1]]), "hard links");
}

#[test]
fn a_restore_checks_a_snapshot_that_no_leader_has_written() {
    let fixture = Fixture::new();
    fixture.save_file(b"good");
    let repository = fixture.open();
    let (pack, tree) = pack_tree(&fixture, json!([]), 201, &["a"]);
    let mut writer = IndexWriter::new(&repository);
    writer.store_built_pack(pack).unwrap();
    writer.flush().unwrap();
    let snapshot = repository.add_snapshot(Snapshot::default(), tree).unwrap();

    let outcome = fixture.restore(&snapshot);

    assert_fails(outcome, "more than 200 levels");
    assert!(!fixture.path("restored").exists());
}

#[test]
fn a_chunk_expands_only_to_its_announced_size_and_to_the_largest_chunk() {
    let fixture = Fixture::new();
    fixture.save_file(b"good");
    let cipher = fixture.open().cipher;
    let is_valid = |bytes: usize, announced_bytes: usize| {
        let plain = vec![0; bytes];
        let uncompressed_length = NonZeroU32::new(announced_bytes as u32);
        let blob = Blob {
            id: hash(&plain),
            kind: BlobType::Data,
            offset: 0,
            length: 0,
            uncompressed_length,
        };
        let mut pack = PackBuilder::default();
        pack.add_sealed(&blob, &cipher.seal(&zstd::bulk::compress(&plain, 1).unwrap()));
        check_pack(&cipher, &pack.finish(&cipher)).is_some()
    };

    assert!(is_valid(8 << 20, 8 << 20));
    assert!(!is_valid(1001, 1000));
    assert!(!is_valid((8 << 20) + 1, (8 << 20) + 1));
}

#[test]
fn a_snapshot_file_expands_only_to_its_limit() {
    let fixture = Fixture::new();
    fixture.save_file(b"good");
    fixture
        .open()
        .add_snapshot(
            Snapshot { hostname: "a".repeat(2 << 20), ..Snapshot::default() },
            Id::default(),
        )
        .unwrap();

    assert_fails(fixture.run(Operation::List), "has wrong contents; delete that file");
}

#[test]
fn an_index_file_that_is_too_large_or_has_overlapping_blobs_counts_as_damaged() {
    let blob = |offset| Blob {
        id: Id::random(),
        kind: BlobType::Data,
        offset,
        length: 100,
        uncompressed_length: None,
    };
    let pack = IndexPack { id: Id::random(), blobs: vec![blob(0), blob(50)], time: None };
    let overlapping =
        serde_json::to_vec(&IndexFile { packs: vec![pack], packs_to_delete: Vec::new() }).unwrap();
    let padded = [&br#"{"packs":[]}"#[..], &vec![b' '; 64 << 20]].concat();
    let compressed = [vec![2], zstd::bulk::compress(&padded, 1).unwrap()].concat();

    for contents in [overlapping, compressed] {
        let fixture = Fixture::new();
        let snapshot = fixture.save_file(b"good");
        let repository = fixture.open();
        let id = repository.add(Folder::Indexes, repository.cipher.seal(&contents)).unwrap();

        assert_eq!(Index::load(&repository).unwrap().damaged_file, Some(id));
        fixture.restore(&snapshot).unwrap();
    }
}

#[test]
fn a_huge_file_in_the_target_is_not_read() {
    let fixture = Fixture::new();
    fixture.save_file(b"good");
    let name = Id::default().to_hex();
    let file =
        fs::File::create(fixture.path(&format!("target/volumes/db/snapshots/{}", name.as_str())))
            .unwrap();
    file.set_len((160 << 20) + 1).unwrap();

    let outcome = fixture.run(Operation::List);

    assert_fails(outcome, &format!("{}: it exceeds 167772160 bytes", name.as_str()));
}

#[test]
fn a_huge_object_in_a_bucket_is_not_read() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut fixture = Fixture::new();
    fixture.location.target = BackupTarget {
        url: "s3://bucket".to_owned(),
        endpoint: format!("http://{}", listener.local_addr().unwrap()),
        access_key_id: "id".to_owned(),
        secret_access_key: "secret".to_owned(),
        ..BackupTarget::default()
    };
    let service = std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        let request_lines = io::BufReader::new(&socket).lines().map(io::Result::unwrap);
        request_lines.take_while(|line| !line.is_empty()).for_each(drop);
        let headers = "ETag: \"a\"\r\nLast-Modified: Fri, 01 Jan 2027 00:00:00 GMT\r\nContent-Length: 167772161";
        write!(socket, "HTTP/1.1 200 OK\r\n{headers}\r\n\r\n").unwrap();
        socket
    });

    let outcome = fixture.run(Operation::List);

    assert_fails(outcome, "s3://bucket/volumes/db/config: it exceeds 167772160 bytes");
    service.join().unwrap();
}

#[test]
fn a_frame_above_the_limit_is_refused_before_its_body_arrives() {
    let length = (128_u32 << 20) + 1;

    let outcome = swarm_backup_job::read_message::<Labels>(&length.to_be_bytes()[..]);

    assert_eq!(outcome.unwrap_err().to_string(), "a message is too large");
}
