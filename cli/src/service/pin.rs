//! Pins an image to a digest, so that every node runs the same image.
//!
//! The daemon queries the registry, and then the engines of the cluster. An error or a timeout is
//! only a warning. Each node then resolves the tag itself.

use crate::cli::Cli;
use serde::de::DeserializeOwned;
use std::time::Duration;
use swarm_types::distribution::{Distribution, unpinned_warning};
use swarm_types::validate::ImageReference;
use swarm_types::{ContainerSpec, Placement, RegistryAuth, TaskSpec};

/// After this timeout the command continues without a digest.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);
/// Applies to a name without a registry. The daemon may have to read the whole image to learn the
/// digest of its config.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(120);

/// The client's own credentials, and the stack whose stored login replaces them.
#[derive(Clone, Copy)]
pub(crate) struct RegistryAccess<'a> {
    pub(crate) auth: Option<&'a RegistryAuth>,
    pub(crate) stack: Option<&'a str>,
}

/// Adds the default tag and, if `resolve`, the digest and the platforms. Returns a warning if the
/// registry lookup fails.
pub(crate) async fn pin(
    task: &mut TaskSpec,
    resolve: bool,
    access: RegistryAccess<'_>,
    cli: &Cli,
) -> Option<String> {
    let container = task.container_spec.get_or_insert_with(ContainerSpec::default);
    // The daemon rejects invalid image references.
    let mut image = ImageReference::parse(&container.image).ok()?.with_default_tag();
    container.image = image.familiar();
    if !resolve {
        return None;
    }

    let Some(distribution) = query_distribution::<Distribution>(&image, access, cli).await else {
        return Some(unpinned_warning(&container.image));
    };

    let platforms = distribution.platforms();
    image.digest.get_or_insert(distribution.descriptor.digest);
    container.image = image.familiar();
    if !platforms.is_empty() {
        task.placement.get_or_insert_with(Placement::default).platforms = platforms;
    }
    None
}

/// Returns `None` after an error or a timeout.
pub(crate) async fn query_distribution<T: DeserializeOwned>(
    image: &ImageReference,
    access: RegistryAccess<'_>,
    cli: &Cli,
) -> Option<T> {
    let name = image.familiar();
    // A valid image reference needs no escaping in a path.
    let query = access
        .stack
        .map(|stack| format!("?stack={}", swarm_engine_api::percent_encode(stack)))
        .unwrap_or_default();
    let path = format!("/distribution/{name}/json{query}");

    let has_registry = name.starts_with(&format!("{}/", image.domain));
    let time_limit =
        if has_registry || image.digest.is_some() { REGISTRY_TIMEOUT } else { CLUSTER_TIMEOUT };
    tokio::time::timeout(time_limit, cli.api.get_with_auth(&path, access.auth)).await.ok()?.ok()
}
