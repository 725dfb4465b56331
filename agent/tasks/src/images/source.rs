//! Finds an image in this host's engine, and sends its parts to other nodes.

use super::{
    ImageError, Images,
    config::ImageConfig,
    export::ImageExport,
    layer_store::{StoredImage, StoredLayer},
    references::needs_agent_tag,
    spool::{LayerFile, QUEUED_CHUNKS_MAX, blocking, write_chunks},
};
use futures_util::future::BoxFuture;
use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use swarm_engine::{EngineImage, ImageListing};
use swarm_host::session::ImageServer;
use swarm_protocol::{
    images::{
        ImageCopy, ImageList, ImageManifest, ImageName, ImagePart, ImageQuery, ImageRequest,
        TransferStatus,
    },
    node_stream::StreamCall,
};
use swarm_types::{Platform, deploy::read_exposed_ports, error_chain::chain, lookup::Lookup};
use tokio::sync::{OnceCell, Semaphore, mpsc};
use tokio_util::io::{StreamReader, SyncIoBridge};

/// Further receivers look for other sources, so the number of sources multiplies in a large
/// cluster.
const CONCURRENT_LAYERS_MAX: usize = 12;
/// The files of an export stay this long after their last use, for the other layers and the other
/// receivers.
const EXPORT_LIFETIME: Duration = Duration::from_secs(60);
/// A full cache is emptied.
const CACHE_ENTRIES_MAX: usize = 256;
/// Keeps the list below the size limit of a session's message. The oldest images are left out.
const LIST_BYTES_MAX: usize = swarm_types::limits::NODE_MESSAGE_BYTES_MAX / 2;

pub(super) struct OutgoingImages {
    layer_permits: Semaphore,
    /// By the engine's id.
    exports: Mutex<HashMap<String, Weak<OnceCell<Arc<ImageExport>>>>>,
    /// By the engine's id. The containerd store reveals the config only in an export.
    manifests: Mutex<HashMap<String, ImageManifest>>,
    /// By diff id. A rebuilt image has mostly the same layers.
    layer_sizes: Mutex<HashMap<String, u64>>,
    /// The engine's ids of the images whose configs were sent, by name and diff id. A tag may move
    /// during a transfer.
    offered_layers: Mutex<HashMap<String, String>>,
}

impl Default for OutgoingImages {
    fn default() -> Self {
        let layer_permits = Semaphore::new(CONCURRENT_LAYERS_MAX);
        Self {
            layer_permits,
            exports: Mutex::default(),
            manifests: Mutex::default(),
            layer_sizes: Mutex::default(),
            offered_layers: Mutex::default(),
        }
    }
}

enum PartContent {
    Manifest(ImageManifest),
    Stored(StoredLayer),
    Exported(LayerFile),
}

impl ImageServer for Images {
    fn find(&self, query: ImageQuery) -> BoxFuture<'static, Lookup<ImageCopy>> {
        let images = self.clone();
        Box::pin(
            async move { images.find_copy(&query).await.map_err(|error| chain(&error)).into() },
        )
    }

    fn list(&self) -> BoxFuture<'static, Result<ImageList, String>> {
        let images = self.clone();
        Box::pin(async move {
            let listed = images.engine.list_images(ImageListing::Final).await;
            let mut list = listed.map_err(|error| chain(&error))?;

            for (name, id) in images.tag_times.pins() {
                if let Some(image) = list.0.iter_mut().find(|image| image.id == id) {
                    image.repo_digests.get_or_insert_default().push(name.into());
                }
            }

            let mut bytes = 0;
            list.0.retain(|image| {
                bytes += serde_json::json!(image).to_string().len();
                bytes <= LIST_BYTES_MAX
            });
            Ok(list)
        })
    }

    fn send(&self, call: StreamCall, request: ImageRequest) -> BoxFuture<'static, ()> {
        let images = self.clone();
        Box::pin(async move {
            if let Err(error) = images.send_part(&call, &request).await {
                tracing::info!(
                    image = %request.query.name,
                    error = %chain(&error),
                    "could not send a part of an image"
                );
            }
        })
    }
}

impl Images {
    pub(super) async fn find_copy(
        &self,
        query: &ImageQuery,
    ) -> Result<Option<ImageCopy>, ImageError> {
        let Some(image) = self.find_image(query).await? else { return Ok(None) };

        let pulled = format!("{}@", query.name.repository());
        let manifest_digest =
            image.references().find_map(|reference| reference.strip_prefix(&pulled));
        let is_in_registry = match manifest_digest {
            None => false,
            Some(_) if image.names_as_source(query.name.repository()) => true,
            // The containerd store lists a digest for every tag.
            Some(_) => !self.engine.image_store().await?.is_containerd,
        };
        let has_name = image.references().any(|reference| *reference == query.name.to_string());

        Ok(Some(ImageCopy {
            has_name,
            is_in_registry,
            created_at: image
                .created_at()
                .max(self.tag_times.get(&query.name, &image.id).unwrap_or_default()),
            tagged_at: image.tagged_at(),
            manifest_digest: manifest_digest.map(str::to_owned),
            exposed_ports: Some(read_exposed_ports(&image.config)),
            platform: Platform { architecture: image.architecture, os: image.os },
        }))
    }

