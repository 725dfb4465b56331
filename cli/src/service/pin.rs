//! Pins an image to a digest, so that every node runs the same image.
//!
//! The daemon queries the registry, and then the engines of the cluster. An error or a timeout of
//! that look-up is only a warning. Each node then resolves the tag itself.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use std::time::Duration;
use swarm_types::deploy::{NODES_ONLY_FLAG, NodeImage};
use swarm_types::distribution::{Distribution, unpinned_warning};
use swarm_types::lookup::Lookup;
use swarm_types::validate::ImageReference;
use swarm_types::{ContainerSpec, Placement, RegistryAuth, TaskSpec};

/// After this timeout the command continues without a digest. It covers a credential helper that
/// hangs for its 8 seconds, and the attempt with the next credentials.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(12);
/// Applies to a name without a registry. The daemon may have to read the whole image to learn the
/// digest of its config.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(120);
/// The client may not name the image, which the plan explains.
const NO_SEARCH_STATUSES: [u16; 2] = [400, 403];

/// The client's own credentials, and the stack whose stored login comes before them.
#[derive(Clone, Copy)]
pub(crate) struct RegistryAccess<'a> {
    pub(crate) auth: Option<&'a RegistryAuth>,
    pub(crate) stack: Option<&'a str>,
}

/// An image has got no digest from its look-up.
pub(crate) struct PinFailure {
    pub(crate) warning: String,
    /// `None` if the registry has said that it lacks the image.
    pub(crate) cause: Option<CliError>,
}

/// Adds the default tag and, if `resolve`, the digest and the platforms.
pub(crate) async fn pin(
    task: &mut TaskSpec,
    resolve: bool,
    access: RegistryAccess<'_>,
    cli: &Cli,
) -> Option<PinFailure> {
    let container = task.container_spec.get_or_insert_with(ContainerSpec::default);
    // The daemon rejects invalid image references.
    let mut image = ImageReference::parse(&container.image).ok()?.with_default_tag();
    container.image = image.familiar();
    if !resolve {
        return None;
    }

    let warning = unpinned_warning(&container.image);
    let distribution = match query_distribution(&image, access, cli).await {
        Lookup::Found(distribution) => distribution,
        Lookup::Absent => return Some(PinFailure { warning, cause: None }),
        Lookup::Unknown(cause) => return Some(PinFailure { warning, cause: Some(cause) }),
    };

    let platforms = distribution.platforms();
    image.digest.get_or_insert(distribution.descriptor.digest);
    container.image = image.familiar();
    if !platforms.is_empty() {
        task.placement.get_or_insert_with(Placement::default).platforms = platforms;
    }
    None
}

pub(crate) async fn query_distribution(
    image: &ImageReference,
    access: RegistryAccess<'_>,
    cli: &Cli,
) -> Lookup<Distribution, CliError> {
    let path = distribution_path(image, access.stack, None);
    let query = cli.api.find_with_auth(&path, access.auth, &[404]);

    let time_limit = time_limit(image);
    match tokio::time::timeout(time_limit, query).await {
        Ok(found) => found.into(),
        Err(_) => Lookup::Unknown(no_response(time_limit)),
    }
}

/// Returns the image that the nodes have under the name, or `None` if they have none.
///
/// # Errors
/// Fails if the search does, because a deployment would otherwise keep an old build.
pub(crate) async fn query_nodes(
    image: &ImageReference,
    access: RegistryAccess<'_>,
    cli: &Cli,
) -> CliResult<Option<NodeImage>> {
    let path = distribution_path(image, access.stack, Some(NODES_ONLY_FLAG));
    let query = cli.api.find_with_auth(&path, access.auth, &NO_SEARCH_STATUSES);

    let found = match tokio::time::timeout(CLUSTER_TIMEOUT, query).await {
        Ok(found) => found,
        Err(_) => Err(no_response(CLUSTER_TIMEOUT)),
    };
    found.map_err(|error| {
        error.context(&format!("could not look for the image {} on the nodes", image.familiar()))
    })
}

fn no_response(time_limit: Duration) -> CliError {
    CliError::new(format!("no response within {} s", time_limit.as_secs()))
}

fn distribution_path(image: &ImageReference, stack: Option<&str>, flag: Option<&str>) -> String {
    let stack = stack.map(|stack| format!("stack={}", swarm_engine_api::percent_encode(stack)));
    let flag = flag.map(|flag| format!("{flag}=1"));
    let query = Vec::from_iter(stack.into_iter().chain(flag)).join("&");

    // A valid image reference needs no escaping in a path.
    let path = format!("/distribution/{}/json", image.familiar());
    if query.is_empty() { path } else { format!("{path}?{query}") }
}

fn time_limit(image: &ImageReference) -> Duration {
    let has_registry = image.familiar().starts_with(&format!("{}/", image.domain));
    if has_registry || image.digest.is_some() { REGISTRY_TIMEOUT } else { CLUSTER_TIMEOUT }
}
