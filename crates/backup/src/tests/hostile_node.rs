use super::*;
use crate::{
    messages::Request,
    repository::{Blob, Cipher, PackBuilder},
    server::serve_node,
};
use rustic_core::{Id, repofile::BlobType};
use serde_json::{Value, json};
use std::io::Write as _;
use swarm_backup_job::write_message;

pub(super) fn serve(fixture: &Fixture, access: &Access, requests: &[Request]) -> Result<Snapshot> {
    let (server_end, node_end) = UnixStream::pair()?;
    let mut frames = Vec::new();
    requests.iter().try_for_each(|request| write_message(&mut frames, request))?;

    std::thread::scope(|scope| {
        // A large pack exceeds the buffer of the socket. The write fails if the server refuses an
        // earlier request.
        scope.spawn(|| {
            (&node_end)
                .write_all(&frames)
                .and_then(|()| node_end.shutdown(std::net::Shutdown::Write))
        });
        serve_node(&fixture.location, access, server_end, &|_| {})
    })
}

fn pack_with(cipher: &Cipher, id: Id, contents: &[u8]) -> Request {
    let mut pack = PackBuilder::default();
    pack.add_sealed(
        &Blob { id, kind: BlobType::Data, offset: 0, length: 0, uncompressed_length: None },
        &cipher.seal(contents),
    );
    Request::AddPack(pack.finish(cipher).into())
}

#[test]
fn a_node_cannot_replace_a_blob_or_exceed_its_access() {
    let fixture = Fixture::new();
    let snapshot = fixture.save_file(b"good");
    let before = describe_tree(&fixture.path("target"));
    let cipher = fixture.open().cipher;
    let id = PackBuilder::default().add_plain(&cipher, BlobType::Data, b"good");
    let append = |request| serve(&fixture, &append_access(), &[Request::BeginBackup, request]);
    assert_fails(append(pack_with(&cipher, id, b"evil")), "invalid pack");
    assert_fails(append(pack_with(&cipher, Id::random(), b"evil")), "invalid pack");
    assert_fails(append(pack_with(&cipher, id, b"good")), "already has");
    assert_fails(append(Request::AddPack(vec![9; 99].into())), "invalid pack");
    assert_fails(append(Request::End(Ok(()))), "invalid message");
    assert_fails(
        serve(&fixture, &append_access(), &[Request::BeginRestore(None)]),
        "invalid message",
    );
    assert_fails(append(Request::EndPreload), "invalid message");
    let commit = [Request::BeginBackup, Request::Commit { tree: id, labels: Labels::new() }];
    assert_fails(serve(&fixture, &Access::Preload { limit: None }, &commit), "invalid message");
    let read = Access::Read { snapshot: snapshot.id };
    assert_fails(serve(&fixture, &read, &[Request::BeginBackup]), "invalid message");
    assert_fails(
        serve(&fixture, &read, &[Request::BeginRestore(None), pack_with(&cipher, id, b"good")]),
        "invalid message",
    );
    assert_eq!(describe_tree(&fixture.path("target")), before);
}

#[test]
fn a_node_cannot_commit_a_snapshot_that_does_not_restore() {
    let fixture = Fixture::new();
    fixture.save_file(b"good");
    let cipher = fixture.open().cipher;
    let commit = |nodes: Value| {
        let mut pack = PackBuilder::default();
        let mut add_tree = |nodes| {
            pack.add_plain(
                &cipher,
                BlobType::Tree,
                json!({ "nodes": nodes }).to_string().as_bytes(),
            )
        };
        let subtree = add_tree(nodes);
        let tree = add_tree(json!([{ "name": "data", "type": "dir", "subtree": subtree }]));
        let request = || Request::Commit { tree, labels: Labels::new() };
        serve(
            &fixture,
            &append_access(),
            &[
                Request::BeginBackup,
                Request::AddPack(pack.finish(&cipher).into()),
                request(),
                request(),
            ],
        )
    };
    assert_fails(
        commit(json!([{ "name": "a", "type": "file", "content": [Id::random()] }])),
        "no index lists the blob",
    );
    assert_fails(commit(json!([{ "name": "a", "type": "file", "size": 9 }])), "is invalid");
    assert_fails(commit(json!([{ "name": "a/b", "type": "file" }])), "is invalid");
    assert_fails(
        commit(json!([{ "name": "b", "type": "file" }, { "name": "a", "type": "file" }])),
        "is invalid",
    );
    assert_eq!(fixture.run(Operation::List).unwrap().snapshots.len(), 1);
    assert_eq!(commit(json!([{ "name": "a", "type": "file" }])).unwrap().files, 1);
}
