//! Saves the output of a dump command. It needs no freeze and no space.

use super::{
    contents::SnapshotContents,
    relay::{run_transfer, wait_for_snapshot},
    source::DataPath,
};
use crate::{
    archive::read_archive,
    backup::Transfer,
    error::{Result, refused},
    messages::{CHUNK_BYTES, DumpRequest, Duplex},
    node::engine::Engine,
    tree::Inode,
};
use std::{
    io::{self, BufReader, Read, Write},
    os::unix::fs::MetadataExt as _,
};

/// This much of the output decides whether it is an archive of the volume.
const HEAD_BYTES: u64 = 1 << 20;

pub(crate) fn save_dump(engine: &dyn Engine, stream: &mut Duplex<'_>, request: &DumpRequest) -> Result {
    let location = DataPath::require(engine, &request.name)?;
    let mut output = engine.run_in_task(&request.task, &request.command)?;
    let mut head = Vec::new();
    output.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    let contents = classify_dump(&head, &location, &request.name)?;
    let is_archive = matches!(contents, SnapshotContents::Archive { .. });
    let name = if is_archive { "dump.tar" } else { "dump" }.to_owned();
    run_transfer(stream, Transfer::SaveStream { name, labels: contents.add_to(location.labels) }, |mut process| {
        let mut saved = BufReader::with_capacity(CHUNK_BYTES, CopyingReader { input: head.chain(output), copy: &mut process });
        match is_archive {
            // An archive that no restore would accept is no backup.
            true => read_archive(&mut saved, None)?,
            false => _ = io::copy(&mut saved, &mut io::sink())?,
        }
        wait_for_snapshot(process).map(drop)
    })
}

/// An archive is one of the volume if it has a file at the same path. That excludes `pg_dump -Ft`, and the archive of a subdirectory.
pub(super) fn classify_dump(head: &[u8], location: &DataPath, name: &str) -> Result<SnapshotContents> {
    if head.is_empty() {
        return Err(refused("the dump command printed nothing"));
    }
    let tree = location.tree();
    let root = tree.open_directory()?;
    let mut archive = tar::Archive::new(head);
    let is_archive = !tree.is_file
        && archive.entries()?.raw(true).map_while(io::Result::ok).any(|entry| root.open_descendant(&entry.path_bytes()).is_some());
    let Inode { metadata, .. } = &root;
    Ok(match is_archive {
        true => SnapshotContents::Archive { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() & 0o7777 },
        false => SnapshotContents::Dump { source: name.to_owned() },
    })
}

struct CopyingReader<R, W> {
    input: R,
    copy: W,
}

impl<R: Read, W: Write> Read for CopyingReader<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.copy.write_all(&buffer[..length]).map(|()| length)
    }
}
