//! Records in each service which configs the digest of its image stands for, while the registry
//! responds.
//!
//! A node verifies the image of another node against this record after its pull has failed. Each
//! digest costs its service one write.
//!
//! Invariant: a registry gets one read at a time, so each read sees what the earlier ones have left
//! of its pull limit.

use super::driver::{Controller, LeaderTerm, PassResult};
use futures_util::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};
use swarm_access::credentials_for_service;
use swarm_admission::registries::{LocalEngine, ManifestError, RegistryClient};
use swarm_nodes::registries::CredentialHelpers;
use swarm_state::{Batch, Change, Event, Key, Object, Service, State, StoredSpec};
use swarm_store::ProposeError;
use swarm_types::{
    Actor, ImageSharing, ServiceId,
    deploy::BUILT_LABEL,
    registry_attempts::{RegistryCredentials, try_credentials},
    validate::ImageReference,
};
use tokio::time::{Instant, timeout};
use tower::BoxError;

const READ_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(300);
/// The digest of an image that only the nodes have is unknown to every registry.
const REFUSED_DELAY: Duration = Duration::from_secs(86_400);
const READS_PER_PASS_MAX: usize = 8;

/// Other credentials get an attempt of their own.
#[derive(Clone, PartialEq, Eq, Hash)]
struct ManifestRead {
    registry: String,
    image: String,
    digest: String,
    credentials: Vec<RegistryCredentials>,
}

impl ManifestRead {
    fn has_helper(&self) -> bool {
        self.credentials
            .iter()
            .flat_map(|candidate| &candidate.auth)
            .any(|auth| auth.helper().is_some())
    }

    /// The first credentials are those that usually count towards a pull limit.
    fn has_same_account(&self, other: &Self) -> bool {
        let account = |read: &Self| read.credentials.first().map(|first| first.auth.clone());
        self.registry == other.registry && account(self) == account(other)
    }
}

pub(super) struct ImageManifests {
    engine: LocalEngine,
    /// The results that a service still lacks, by digest.
    configs: BTreeMap<String, BTreeSet<String>>,
    retries: HashMap<ManifestRead, Instant>,
}

impl ImageManifests {
    pub(super) fn new(engine: LocalEngine) -> Self {
        Self { engine, configs: BTreeMap::new(), retries: HashMap::new() }
    }

    /// Returns whether it has made an attempt.
    async fn read_due(&mut self, state: &State, missing: &[(ServiceId, ManifestRead)]) -> bool {
        let is_due = |read: &&ManifestRead| {
            !self.configs.contains_key(&read.digest)
                && self.retries.get(*read).is_none_or(|at| *at <= Instant::now())
        };
        let by_digest: BTreeMap<_, _> = missing
            .iter()
            .map(|(_, read)| read)
            .filter(is_due)
            .map(|read| (&read.digest, read))
            .collect();

        // Reads without an earlier attempt come first, and each registry gets one read.
        let mut due: Vec<_> = by_digest.into_values().collect();
        due.sort_by_key(|read| self.retries.get(*read).copied());
        let mut registries = BTreeSet::new();
        due.retain(|read| registries.insert(read.registry.clone()));
        due.truncate(READS_PER_PASS_MAX);

        let attempts: Vec<_> = due
            .iter()
            .map(|read| timeout(READ_TIMEOUT, read_configs(&self.engine, state, read)))
            .collect();
        let results = join_all(attempts).await;

        for (read, result) in due.iter().zip(results) {
            match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(configs) => drop(self.configs.insert(read.digest.clone(), configs)),
                Err(error) => {
                    tracing::info!(
                        image = read.image,
                        error = crate::chain(&*error),
                        "could not read the manifest of an image"
                    );

                    if matches!(error.downcast_ref(), Some(ManifestError::PullLimit)) {
                        self.postpone_account(read, missing);
                    }

                    let is_final =
                        error.downcast_ref::<ManifestError>().is_some_and(ManifestError::is_final);
                    // A helper may provide other credentials the next time.
                    let delay =
                        if is_final && !read.has_helper() { REFUSED_DELAY } else { RETRY_DELAY };
                    self.retries.insert((*read).clone(), Instant::now() + delay);
                }
            }
        }

        !due.is_empty()
    }

    /// A pull limit applies to all reads with the same registry and credentials.
    fn postpone_account(&mut self, limited: &ManifestRead, missing: &[(ServiceId, ManifestRead)]) {
        let retry_at = Instant::now() + RETRY_DELAY;
        let of_account = missing.iter().filter(|(_, read)| read.has_same_account(limited));

        for (_, read) in of_account {
            self.retries
                .entry(read.clone())
                .and_modify(|at| *at = retry_at.max(*at))
                .or_insert(retry_at);
        }
    }
}

