//! Saves the output of a dump command. It needs no freeze and no space.

use super::{
    contents::SnapshotContents,
    host_mounts::check_mounts,
    relay::{run_transfer, wait_for_snapshot},
    source::DataPath,
};
use crate::{
    archive::read_archive,
    channel::{Channel as _, Duplex},
    error::{Result, refused},
    node::engine::Engine,
};
use std::{
    ffi::OsStr,
    io::{self, BufReader, ErrorKind, Read, Write as _},
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::Path,
    time::{Duration, Instant},
};
use swarm_backup_job::{BackupProcess, Transfer};
use swarm_engine_settings::IdKind;
use swarm_files::beneath::Directory;
use swarm_protocol::volumes::{CHUNK_BYTES, DumpRequest, Message};

/// This much of the output decides whether it is an archive of the volume.
const HEAD_BYTES: usize = 1 << 20;
/// The name of each compressor, the start of its output, and the size of that for an empty input.
const EMPTY_OUTPUTS: [(&str, &[u8], usize); 5] = [
    ("gzip", b"\x1f\x8b", 20),
    ("zstd", b"\x28\xb5\x2f\xfd", 13),
    ("xz", b"\xfd7zXZ", 32),
    ("bzip2", b"BZh", 14),
    ("lz4", b"\x04\x22\x4d\x18", 15),
];
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn save_dump(
    engine: &dyn Engine,
    stream: &mut Duplex<'_>,
    request: &DumpRequest,
) -> Result {
    let mut location = DataPath::require(engine, &request.name)?;
    check_mounts(engine, &mut location, &request.expected_mounts)?;
    let mut output = engine.run_in_task(&request.task, &request.command)?;

    let head = read_head(&mut output, stream)?;
    let mut contents = classify_dump(&head, &location, &request.name)?;
    if let SnapshotContents::Archive { uid, gid, .. } = &mut contents {
        let ids = engine.id_mapping()?;
        *uid = ids.to_container(IdKind::User, *uid).unwrap_or(*uid);
        *gid = ids.to_container(IdKind::Group, *gid).unwrap_or(*gid);
    }

    let is_archive = matches!(contents, SnapshotContents::Archive { .. });
    let name = if is_archive { "dump.tar" } else { "dump" }.to_owned();
    let transfer = Transfer::SaveStream { name, labels: contents.add_to(location.labels) };

    run_transfer(stream, transfer, |mut process| {
        let mut saved = BufReader::with_capacity(
            CHUNK_BYTES,
            CopyingReader { input: head.chain(output), process: &mut process },
        );
        if is_archive {
            // An archive that no restore would accept is no backup.
            read_archive(&mut saved, None)?;
        } else {
            io::copy(&mut saved, &mut io::sink())?;
        }

        wait_for_snapshot(process).map(drop)
    })
}

/// The heartbeats fail once the leader has ended the step. So a silent or trickling command does
/// not keep this thread.
fn read_head(output: &mut dyn Read, manager: &mut Duplex<'_>) -> Result<Vec<u8>> {
    let mut head = vec![0; HEAD_BYTES];
    let mut filled = 0;
    let mut heartbeat_at = Instant::now();

    while filled < HEAD_BYTES {
        match output.read(&mut head[filled..]) {
            Ok(0) => break,
            Ok(length) => filled += length,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error.into()),
        }

        if heartbeat_at.elapsed() >= HEARTBEAT_INTERVAL {
            manager.send(Message::Heartbeat)?;
            heartbeat_at = Instant::now();
        }
    }

    head.truncate(filled);
    Ok(head)
}

/// An archive is one of the volume if it has a file at the same path. That excludes `pg_dump -Ft`,
/// and the archive of a subdirectory.
pub(super) fn classify_dump(
    head: &[u8],
    location: &DataPath,
    name: &str,
) -> Result<SnapshotContents> {
    // `echo "$(pg_dumpall)"` hides the failure, and prints an empty line.
    if head.len() < HEAD_BYTES && head.trim_ascii().is_empty() {
        return Err(refused("the dump command printed nothing"));
    }

    // The failed pipeline may be inside a script, which no option of the outer shell reaches.
    for (compressor, magic, bytes) in EMPTY_OUTPUTS {
        if head.starts_with(magic) && head.len() <= bytes {
            return Err(refused(format!("the dump command printed an empty {compressor} file")));
        }
    }

    let tree = location.tree();
    let root = tree.open_directory()?;
    let mut archive = tar::Archive::new(head);
    let is_archive = !tree.is_file
        && archive
            .entries()?
            .raw(true)
            .map_while(io::Result::ok)
            .any(|entry| has_regular_file(&root, &entry.path_bytes()));

    let metadata = root.metadata()?;
    if is_archive {
        let mode = metadata.mode() & 0o7777;
        Ok(SnapshotContents::Archive { uid: metadata.uid(), gid: metadata.gid(), mode })
    } else {
        Ok(SnapshotContents::Dump { source: name.to_owned() })
    }
}

fn has_regular_file(root: &Directory, path: &[u8]) -> bool {
    root.pin_descendant(Path::new(OsStr::from_bytes(path)))
        .is_ok_and(|inode| inode.metadata.is_file())
}

/// Passes all that it reads to the process.
struct CopyingReader<'a, R> {
    input: R,
    process: &'a mut BackupProcess,
}

impl<R: Read> Read for CopyingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.input.read(buffer) {
                Ok(length) => return self.process.write_all(&buffer[..length]).map(|()| length),
                // The command is silent. The process ends with the stream to the leader.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.process.require_running()?
                }
                Err(error) => return Err(error),
            }
        }
    }
}
