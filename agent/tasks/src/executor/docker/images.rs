//! Decides when to pull an image and how long to wait for the registry.
//!
//! A tag can move, so it is pulled. A digest is pulled only if the image is missing. A failed or
//! stalled pull never stops a task whose image is on the host. Concurrent tasks share one pull.
//!
//! Other nodes come before the registry for a digest, which names the same image everywhere, and
//! after it for a tag. The nodes of the task's service replace a registry that fails.

use super::super::{ContainerConfig, ExecutorError, PullFailure};
use crate::images::{ImageError, Images, RegistryAccess};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared, WeakShared},
};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use swarm_engine::{Engine, EngineError};
use swarm_metrics::{Counter, Histogram, duration_histogram};
use swarm_protocol::images::{CredentialsRequest, FindImageRequest, ImageName, SearchKind};
use swarm_types::{
    RegistryAuth,
    error_chain::chain,
    registry_attempts::{RegistryFailure, is_registry_refusal},
    validate::ImageReference,
};
use tokio::time::Instant;

/// Applies when the host has a copy to fall back on. An unreachable registry delays a task by this
/// time once.
const RESPONSE_TIMEOUT_WITH_COPY: Duration = Duration::from_secs(5);

/// The engine's own timeouts end most attempts before this one, and name the cause.
const RESPONSE_TIMEOUT_WITHOUT_COPY: Duration = Duration::from_secs(120);

/// Covers one scale-up, whose tasks arrive within seconds of each other.
const FAILURE_CACHE_TTL: Duration = Duration::from_secs(10);

/// Normalizes a reference as the engine prints it: no default registry, and `latest` if it has
/// neither tag nor digest. An id stays as it is.
pub(super) fn familiar_reference(image: &str) -> String {
    ImageReference::parse(image)
        .map_or_else(|_| image.to_owned(), |reference| reference.with_default_tag().familiar())
}

fn is_image_id(image: &str) -> bool {
    let hex = image.strip_prefix("sha256:").unwrap_or(image);
    hex.len() == 64 && hex.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}

#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum PullError {
    #[error("{0}")]
    Rejected(String),
    #[error("no progress for {} s", .0.as_secs())]
    Stalled(Duration),
    #[error("{0}")]
    EngineLost(Arc<ExecutorError>),
}

impl PullError {
    pub(super) fn is_refusal(&self) -> bool {
        match self {
            Self::Rejected(message) => is_registry_refusal(message),
            Self::Stalled(_) | Self::EngineLost(_) => false,
        }
    }
}

impl From<ExecutorError> for PullError {
    fn from(error: ExecutorError) -> Self {
        match error {
            ExecutorError::Rejected(message) => Self::Rejected(message),
            error => Self::EngineLost(Arc::new(error)),
        }
    }
}

pub(super) type PullResult = Result<(), PullError>;
type Pull = Shared<BoxFuture<'static, PullResult>>;

