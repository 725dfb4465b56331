//! Shares the images of this host's engine with other nodes, and removes old ones. [`swarm_protocol::images`] describes the protocol.
//!
//! `source` sends the parts of an image, from the engine's files (`layer_store`) or from its archive (`export`). `fetch` receives them, and
//! `archive` hands them to the engine.
//!
//! Invariants:
//! - The engine receives a layer only if its digest is in the config, and the config only if it has the requested digest. The operator may
//!   choose to trust other nodes with the digests of a registry.
//! - An image gets the agent's tag only after the engine has loaded it completely. The operator's tags never move.
//! - Temporary files have no names, so a crash leaves none behind.

mod archive;
mod config;
mod engine;
mod error;
mod export;
mod fetch;
mod gc;
mod layer_store;
mod managers;
mod source;
mod spool;
mod tag_times;

pub(crate) use error::ImageError;
pub(crate) use managers::ManagerClient;

use crate::backend::Endpoint;
use config::ImageConfig;
use engine::ImageEngine;
use std::{path::PathBuf, sync::Arc};
use swarm_protocol::images::{ImageName, ImagePart, ImageQuery, ImageSource, SearchKind};
use swarm_types::NodeId;
use tokio::sync::watch;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Images {
    engine: ImageEngine,
    /// The directory of temporary files.
    spool_dir: PathBuf,
    /// `None` outside a swarm.
    managers: Arc<watch::Sender<Option<ManagerClient>>>,
    outgoing: Arc<source::OutgoingImages>,
    incoming: Arc<fetch::IncomingImages>,
    tag_times: Arc<tag_times::TagTimes>,
}

/// Ends the sharing on drop.
pub(crate) struct MembershipGuard(Images);

impl Drop for MembershipGuard {
    fn drop(&mut self) {
        self.0.managers.send_replace(None);
    }
}

impl Images {
    pub(crate) fn new(engine: Endpoint, state_dir: PathBuf) -> Self {
        let (tag_times, (managers, outgoing, incoming)) =
            (Arc::new(tag_times::TagTimes::load(state_dir.join("image-tags.json"))), Default::default());
        Self { engine: ImageEngine(engine), spool_dir: state_dir, managers, outgoing, incoming, tag_times }
    }

    pub(crate) fn join(&self, managers: ManagerClient) -> MembershipGuard {
        self.managers.send_replace(Some(managers));
        MembershipGuard(self.clone())
    }

    /// Runs forever.
    pub(crate) async fn record_tag_times(&self) {
        self.tag_times.run(&self.engine).await;
    }

    /// Finds the newest build that a client's name stands for, and returns the name under which its node has it. An image that this
    /// host has pulled takes precedence. Returns `None` if no node has the image, or sharing is off.
    pub(crate) async fn locate(&self, name: &ImageName, kind: SearchKind) -> Result<Option<(ImageName, ImageSource)>, ImageError> {
        let own = self.locate_here(name).await?;
        let is_decided = own.as_ref().is_some_and(|own| own.copy.is_in_registry || name.digest().is_some());
        let search = self.managers()?.find(name, if is_decided { SearchKind::SettingsOnly } else { kind }).await?;
        // The last of equal elements is the maximum.
        let sources = search.sources.into_iter().take(1).chain(own.filter(|_| search.is_sharing_on && search.deployed.is_none()));
        Ok(sources.max_by_key(|source| source.copy.rank()).map(|source| (search.deployed.unwrap_or_else(|| name.clone()), source)))
    }

    /// Ignores the agent's copy of a tag.
    pub(crate) async fn locate_here(&self, name: &ImageName) -> Result<Option<ImageSource>, ImageError> {
        let (node, query) = (self.managers()?.node_id(), ImageQuery { name: name.clone(), accepts_registry_digest: true });
        let copy = self.find_copy(&query).await?.filter(|copy| copy.has_name || name.digest().is_some());
        Ok(copy.map(|copy| ImageSource { node, hostname: "this node".to_owned(), copy }))
    }

    /// Makes the source keep the image under the digest of its config, and returns that name.
    pub(crate) async fn pin(&self, source: NodeId, name: &ImageName) -> Result<ImageName, ImageError> {
        Ok(self.fetch_config(source, name).await?.pinned_name(name))
    }

    async fn fetch_config(&self, source: NodeId, name: &ImageName) -> Result<ImageConfig, ImageError> {
        let managers = self.managers()?;
        if source == managers.node_id() {
            return ImageConfig::parse(self.pin_here(&ImageQuery { name: name.clone(), accepts_registry_digest: true }).await?);
        }
        ImageConfig::parse(managers.fetch(source, name, ImagePart::Manifest).await?.read_manifest().await?)
    }

    fn managers(&self) -> Result<ManagerClient, ImageError> {
        self.managers.borrow().clone().ok_or(ImageError::NoSession)
    }
}
