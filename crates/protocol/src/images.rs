//! The protocol with which a node fetches an image from other nodes.
//!
//! The node sends [`calls::FindImage`] to a manager, and all managers ask the nodes of their
//! sessions. The node then posts to [`paths::IMAGES_FETCH`] for the manifest and for each layer.
//! The manager calls the source as for a [node stream](crate::node_stream), and relays its bytes.
//! The first byte is a [`TransferStatus`]. Layers travel as plain tar archives, because the config
//! has their digests.
//!
//! Invariants:
//! - A worker receives the name of an image only if it has a task or a container with that image,
//!   or has listed the name itself.
//! - A worker fetches an image only for one of its tasks, or with the [`ImageGrant`] for one of its
//!   containers.

#[cfg(doc)]
use crate::{calls, paths};
use serde::{Deserialize, Serialize, de::Error as _};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};
use swarm_types::{NodeId, Platform, ServiceId, TaskId, Timestamp, validate::ImageReference};

const DIGEST_PREFIX: &str = "sha256:";
const PINNED_TAG_PREFIX: &str = "pinned-";
const SHARED_TAG_PREFIX: &str = "shared-";

/// Limits the JSON of an [`ImageManifest`], and so also a config.
pub const MANIFEST_BYTES_MAX: usize = 8 << 20;
/// Far above the 125 layers that overlayfs mounts.
pub const LAYERS_MAX: usize = 1000;
/// Limits the plain archive of a layer. No digest covers the size that a source announces, and the
/// receiver stores that much before it can check the layer.
pub const LAYER_BYTES_MAX: u64 = 256 << 30;

/// A repository with either a tag or a SHA-256 digest. Its text has no characters that a URL's path
/// must escape.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ImageName {
    /// In the short form that the engine prints.
    repository: String,
    /// Only a digest contains a colon.
    version: String,
}

impl ImageName {
    /// Drops the tag of a reference with a digest. Returns `None` for an id, an invalid reference,
    /// and a digest other than SHA-256.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        // An id would parse as the repository `sha256` with a tag.
        if text.starts_with(DIGEST_PREFIX) {
            return None;
        }

        let mut reference = ImageReference::parse(text).ok()?.with_default_tag();
        let version = match (reference.digest.take(), reference.tag.take()) {
            (Some(digest), _) if digest.starts_with(DIGEST_PREFIX) => digest,
            (Some(_), _) => return None,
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
            None => {
                Self::parse(&format!("{repository}:{}", version.strip_prefix(SHARED_TAG_PREFIX)?))
            }
        }
    }

    /// Returns the reference under which the agent keeps the image in its engine. An engine
    /// resolves only the digests that it has pulled. A fetched image does not get the operator's
    /// tag, because it would hide a later build on another node.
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
        ImageReference::parse(&self.repository)
            .is_ok_and(|reference| self.repository.starts_with(&format!("{}/", reference.domain)))
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.digest().is_some() { '@' } else { ':' };
        write!(f, "{}{separator}{}", self.repository, self.version)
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
    /// Whether a digest may be that of a registry's manifest, which only the registry can verify.
    /// The manager decides it.
    pub accepts_registry_digest: bool,
    /// Ignores an image that has the digest, but no name in the repository.
    #[serde(default)]
    pub requires_repository: bool,
}

impl ImageQuery {
    #[must_use]
    pub fn new(name: &ImageName, accepts_registry_digest: bool) -> Self {
        Self { name: name.clone(), accepts_registry_digest, requires_repository: false }
    }

    #[must_use]
    pub fn for_search(self, kind: SearchKind) -> Self {
        Self { requires_repository: kind == SearchKind::ForRestrictedTask, ..self }
    }
}

/// An entry of the engine's list of images.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ListedImage {
    pub id: String,
    pub repo_tags: Option<Vec<String>>,
    pub repo_digests: Option<Vec<String>>,
}

/// The images of one engine. A manager searches this list, so that the node does not learn which
/// image is needed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageList(pub Vec<ListedImage>);

