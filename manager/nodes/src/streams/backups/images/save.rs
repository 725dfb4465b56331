//! Reads the selected images, and passes their archive to `swarm-backup`.

use super::{
    archive::{ArchiveWriter, ImageDescription, digest_of, list_layers},
    parts::{PartStream, decode_transfer, read_json},
    saved::SavedArchive,
    selection::{
        ImageOrigin, ImageUse, SelectedImage, list_unselected_tags, list_used_images, query_for,
        select_origins,
    },
};
use crate::{
    relay::{SearchImage, Selection},
    streams::{NodeStreams, images::rules::NODE_TIMEOUT},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    sync::atomic::AtomicU64,
};
use swarm_backup_job::{
    Access, BackupProcess, Job, Operation, Repository, Snapshot, Transfer, program_path,
};
use swarm_protocol::{
    images::{ImageManifest, ImageName, ImagePart, ImageRequest, ImageSource, SearchMethod},
    volumes::VolumeError,
};
use swarm_rpc::node_stream::QUEUED_CHUNKS_MAX;
use swarm_state::{SavedImage, State};
use swarm_types::{Labels, NodeId, Timestamp};
use tokio::{sync::mpsc, task::spawn_blocking};

const ARCHIVE_NAME: &str = "images.tar";
/// A search waits several seconds for a silent node.
const CONCURRENT_SEARCHES_MAX: usize = 8;

impl NodeStreams {
    /// Returns the last snapshot again if no image has changed. Dropping the future ends the
    /// process, and leaves no partial snapshot.
    pub(in crate::streams) async fn back_up_images(
        &self,
        repository: Repository,
        time: Timestamp,
        done_bytes: &AtomicU64,
    ) -> Result<(Snapshot, Vec<SavedImage>), VolumeError> {
        let state = self.store.state();
        let mut images = select_images(self, &state).await?;
        let omitted = find_worker_tags(self, &state, &images).await;

        if let Some(archive) = SavedArchive::newest(&state)
            && let saved = Vec::from_iter(archive.images().cloned())
            && is_unchanged(self, &images, &saved).await
            && let Some(snapshot) = archive.confirm().await
        {
            return Ok((Snapshot { time, added_bytes: 0, ..snapshot }, [saved, omitted].concat()));
        }

        let transfer =
            Transfer::SaveStream { name: ARCHIVE_NAME.to_owned(), labels: Labels::new() };
        let access =
            Access::Append { time, hostname: String::new(), limit: None, preloaded_bytes: 0 };
        let job = Job::Manager(Box::new(repository), Box::new(Operation::Local(access, transfer)));

        // Each origin that fails starts the archive again, with a new process.
        loop {
            let mut process = BackupProcess::start(&program_path()?, &job, None)?;
            let _guard = process.cancel_guard()?;

            let (chunks_tx, mut chunks_rx) = mpsc::channel::<Bytes>(QUEUED_CHUNKS_MAX);
            let upload = spawn_blocking(move || {
                std::iter::from_fn(|| chunks_rx.blocking_recv())
                    .try_for_each(|chunk| process.write_all(&chunk))
                    .map(|()| process)
            });
            let written =
                write_archive(self, &mut images, ArchiveWriter::new(chunks_tx, done_bytes)).await;

            // A failure of the process also fails the archive, so it comes first.
            let process = upload.await.map_err(io::Error::other)??;
            if let Some(saved) = written? {
                let report = spawn_blocking(move || process.wait(&mut io::sink(), &mut |_| {}))
                    .await
                    .map_err(io::Error::other)??;
                return Ok((report.into_snapshot()?, [saved, omitted].concat()));
            }
        }
    }
}

