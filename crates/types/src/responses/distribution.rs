//! Reads the response of `GET /distribution/{name}/json`, with which a service is pinned to a digest.

use crate::Platform;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Distribution {
    pub descriptor: Descriptor,
    #[serde(default)]
    platforms: Option<Vec<ImagePlatform>>,
}

#[derive(Debug, Deserialize)]
pub struct Descriptor {
    pub digest: String,
}

/// An OCI platform. Its JSON differs from a node's `Platform`.
#[derive(Debug, Deserialize)]
struct ImagePlatform {
    #[serde(default)]
    architecture: String,
    #[serde(default)]
    os: String,
}

impl Distribution {
    /// Returns each platform once. `arm` becomes a wildcard, because nodes report a specific variant. `unknown` marks an attestation.
    #[must_use]
    pub fn platforms(&self) -> Vec<Platform> {
        let mut platforms = Vec::new();
        for ImagePlatform { architecture, os } in self.platforms.iter().flatten() {
            if architecture == "unknown" || os == "unknown" {
                continue;
            }
            let architecture = if architecture.eq_ignore_ascii_case("arm") { String::new() } else { architecture.clone() };
            let platform = Platform { architecture, os: os.clone() };
            if !platforms.contains(&platform) {
                platforms.push(platform);
            }
        }
        platforms
    }
}

/// Returns Docker's warning about an image that stays without a digest.
#[must_use]
pub fn unpinned_warning(image: &str) -> String {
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
        let distribution = Distribution { descriptor: Descriptor { digest: String::new() }, platforms: Some(given.into()) };
        let shown: Vec<String> = distribution.platforms().into_iter().map(|p| format!("{}/{}", p.os, p.architecture)).collect();
        assert_eq!(shown, ["linux/amd64", "linux/"]);
    }

    #[test]
    fn warning_matches_docker() {
        assert_eq!(
            unpinned_warning("web:1"),
            "image web:1 could not be accessed on a registry to record
its digest. Each node will access web:1 independently,
possibly leading to different nodes running different
versions of the image.
"
        );
    }
}
