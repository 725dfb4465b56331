//! Fetches an image from the nodes that have it, and loads it into the engine.

use super::{
    ImageError, Images,
    archive::{missing_layers, write_archive},
    config::{ImageConfig, Layer, hex_of},
    references::needs_agent_tag,
    resolution::{Choice, Purpose, choose_image},
    spool::{LayerFile, QUEUED_CHUNKS_MAX, blocking, write_chunks},
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    io,
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};
use swarm_engine::EngineImage;
use swarm_protocol::images::{
    FindImageRequest, FindImageResponse, ImageName, ImagePart, ImageQuery, ImageSource, SearchKind,
};
use swarm_types::error_chain::chain;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::{StreamReader, SyncIoBridge};

/// Each layer comes from another source, if there are enough.
const CONCURRENT_LAYERS_MAX: usize = 4;
/// The attempts for one part outlast the election of a manager and the restart of an agent.
const FAILURES_MAX: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// A node that only claims to have an image must not delay its pull for long. An honest source has
/// the config ready for a later attempt.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest wait for busy sources, or for the node that pulls the image.
const WAIT_MAX: Duration = Duration::from_secs(900);

/// The transfers that at least one caller waits for.
#[derive(Default)]
pub(super) struct IncomingImages(Mutex<HashMap<ImageName, Weak<Transfer>>>);

#[derive(Default)]
struct Transfer {
    /// The other callers find the image when the holder is done. If it gives up, the next one
    /// continues with its layers.
    turn: tokio::sync::Mutex<()>,
    state: Mutex<TransferState>,
}

#[derive(Default)]
struct TransferState {
    puller: Option<String>,
    /// The layers to receive, with the bytes received and their source.
    progress: BTreeMap<Layer, (u64, String)>,
    /// The layers with the right digest, by diff id.
    files: BTreeMap<String, LayerFile>,
}

impl Transfer {
    fn state(&self) -> MutexGuard<'_, TransferState> {
        self.state.lock().expect("the lock is not poisoned")
    }
}

impl Images {
    /// Records the image that `reference` names after a pull or a load. If the engine had an image
    /// of that name before, the new one belongs to the owner of the old one.
    pub(crate) async fn record_fetch(&self, reference: &str, had_copy: bool) {
        if let Err(error) = self.try_record_fetch(reference, had_copy).await {
            tracing::warn!(
                image = reference,
                error = %chain(&error),
                "could not record a fetched image"
            );
        }
    }

    async fn try_record_fetch(&self, reference: &str, had_copy: bool) -> Result<(), ImageError> {
        let Some(name) = ImageName::parse(reference) else { return Ok(()) };
        if had_copy && !self.fetched.records().await.iter().any(|(_, known)| *known == name) {
            return Ok(());
        }

        let Some(image) = self.engine.find_image(reference).await? else { return Ok(()) };
        Ok(self.fetched.add((image.id, name)).await?)
    }

    /// Puts the image into the engine, for `container_reference`. Returns false if no node
    /// has it, or this node has to pull it. Dropping the future cancels the transfer, unless
    /// another caller waits for it.
    pub async fn ensure(&self, request: &FindImageRequest) -> Result<bool, ImageError> {
        let name = &request.name;
        let transfer = self.join_transfer(name);
        let _turn = transfer.turn.lock().await;

        let has_copy = self.keep_if_present(name, request.kind).await?.is_some();
        if has_copy && name.digest().is_some() {
            return Ok(true);
        }

        let search = match self.find_sources(request, &transfer).await {
            Err(_) if has_copy => return Ok(true),
            search => search?,
        };
        let Choice::Source(..) = choose_image(name, &search, Purpose::Container { has_copy })?
        else {
            return Ok(has_copy);
        };

        let fetched = self.fetch(request, search, &transfer).await;
        transfer.state().progress.clear();
        fetched.map(|()| true)
    }

