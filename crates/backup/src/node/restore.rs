//! Writes the items that the server sends. Chunks of zeros become holes.

use super::connection::ServerConnection;
use crate::{
    error::Result,
    messages::{Request, Response, RestoreItem},
    repository::{Cipher, damaged_pack},
    upgrade,
};
use bytes::Bytes;
use std::{fs::File, io::Write, ops::Range, os::unix::fs::FileExt as _, path::Path};
use swarm_backup_job::Snapshot;
use swarm_engine_settings::IdMapping;
use swarm_files::beneath::{Directory, LinkPolicy};
use swarm_protocol::volumes::{CHUNK_BYTES, VolumeError};
use swarm_volumes::{TreeBuilder, require_space};

static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

pub(super) fn restore_tree(
    server: &ServerConnection,
    root: &Path,
    ids: IdMapping,
) -> Result<Snapshot> {
    let mut receiver = ItemReceiver::begin(server, None)?;
    let (staging, name) = Directory::open_parent(root, LinkPolicy::Protected)?;
    let tree = TreeBuilder::create(&staging, name)?.with_ids(ids.clone())?;

    loop {
        match receiver.next_item()? {
            RestoreItem::Entry { mut entry, bytes } => {
                upgrade::convert_entry(&mut entry, &ids)?;
                tree.add(&entry, |file| receiver.write_file(file, bytes))?
            }
            RestoreItem::HardLink { path, original } => tree.add_hard_link(&path, &original)?,
            RestoreItem::Chunk { .. } | RestoreItem::Hole(_) => {
                return Err(VolumeError::unexpected_message());
            }
            RestoreItem::End => return Ok(receiver.snapshot),
        }
    }
}

pub(super) fn restore_stream(
    server: &ServerConnection,
    range: Range<u64>,
    output: &mut dyn Write,
) -> Result<Snapshot> {
    let mut receiver = ItemReceiver::begin(server, Some(range))?;
    while let Some(data) = receiver.next_chunk()? {
        output.write_all(&data)?;
    }
    Ok(receiver.snapshot)
}

struct ItemReceiver<'a> {
    server: &'a ServerConnection,
    cipher: Cipher,
    snapshot: Snapshot,
    items: std::vec::IntoIter<RestoreItem>,
}

impl<'a> ItemReceiver<'a> {
    fn begin(server: &'a ServerConnection, range: Option<Range<u64>>) -> Result<Self> {
        let Response::Restore { cipher, snapshot } = server.call(&Request::BeginRestore(range))?
        else {
            return Err(VolumeError::unexpected_message());
        };

        server.progress.lock().expect("the lock is not poisoned").total_bytes = snapshot.bytes;
        Ok(Self { server, cipher, snapshot, items: Vec::new().into_iter() })
    }

    fn next_item(&mut self) -> Result<RestoreItem> {
        if self.items.as_slice().is_empty()
            && let Response::Items(items) = self.server.call(&Request::ReadItems)?
        {
            self.items = items.into_iter();
        }

        self.items.next().ok_or_else(VolumeError::unexpected_message)
    }

    /// Returns `None` at the end of the snapshot.
    fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        let item = self.next_item()?;
        self.unseal_chunk(item)
    }

    fn unseal_chunk(&self, item: RestoreItem) -> Result<Option<Bytes>> {
        match item {
            RestoreItem::Chunk { blob, pack, sealed, range } => {
                let data =
                    blob.unseal_chunk(&self.cipher, &sealed).ok_or_else(|| damaged_pack(pack))?;
                if data.get(range.clone()).is_none() {
                    return Err(VolumeError::unexpected_message());
                }

                self.server.progress.lock().expect("the lock is not poisoned").done_bytes +=
                    range.len() as u64;
                Ok(Some(Bytes::from(data).slice(range)))
            }
            RestoreItem::End => Ok(None),
            _ => Err(VolumeError::unexpected_message()),
        }
    }

    fn write_file(&mut self, file: &File, bytes: u64) -> Result {
        file.set_len(bytes)?;

        let mut offset = 0;
        while offset < bytes {
            let item = self.next_item()?;
            if let RestoreItem::Hole(hole_bytes) = item {
                self.server.progress.lock().expect("the lock is not poisoned").done_bytes +=
                    hole_bytes;
                offset += hole_bytes;
                continue;
            }

            let data = self.unseal_chunk(item)?.ok_or_else(VolumeError::unexpected_message)?;
            if data.chunks(CHUNK_BYTES).any(|block| block != ZEROS) {
                require_space(file)?;
                file.write_all_at(&data, offset)?;
            }
            offset += data.len() as u64;
        }

        Ok(())
    }
}
