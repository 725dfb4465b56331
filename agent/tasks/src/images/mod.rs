//! Shares the images of this host's engine with other nodes, and removes old ones.
//! [`swarm_protocol::images`] describes the protocol.
//!
//! `source` sends the parts of an image, from the engine's files (`layer_store`) or from its
//! archive (`export`). `fetch` receives them, and `archive` hands them to the engine.
//!
//! Invariants:
//! - The engine receives a layer only if its digest is in the config, and the config only if it has
//!   the requested digest, a manager has recorded it for that digest, or the managers trust its
//!   source (`ImageConfig::verify`).
//! - An image gets the agent's tag only after the engine has loaded it completely. The operator's
//!   tags never move.
//! - Temporary files have no names, so a crash leaves none behind.
//! - The digest of its config names an image between nodes, because the ids differ between the
//!   engines' stores.
//! - The state lists neither images nor standalone containers. The nodes are asked, because the
//!   operator changes both directly.

mod archive;
mod build;
mod config;
mod credentials;
mod deployed;
mod error;
mod export;
mod fetch;
mod fetched;
mod gc;
mod layer_store;
mod managers;
mod needed;
mod references;
mod resolution;
mod source;
mod spool;
mod tag_times;

pub use build::build_and_pin;
pub use credentials::RegistryAccess;
pub(crate) use deployed::DeployedImages;
pub use error::ImageError;
pub use export::ImageExport;
pub use managers::ImageRpc;

use config::ImageConfig;
use deployed::Replacement;
use futures_util::future::{join_all, try_join_all};
use resolution::{Choice, Purpose, choose_image, required_search};
use std::{collections::BTreeSet, path::PathBuf, sync::Arc};
use swarm_engine::Engine;
use swarm_protocol::images::{
    FindImageRequest, ImageCopy, ImageName, ImagePart, ImageQuery, ImageSource, SearchKind,
};
use swarm_types::error_chain::chain;
use tokio::sync::watch;

/// Cheap to clone.
#[derive(Clone)]
pub struct Images {
    engine: Engine,
    /// The directory of temporary files.
    spool_dir: PathBuf,
    /// `None` outside a swarm.
    managers: Arc<watch::Sender<Option<ImageRpc>>>,
    outgoing: Arc<source::OutgoingImages>,
    incoming: Arc<fetch::IncomingImages>,
    tag_times: Arc<tag_times::TagTimes>,
    fetched: Arc<fetched::FetchedImages>,
}

/// Ends the sharing on drop.
pub struct MembershipGuard(Images);

impl Drop for MembershipGuard {
    fn drop(&mut self) {
        self.0.managers.send_replace(None);
    }
}

impl Images {
    pub fn new(engine: Engine, state_dir: PathBuf) -> Self {
        let tag_times = Arc::new(tag_times::TagTimes::load(state_dir.join("image-tags.json")));
        let fetched = Arc::new(fetched::FetchedImages::load(state_dir.join("fetched-images.json")));

        Self {
            engine,
            spool_dir: state_dir,
            managers: Arc::default(),
            outgoing: Arc::default(),
            incoming: Arc::default(),
            tag_times,
            fetched,
        }
    }

    pub fn join(&self, managers: ImageRpc) -> MembershipGuard {
        self.managers.send_replace(Some(managers));
        MembershipGuard(self.clone())
    }

    /// Runs forever.
    pub async fn record_tag_times(&self) {
        self.tag_times.run(&self.engine).await;
    }

    /// Finds the build that `choose_image` chooses for a client, and returns the name under which
    /// its node has it.
    pub async fn locate(
        &self,
        name: &ImageName,
        kind: SearchKind,
    ) -> Result<Option<(ImageName, ImageSource)>, ImageError> {
        let located = self.locate_for_services(name, kind).await?;
        Ok(located.map(|(stored_name, source, _)| (stored_name, source)))
    }

    /// Like [`Self::locate`], and also returns what the services with that tag run.
    pub async fn locate_for_services(
        &self,
        name: &ImageName,
        kind: SearchKind,
    ) -> Result<Option<(ImageName, ImageSource, DeployedImages)>, ImageError> {
        let own = self.locate_here(name).await?;
        let request = FindImageRequest::new(name, required_search(name, kind, own.as_ref()));
        let mut search = self.managers()?.find(&request).await?;
        search.sources = Vec::from_iter(self.first_verified(&request, search.sources).await);

        let mut deployed = None::<Vec<_>>;
        loop {
            let purpose =
                Purpose::Client { kind, own: own.as_ref(), deployed: deployed.as_deref() };
            match choose_image(name, &search, purpose)? {
                Choice::Source(name, source) => {
                    return Ok(Some((name.clone(), source.clone(), DeployedImages::of(&search))));
                }
                Choice::NoSource => return Ok(None),
                Choice::LocateDeployed => {}
            }

            let builds =
                join_all(search.deployed.iter().map(|pinned| self.locate_build(pinned))).await;
            deployed =
                Some(builds.into_iter().filter_map(Result::transpose).collect::<Result<_, _>>()?);
        }
    }