impl ImageList {
    /// Resolves a name, an id or the start of an id as the engine does.
    #[must_use]
    pub fn id_of(&self, reference: &str) -> Option<&str> {
        let name = ImageName::parse(reference).map(String::from);
        let has_name = |image: &&ListedImage| {
            let mut names = image.repo_tags.iter().chain(&image.repo_digests).flatten();
            names.any(|listed| Some(listed) == name.as_ref())
        };

        let hex = reference.trim_start_matches(DIGEST_PREFIX);
        let has_id = |image: &&ListedImage| {
            !hex.is_empty() && image.id.trim_start_matches(DIGEST_PREFIX).starts_with(hex)
        };

        let image = self.0.iter().find(has_name).or_else(|| self.0.iter().find(has_id))?;
        Some(image.id.as_str())
    }

    /// Whether the engine has the image under its name, under the agent's tag, or under the digest
    /// as its id.
    #[must_use]
    pub fn contains(&self, name: &ImageName) -> bool {
        [&name.to_string(), &name.agent_tag(), name.digest().unwrap_or_default()]
            .iter()
            .any(|reference| self.id_of(reference).is_some())
    }
}

/// An image in the engine of one node, as that node describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageCopy {
    pub platform: Platform,
    /// False if the node has the image only under the [agent's tag](ImageName::agent_tag).
    pub has_name: bool,
    /// Whether the engine has pulled or pushed the image under this name. The containerd store tells
    /// that only from API 1.53 on.
    pub is_in_registry: bool,
    /// The time of the build, or the later time at which the operator gave the image this name.
    pub created_at: Timestamp,
    /// The time of the build or of the last tag, whichever is later. The engine keeps one time for
    /// all tags of an image.
    pub tagged_at: Timestamp,
    /// The digest of a manifest in the repository of the name. The containerd store also has one
    /// for an image that no registry knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifest_digest: Option<String>,
    /// The lowest TCP ports of its `EXPOSE`. `None` for an image in a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exposed_ports: Option<BTreeSet<u16>>,
}

impl ImageCopy {
    /// Among the copies of a tag, the greatest counts: the newest build.
    #[must_use]
    pub fn rank(&self) -> impl Ord + use<> {
        (self.has_name, self.created_at, self.tagged_at)
    }
}

