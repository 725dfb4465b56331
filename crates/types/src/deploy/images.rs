//! Describes what the client of a Compose project has learnt about its images. The manager chooses
//! among them.

use crate::{Platform, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// A flag in the query of `/distribution`. The response is then a [`NodeImage`], or null.
pub const NODES_ONLY_FLAG: &str = "nodes-only";
/// Keeps the ranges of an `EXPOSE` out of the messages between nodes.
const EXPOSED_PORTS_MAX: usize = 16;

/// The `pull_policy` of a service.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
pub enum PullPolicy {
    /// The registry decides only while the stack and the managers lack the image.
    #[default]
    Missing,
    Always,
    Never,
    /// Each deployment of the command line builds the image.
    Build,
    /// The registry decides once the service has had its image for this many seconds.
    RefreshAfter(u64),
}

/// What a tag names now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageLookup {
    /// The response of `/distribution`. Null after a failure.
    pub registry: Option<RegistryImage>,
    /// The response of `/distribution?nodes-only=1`.
    pub nodes: Option<NodeImage>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct RegistryImage {
    pub digest: String,
    pub platforms: Vec<Platform>,
}

/// The image that has a name on the nodes whose tags count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeImage {
    /// Null for a build under the name of a registry, which no digest can pin.
    pub digest: Option<String>,
    pub platform: Platform,
    /// False if the image was pulled or pushed. The digest is then that of the registry.
    pub is_built: bool,
    /// Why it is unknown whether the image was built or pulled. It then replaces no deployed image.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin_error: Option<String>,
    /// The time of the build, or the later time of its tag.
    pub tagged_at: Timestamp,
    /// The lowest TCP ports of its `EXPOSE`.
    pub exposed_ports: BTreeSet<u16>,
}

/// Returns the lowest TCP ports in the `ExposedPorts` of an image's settings, which are `config` in
/// a registry and `Config` in an inspection.
#[must_use]
pub fn read_exposed_ports(settings: &Value) -> BTreeSet<u16> {
    let keys = settings["ExposedPorts"].as_object().into_iter().flat_map(|ports| ports.keys());
    let ports: BTreeSet<u16> =
        keys.filter_map(|key| key.trim_end_matches("/tcp").parse().ok()).collect();

    ports.into_iter().filter(|port| *port != 0).take(EXPOSED_PORTS_MAX).collect()
}
