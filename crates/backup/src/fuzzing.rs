//! The entry points of the fuzz targets for this crate. Each panics if a reader breaks its promise.
//!
//! A mutation cannot forge an encryption or a hash, but a node has the key. So each function seals
//! and names its input as a node would.

use crate::{
    error::Result,
    messages::{Request, Response},
    repository::{
        Blob, Folder, Index, IndexWriter, OpenRepository, PackBuilder, TreeReader, TreeScan,
        check_pack, entry_of, hash, visit_packed_nodes,
    },
    server::verify_repository,
    store::Store,
};
use bytes::Bytes;
use rustic_core::{Id, repofile::BlobType};
use std::{cell::RefCell, collections::BTreeMap, num::NonZeroU32, ops::Range};
use swarm_backup_job::{Event, Repository, read_message};
use swarm_types::backups::{BackupKey, BackupTarget};

/// The contents of the chunk that `@chunk` names.
const CHUNK: &[u8] = b"chunk";
/// A few bytes of zstd can expand to gigabytes, which a reader hashes in constant memory. That
/// would only slow the fuzzer down.
const EXPANDED_BYTES_MAX: usize = 9 << 20;

/// Reads the input as the frames between two processes, and between a process and its daemon.
pub fn read_messages(frames: &[u8]) {
    drop(read_message::<Request>(frames));
    drop(read_message::<Result<Response>>(frames));
    drop(read_message::<Event>(frames));
}

/// Reads the input as a pack, as the header of a pack with two chunks, and as a compressed listing.
pub fn read_pack(input: &[u8]) {
    let cipher = empty_repository().cipher;
    assert!(check_pack(&cipher, input).is_none(), "a pack without the key is valid");

    let body = [cipher.seal(CHUNK), cipher.seal(b"")].concat();
    let header = cipher.seal(input);
    let pack = [&body[..], &header, &(header.len() as u32).to_le_bytes()].concat();
    if let Some(blobs) = check_pack(&cipher, &pack) {
        assert_eq!(
            blobs.iter().map(|blob| blob.length as usize).sum::<usize>(),
            body.len(),
            "the blobs do not fill the pack"
        );
    }

    if let Ok(plain) = zstd::bulk::decompress(input, EXPANDED_BYTES_MAX) {
        let uncompressed_length = NonZeroU32::new(plain.len() as u32);
        let blob = Blob {
            id: hash(&plain),
            kind: BlobType::Tree,
            offset: 0,
            length: 0,
            uncompressed_length,
        };

        let mut builder = PackBuilder::default();
        builder.add_sealed(&blob, &cipher.seal(input));
        drop(visit_packed_nodes(&cipher, &builder.finish(&cipher), &mut |_| Ok(())));
    }
}

/// Reads each line as the listing of a directory, and the last one as the root. `@previous` is the
/// ID of the line before.
pub fn read_trees(text: &str) {
    let repository = empty_repository();
    let mut chunks = PackBuilder::default();
    let chunk = chunks.add_plain(&repository.cipher, BlobType::Data, CHUNK);

    let mut listings = PackBuilder::default();
    let mut root = Id::default();
    for line in text.split('\n') {
        let listing = line.replace("@chunk", &chunk.to_hex()).replace("@previous", &root.to_hex());
        root = listings.add_plain(&repository.cipher, BlobType::Tree, listing.as_bytes());
    }

    let mut writer = IndexWriter::new(&repository);
    let stored = writer
        .store_built_pack(chunks)
        .and_then(|()| writer.store_built_pack(listings))
        .and_then(|()| writer.flush());
    stored.expect("the packs are valid");

    let index = Index::load(&repository).expect("the index is valid");
    let reader = TreeReader::new(&repository, &index);
    drop(reader.read_top_node(root));
    if TreeScan::new(&reader).add_root(root).is_err() {
        return;
    }

    let visited = reader.visit_nodes(root, &mut |node| {
        let name = node.name().as_encoded_bytes().to_vec();
        assert!(!name.contains(&b'/') && name != b"..", "a name leaves its directory");
        drop(entry_of(&name, &node));
        Ok(())
    });
    visited.expect("a restore reads what the scan accepts");
}

/// Reads the first line as an index file and the rest as a snapshot. The pack `@pack` has the
/// listing `@tree`, which is empty.
pub fn read_index_and_snapshot(text: &str) {
    let repository = empty_repository();
    let mut builder = PackBuilder::default();
    let tree = builder.add_plain(&repository.cipher, BlobType::Tree, br#"{"nodes":[]}"#);
    let pack = repository
        .add(Folder::Packs, builder.finish(&repository.cipher))
        .expect("the memory is writable");

    let text = text.replace("@pack", &pack.to_hex()).replace("@tree", &tree.to_hex());
    let (index_file, snapshot_file) = text.split_once('\n').unwrap_or((&text, ""));
    for (folder, file) in [(Folder::Indexes, index_file), (Folder::Snapshots, snapshot_file)] {
        repository
            .add(folder, repository.cipher.seal(file.as_bytes()))
            .expect("the memory is writable");
    }

    let index = Index::load(&repository).expect("the packs replace a damaged index file");
    for pack in &index.packs {
        // A restore reads neighbouring blobs with one request.
        let blobs = &index.blobs[pack.blobs.clone()];
        assert!(
            blobs.windows(2).all(|pair| pair[0].range().end <= pair[1].range().start),
            "two blobs overlap"
        );
    }
    drop(verify_repository(&repository, None, &|_| {}));
}

fn empty_repository() -> OpenRepository {
    let key = BackupKey::from_random([7; 32]);
    let location = Repository {
        target: BackupTarget::default(),
        key,
        path: "fuzz".to_owned(),
        is_read_only: false,
        epoch: None,
    };
    OpenRepository::in_store(&location, Box::new(MemoryStore::default()))
}

#[derive(Default)]
struct MemoryStore(RefCell<BTreeMap<String, Bytes>>);

impl Store for MemoryStore {
    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>> {
        let Some(data) = self.0.borrow().get(path).cloned() else { return Ok(None) };
        Ok(Some(match range {
            Some(range) => data.slice(range.start as usize..range.end as usize),
            None => data,
        }))
    }

    fn list(&self, folder: &str) -> Result<Vec<(String, u64)>> {
        let mut objects = Vec::new();
        for (path, data) in self.0.borrow().iter() {
            if let Some((_, name)) =
                path.strip_prefix(folder).and_then(|rest| rest.rsplit_once('/'))
            {
                objects.push((name.to_owned(), data.len() as u64));
            }
        }
        Ok(objects)
    }

    fn write(&self, path: &str, data: Bytes) -> Result {
        self.0.borrow_mut().insert(path.to_owned(), data);
        Ok(())
    }

    fn remove(&self, path: &str) -> Result {
        self.0.borrow_mut().remove(path);
        Ok(())
    }
}
