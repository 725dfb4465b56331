//! Chooses the image of a restricted task: a copy that its stack may use, or else the digest that
//! the registry confirms.
//!
//! Invariants:
//! - The task pulls only by digest, so it moves no tag.
//! - If the registry fails, only a node that has run the task's service confirms a digest.
//! - A copy comes before the registry, where a stranger may own the name.
//! - The agent asks the registry itself, because the engine may answer a pull by digest from its
//!   cache.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use super::grant_hint::grant_hint;
use crate::executor::{
    ContainerConfig, ExecutorError, PullFailure,
    docker::images::{ImagePuller, PullError, PullResult, has_copy, lookup_error},
};
use serde::{Deserialize, Serialize};
use std::{path::PathBuf, sync::Arc, time::Duration};
use swarm_engine::Engine;
use swarm_files::{Durability, FileMode, Format, OnDamage, declare_record};
use swarm_host::blocking::run_blocking;
use swarm_protocol::{
    images::{FindImageRequest, ImageName, SearchKind},
    restriction::{Restriction, may_use_image_copy},
};
use swarm_types::{
    RegistryAuth, access::GrantKind, distribution::Distribution, registry_attempts::RegistryFailure,
};
use tokio::{sync::Mutex, time::timeout};

/// An unreachable registry delays a task with a confirmed image by this time.
const TIMEOUT_WITH_IMAGE: Duration = Duration::from_secs(5);
const TIMEOUT_WITHOUT_IMAGE: Duration = Duration::from_secs(60);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The oldest confirmation is dropped, and its image then needs the registry again.
const CONFIRMATIONS_MAX: usize = 1024;

declare_record! {
    /// Without the file, each image needs its registry again.
    const CONFIRMATIONS: Record<Vec<Confirmation>> = Record {
        format: Format::json(),
        mode: FileMode::Private,
        durability: Durability::Unsynced,
        on_damage: OnDamage::Discard,
    };
}

/// The images that registries have given to restricted stacks on this node.
#[derive(Default)]
pub(crate) struct ConfirmedImages {
    path: Option<PathBuf>,
    /// The oldest first. The lock also orders the writes of the file.
    entries: Mutex<Vec<Confirmation>>,
}

#[derive(PartialEq, Serialize, Deserialize)]
struct Confirmation {
    stack: String,
    name: ImageName,
    pinned: ImageName,
}

impl ConfirmedImages {
    pub(crate) fn load(path: PathBuf) -> Self {
        let entries = CONFIRMATIONS.load_or_discard(&path).unwrap_or_default();
        Self { path: Some(path), entries: Mutex::new(entries) }
    }

    async fn get(&self, stack: &str, name: &ImageName) -> Option<String> {
        self.entries
            .lock()
            .await
            .iter()
            .find(|entry| entry.stack == stack && entry.name == *name)
            .map(|entry| entry.pinned.to_string())
    }

    async fn insert(&self, new: Confirmation) {
        let mut entries = self.entries.lock().await;
        if entries.contains(&new) {
            return;
        }

        entries.retain(|entry| entry.stack != new.stack || entry.name != new.name);
        if entries.len() >= CONFIRMATIONS_MAX {
            entries.remove(0);
        }
        entries.push(new);

        let Some(path) = self.path.clone() else { return };
        let content = CONFIRMATIONS.encode(&entries).expect("the entries are plain JSON");
        if let Err(error) = run_blocking(move || content.save(&path)).await {
            tracing::warn!(
                %error,
                "could not save the confirmed images; after a restart of the agent they need their \
                 registries"
            );
        }
    }
}

#[derive(Clone, Copy)]
pub(in crate::executor::docker) struct ImageSources<'a> {
    pub engine: &'a Engine,
    pub images: &'a ImagePuller,
    pub confirmed_images: &'a ConfirmedImages,
}

pub(in crate::executor::docker) struct RestrictedImage<'a> {
    sources: ImageSources<'a>,
    config: &'a ContainerConfig,
    stack: &'a str,
    name: ImageName,
    may_use_copy: bool,
}

impl<'a> RestrictedImage<'a> {
    pub(crate) fn new(
        sources: ImageSources<'a>,
        config: &'a ContainerConfig,
        restriction: &'a Restriction,
    ) -> Result<Self, ExecutorError> {
        let Restriction { stack, grants, .. } = restriction;
        let image = &config.spec.image;
        let unnamed = || {
            ExecutorError::Rejected(format!(
                "invalid image {image}: a restricted stack needs a repository with a tag or a \
                 SHA-256 digest"
            ))
        };
        let name = ImageName::parse(image).ok_or_else(unnamed)?;

        Ok(Self {
            sources,
            config,
            stack,
            may_use_copy: may_use_image_copy(stack, grants, &name),
            name,
        })
    }