/// Asks those of `nodes` that have a session on the receiving manager.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ImageSearchRequest {
    pub query: ImageQuery,
    pub method: SearchMethod,
    pub nodes: BTreeSet<NodeId>,
    /// A node that responds later counts as silent.
    pub time_limit: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SearchMethod {
    /// The nodes receive the query, and respond with their copies.
    ByName,
    /// The nodes respond with their [`ImageList`], and do not receive the query.
    ByList,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ImageSearch {
    /// The result of [`SearchMethod::ByName`].
    pub sources: Vec<ImageSource>,
    /// The result of [`SearchMethod::ByList`].
    pub holders: BTreeSet<NodeId>,
    /// Includes the nodes that lack the image.
    pub response_count: usize,
}

impl ImageSearch {
    /// Every honest source of a digest has the same image. The wait keeps the quick response of a
    /// dishonest one from hiding them.
    const FURTHER_SOURCES_WAIT: Duration = Duration::from_secs(1);

    /// Returns how much longer to search with this result, or `None` to wait for all nodes.
    #[must_use]
    pub fn remaining_wait(&self, query: &ImageQuery) -> Option<Duration> {
        let has_result = !self.sources.is_empty() || !self.holders.is_empty();
        // The copy under a registry's digest may be for another platform.
        let names_one_image = query.name.digest().is_some() && !query.accepts_registry_digest;

        if has_result && names_one_image { Some(Self::FURTHER_SOURCES_WAIT) } else { None }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageSource {
    pub node: NodeId,
    pub hostname: String,
    pub copy: ImageCopy,
    /// Whether the node may decide which config the name stands for. The manager sets it. The
    /// config of any other source must have the digest in the name.
    pub is_trusted: bool,
}

/// Proves to every manager that a manager has chosen one node for a container with one image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageGrant(pub Vec<u8>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SearchKind {
    /// The caller has the image, and needs only the settings.
    SettingsOnly,
    /// The digest is known to be that of a config.
    Pinned,
    /// A task needs the image. A digest may be that of a config or of a registry's manifest.
    ForTask,
    /// Like `ForTask`, but a digest does not select the image of another repository.
    ForRestrictedTask,
    /// A client names the image, which may be for any platform.
    ForClient,
    /// A client names the image for the spec of a service.
    ForService,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FindImageRequest {
    pub name: ImageName,
    pub kind: SearchKind,
    pub grant: Option<ImageGrant>,
    /// Set after the registry has failed for a task of this service. The sources are then the nodes
    /// that have run the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceId>,
}

impl FindImageRequest {
    /// Returns a request without a grant.
    #[must_use]
    pub fn new(name: &ImageName, kind: SearchKind) -> Self {
        Self { name: name.clone(), kind, grant: None, service: None }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindImageResponse {
    pub is_sharing_on: bool,
    /// For a tag, the first source decides which image it names. For a digest, managers come first,
    /// and the order is otherwise random.
    pub sources: Vec<ImageSource>,
    /// Whether a node that may decide what the tag names did not respond.
    pub is_incomplete: bool,
    /// The builds to which services pin the tag. Only a manager receives them.
    pub deployed: BTreeSet<ImageName>,
    /// The last time at which a service got each of `deployed`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deployed_at: BTreeMap<ImageName, Timestamp>,
    /// Whether a service has the tag without a digest. Only a manager learns that.
    #[serde(default)]
    pub is_deployed_unpinned: bool,
    /// The hostname of a worker whose tag does not count. Set only if there is no source.
    pub ignored_worker: Option<String>,
    /// The architecture of a build that the caller cannot run. It explains why there is no source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_architecture: Option<String>,
    /// The hostname of another node that pulls the image for the cluster.
    pub puller: Option<String>,
    /// The digests of the configs that a manager has read from the registry's manifest. Set for
    /// [`FindImageRequest::service`], and for a client's tag that a service has from a registry.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub recorded_configs: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImagePart {
    /// An [`ImageManifest`] as JSON. The source also pins the image under the digest of its config.
    Manifest,
    Layer {
        diff_id: String,
        /// Makes the source ask its engine instead of reading the engine's files, after those gave
        /// another digest.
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
    pub grant: Option<ImageGrant>,
    pub part: ImagePart,
    /// See [`FindImageRequest::service`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceId>,
}

/// Asks for the current credentials of a stored login.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum CredentialsRequest {
    /// The caller pulls the image of its task.
    Pull(TaskId),
    /// A client of a manager's own socket looks up a digest, perhaps for one stack.
    Lookup { image: ImageName, stack: Option<String> },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageManifest {
    /// The exact text of the image's config.
    pub config: String,
    /// The bytes of each layer's archive, in the order of the config.
    pub layer_sizes: Vec<u64>,
}

impl ImageManifest {
    /// Returns the diff id and the announced bytes of each layer, from the bottom up.
    ///
    /// # Errors
    /// As for [`parse_diff_ids`], and if the sizes do not match the config or one exceeds
    /// [`LAYER_BYTES_MAX`].
    pub fn list_layers(&self) -> Result<Vec<(String, u64)>, serde_json::Error> {
        let diff_ids = parse_diff_ids(&self.config)?;
        if diff_ids.len() != self.layer_sizes.len() {
            return Err(serde_json::Error::custom("the numbers of layers differ"));
        }
        if self.layer_sizes.iter().any(|bytes| *bytes > LAYER_BYTES_MAX) {
            return Err(serde_json::Error::custom(format!(
                "a layer exceeds {LAYER_BYTES_MAX} bytes"
            )));
        }

        Ok(diff_ids.into_iter().zip(self.layer_sizes.iter().copied()).collect())
    }
}

/// Returns the digests of the plain layers in the config of an image.
///
/// # Errors
/// The config is invalid, has more than [`LAYERS_MAX`] layers, or has a malformed digest. The
/// digests become file names.
pub fn parse_diff_ids(config: &str) -> Result<Vec<String>, serde_json::Error> {
    #[derive(Deserialize)]
    struct Config {
        rootfs: RootFs,
    }
    #[derive(Deserialize)]
    struct RootFs {
        diff_ids: Option<Vec<String>>,
    }

    let diff_ids = serde_json::from_str::<Config>(config)?.rootfs.diff_ids.unwrap_or_default();
    if diff_ids.len() > LAYERS_MAX {
        return Err(serde_json::Error::custom(format!(
            "the image has more than {LAYERS_MAX} layers"
        )));
    }
    if !diff_ids.iter().all(|diff_id| is_diff_id(diff_id)) {
        return Err(serde_json::Error::custom("the list of layers is malformed"));
    }
    Ok(diff_ids)
}

fn is_diff_id(text: &str) -> bool {
    match text.strip_prefix(DIGEST_PREFIX) {
        Some(digits) => digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()),
        None => false,
    }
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
    fn a_manifest_has_a_limited_number_of_layers_of_a_limited_size() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let list = |diff_id: &str, layers: usize, bytes: u64| {
            let config =
                serde_json::json!({"rootfs": {"diff_ids": vec![diff_id; layers]}}).to_string();
            let manifest = ImageManifest { config, layer_sizes: vec![bytes; layers] };
            manifest.list_layers().map(|layers| layers.len()).map_err(|error| error.to_string())
        };

        assert_eq!(list(&digest, LAYERS_MAX, LAYER_BYTES_MAX), Ok(LAYERS_MAX));
        assert_eq!(
            list(&digest, LAYERS_MAX + 1, 1).unwrap_err(),
            "the image has more than 1000 layers"
        );
        assert_eq!(
            list(&digest, 1, LAYER_BYTES_MAX + 1).unwrap_err(),
            "a layer exceeds 274877906944 bytes"
        );
        assert_eq!(
            list("sha256:manifest.json", 1, 1).unwrap_err(),
            "the list of layers is malformed"
        );
    }

    #[test]
    fn a_list_resolves_names_before_ids() {
        let [a, b, c] = ["a", "b", "c"].map(|digit| digit.repeat(64));
        let image = |hex: &str, tag: &str| ListedImage {
            id: format!("sha256:{hex}"),
            repo_tags: Some(vec![tag.into()]),
            repo_digests: None,
        };
        let list = ImageList(vec![image(&a, &format!("shop:pinned-{c}")), image(&b, "aaa:latest")]);
        for (reference, hex) in [
            ("aaa", Some(&b)),
            ("docker.io/library/aaa", Some(&b)),
            ("aaaa", Some(&a)),
            ("shop", None),
            ("", None),
        ] {
            assert_eq!(
                list.id_of(reference),
                hex.map(|hex| format!("sha256:{hex}")).as_deref(),
                "{reference}"
            );
        }
        for (name, is_listed) in [
            (format!("shop@sha256:{c}"), true),
            (format!("any@sha256:{b}"), true),
            (format!("any@sha256:{c}"), false),
            ("shop".into(), false),
        ] {
            assert_eq!(list.contains(&ImageName::parse(&name).unwrap()), is_listed, "{name}");
        }
    }

    #[test]
    fn names_survive_the_agents_tag() {
        let hex = "0123456789abcdef".repeat(4);
        for (given, name, tag, has_registry) in [
            (
                "docker.io/library/shop".to_owned(),
                "shop:latest".to_owned(),
                "shop:shared-latest".to_owned(),
                false,
            ),
            (
                format!("team/shop:1@sha256:{hex}"),
                format!("team/shop@sha256:{hex}"),
                format!("team/shop:pinned-{hex}"),
                false,
            ),
            (
                "localhost:5000/shop:1".to_owned(),
                "localhost:5000/shop:1".to_owned(),
                "localhost:5000/shop:shared-1".to_owned(),
                true,
            ),
        ] {
            let parsed = ImageName::parse(&given).unwrap();
            assert_eq!(
                (parsed.to_string(), parsed.agent_tag(), parsed.has_registry()),
                (name, tag.clone(), has_registry)
            );
            assert_eq!(
                (ImageName::from_agent_tag(&tag), ImageName::from_agent_tag(&given)),
                (Some(parsed), None)
            );
        }
        for invalid in [
            hex.clone(),
            format!("sha256:{hex}"),
            format!("a@sha512:{hex}{hex}"),
            "../info?".to_owned(),
            String::new(),
        ] {
            assert_eq!(ImageName::parse(&invalid), None, "{invalid}");
        }
    }
}
