//! Temporary files for layers, and the bridges between blocking I/O and channels.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::config::{Layer, format_digest};
use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use std::{
    fs::File,
    io::{self, BufWriter, Read, Write},
    os::unix::fs::FileExt as _,
    path::Path,
    sync::Arc,
};
use swarm_host::disk::DiskUsage;
use tokio::sync::mpsc;

pub(super) const CHUNK_BYTES: usize = 256 << 10;
pub(super) const QUEUED_CHUNKS_MAX: usize = 4;
/// The directory also holds the Raft log of a manager, which must not find the disk full.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// The plain archive of a layer in a file without a name. Each clone reads from its own position.
#[derive(Debug, Clone)]
pub(super) struct LayerFile {
    pub(super) layer: Layer,
    file: Arc<File>,
    position: u64,
}

impl LayerFile {
    /// Stores `content` in `dir`, and computes its digest. Blocks.
    pub(super) fn create(dir: &Path, mut content: impl Read) -> io::Result<Self> {
        let mut file = tempfile::tempfile_in(dir)?;
        let mut hasher = Context::new(&SHA256);
        let mut size = 0;
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);

        while (&mut content).take(CHUNK_BYTES as u64).read_to_end(&mut chunk)? > 0 {
            if DiskUsage::of(dir)?.bytes.available < FREE_BYTES_MIN {
                return Err(io::Error::new(
                    io::ErrorKind::StorageFull,
                    format!("{} has no space for the image's layers", dir.display()),
                ));
            }

            hasher.update(&chunk);
            file.write_all(&chunk)?;
            size += chunk.len() as u64;
            chunk.clear();
        }

        Ok(Self {
            layer: Layer { diff_id: format_digest(hasher.finish()), size },
            file: Arc::new(file),
            position: 0,
        })
    }
}

impl Read for LayerFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(buffer, self.position).inspect(|length| self.position += *length as u64)
    }
}

/// Runs blocking I/O. It continues if the future is dropped, so it must end when its channel
/// closes.
pub(super) fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> impl Future<Output = io::Result<T>> {
    let thread = tokio::task::spawn_blocking(work);
    async { thread.await.map_err(io::Error::other)? }
}

/// Runs `write` on a blocking thread, and sends its output in chunks.
pub(super) async fn write_chunks(
    chunks_tx: mpsc::Sender<Bytes>,
    write: impl FnOnce(&mut BufWriter<ChunkWriter>) -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter(chunks_tx));
    blocking(move || write(&mut writer).and_then(|()| writer.flush())).await
}

pub(super) struct ChunkWriter(mpsc::Sender<Bytes>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .blocking_send(Bytes::copy_from_slice(bytes))
            .map(|()| bytes.len())
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
