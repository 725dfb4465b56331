//! Pins an image to a digest, so that every node runs the same image.
//!
//! The daemon queries the registry, and then the engines of the cluster. An error or a timeout is only a warning. Each node then resolves
//! the tag itself.

use crate::cli::Cli;
use serde::Deserialize;
use std::time::Duration;
use swarm_types::validate::ImageReference;
use swarm_types::{ContainerSpec, Placement, Platform, RegistryAuth, TaskSpec};

/// After this timeout the command continues without a digest.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(5);
/// Applies to a name without a registry. The daemon may have to read the whole image to learn the digest of its config.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(120);

/// Response of `GET /distribution/{name}/json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Distribution {
    descriptor: Descriptor,
    #[serde(default)]
    platforms: Option<Vec<ImagePlatform>>,
}

#[derive(Debug, Deserialize)]
struct Descriptor {
    digest: String,
}

/// An OCI platform. Its JSON differs from a node's `Platform`.
#[derive(Debug, Deserialize)]
struct ImagePlatform {
    #[serde(default)]
    architecture: String,
    #[serde(default)]
    os: String,
}

/// Adds the default tag and, if `resolve`, the digest and the platforms. Returns a warning if the registry lookup fails.
pub(crate) async fn pin(task: &mut TaskSpec, resolve: bool, auth: Option<&RegistryAuth>, cli: &Cli) -> Option<String> {
    let container = task.container_spec.get_or_insert_with(ContainerSpec::default);
    // The daemon rejects invalid image references.
    let mut image = ImageReference::parse(&container.image).ok()?.with_default_tag();
    container.image = image.familiar();
    if !resolve {
        return None;
    }
    // A valid image reference needs no escaping in a path.
    let path = format!("/distribution/{}/json", container.image);
    let has_registry = container.image.starts_with(&format!("{}/", image.domain));
    let time_limit = if has_registry || image.digest.is_some() { REGISTRY_TIMEOUT } else { CLUSTER_TIMEOUT };
    let result = tokio::time::timeout(time_limit, cli.api.get_with_auth::<Distribution>(&path, auth)).await;
    let Ok(Ok(distribution)) = result else {
        return Some(warning(&container.image));
    };
    image.digest.get_or_insert(distribution.descriptor.digest);
    container.image = image.familiar();
    let platforms = platforms(distribution.platforms.unwrap_or_default());
    if !platforms.is_empty() {
        task.placement.get_or_insert_with(Placement::default).platforms = platforms;
    }
    None
}

/// Deduplicates platforms. `arm` becomes a wildcard because nodes report a specific variant. `unknown` marks an attestation and is dropped.
fn platforms(given: Vec<ImagePlatform>) -> Vec<Platform> {
    let mut platforms: Vec<Platform> = Vec::new();
    for ImagePlatform { architecture, os } in given {
        if architecture == "unknown" || os == "unknown" {
            continue;
        }
        let architecture = if architecture.eq_ignore_ascii_case("arm") { String::new() } else { architecture };
        let platform = Platform { architecture, os };
        if !platforms.contains(&platform) {
            platforms.push(platform);
        }
    }
    platforms
}

fn warning(image: &str) -> String {
    format!(
        "image {image} could not be accessed on a registry to record\nits digest. Each node will access {image} independently,\n\
         possibly leading to different nodes running different\nversions of the image.\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_are_cleaned() {
        let given = [("amd64", "linux"), ("arm", "linux"), ("arm", "linux"), ("unknown", "unknown"), ("amd64", "linux")]
            .map(|(architecture, os)| ImagePlatform { architecture: architecture.into(), os: os.into() });
        let shown: Vec<String> = platforms(given.into()).into_iter().map(|p| format!("{}/{}", p.os, p.architecture)).collect();
        assert_eq!(shown, ["linux/amd64", "linux/"]);
    }

    #[test]
    fn warning_matches_docker() {
        assert_eq!(
            warning("web:1"),
            "image web:1 could not be accessed on a registry to record
its digest. Each node will access web:1 independently,
possibly leading to different nodes running different
versions of the image.
"
        );
    }
}
