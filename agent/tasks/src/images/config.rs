//! The config of an image. Its digest is the only name of an image that all engines share.

use super::ImageError;
use aws_lc_rs::digest::{Digest, SHA256, digest};
use serde_json::Value;
use std::collections::BTreeSet;
use swarm_protocol::images::{ImageCopy, ImageManifest, ImageName};
use swarm_types::{Platform, Timestamp, deploy::read_exposed_ports};

#[derive(Debug, Clone)]
pub(super) struct ImageConfig {
    pub(super) text: String,
    pub(super) digest: String,
    /// From the bottom up.
    pub(super) layers: Vec<Layer>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Layer {
    /// The digest of the plain archive.
    pub(super) diff_id: String,
    pub(super) size: u64,
}

impl ImageConfig {
    /// Accepts what a source says about `name`. Every config of another node passes this check.
    ///
    /// `recorded` holds the configs that a manager has read from the registry's manifest for
    /// `name`.
    pub(super) fn verify(
        manifest: ImageManifest,
        name: &ImageName,
        is_source_trusted: bool,
        recorded: &BTreeSet<String>,
    ) -> Result<Self, ImageError> {
        let digest = digest_of(manifest.config.as_bytes());
        if is_source_trusted || name.digest() == Some(&digest) || recorded.contains(&digest) {
            return Self::parse(manifest);
        }

        Err(ImageError::WrongImage(name.to_string()))
    }

    /// Describes the image without the statements of its source.
    pub(super) fn copy(&self) -> Result<ImageCopy, ImageError> {
        let config: Value = serde_json::from_str(&self.text)?;
        let text = |key: &str| config[key].as_str().unwrap_or_default().to_owned();
        let platform = Platform { architecture: text("architecture"), os: text("os") };
        let created_at = Timestamp::parse(&text("created")).unwrap_or_default();

        Ok(ImageCopy {
            platform,
            has_name: false,
            is_in_registry: false,
            created_at,
            tagged_at: created_at,
            manifest_digest: None,
            exposed_ports: Some(read_exposed_ports(&config["config"])),
        })
    }

    pub(super) fn parse(manifest: ImageManifest) -> Result<Self, ImageError> {
        let layers = manifest
            .list_layers()?
            .into_iter()
            .map(|(diff_id, size)| Layer { diff_id, size })
            .collect();
        Ok(Self { digest: digest_of(manifest.config.as_bytes()), text: manifest.config, layers })
    }

    pub(super) fn pinned_name(&self, name: &ImageName) -> ImageName {
        ImageName::parse(&format!("{}@{}", name.repository(), self.digest))
            .expect("a repository and a digest are a name")
    }
}

pub(super) fn digest_of(bytes: &[u8]) -> String {
    format_digest(digest(&SHA256, bytes))
}

pub(super) fn format_digest(digest: Digest) -> String {
    format!("sha256:{}", hex::encode(digest))
}

pub(super) fn hex_of(digest: &str) -> &str {
    digest.trim_start_matches("sha256:")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_of_a_registry_needs_a_recorded_config() {
        let config = r#"{"rootfs": {}}"#;
        let name = ImageName::parse(&format!("pay@{}", digest_of(b"manifest"))).unwrap();
        for (recorded, is_accepted) in [(config, true), ("other", false)] {
            let manifest = ImageManifest { config: config.to_owned(), layer_sizes: Vec::new() };
            assert_eq!(
                ImageConfig::verify(
                    manifest,
                    &name,
                    false,
                    &[digest_of(recorded.as_bytes())].into()
                )
                .is_ok(),
                is_accepted
            );
        }
    }

    #[test]
    fn a_config_needs_the_requested_digest_or_a_trusted_source() {
        let config = r#"{"rootfs": {}}"#;
        let [right, wrong] =
            [config, "other"].map(|text| format!("pay@{}", digest_of(text.as_bytes())));
        for (name, is_trusted, is_accepted) in [
            (&*right, false, true),
            (&wrong, false, false),
            ("pay", false, false),
            ("pay", true, true),
            (&wrong, true, true),
        ] {
            let manifest = ImageManifest { config: config.to_owned(), layer_sizes: Vec::new() };
            assert_eq!(
                ImageConfig::verify(
                    manifest,
                    &ImageName::parse(name).unwrap(),
                    is_trusted,
                    &BTreeSet::new()
                )
                .is_ok(),
                is_accepted,
                "{name} {is_trusted}"
            );
        }
    }
}