    /// Whether the image of a node may replace what the services run, without a registry.
    /// `copy` has the name `tag` on its node, and `candidate` is its pinned name.
    pub async fn may_replace(
        &self,
        deployed: &DeployedImages,
        tag: &ImageName,
        copy: &ImageCopy,
        candidate: &ImageName,
    ) -> Result<bool, ImageError> {
        let named_at = match &copy.manifest_digest {
            None => Some(copy.tagged_at.max(copy.created_at)),
            // The containerd store has that digest as the id, also of a build. A pull is no `tag`
            // event.
            Some(id) => self.tag_times.get(tag, id),
        };

        match deployed.judge(candidate, named_at) {
            Replacement::Allowed => Ok(true),
            Replacement::Refused => Ok(false),
            Replacement::OfBuilds(replaced) => {
                let searches = replaced.into_iter().map(|pinned| self.locate_build(pinned));
                Ok(try_join_all(searches).await?.iter().all(Option::is_some))
            }
        }
    }

    /// Finds a source of the config with this digest.
    async fn locate_build(
        &self,
        pinned: &ImageName,
    ) -> Result<Option<(ImageName, ImageSource)>, ImageError> {
        let request = FindImageRequest::new(pinned, SearchKind::Pinned);
        // The digest may be a registry's, under which this host has pulled the image.
        let own =
            self.locate_here(pinned).await?.map(|own| ImageSource { is_trusted: false, ..own });

        let source = match self.first_verified(&request, Vec::from_iter(own)).await {
            None => {
                let search = self.managers()?.find(&request).await?;
                self.first_verified(&request, search.sources).await
            }
            own => own,
        };
        Ok(source.map(|source| (pinned.clone(), source)))
    }

    /// Returns the first source that is trusted, or whose config has the digest. That config then
    /// replaces the source's description.
    async fn first_verified(
        &self,
        request: &FindImageRequest,
        sources: Vec<ImageSource>,
    ) -> Option<ImageSource> {
        for source in sources {
            if source.is_trusted {
                return Some(source);
            }

            let config = self.fetch_config_in_time(&source, request, &BTreeSet::new()).await;
            match config.and_then(|config| config.copy()) {
                Ok(copy) => return Some(ImageSource { copy, ..source }),
                Err(error) => {
                    tracing::warn!(
                        image = %request.name,
                        source = source.hostname,
                        error = %chain(&error),
                        "ignored a source of an image"
                    )
                }
            }
        }
        None
    }

    /// Ignores the agent's copy of a tag.
    pub async fn locate_here(&self, name: &ImageName) -> Result<Option<ImageSource>, ImageError> {
        let node = self.managers()?.node_id();
        let query = ImageQuery::new(name, true);
        let copy =
            self.find_copy(&query).await?.filter(|copy| copy.has_name || name.digest().is_some());

        Ok(copy.map(|copy| ImageSource {
            node,
            hostname: "this node".to_owned(),
            copy,
            is_trusted: true,
        }))
    }

    /// Makes the source keep the image under the digest of its config, and returns that name.
    pub async fn pin(
        &self,
        source: &ImageSource,
        name: &ImageName,
    ) -> Result<ImageName, ImageError> {
        let request = FindImageRequest::new(name, SearchKind::ForClient);
        let config = self.fetch_config(source, &request, &BTreeSet::new()).await?;
        Ok(config.pinned_name(name))
    }

    /// Pins the build that a client would get for the tag, if there is one.
    pub async fn pin_newest_build(&self, tag: &ImageName) -> Result<(), ImageError> {
        if let Some((stored_name, source)) = self.locate(tag, SearchKind::ForClient).await? {
            self.pin(&source, &stored_name).await?;
        }
        Ok(())
    }

    /// Whether the engine lists an image under exactly this name.
    pub async fn has_name(&self, name: &ImageName) -> Result<bool, ImageError> {
        let name = name.to_string();
        let image = self.engine.find_image(&name).await?;
        Ok(image.is_some_and(|image| image.references().any(|reference| *reference == name)))
    }

    /// Returns the reference with which a container gets the agent's copy of the image.
    pub(crate) async fn container_reference(
        &self,
        name: &ImageName,
        kind: SearchKind,
    ) -> Result<Option<String>, ImageError> {
        let Some(image) = self.find_image(&ImageQuery::new(name, false).for_search(kind)).await?
        else {
            return Ok(None);
        };

        let is_containerd =
            name.digest() != Some(&image.id) && self.engine.image_store().await?.is_containerd;
        Ok(Some(references::container_reference(&image, name, is_containerd)))
    }

    async fn fetch_config(
        &self,
        source: &ImageSource,
        request: &FindImageRequest,
        recorded: &BTreeSet<String>,
    ) -> Result<ImageConfig, ImageError> {
        let managers = self.managers()?;
        let manifest = if source.node == managers.node_id() {
            self.pin_here(&ImageQuery::new(&request.name, source.is_trusted)).await?
        } else {
            managers.fetch(source.node, request, ImagePart::Manifest).await?.read_manifest().await?
        };

        ImageConfig::verify(manifest, &request.name, source.is_trusted, recorded)
    }

    fn managers(&self) -> Result<ImageRpc, ImageError> {
        self.managers.borrow().clone().ok_or(ImageError::NoSession)
    }
}