    pub(super) async fn find_image(
        &self,
        query: &ImageQuery,
    ) -> Result<Option<EngineImage>, ImageError> {
        let is_in_repository = |image: &EngineImage| {
            image
                .references()
                .filter_map(|reference| ImageName::parse(reference))
                .any(|name| name.repository() == query.name.repository())
                || self.tag_times.pins().get(&query.name) == Some(&image.id)
        };

        let image = self.find_in_any_repository(query).await?;
        Ok(image.filter(|image| !query.requires_repository || is_in_repository(image)))
    }

    async fn find_in_any_repository(
        &self,
        ImageQuery { name, accepts_registry_digest, .. }: &ImageQuery,
    ) -> Result<Option<EngineImage>, ImageError> {
        if (name.digest().is_none() || *accepts_registry_digest)
            && let Some(image) = self.engine.find_image(&name.to_string()).await?
        {
            return Ok(Some(image));
        }

        let tagged = self.engine.find_image(&name.agent_tag()).await?;
        if tagged.is_some() {
            return Ok(tagged);
        }
        let Some(digest) = name.digest() else { return Ok(None) };

        // Only the classic store knows an image by the digest of its config.
        match (self.engine.find_image(digest).await?, self.tag_times.pins().get(name)) {
            (Some(image), _) if !self.engine.image_store().await?.is_containerd => Ok(Some(image)),
            (_, Some(id)) => Ok(self.engine.find_image(id).await?),
            _ => Ok(None),
        }
    }

    /// Makes the engine keep the image under the digest of its config, so that it outlives the next
    /// build under its name.
    pub(super) async fn pin_here(&self, query: &ImageQuery) -> Result<ImageManifest, ImageError> {
        let image = self
            .find_image(query)
            .await?
            .ok_or_else(|| ImageError::Missing(query.name.to_string()))?;
        self.pin_image(&image, &query.name).await
    }

    pub(super) async fn pin_image(
        &self,
        image: &EngineImage,
        name: &ImageName,
    ) -> Result<ImageManifest, ImageError> {
        let manifest = self.describe(&image.id).await?;
        let pinned = ImageConfig::parse(manifest.clone())?.pinned_name(name);

        let tag = pinned.agent_tag();
        let needs_tag = needs_agent_tag(image, &pinned);
        let has_tag = image.tags().any(|present| *present == tag);
        match (needs_tag, has_tag) {
            (true, false) => self.engine.tag_image(&image.id, &tag).await?,
            // The operator has given the tag back to an earlier build.
            (false, true) if name.digest().is_none() => {
                self.engine.remove_image(&tag).if_present().await?
            }
            _ => {}
        }

        if !needs_tag {
            let kept = async {
                self.tag_times.record_pin(pinned, image).await?;
                // Some builders report no event when they move a tag.
                self.tag_times.ensure_pins_are_tagged(&self.engine).await
            };
            if let Err(error) = kept.await {
                tracing::warn!(
                    image = %name,
                    error = %chain(&error),
                    "could not protect the pinned builds from a prune"
                );
            }
        }

        image.diff_ids().for_each(|diff_id| {
            cache(&self.outgoing.offered_layers, &format!("{name} {diff_id}"), image.id.clone())
        });
        Ok(manifest)
    }

    async fn describe(&self, id: &str) -> Result<ImageManifest, ImageError> {
        if let Some(manifest) =
            self.outgoing.manifests.lock().expect("the lock is not poisoned").get(id)
        {
            return Ok(manifest.clone());
        }

        let outgoing = Arc::clone(&self.outgoing);
        let stored = self.read_store(id, move |image| {
            let size = |layer: &StoredLayer| layer_size(&outgoing.layer_sizes, layer);
            Ok(ImageManifest {
                layer_sizes: image.layers.iter().map(size).collect::<io::Result<_>>()?,
                config: image.config,
            })
        });
        let manifest = match stored.await? {
            Some(manifest) => manifest,
            None => self.export(id).await?.manifest.clone(),
        };

        cache(&self.outgoing.manifests, id, manifest.clone());
        Ok(manifest)
    }