    /// Like [`Self::ensure`], for a registry's digest whose pull has failed. The sources are the
    /// nodes that have run the service.
    pub(crate) async fn ensure_from_service(
        &self,
        name: &ImageName,
        kind: SearchKind,
        service: swarm_types::ServiceId,
    ) -> Result<bool, ImageError> {
        let request =
            FindImageRequest { service: Some(service), ..FindImageRequest::new(name, kind) };
        let transfer = self.join_transfer(name);
        let _turn = transfer.turn.lock().await;

        let search = self.managers()?.find(&request).await?;
        // A restricted task takes only a copy that it can verify against a record.
        if search.sources.is_empty()
            || (kind == SearchKind::ForRestrictedTask && search.recorded_configs.is_empty())
        {
            return Ok(false);
        }

        let fetched = self.fetch(&request, search, &transfer).await;
        transfer.state().progress.clear();
        fetched.map(|()| true)
    }

    fn join_transfer(&self, name: &ImageName) -> Arc<Transfer> {
        let mut transfers = self.incoming.0.lock().expect("the lock is not poisoned");
        transfers.retain(|_, transfer| transfer.strong_count() > 0);

        let transfer = transfers.get(name).and_then(Weak::upgrade).unwrap_or_default();
        transfers.insert(name.clone(), Arc::downgrade(&transfer));
        transfer
    }

    /// Describes the transfer of the image for a task's status.
    pub fn progress(&self, name: &ImageName) -> Option<String> {
        let transfer =
            self.incoming.0.lock().expect("the lock is not poisoned").get(name)?.upgrade()?;
        let state = transfer.state();
        let image = name.repository();
        if let Some(puller) = &state.puller {
            return Some(format!("waiting for {puller} to pull {image}"));
        }

        let sources = state.progress.values().map(|(_, source)| source.as_str());
        let sources = BTreeSet::from_iter(sources.filter(|source| !source.is_empty()));
        if sources.is_empty() {
            return None;
        }

        let sources = Vec::from_iter(sources).join(", ");
        let received = megabytes(state.progress.values().map(|(received, _)| *received));
        let total = megabytes(state.progress.keys().map(|layer| layer.size));
        Some(format!("fetching {image} from {sources}: {received} of {total} MB"))
    }

    /// Returns the engine's copy, and gives it the agent's tag if necessary. The cluster socket
    /// always uses that tag.
    async fn keep_if_present(
        &self,
        name: &ImageName,
        kind: SearchKind,
    ) -> Result<Option<EngineImage>, ImageError> {
        let tag = name.agent_tag();
        let Some(image) = self.find_image(&ImageQuery::new(name, false).for_search(kind)).await?
        else {
            return Ok(None);
        };

        let needs_tag = kind == SearchKind::Pinned || needs_agent_tag(&image, name);
        if needs_tag && !image.tags().any(|present| *present == tag) {
            self.engine.tag_image(&image.id, &tag).await?;
        }
        Ok(Some(image))
    }