enum PullState {
    /// The pull is cancelled when the last waiting task drops it.
    InProgress(WeakShared<BoxFuture<'static, PullResult>>),
    Failed {
        at: Instant,
        error: PullError,
    },
}

/// Includes the credentials, so that a task without them never shares an authenticated pull.
type PullKey = (String, Option<Arc<RegistryAuth>>);

#[derive(Default)]
pub(super) struct ImagePuller {
    pulls: Mutex<HashMap<PullKey, PullState>>,
    pub(super) metrics: PullMetrics,
    pub(super) shared: Option<Images>,
}

/// Counts a shared pull once, and a cancelled pull not at all. Clones share their values.
#[derive(Clone)]
pub struct PullMetrics {
    pub durations: Histogram,
    pub failures: Counter,
}

impl Default for PullMetrics {
    fn default() -> Self {
        Self {
            durations: duration_histogram(Duration::from_millis(250)),
            failures: Counter::default(),
        }
    }
}

impl PullMetrics {
    async fn measure(self, pull: impl Future<Output = PullResult>) -> PullResult {
        let started_at = Instant::now();
        pull.await
            .inspect(|()| self.durations.observe(started_at.elapsed().as_secs_f64()))
            .inspect_err(|_| {
                self.failures.inc();
            })
    }
}

impl ImagePuller {
    /// Pulls the image if necessary, and returns the reason of a failed pull. Only engine errors
    /// are errors.
    pub(super) async fn ensure(
        &self,
        engine: &Engine,
        config: &ContainerConfig,
    ) -> Result<Option<PullFailure>, ExecutorError> {
        let image = familiar_reference(&config.spec.image);
        if is_image_id(&image) {
            return Ok(None); // An image id cannot be pulled.
        }

        let has_copy = has_copy(engine, &image).await?;
        let avoids_registry = image.contains('@') || config.prefer_offline_image;
        if has_copy && avoids_registry {
            return Ok(None);
        }

        let fetch = async || match (&self.shared, ImageName::parse(&image)) {
            (Some(shared), Some(name)) if !has_copy => {
                shared.ensure(&FindImageRequest::new(&name, SearchKind::ForTask)).await
            }
            _ => Ok(false),
        };
        let fetched = if avoids_registry { Some(fetch().await) } else { None };
        if matches!(fetched, Some(Ok(true))) {
            return Ok(None);
        }

        let pull = self.registry_access(config).try_each(PullError::is_refusal, |auth| {
            self.pull(engine, (image.clone(), auth), has_copy)
        });
        let error = match pull.await {
            Ok(()) => return Ok(None),
            Err(RegistryFailure { error: PullError::EngineLost(error), .. }) => {
                let what = "the container engine disconnected during the image pull";
                return Err(ExecutorError::Transient {
                    what: what.into(),
                    source: Some(Box::new(error)),
                });
            }
            Err(error) => error,
        };

        // The pull has failed, but another node may have the image.
        let failure = PullFailure::of_attempts(&error);
        let fetched = match fetched {
            Some(fetched) => fetched,
            None => fetch().await,
        };
        let fetched = match fetched {
            Ok(true) => Ok(true),
            earlier => self
                .fetch_from_service(config, SearchKind::ForTask)
                .await
                .and_then(|found| if found { Ok(true) } else { earlier }),
        };

        let failure = match fetched {
            Ok(true) => return Ok(None),
            Ok(false) if !has_copy && self.shared.is_some() => {
                failure.with_note("no other node offers the image")
            }
            Ok(false) => failure,
            Err(error) if error.is_temporary() => {
                return Err(failure.await_search(&image, error));
            }
            Err(
                error @ (ImageError::Fetch { .. }
                | ImageError::OnlyOnWorker { .. }
                | ImageError::OtherArchitecture { .. }),
            ) => failure.with_fetch_error(&error),
            Err(error) => failure.with_note(&chain(&error)),
        };

        let task = config.task_id;
        if has_copy {
            tracing::warn!(%task, %image, %error, "image pull failed; using the local copy");
        } else {
            tracing::warn!(%task, %image, %error, "image cannot be pulled");
        }
        Ok(Some(failure.with_local_copy(has_copy)))
    }

    pub(super) fn registry_access(&self, config: &ContainerConfig) -> RegistryAccess<'_> {
        RegistryAccess {
            images: self.shared.as_ref(),
            request: CredentialsRequest::Pull(config.task_id),
            assigned: config.registry_auth.clone(),
            of_client: None,
        }
    }

    /// Returns false for a tag, and if no node of the task's service offers the image.
    pub(super) async fn fetch_from_service(
        &self,
        config: &ContainerConfig,
        kind: SearchKind,
    ) -> Result<bool, ImageError> {
        let pinned = ImageName::parse(&config.spec.image).filter(|name| name.digest().is_some());
        match (&self.shared, pinned, config.service_id) {
            (Some(shared), Some(name), Some(service)) => {
                shared.ensure_from_service(&name, kind, service).await
            }
            _ => Ok(false),
        }
    }

    /// Returns the reference under which the engine has an image of another node, or an image that
    /// is pinned to its config.
    pub(super) async fn reference_of_copy(
        &self,
        image: &str,
    ) -> Result<Option<String>, ExecutorError> {
        let Some(shared) = &self.shared else { return Ok(None) };
        let Some(name) = ImageName::parse(image) else { return Ok(None) };

        shared
            .container_reference(&name, SearchKind::ForTask)
            .await
            .map_err(|error| lookup_error(&name, error))
    }