impl Controller for ImageManifests {
    const NAME: &str = "image manifests";
    const PAUSE: Duration = Duration::from_millis(200);

    fn wakes_on(&self, event: &Event) -> bool {
        let pin = |object: &Option<Object>| {
            let current = &object.as_ref()?.as_service()?.current;
            Some((pinned_image(current)?.to_owned(), current.registry_auth.clone()))
        };
        matches!(event.key, Key::RegistryLogin(_)) || pin(&event.old) != pin(&event.new)
    }

    async fn pass(&mut self, term: &LeaderTerm) -> PassResult {
        let state = term.store.state();
        let missing = list_missing(&state);
        self.retries =
            missing.iter().filter_map(|(_, read)| self.retries.remove_entry(read)).collect();
        self.configs = missing
            .iter()
            .filter_map(|(_, read)| self.configs.remove_entry(&read.digest))
            .collect();

        let mut is_unfinished = self.read_due(&state, &missing).await;
        for (id, ManifestRead { digest, .. }) in &missing {
            let Some(service) = term.store.state().service(*id).cloned() else { continue };
            let Some(configs) = self.configs.get(digest) else { continue };

            let updated = with_configs(&service, digest, configs);
            let changes = vec![Change::update(Object::Service(Arc::new(updated)))];
            let batch = Batch { by: Actor::Planner, guards: Vec::new(), changes };
            match term.store.propose(batch).await {
                Err(ProposeError::Conflict(_)) => is_unfinished = true,
                Err(error) => return Err(error.into()),
                Ok(_) => tracing::info!(
                    service = service.current.spec.name,
                    digest,
                    "recorded the manifest of an image"
                ),
            }
        }

        Ok(is_unfinished.then_some(Duration::ZERO))
    }
}

fn pinned_image(stored: &StoredSpec) -> Option<&str> {
    let image = stored.spec.task_template.container_spec.as_ref()?.image.as_str();
    (image.contains("@sha256:") && !stored.spec.labels.contains_key(BUILT_LABEL)).then_some(image)
}

fn list_missing(state: &State) -> Vec<(ServiceId, ManifestRead)> {
    if state
        .cluster()
        .is_none_or(|cluster| cluster.api.spec.image_sharing == Some(ImageSharing::Off))
    {
        return Vec::new();
    }

    let mut missing = Vec::new();
    for service in state.services() {
        let reads = service.active_specs().filter_map(|stored| plan_read(state, service, stored));
        missing.extend(reads.map(|read| (service.id, read)));
    }
    missing
}

fn plan_read(state: &State, service: &Service, stored: &StoredSpec) -> Option<ManifestRead> {
    let image = pinned_image(stored)?;
    let (_, digest) = image.split_once('@')?;
    if service.image_configs.contains_key(digest) {
        return None;
    }

    Some(ManifestRead {
        registry: ImageReference::parse(image).ok()?.domain,
        image: image.to_owned(),
        digest: digest.to_owned(),
        credentials: credentials_for_service(state, stored),
    })
}

/// Drops the records of the images that the service no longer has.
fn with_configs(service: &Service, digest: &str, configs: &BTreeSet<String>) -> Service {
    let images: Vec<_> = std::iter::once(&service.current)
        .chain(&service.previous)
        .filter_map(pinned_image)
        .collect();

    let mut updated = service.clone();
    updated.image_configs.insert(digest.to_owned(), configs.clone());
    updated
        .image_configs
        .retain(|digest, _| images.iter().any(|image| image.ends_with(digest.as_str())));
    updated
}

async fn read_configs(
    engine: &LocalEngine,
    state: &State,
    read: &ManifestRead,
) -> Result<BTreeSet<String>, BoxError> {
    let image = &ImageReference::parse(&read.image)?;
    let is_needed = |platform| {
        let required = [platform];
        state.nodes().any(|node| {
            swarm_planner::scheduler::runs_on(&required, &node.api.description.platform)
        })
    };

    let helpers = CredentialHelpers::default();
    let candidates = helpers.resolve(&read.registry, read.credentials.clone());
    let configs = try_credentials(candidates, ManifestError::is_refusal, |auth| async move {
        let client = RegistryClient::connect(engine, image.clone(), auth).await?;
        client.read_configs(&read.digest, is_needed).await
    });

    configs.await.map_err(|failure| {
        if let Some(attempts) = failure.describe_attempts() {
            tracing::info!(image = read.image, attempts, "no credentials could read a manifest");
        }
        failure.error.into()
    })
}