    /// Returns the reason of a failed pull, which matters only if [`Self::reference`] finds no
    /// image.
    pub(crate) async fn ensure(&self) -> Result<Option<PullFailure>, ExecutorError> {
        let mut fetch_error = None;
        if self.may_use_copy
            && let Some(shared) = &self.sources.images.shared
        {
            if shared.has_name(&self.name).await.map_err(|error| lookup_error(&self.name, error))? {
                return Ok(None);
            }

            let request = FindImageRequest::new(&self.name, SearchKind::ForRestrictedTask);
            match shared.ensure(&request).await {
                Ok(true) => return Ok(None),
                Ok(false) => {}
                Err(error) if error.is_temporary() && self.confirmed().await?.is_none() => {
                    return Err(lookup_error(&self.name, error));
                }
                Err(error) => fetch_error = Some(error),
            }
        }

        let has_image = self.confirmed().await?.is_some();
        if has_image && (self.name.digest().is_some() || self.config.prefer_offline_image) {
            return Ok(None);
        }

        // A slow negotiation must not count as a registry that stalls.
        self.sources.engine.connect().await?;
        let time_limit = if has_image { TIMEOUT_WITH_IMAGE } else { TIMEOUT_WITHOUT_IMAGE };
        let access = self.sources.images.registry_access(self.config);
        let pull = access.try_each(PullError::is_refusal, |auth| self.pull(auth, time_limit));
        let failure = match pull.await {
            Ok(()) => return Ok(None),
            Err(RegistryFailure { error: PullError::EngineLost(error), .. }) => {
                return Err(ExecutorError::Transient { what: error.to_string(), source: None });
            }
            Err(failure) => failure,
        };

        if !has_image {
            match self.fetch_from_service().await {
                Ok(true) => return Ok(None),
                Ok(false) => {}
                Err(error) if error.is_temporary() => return Err(lookup_error(&self.name, error)),
                Err(error) => fetch_error = Some(error),
            }
        }

        tracing::warn!(
            task = %self.config.task_id,
            image = %self.name,
            error = %failure,
            has_image,
            "image cannot be pulled"
        );
        let failure = PullFailure::of_attempts(&failure).with_local_copy(has_image);
        match fetch_error {
            Some(error) => Ok(Some(failure.with_fetch_error(&error))),
            None => Ok(Some(failure)),
        }
    }

    /// Returns the reference for the container. The error does not reveal whether the node has a
    /// foreign image of that name.
    pub(crate) async fn reference(&self) -> Result<String, ExecutorError> {
        let name = &self.name;
        if self.may_use_copy
            && let Some(shared) = &self.sources.images.shared
        {
            if shared.has_name(name).await.map_err(|error| lookup_error(name, error))? {
                return Ok(name.to_string());
            }

            let copy = shared.container_reference(name, SearchKind::ForRestrictedTask).await;
            if let Some(copy) = copy.map_err(|error| lookup_error(name, error))? {
                return Ok(copy);
            }
        }

        self.confirmed().await?.ok_or_else(|| {
            if self.may_use_copy {
                return ExecutorError::NoImage(format!("No such image: {name}"));
            }

            let hint = grant_hint(self.stack, GrantKind::Image, name.repository());
            let rule = format!("the stack may not use a node's copy; {hint}");
            ExecutorError::ForbiddenCopy { image: name.to_string(), rule }
        })
    }

    /// Returns the reference of the last confirmation, if the engine still has that image.
    async fn confirmed(&self) -> Result<Option<String>, ExecutorError> {
        let Some(pinned) = self.sources.confirmed_images.get(self.stack, &self.name).await else {
            return Ok(None);
        };

        let is_present = has_copy(self.sources.engine, &pinned).await?;
        Ok(is_present.then_some(pinned))
    }

    async fn fetch_from_service(&self) -> Result<bool, crate::images::ImageError> {
        let is_fetched = self
            .sources
            .images
            .fetch_from_service(self.config, SearchKind::ForRestrictedTask)
            .await?;
        if !is_fetched {
            return Ok(false);
        }
        let Some(pinned) = ImageName::parse(&self.name.agent_tag()) else { return Ok(false) };

        self.sources
            .confirmed_images
            .insert(Confirmation { stack: self.stack.to_owned(), name: self.name.clone(), pinned })
            .await;
        Ok(true)
    }

    async fn pull(&self, auth: Option<Arc<RegistryAuth>>, time_limit: Duration) -> PullResult {
        let ImageSources { engine, images, confirmed_images } = self.sources;

        let header = auth.as_deref().map(|auth| auth.header().as_bytes());
        let lookup =
            engine.with_size_limit(RESPONSE_BYTES_MAX).inspect_distribution(&self.name, header);
        let Ok(response) = timeout(time_limit, lookup.response()).await else {
            return Err(PullError::Stalled(time_limit));
        };
        let response = response.map_err(ExecutorError::from)?;

        let pinned = match serde_json::from_slice::<Distribution>(&response.body) {
            Ok(distribution) if response.status.is_success() => {
                let digest = &distribution.descriptor.digest;
                ImageName::parse(&format!("{}@{digest}", self.name.repository()))
            }
            _ => None,
        };
        let Some(pinned) = pinned else {
            return Err(PullError::Rejected(response.error_message()));
        };
        let pinned = if self.name.digest().is_some() { self.name.clone() } else { pinned };

        if !has_copy(engine, &pinned.to_string()).await? {
            images.pull(engine, (pinned.to_string(), auth), false).await?;
        }

        confirmed_images
            .insert(Confirmation { stack: self.stack.to_owned(), name: self.name.clone(), pinned })
            .await;
        Ok(())
    }
}
