//! The protocol with which a node fetches an image from other nodes.
//!
//! The node posts to [`paths::IMAGES_FIND`] of a manager, and all managers ask the nodes of their sessions. The node then posts to
//! [`paths::IMAGES_FETCH`] for the manifest and for each layer. The manager calls the source as for a [node stream](crate::node_stream),
//! and relays its bytes. The first byte is a [`TransferStatus`]. Layers travel as plain tar archives, because the config has their digests.
//!
//! Invariant: a worker learns nothing about an image unless it knows its digest, or has a task with its tag.

#[cfg(doc)]
use crate::paths;
use serde::{Deserialize, Serialize};
use std::fmt;
use swarm_types::{NodeId, Platform, Timestamp, validate::ImageReference};

const DIGEST_PREFIX: &str = "sha256:";
const PINNED_TAG_PREFIX: &str = "pinned-";
const SHARED_TAG_PREFIX: &str = "shared-";

/// A repository with either a tag or a SHA-256 digest. Its text has no characters that a URL's path must escape.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ImageName {
    /// In the short form that the engine prints.
    repository: String,
    /// Only a digest contains a colon.
    version: String,
}

impl ImageName {
    /// Drops the tag of a reference with a digest. Returns `None` for an id, an invalid reference, and a digest other than SHA-256.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut reference = ImageReference::parse(text).ok().filter(|_| !text.starts_with(DIGEST_PREFIX))?.with_default_tag();
        let version = match (reference.digest.take(), reference.tag.take()) {
            (Some(digest), _) => Some(digest).filter(|digest| digest.starts_with(DIGEST_PREFIX))?,
            (None, tag) => tag?,
        };
        Some(Self { repository: reference.familiar(), version })
    }

    /// Reverses [`Self::agent_tag`]. Returns `None` for any other reference.
    #[must_use]
    pub fn from_agent_tag(text: &str) -> Option<Self> {
        let Self { repository, version } = Self::parse(text)?;
        match version.strip_prefix(PINNED_TAG_PREFIX) {
            Some(hex) => Self::parse(&format!("{repository}@{DIGEST_PREFIX}{hex}")),
            None => Self::parse(&format!("{repository}:{}", version.strip_prefix(SHARED_TAG_PREFIX)?)),
        }
    }

    /// Returns the reference under which the agent keeps the image in its engine. An engine resolves only the digests that it has pulled.
    /// A fetched image does not get the operator's tag, because it would hide a later build on another node.
    #[must_use]
    pub fn agent_tag(&self) -> String {
        match self.version.strip_prefix(DIGEST_PREFIX) {
            Some(hex) => format!("{}:{PINNED_TAG_PREFIX}{hex}", self.repository),
            None => format!("{}:{SHARED_TAG_PREFIX}{}", self.repository, self.version),
        }
    }

    #[must_use]
    pub fn digest(&self) -> Option<&str> {
        Some(self.version.as_str()).filter(|version| version.starts_with(DIGEST_PREFIX))
    }

    #[must_use]
    pub fn repository(&self) -> &str {
        &self.repository
    }

    /// Whether the name starts with the host of a registry other than the default one.
    #[must_use]
    pub fn has_registry(&self) -> bool {
        ImageReference::parse(&self.repository).is_ok_and(|reference| self.repository.starts_with(&format!("{}/", reference.domain)))
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.repository, if self.digest().is_some() { '@' } else { ':' }, self.version)
    }
}

impl TryFrom<String> for ImageName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("invalid image name")
    }
}

impl From<ImageName> for String {
    fn from(name: ImageName) -> Self {
        name.to_string()
    }
}

/// Selects an image in the engine of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ImageQuery {
    pub name: ImageName,
    /// Whether a digest may be that of a registry's manifest, which only the registry can verify. The manager decides it.
    pub accepts_registry_digest: bool,
}

/// An image in the engine of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageCopy {
    pub platform: Platform,
    /// False if the node has the image only under the [agent's tag](ImageName::agent_tag).
    pub has_name: bool,
    /// Whether the engine has pulled or pushed the image under this name. The containerd store does not tell.
    pub is_in_registry: bool,
    /// The time of the build, or the later time at which the operator gave the image this name.
    pub created_at: Timestamp,
    /// The time of the build or of the last tag, whichever is later. The engine keeps one time for all tags of an image.
    pub tagged_at: Timestamp,
}

impl ImageCopy {
    /// Among the copies of a tag, the greatest counts: the newest build.
    #[must_use]
    pub fn rank(&self) -> impl Ord + use<> {
        (self.has_name, self.created_at, self.tagged_at)
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ImageSearch {
    pub sources: Vec<ImageSource>,
    /// Includes the nodes that lack the image.
    pub response_count: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageSource {
    pub node: NodeId,
    pub hostname: String,
    pub copy: ImageCopy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SearchKind {
    /// The caller has the image, and needs only the settings.
    SettingsOnly,
    /// The digest is known to be that of a config.
    Pinned,
    /// A task needs the image. A digest may be that of a config or of a registry's manifest.
    ForTask,
    /// A client names the image, which may be for any platform.
    ForClient,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FindImageRequest {
    pub name: ImageName,
    pub kind: SearchKind,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindImageResponse {
    pub is_sharing_on: bool,
    pub accepts_registry_digest: bool,
    /// For a tag, the first source decides which image it names. For a digest, the order is random.
    pub sources: Vec<ImageSource>,
    /// Set if a silent node may have the tag, and a service has a newer build than all other nodes. The sources are those of this build.
    pub deployed: Option<ImageName>,
    /// The hostname of another node that pulls the image for the cluster.
    pub puller: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImagePart {
    /// An [`ImageManifest`] as JSON. The source also pins the image under the digest of its config.
    Manifest,
    Layer {
        diff_id: String,
        /// Makes the source ask its engine instead of reading the engine's files, after those gave another digest.
        forces_export: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRequest {
    pub query: ImageQuery,
    pub part: ImagePart,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FetchImageRequest {
    pub source: NodeId,
    pub name: ImageName,
    pub part: ImagePart,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageManifest {
    /// The exact text of the image's config.
    pub config: String,
    /// The bytes of each layer's archive, in the order of the config.
    pub layer_sizes: Vec<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum TransferStatus {
    /// The part follows. A failure of the source truncates it.
    Data = b'D',
    /// The text of an error follows.
    Failed = b'F',
    /// The source sends too many layers. The caller looks for other sources.
    Busy = b'B',
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_survive_the_agents_tag() {
        let hex = "0123456789abcdef".repeat(4);
        for (given, name, tag, has_registry) in [
            ("docker.io/library/shop".to_owned(), "shop:latest".to_owned(), "shop:shared-latest".to_owned(), false),
            (format!("team/shop:1@sha256:{hex}"), format!("team/shop@sha256:{hex}"), format!("team/shop:pinned-{hex}"), false),
            ("localhost:5000/shop:1".to_owned(), "localhost:5000/shop:1".to_owned(), "localhost:5000/shop:shared-1".to_owned(), true),
        ] {
            let parsed = ImageName::parse(&given).unwrap();
            assert_eq!((parsed.to_string(), parsed.agent_tag(), parsed.has_registry()), (name, tag.clone(), has_registry));
            assert_eq!((ImageName::from_agent_tag(&tag), ImageName::from_agent_tag(&given)), (Some(parsed), None));
        }
        for invalid in [hex.clone(), format!("sha256:{hex}"), format!("a@sha512:{hex}{hex}"), "../info?".to_owned(), String::new()] {
            assert_eq!(ImageName::parse(&invalid), None, "{invalid}");
        }
    }
}