pub(super) async fn select_images<'a>(
    streams: &NodeStreams,
    state: &'a State,
) -> Result<Vec<SelectedImage<'a>>, VolumeError> {
    let searches =
        Vec::from_iter(list_used_images(state).into_iter().map(|(name, image_use)| async move {
            let search = streams.search(&query_for(&name)).await;
            select_origins(state, &name, image_use, search)
        }));
    stream::iter(searches).buffered(CONCURRENT_SEARCHES_MAX).try_concat().await
}

/// Returns the tags that no backup has, because a node whose tags do not count has built or loaded
/// them. A node learns a name only if its tasks or its engine have it.
pub(super) async fn find_worker_tags(
    streams: &NodeStreams,
    state: &State,
    selected: &[SelectedImage<'_>],
) -> Vec<SavedImage> {
    let tags = list_unselected_tags(state, selected).into_iter();
    let searches =
        Vec::from_iter(tags.map(|(name, nodes)| find_worker_tag(streams, state, name, nodes)));

    let omitted: Vec<_> = stream::iter(searches).buffered(CONCURRENT_SEARCHES_MAX).collect().await;
    omitted.into_iter().flatten().collect()
}

async fn find_worker_tag(
    streams: &NodeStreams,
    state: &State,
    name: ImageName,
    mut nodes: BTreeSet<NodeId>,
) -> Option<SavedImage> {
    let request =
        |method| SearchImage { query: query_for(&name), method, time_limit: NODE_TIMEOUT };

    // The service is scaled to 0, or its job has yet to run.
    if nodes.is_empty() {
        let all = Selection::Only(state.nodes().map(|node| node.id()).collect());
        nodes = streams.nodes.ask::<SearchImage>(all, &request(SearchMethod::ByList)).await.holders;
    }

    let node_count = nodes.len();
    let search = streams
        .nodes
        .ask::<SearchImage>(Selection::Only(nodes), &request(SearchMethod::ByName))
        .await;

    // The containerd store does not tell a pull from a build, so the name decides there.
    let built = search.sources.iter().find(|ImageSource { copy, .. }| {
        let is_pulled =
            copy.is_in_registry || (name.has_registry() && copy.manifest_digest.is_some());
        copy.has_name && !is_pulled
    });

    let name = name.to_string();
    if let Some(source) = built {
        let only_on_worker = Some(state.hostname(source.node));
        Some(SavedImage { name, only_on_worker, ..SavedImage::default() })
    } else if search.sources.is_empty() && search.response_count < node_count {
        // The loss of the worker must not make the backup complete.
        let mut recorded = state.backups().sources().flat_map(|source| &source.images);
        recorded.find(|image| image.name == name && image.only_on_worker.is_some()).cloned()
    } else {
        None
    }
}

/// Reads no layer. An error counts as a change, and the new archive then reports it.
pub(super) async fn is_unchanged(
    streams: &NodeStreams,
    images: &[SelectedImage<'_>],
    saved: &[SavedImage],
) -> bool {
    let mut unchanged = 0;
    for image in images {
        let name = image.name.to_string();
        let before = saved
            .iter()
            .find(|saved| saved.name == name && saved.architecture == image.architecture);

        // A digest names the same image forever.
        if before.is_some() && image.name.digest().is_some() {
            unchanged += 1;
            continue;
        }

        for origin in &image.origins {
            match read_manifest(streams, &image.name, *origin).await {
                Ok(None) => {}
                Ok(Some(manifest))
                    if before.is_some_and(|before| {
                        before.config_digest == digest_of(&manifest.config)
                    }) =>
                {
                    unchanged += 1;
                    break;
                }
                _ => return false,
            }
        }
    }

    unchanged == saved.len()
}

/// Returns `None` if an origin has failed and was dropped. The caller then starts a new archive.
pub(super) async fn write_archive(
    streams: &NodeStreams,
    images: &mut [SelectedImage<'_>],
    mut archive: ArchiveWriter<'_>,
) -> Result<Option<Vec<SavedImage>>, VolumeError> {
    let mut saved = Vec::new();
    for image in images {
        while let Some(&origin) = image.origins.front() {
            match copy_image(streams, image, origin, &mut archive).await {
                Ok(Some(copied)) => {
                    saved.push(copied);
                    break;
                }
                Ok(None) => _ = image.origins.pop_front(),
                Err(error) => {
                    return drop_failed_origin(&streams.store.state(), image, error).map(|()| None);
                }
            }
        }
    }

    archive.finish().await?;
    Ok(Some(saved))
}

/// Fails with the last origin. An image that only a rollback needs may be lost for good, and must
/// not fail each later backup.
fn drop_failed_origin(
    state: &State,
    image: &mut SelectedImage<'_>,
    mut error: VolumeError,
) -> Result<(), VolumeError> {
    let is_lost = matches!(
        (image.origins.front(), &error),
        (Some(ImageOrigin::Backup(..)), VolumeError::Refused(_))
    );

    let origin = match image.origins.pop_front() {
        Some(ImageOrigin::Node { id, .. }) => format!("node {}", state.hostname(id)),
        _ => "the last backup".to_owned(),
    };
    let (VolumeError::Refused(text) | VolumeError::Interrupted(text)) = &mut error;
    *text = format!("could not read the image {} from {origin}: {text}", image.name);
    tracing::warn!("{error}");

    let is_dispensable = is_lost && image.image_use == ImageUse::PreviousSpec;
    if image.origins.is_empty() && !is_dispensable { Err(error) } else { Ok(()) }
}

/// Writes nothing if the origin has no manifest.
async fn copy_image(
    streams: &NodeStreams,
    SelectedImage { name, architecture, .. }: &SelectedImage<'_>,
    origin: ImageOrigin<'_>,
    archive: &mut ArchiveWriter<'_>,
) -> Result<Option<SavedImage>, VolumeError> {
    let Some(manifest) = read_manifest(streams, name, origin).await? else { return Ok(None) };
    let forces_export = matches!(origin, ImageOrigin::Node { forces_export: true, .. });

    let mut layers = Vec::new();
    for (diff_id, size) in list_layers(&manifest)? {
        let range = match archive.find_layer(&diff_id) {
            Some(range) => range,
            None => {
                let part = ImagePart::Layer { diff_id: diff_id.clone(), forces_export };
                let content = open_part(streams, name, origin, part).await?;
                archive.add_layer(&diff_id, size, content).await?
            }
        };
        layers.push((diff_id, range));
    }

    let config_digest = digest_of(&manifest.config);
    let description =
        archive.add_image(name, &ImageDescription { config: manifest.config, layers }).await?;
    Ok(Some(SavedImage {
        name: name.to_string(),
        architecture: architecture.clone(),
        config_digest,
        description,
        only_on_worker: None,
    }))
}

/// Returns `None` if the config has another digest than the name. The node then has a copy of a
/// registry's image.
async fn read_manifest(
    streams: &NodeStreams,
    name: &ImageName,
    origin: ImageOrigin<'_>,
) -> Result<Option<ImageManifest>, VolumeError> {
    let part = open_part(streams, name, origin, ImagePart::Manifest).await?;
    let manifest: ImageManifest = read_json(part).await?;

    match name.digest() {
        Some(digest) if digest != digest_of(&manifest.config) => Ok(None),
        _ => Ok(Some(manifest)),
    }
}

async fn open_part(
    streams: &NodeStreams,
    name: &ImageName,
    origin: ImageOrigin<'_>,
    part: ImagePart,
) -> Result<PartStream, VolumeError> {
    match origin {
        ImageOrigin::Backup(archive, image) => archive.open_part(image, part).await,
        ImageOrigin::Node { id, .. } => {
            let transfer =
                streams.request_part(id, ImageRequest { query: query_for(name), part }).await;
            decode_transfer(transfer.map_err(|error| VolumeError::Interrupted(error.to_string()))?)
                .await
        }
    }
}
