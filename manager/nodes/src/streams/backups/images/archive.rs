//! Writes the tar archive of a snapshot. `docker load` reads it, and a manager reads single files
//! from it by their positions.

use super::parts::PartStream;
use aws_lc_rs::digest::{Context, Digest, SHA256, digest};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    ops::Range,
    sync::atomic::{AtomicU64, Ordering},
};
use swarm_protocol::{
    images::{ImageManifest, ImageName},
    volumes::VolumeError,
};
use tokio::sync::mpsc;

const BLOCK_BYTES: usize = 512;

/// The file at [`swarm_state::SavedImage::description`].
#[derive(Serialize, Deserialize)]
pub(super) struct ImageDescription {
    pub(super) config: String,
    /// The diff id and the position of each layer, in the order of the config.
    pub(super) layers: Vec<(String, Range<u64>)>,
}

/// The archive is unusable after an error.
pub(super) struct ArchiveWriter<'a> {
    chunks_tx: mpsc::Sender<Bytes>,
    position: &'a AtomicU64,
    /// By diff id.
    layers: BTreeMap<String, Range<u64>>,
    /// The entries of Docker's `manifest.json`.
    entries: Vec<Value>,
}

impl<'a> ArchiveWriter<'a> {
    pub(super) fn new(chunks_tx: mpsc::Sender<Bytes>, position: &'a AtomicU64) -> Self {
        position.store(0, Ordering::Relaxed);
        Self { chunks_tx, position, layers: BTreeMap::new(), entries: Vec::new() }
    }

    pub(super) fn find_layer(&self, diff_id: &str) -> Option<Range<u64>> {
        self.layers.get(diff_id).cloned()
    }

    pub(super) async fn add_layer(
        &mut self,
        diff_id: &str,
        size: u64,
        mut content: PartStream,
    ) -> Result<Range<u64>, VolumeError> {
        let start = self.begin_file(&blob_path(diff_id), size).await?;

        let mut end = start;
        let mut hasher = Context::new(&SHA256);
        while let Some(chunk) = content.try_next().await? {
            // The origin sends more than it has announced.
            if end - start > size {
                break;
            }
            hasher.update(&chunk);
            end = self.send(chunk).await?;
        }

        if end - start != size || format_digest(hasher.finish()) != diff_id {
            return Err(VolumeError::Interrupted(format!(
                "layer {diff_id} arrived incomplete or damaged"
            )));
        }

        self.layers.insert(diff_id.to_owned(), start..end);
        Ok(start..end)
    }

    /// Returns the position of the description.
    pub(super) async fn add_image(
        &mut self,
        name: &ImageName,
        description: &ImageDescription,
    ) -> Result<Range<u64>, VolumeError> {
        let config = format!("config-{}.json", self.entries.len());
        let path = format!("description-{}.json", self.entries.len());
        let tag = if name.digest().is_some() { name.agent_tag() } else { name.to_string() };
        let layers =
            Vec::from_iter(description.layers.iter().map(|(diff_id, _)| blob_path(diff_id)));
        self.entries.push(json!({"Config": config, "RepoTags": [tag], "Layers": layers}));

        self.add_text(&config, description.config.clone()).await?;
        self.add_text(&path, json!(description).to_string()).await
    }

    pub(super) async fn finish(self) -> Result<(), VolumeError> {
        self.add_text("manifest.json", json!(self.entries).to_string()).await?;
        self.send_blocks(&[0; 2 * BLOCK_BYTES]).await.map(drop)
    }

    async fn add_text(&self, path: &str, text: String) -> Result<Range<u64>, VolumeError> {
        let start = self.begin_file(path, text.len() as u64).await?;
        let end = self.send(text.into()).await?;
        Ok(start..end)
    }

    async fn begin_file(&self, path: &str, size: u64) -> Result<u64, VolumeError> {
        let mut header = tar::Header::new_gnu();
        header.set_path(path)?;
        header.set_size(size);
        header.set_mode(0o644);
        header.set_cksum();

        self.send_blocks(header.as_bytes()).await
    }

    /// Pads the previous file first.
    async fn send_blocks(&self, blocks: &[u8]) -> Result<u64, VolumeError> {
        let position = self.position.load(Ordering::Relaxed);
        let padding = (position..position.next_multiple_of(BLOCK_BYTES as u64)).map(|_| 0);
        let chunk = Bytes::from_iter(padding.chain(blocks.iter().copied()));
        self.send(chunk).await
    }

    /// Returns the position after the chunk.
    async fn send(&self, chunk: Bytes) -> Result<u64, VolumeError> {
        let length = chunk.len() as u64;
        self.chunks_tx
            .send(chunk)
            .await
            .map_err(|_| VolumeError::Interrupted("the upload has ended".to_owned()))?;
        Ok(self.position.fetch_add(length, Ordering::Relaxed) + length)
    }
}

/// Returns the diff id and the announced size of each layer.
pub(super) fn list_layers(manifest: &ImageManifest) -> Result<Vec<(String, u64)>, VolumeError> {
    manifest.list_layers().map_err(|error| {
        VolumeError::Refused(format!("the description of the image is invalid: {error}"))
    })
}

pub(super) fn digest_of(text: &str) -> String {
    format_digest(digest(&SHA256, text.as_bytes()))
}

fn format_digest(digest: Digest) -> String {
    format!("sha256:{}", hex::encode(digest))
}

fn blob_path(diff_id: &str) -> String {
    format!("{}.tar", diff_id.trim_start_matches("sha256:"))
}
