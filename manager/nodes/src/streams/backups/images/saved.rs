//! Reads the parts of an image from the newest snapshot.

use super::{
    archive::ImageDescription,
    parts::{PartStream, encode_transfer, read_json},
};
use axum::body::Body;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    sync::{Mutex, MutexGuard},
    time::{Duration, Instant},
};
use swarm_backup_job::{
    Access, BackupProcess, Job, Operation, Repository, Snapshot, Transfer, program_path,
};
use swarm_protocol::{
    images::{ImageCopy, ImageManifest, ImageName, ImagePart, ImageSource},
    volumes::VolumeError,
};
use swarm_rpc::node_stream::QUEUED_CHUNKS_MAX;
use swarm_state::{BackupSettings, BackupSnapshot, BackupSource, BackupSubject, SavedImage, State};
use swarm_types::{NodeId, Platform};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

/// Each read is a process, and all nodes of a restored cluster ask at once. Further reads wait.
static READ_PERMITS: Semaphore = Semaphore::const_new(8);
/// An error in the middle of a layer only breaks the transfer. The agent's next attempts get its
/// text from here, without another download.
static FAILED_READS: Mutex<FailedReads> = Mutex::new(BTreeMap::new());
/// Outlasts the attempts of an agent for one layer.
const FAILURE_LIFETIME: Duration = Duration::from_secs(60);

/// By the snapshot and the start of the read.
type FailedReads = BTreeMap<(String, u64), (Instant, VolumeError)>;

/// Stands for the backup where the protocol names a node.
pub(crate) fn backup_source_id() -> NodeId {
    NodeId::from_random(*b"backup of images")
}

#[derive(Clone, Copy)]
pub(crate) struct SavedArchive<'a> {
    state: &'a State,
    settings: &'a BackupSettings,
    source: &'a BackupSource,
    snapshot: &'a BackupSnapshot,
}

impl<'a> SavedArchive<'a> {
    pub(crate) fn newest(state: &'a State) -> Option<Self> {
        let source =
            state.backups().sources().find(|source| source.subject == BackupSubject::Images)?;
        Some(Self {
            state,
            settings: state.backups().settings()?,
            source,
            snapshot: source.snapshots.last()?,
        })
    }

    /// The source does not have the name, so a node keeps the copy of a tag that it has.
    pub(crate) fn offer(self, caller: NodeId, name: &ImageName) -> Option<ImageSource> {
        self.find_for_node(caller, name)?;

        let time = self.snapshot.time;
        let copy = ImageCopy {
            platform: Platform::default(),
            has_name: false,
            is_in_registry: false,
            created_at: time,
            tagged_at: time,
            manifest_digest: None,
            exposed_ports: None,
        };
        Some(ImageSource {
            node: backup_source_id(),
            hostname: "the backup".to_owned(),
            copy,
            is_trusted: name.digest().is_none(),
        })
    }

    /// The caller must have the right to the image. It gets no layer of another image.
    pub(crate) async fn serve(self, caller: NodeId, name: &ImageName, part: ImagePart) -> Body {
        let part = match self.find_for_node(caller, name) {
            Some(image) => self.open_part(image, part).await,
            None => Err(VolumeError::Refused(format!("the backup does not have the image {name}"))),
        };
        encode_transfer(part).await
    }

