//! Reads the response of `GET /distribution/{name}/json`, with which a service is pinned to a
//! digest.

use crate::{Platform, STACK_IMAGE_LABEL, ServiceSpec, TaskSpec, validate::ImageReference};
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
    #[serde(default, rename = "mediaType")]
    pub media_type: String,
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
    /// Returns each platform once. `arm` becomes a wildcard, because nodes report a specific
    /// variant. `unknown` marks an attestation.
    #[must_use]
    pub fn platforms(&self) -> Vec<Platform> {
        let mut platforms = Vec::new();
        for ImagePlatform { architecture, os } in self.platforms.iter().flatten() {
            if architecture == "unknown" || os == "unknown" {
                continue;
            }

            let architecture = if architecture.eq_ignore_ascii_case("arm") {
                String::new()
            } else {
                architecture.clone()
            };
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
        "image {image} could not be accessed on a registry to record\n\
         its digest. Each node will access {image} independently,\n\
         possibly leading to different nodes running different\nversions of the image.\n"
    )
}

#[must_use]
pub fn kept_digest_warning(image: &str) -> String {
    format!("image {image} could not be accessed on a registry, so the service keeps its digest")
}

/// Gives `new` the digest and the platforms that its failed look-up lacks, if `stored` has the same
/// image. Returns a warning if the digest was missing.
pub fn keep_pin(stored: &TaskSpec, new: &mut TaskSpec) -> Option<String> {
    let stored_image = &stored.container_spec.as_ref()?.image;
    let pinned = ImageReference::parse(stored_image).ok().filter(|image| image.digest.is_some())?;
    let container = new.container_spec.as_mut()?;
    let named = ImageReference::parse(&container.image).ok()?.with_default_tag();
    let is_same_image = pinned == named || named == (ImageReference { digest: None, ..pinned });
    if !is_same_image {
        return None;
    }

    container.image.clone_from(stored_image);
    if let Some(placement) = &stored.placement
        && !placement.platforms.is_empty()
        && !has_platforms(new)
    {
        new.placement.get_or_insert_default().platforms.clone_from(&placement.platforms);
    }

    if named.digest.is_some() {
        return None;
    }
    Some(kept_digest_warning(&named.familiar()))
}

/// Like [`keep_pin`], if both specs come from stack files that name the same image. Under every
/// `--resolve-image`, such a spec lacks its digest only after a failed look-up.
pub fn keep_stack_pin(stored: &ServiceSpec, new: &mut ServiceSpec) -> Option<String> {
    let image = new.labels.get(STACK_IMAGE_LABEL)?;
    if stored.labels.get(STACK_IMAGE_LABEL) != Some(image) {
        return None;
    }

    keep_pin(&stored.task_template, &mut new.task_template)
}

#[must_use]
pub fn has_platforms(task: &TaskSpec) -> bool {
    task.placement.as_ref().is_some_and(|placement| !placement.platforms.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_are_cleaned() {
        let given = [
            ("amd64", "linux"),
            ("arm", "linux"),
            ("arm", "linux"),
            ("unknown", "unknown"),
            ("amd64", "linux"),
        ]
        .map(|(architecture, os)| ImagePlatform {
            architecture: architecture.into(),
            os: os.into(),
        });
        let distribution = Distribution {
            descriptor: Descriptor { digest: String::new(), media_type: String::new() },
            platforms: Some(given.into()),
        };
        let shown: Vec<String> = distribution
            .platforms()
            .into_iter()
            .map(|p| format!("{}/{}", p.os, p.architecture))
            .collect();
        assert_eq!(shown, ["linux/amd64", "linux/"]);
    }

    #[test]
    fn only_the_same_image_keeps_its_pin() {
        let task = |image: &str, architecture: &str| {
            let image = image.split_once('@').map_or(image.to_owned(), |(tag, digit)| {
                format!("{tag}@sha256:{}", digit.repeat(64))
            });
            let platforms =
                vec![Platform { architecture: architecture.into(), os: "linux".into() }];
            TaskSpec {
                container_spec: Some(crate::ContainerSpec { image, ..Default::default() }),
                placement: (!architecture.is_empty())
                    .then(|| crate::Placement { platforms, ..Default::default() }),
                ..TaskSpec::default()
            }
        };
        for (mut new, expected, warns) in [
            (task("web", ""), task("web:latest@1", "amd64"), true),
            (task("docker.io/library/web:latest", "arm64"), task("web:latest@1", "arm64"), true),
            (task("web:latest@1", ""), task("web:latest@1", "amd64"), false),
            (task("web:latest@2", ""), task("web:latest@2", ""), false),
            (task("web:2", ""), task("web:2", ""), false),
            (task("a.example/web", ""), task("a.example/web", ""), false),
        ] {
            assert_eq!(
                keep_pin(&task("web:latest@1", "amd64"), &mut new).is_some(),
                warns,
                "{expected:?}"
            );
            assert_eq!(new, expected);
        }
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