    pub(super) async fn pull(&self, engine: &Engine, key: PullKey, has_copy: bool) -> PullResult {
        let pull = {
            let mut pulls = self.pulls.lock().unwrap_or_else(PoisonError::into_inner);
            pulls.retain(|_, state| match state {
                PullState::InProgress(pull) => pull.upgrade().is_some_and(|p| p.peek().is_none()),
                PullState::Failed { at, .. } => at.elapsed() < FAILURE_CACHE_TTL,
            });

            let in_progress = match pulls.get(&key) {
                Some(PullState::Failed { error, .. }) => return Err(error.clone()),
                Some(PullState::InProgress(pull)) => pull.upgrade(),
                None => None,
            };

            in_progress.unwrap_or_else(|| {
                let response_timeout = if has_copy {
                    RESPONSE_TIMEOUT_WITH_COPY
                } else {
                    RESPONSE_TIMEOUT_WITHOUT_COPY
                };
                let pull: Pull = self
                    .metrics
                    .clone()
                    .measure(pull(engine.clone(), key.clone(), response_timeout))
                    .boxed()
                    .shared();
                if let Some(weak) = pull.downgrade() {
                    pulls.insert(key.clone(), PullState::InProgress(weak));
                }
                pull
            })
        };

        let result = pull.await;
        if let (Ok(()), Some(shared)) = (&result, &self.shared) {
            shared.record_fetch(&key.0, has_copy).await;
        }

        if let Err(error @ (PullError::Rejected(_) | PullError::Stalled(_))) = &result {
            let failed = PullState::Failed { at: Instant::now(), error: error.clone() };
            let mut pulls = self.pulls.lock().unwrap_or_else(PoisonError::into_inner);
            if !matches!(pulls.get(&key), Some(PullState::Failed { .. })) {
                pulls.insert(key, failed);
            }
        }
        result
    }
}

pub(super) fn lookup_error(image: &ImageName, error: ImageError) -> ExecutorError {
    match error.is_temporary() {
        true => ExecutorError::Transient {
            what: format!("could not look for the image {image}"),
            source: Some(Box::new(error)),
        },
        false => ExecutorError::Rejected(chain(&error)),
    }
}

pub(super) async fn has_copy(engine: &Engine, image: &str) -> Result<bool, ExecutorError> {
    match engine.inspect_image(image).await {
        // The model cannot read the inspection of an image whose pull has skipped layers in the
        // containerd store.
        Ok(_) | Err(EngineError::Malformed(_)) => Ok(true),
        // The image is missing or its name is invalid. The creation of the container returns the
        // engine's message.
        Err(error) if matches!(error.status(), Some(400 | 404)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

async fn pull(engine: Engine, (image, auth): PullKey, response_timeout: Duration) -> PullResult {
    let pulled = engine.complete_pull(&image, auth.as_deref(), response_timeout).await;

    pulled.map_err(|error| match error {
        EngineError::Stalled(after) => PullError::Stalled(after),
        // With credentials, even a 503 counts as the registry's refusal.
        EngineError::Refused { message, .. } if auth.is_some() => PullError::Rejected(message),
        error if error.is_temporary() => PullError::EngineLost(Arc::new(error.into())),
        error => PullError::Rejected(error.to_string()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_named_as_docker_names_them() {
        let hex = "0123456789abcdef".repeat(4);
        for (given, familiar_name) in [
            ("nginx", "nginx:latest"),
            ("nginx:1.27", "nginx:1.27"),
            ("docker.io/library/nginx", "nginx:latest"),
            ("index.docker.io/library/nginx:1", "nginx:1"),
            ("library/nginx", "nginx:latest"),
            ("docker.io/some/app", "some/app:latest"),
            ("localhost:5000/app", "localhost:5000/app:latest"),
            ("localhost:5000/app:2", "localhost:5000/app:2"),
        ] {
            assert_eq!(familiar_reference(given), familiar_name);
        }
        let pinned = format!("nginx:1.27@sha256:{hex}");
        assert_eq!(familiar_reference(&pinned), pinned);
        assert_eq!(
            familiar_reference(&format!("docker.io/library/nginx@sha256:{hex}")),
            format!("nginx@sha256:{hex}")
        );
        for id in [hex.clone(), format!("sha256:{hex}")] {
            assert_eq!(familiar_reference(&id), id);
        }
        assert!(is_image_id(&format!("sha256:{hex}")) && !is_image_id(&pinned));
    }
}