    fn find_for_node(self, node: NodeId, name: &ImageName) -> Option<&'a SavedImage> {
        let platform = &self.state.node(node)?.api.description.platform;
        let required = |image: &SavedImage| {
            [Platform { architecture: image.architecture.clone(), os: String::new() }]
        };
        self.images_named(name)
            .find(|image| swarm_planner::scheduler::runs_on(&required(image), platform))
    }

    pub(super) fn images(self) -> impl Iterator<Item = &'a SavedImage> {
        self.source.images.iter().filter(|image| image.only_on_worker.is_none())
    }

    pub(super) fn images_named(
        self,
        name: &ImageName,
    ) -> impl Iterator<Item = &'a SavedImage> + use<'a> {
        let name = name.to_string();
        self.images().filter(move |image| image.name == name)
    }

    pub(super) async fn open_part(
        self,
        image: &SavedImage,
        part: ImagePart,
    ) -> Result<PartStream, VolumeError> {
        let ImageDescription { config, layers } =
            read_json(self.read(image.description.clone()).await?).await?;

        let ImagePart::Layer { diff_id, .. } = part else {
            let manifest = ImageManifest {
                config,
                layer_sizes: layers.iter().map(|(_, range)| range.end - range.start).collect(),
            };
            let json = Bytes::from(serde_json::json!(manifest).to_string());
            return Ok(stream::iter([Ok(json)]).boxed());
        };

        let layer = layers.into_iter().find(|(listed, _)| *listed == diff_id);
        let (_, range) = layer.ok_or_else(|| {
            VolumeError::Refused(format!("the image {} does not have this layer", image.name))
        })?;
        self.read(range).await
    }

    /// Dropping the stream ends the process.
    async fn read(self, range: Range<u64>) -> Result<PartStream, VolumeError> {
        let key = (self.snapshot.id.clone(), range.start);
        if let Some((_, error)) = recent_failures().get(&key) {
            return Err(error.clone());
        }

        let permit = READ_PERMITS.acquire().await.expect("the semaphore stays open");
        let process = self.start_process(Transfer::RestoreRange(range))?;
        let guard = process.cancel_guard()?;

        let (chunks_tx, chunks_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
        tokio::task::spawn_blocking(move || {
            let mut output = ChunkWriter(chunks_tx);
            let outcome = process.wait(&mut output, &mut |_| {});
            drop(permit);

            if let Err(error @ VolumeError::Refused(_)) = &outcome {
                recent_failures().insert(key, (Instant::now(), error.clone()));
            }
            if let Err(error) = outcome
                && output.send(Err(error.clone())).is_ok()
            {
                tracing::warn!(%error, "could not read an image from the backup");
            }
        });

        let chunks = ReceiverStream::new(chunks_rx).inspect(move |_| {
            let _ = &guard;
        });
        Ok(chunks.boxed())
    }

    /// Returns the snapshot if the target still has it, and no verification has found damage. A new
    /// snapshot repairs both.
    pub(super) async fn confirm(self) -> Option<Snapshot> {
        if self.source.last_verification.as_ref().is_some_and(|attempt| attempt.failure.is_some()) {
            return None;
        }

        let describe = async {
            let process = self.start_process(Transfer::Describe)?;
            let _guard = process.cancel_guard()?;
            let report =
                tokio::task::spawn_blocking(move || process.wait(&mut io::sink(), &mut |_| {}));
            report.await.map_err(io::Error::other)??.into_snapshot()
        };
        match describe.await {
            Ok(snapshot) => Some(snapshot),
            Err(error) => {
                tracing::info!(
                    %error,
                    "could not find the last backup of the images; saving them again"
                );
                None
            }
        }
    }

    fn start_process(self, transfer: Transfer) -> Result<BackupProcess, VolumeError> {
        let BackupSettings { target, key, .. } = self.settings.clone();
        let repository = Repository {
            target,
            key,
            path: self.source.repository.clone(),
            is_read_only: true,
            epoch: None,
        };
        let operation =
            Operation::Local(Access::Read { snapshot: self.snapshot.id.clone() }, transfer);

        let job = Job::Manager(Box::new(repository), Box::new(operation));
        BackupProcess::start(&program_path()?, &job, None)
    }
}

fn recent_failures() -> MutexGuard<'static, FailedReads> {
    let mut failures = FAILED_READS.lock().expect("the lock is not poisoned");
    failures.retain(|_, (at, _)| at.elapsed() < FAILURE_LIFETIME);
    failures
}

struct ChunkWriter(mpsc::Sender<Result<Bytes, VolumeError>>);

impl ChunkWriter {
    /// A node that stops reading must not keep the permit.
    fn send(&self, chunk: Result<Bytes, VolumeError>) -> io::Result<()> {
        const STALL_TIMEOUT: Duration = Duration::from_secs(60);
        let sent =
            tokio::runtime::Handle::current().block_on(self.0.send_timeout(chunk, STALL_TIMEOUT));
        sent.map_err(|_| {
            io::Error::other(VolumeError::Interrupted(
                "the receiver of the image has stopped".to_owned(),
            ))
        })
    }
}

impl io::Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.send(Ok(Bytes::copy_from_slice(bytes))).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