    async fn find_sources(
        &self,
        request: &FindImageRequest,
        transfer: &Transfer,
    ) -> Result<FindImageResponse, ImageError> {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let search = self.managers()?.find(request).await;
            let puller = match &search {
                Ok(search) if Instant::now() < deadline => search.puller.clone(),
                _ => None,
            };
            transfer.state().puller.clone_from(&puller);
            if puller.is_none() {
                return search;
            }

            sleep(RETRY_DELAY).await;
        }
    }

    pub(super) async fn fetch_config_in_time(
        &self,
        source: &ImageSource,
        request: &FindImageRequest,
        recorded: &BTreeSet<String>,
    ) -> Result<ImageConfig, ImageError> {
        timeout(CONFIG_TIMEOUT, self.fetch_config(source, request, recorded))
            .await
            .map_err(|_| ImageError::Broken)?
    }

    async fn fetch(
        &self,
        request: &FindImageRequest,
        search: FindImageResponse,
        transfer: &Transfer,
    ) -> Result<(), ImageError> {
        let FindImageResponse { mut sources, ref recorded_configs, .. } = search;
        let name = &request.name;
        // Another source of a tag may have another image.
        if name.digest().is_none() {
            sources.truncate(1);
        }

        let fetch_config = |source, _| async move {
            self.fetch_config_in_time(&source, request, recorded_configs).await
        };
        let config = self.with_retries(request, sources.clone(), 0, fetch_config).await?;

        let pinned = config.pinned_name(name);
        let present = self.keep_if_present(&pinned, request.kind).await?;
        if present.is_none() {
            let is_containerd = self.engine.image_store().await?.is_containerd;
            let present = self.engine.inspect_all_images().await?;
            let missing = missing_layers(&config, &present, is_containerd);
            self.receive_layers(request, &sources, &missing, &present, transfer).await?;

            if let Err(error) = self.load(&config, name, transfer).await {
                if config.layers.iter().all(|layer| missing.contains(layer)) {
                    return Err(error);
                }

                // A prune may have removed the omitted layers.
                tracing::info!(
                    image = %name,
                    error = %chain(&error),
                    "could not load an image; fetching all of its layers"
                );
                let all_layers: BTreeSet<Layer> = config.layers.iter().cloned().collect();
                self.receive_layers(request, &sources, &all_layers, &[], transfer).await?;
                self.load(&config, name, transfer).await?;
            }
        }

        if *name != pinned {
            let reference = match present {
                Some(image) => image.id,
                None => pinned.agent_tag(),
            };
            self.engine.tag_image(&reference, &name.agent_tag()).await?;
        }
        Ok(())
    }

    async fn receive_layers(
        &self,
        request: &FindImageRequest,
        sources: &[ImageSource],
        layers: &BTreeSet<Layer>,
        present: &[EngineImage],
        transfer: &Transfer,
    ) -> Result<(), ImageError> {
        let mut remote = Vec::new();
        for layer in layers {
            if transfer.state().files.contains_key(&layer.diff_id) {
                continue;
            }
            match self.copy_own_layer(layer, present).await {
                Some(file) => drop(transfer.state().files.insert(layer.diff_id.clone(), file)),
                None => remote.push(layer.clone()),
            }
        }

        transfer.state().progress =
            remote.iter().map(|layer| (layer.clone(), Default::default())).collect();
        let bytes = remote.iter().map(|layer| layer.size).fold(0, u64::saturating_add);
        let layer_count = remote.len();

        let transfers =
            stream::iter(remote.into_iter().enumerate()).map(|(index, layer)| async move {
                let layer = &layer;
                let receive = |source, forces_export| {
                    self.receive_layer(request, source, layer, forces_export, transfer)
                };
                self.with_retries(request, sources.to_vec(), index, receive).await
            });
        transfers.buffer_unordered(CONCURRENT_LAYERS_MAX).try_collect::<()>().await?;

        let sources = BTreeSet::from_iter(
            transfer.state().progress.values().map(|(_, source)| source.clone()),
        );
        tracing::info!(
            image = %request.name,
            layers = layer_count,
            bytes,
            sources = Vec::from_iter(sources).join(","),
            "fetched an image from other nodes"
        );
        Ok(())
    }

    /// The containerd store may have the layer only in compressed form, which it does not reuse for
    /// a load.
    async fn copy_own_layer(&self, layer: &Layer, present: &[EngineImage]) -> Option<LayerFile> {
        let image = present.iter().find(|image| {
            !image.descriptor.is_null() && image.diff_ids().any(|diff_id| diff_id == layer.diff_id)
        })?;

        let export = self
            .export(&image.id)
            .await
            .inspect_err(|error| tracing::debug!(error = %chain(error), "could not save an image"));
        export.ok()?.layers.get(&layer.diff_id).filter(|file| file.layer == *layer).cloned()
    }

    /// Tries the sources in turn from `first` on, and looks for new ones after each failure. The
    /// flag tells that a digest was wrong.
    async fn with_retries<T, F: Future<Output = Result<T, ImageError>>>(
        &self,
        request: &FindImageRequest,
        mut sources: Vec<ImageSource>,
        first: usize,
        attempt: impl Fn(ImageSource, bool) -> F,
    ) -> Result<T, ImageError> {
        let name = &request.name;
        let mut rejected = BTreeSet::new();
        let deadline = Instant::now() + WAIT_MAX;
        let mut index = first;
        let mut failures = 0;
        let mut was_damaged = false;

        loop {
            let source = sources[index % sources.len()].clone();
            let node = source.node;
            let hostname = source.hostname.clone();
            let error = match attempt(source, was_damaged).await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            tracing::info!(
                image = %name,
                source = hostname,
                error = %chain(&error),
                "could not fetch a part of an image"
            );

            // Another attempt would return the same image.
            if matches!(error, ImageError::WrongImage(_)) {
                rejected.insert(node);
                sources.retain(|source| source.node != node);
                if sources.is_empty() {
                    return Err(ImageError::Fetch { hostname, source: Box::new(error) });
                }
                continue;
            }

            was_damaged |= matches!(error, ImageError::Digest(_));
            // A busy source counts as a failure only after the deadline.
            if !matches!(error, ImageError::Busy) || Instant::now() > deadline {
                failures += 1;
            }
            if failures >= FAILURES_MAX || matches!(error, ImageError::Io(_)) {
                return Err(ImageError::Fetch { hostname, source: Box::new(error) });
            }

            sleep(RETRY_DELAY).await;
            // Another source of a tag may have another image.
            if name.digest().is_some()
                && let Ok(search) = self.managers()?.find(request).await
                && search.sources.iter().any(|source| !rejected.contains(&source.node))
            {
                sources = search
                    .sources
                    .into_iter()
                    .filter(|source| !rejected.contains(&source.node))
                    .collect();
            }

            if let Some(failed) = sources.iter().position(|source| source.node == node) {
                index = failed + 1;
            }
        }
    }

    async fn receive_layer(
        &self,
        request: &FindImageRequest,
        source: ImageSource,
        layer: &Layer,
        forces_export: bool,
        transfer: &Transfer,
    ) -> Result<(), ImageError> {
        transfer.state().progress.insert(layer.clone(), (0, source.hostname));
        let part = ImagePart::Layer { diff_id: layer.diff_id.clone(), forces_export };
        let mut reader = self.managers()?.fetch(source.node, request, part).await?;

        let (chunks_tx, chunks_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let content = SyncIoBridge::new(StreamReader::new(
            ReceiverStream::new(chunks_rx).map(io::Result::Ok),
        ));
        let spool_dir = self.spool_dir.clone();
        let mut received = 0;
        let file = blocking(move || LayerFile::create(&spool_dir, content));

        while let Some(chunk) = reader.next().await? {
            received += chunk.len() as u64;
            transfer.state().progress.entry(layer.clone()).or_default().0 = received;
            // The result of the writer or the digest tells the reason.
            if chunks_tx.send(chunk).await.is_err() || received > layer.size {
                break;
            }
        }
        drop(chunks_tx);

        let file = file.await?;
        if file.layer != *layer {
            return Err(ImageError::Digest(layer.diff_id.clone()));
        }

        transfer.state().files.insert(layer.diff_id.clone(), file);
        Ok(())
    }

    /// Loads under a temporary tag, because the containerd store tags an image even if it cannot
    /// unpack it.
    async fn load(
        &self,
        config: &ImageConfig,
        name: &ImageName,
        transfer: &Transfer,
    ) -> Result<(), ImageError> {
        let temporary = format!("{}:loading-{}", name.repository(), hex_of(&config.digest));
        let files = transfer.state().files.values().cloned().collect();
        let archived = config.clone();
        let reference = temporary.clone();

        let (archive_tx, archive_rx) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let written = write_chunks(archive_tx, move |output| {
            write_archive(output, &archived, &reference, files)
        });
        let load = self.engine.load_image(archive_rx).into_future();
        let (loaded, written) = tokio::join!(load, written);

        let tag = config.pinned_name(name).agent_tag();
        let tagged = match (loaded, written) {
            (Err(error), _) => Err(error.into()),
            (_, Err(error)) => Err(error.into()),
            (Ok(()), Ok(())) => {
                self.engine.tag_image(&temporary, &tag).await.map_err(ImageError::from)
            }
        };
        let removed = self.engine.remove_image(&temporary).if_present().await;

        tagged?;
        self.record_fetch(&tag, false).await;
        Ok(removed?)
    }
}

fn megabytes(sizes: impl Iterator<Item = u64>) -> u64 {
    sizes.fold(0, u64::saturating_add).div_ceil(1_000_000)
}