    /// Returns `None` if the engine's files are not usable.
    async fn read_store<T: Send + 'static>(
        &self,
        id: &str,
        read: impl FnOnce(StoredImage) -> io::Result<T> + Send + 'static,
    ) -> Result<Option<T>, ImageError> {
        let store = self.engine.image_store().await?;
        if store.is_containerd || store.driver != "overlay2" {
            return Ok(None);
        }
        let Some(root) = store.root else { return Ok(None) };

        let id = id.to_owned();
        let result = blocking(move || read(StoredImage::open(&root, &id)?)).await;
        if let Err(error) = &result {
            tracing::info!(
                %error,
                "could not read an image from the engine's files; saving it instead"
            );
        }
        Ok(result.ok())
    }

    /// Concurrent callers share one export.
    pub(super) async fn export(&self, id: &str) -> Result<Arc<ImageExport>, ImageError> {
        let cell = {
            let mut exports = self.outgoing.exports.lock().expect("the lock is not poisoned");
            exports.retain(|_, cell| cell.strong_count() > 0);
            let cell = exports.get(id).and_then(Weak::upgrade).unwrap_or_default();
            exports.insert(id.to_owned(), Arc::downgrade(&cell));
            cell
        };

        let export = cell.get_or_try_init(|| async {
            let archive = StreamReader::new(self.engine.save_image(id).await?);
            let archive = SyncIoBridge::new(archive);
            let spool_dir = self.spool_dir.clone();
            Ok::<_, ImageError>(Arc::new(
                blocking(move || ImageExport::read(archive, &spool_dir)).await?,
            ))
        });
        let export = Arc::clone(export.await?);

        // The map has only a weak reference, so this one keeps the files for later requests.
        tokio::spawn(async move {
            tokio::time::sleep(EXPORT_LIFETIME).await;
            drop(cell);
        });
        Ok(export)
    }

    /// Connects first, because an export can take longer than the manager waits for the connection.
    async fn send_part(&self, call: &StreamCall, request: &ImageRequest) -> Result<(), ImageError> {
        let (chunks_tx, chunks_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let until_read = self.managers()?.accept_call(call, chunks_rx).await?;

        let permit = self.outgoing.layer_permits.try_acquire();
        let content = match permit {
            Err(_) if request.part != ImagePart::Manifest => Err(ImageError::Busy),
            _ => self.open_part(request).await,
        };

        let sent = write_chunks(chunks_tx, move |output| write_part(content, output)).await;
        until_read.await;
        Ok(sent?)
    }

    async fn open_part(
        &self,
        ImageRequest { query, part }: &ImageRequest,
    ) -> Result<PartContent, ImageError> {
        let ImagePart::Layer { diff_id, forces_export } = part else {
            return self.pin_here(query).await.map(PartContent::Manifest);
        };

        let image = self
            .find_image(query)
            .await?
            .filter(|image| image.diff_ids().any(|present| present == diff_id));
        let missing = || ImageError::Missing(format!("{} with layer {diff_id}", query.name));
        let offered = || {
            self.outgoing
                .offered_layers
                .lock()
                .expect("the lock is not poisoned")
                .get(&format!("{} {diff_id}", query.name))
                .cloned()
        };
        let id = image.map(|image| image.id).or_else(offered).ok_or_else(missing)?;

        if !forces_export
            && let Some(image) = self.read_store(&id, Ok).await?
            && let Some(layer) = image.layers.into_iter().find(|layer| layer.diff_id == *diff_id)
        {
            return Ok(PartContent::Stored(layer));
        }

        let export = self.export(&id).await?;
        let file = export.layers.get(diff_id).cloned().ok_or_else(missing)?;
        Ok(PartContent::Exported(file))
    }
}

/// Blocks.
fn layer_size(sizes: &Mutex<HashMap<String, u64>>, layer: &StoredLayer) -> io::Result<u64> {
    let cached = sizes.lock().expect("the lock is not poisoned").get(&layer.diff_id).copied();
    if let Some(size) = cached {
        return Ok(size);
    }

    let size = layer.archive_size()?;
    cache(sizes, &layer.diff_id, size);
    Ok(size)
}

fn write_part(
    content: Result<PartContent, ImageError>,
    output: &mut impl io::Write,
) -> io::Result<()> {
    let content = match content {
        Ok(content) => content,
        Err(ImageError::Busy) => return output.write_all(&[TransferStatus::Busy as u8]),
        Err(error) => {
            return output
                .write_all(&[&[TransferStatus::Failed as u8], chain(&error).as_bytes()].concat());
        }
    };

    output.write_all(&[TransferStatus::Data as u8])?;
    match content {
        PartContent::Manifest(manifest) => Ok(serde_json::to_writer(output, &manifest)?),
        PartContent::Stored(layer) => layer.write_archive(output),
        PartContent::Exported(mut file) => io::copy(&mut file, output).map(drop),
    }
}

fn cache<T>(entries: &Mutex<HashMap<String, T>>, key: &str, value: T) {
    let mut entries = entries.lock().expect("the lock is not poisoned");
    if entries.len() >= CACHE_ENTRIES_MAX {
        entries.clear();
    }
    entries.insert(key.to_owned(), value);
}
