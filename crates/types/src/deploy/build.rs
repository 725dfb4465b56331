//! Defines the build of an image on a manager.
//!
//! The query of [`BUILD_PATH`] has the tags in `images`, with commas. The body is a
//! [`BuildRequest`] on one line, followed by the context as a tar archive. Each line of the
//! response is a [`BuildEvent`]. A request without tags only checks that the client may build.

use crate::{Labels, Payload, Platform};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const BUILD_PATH: &str = "/swarm/build";
/// Marks a service whose image comes from `stack deploy --build`.
pub const BUILT_LABEL: &str = "swarm.built";

/// An empty text selects the engine's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct BuildRequest {
    /// A path in the archive.
    pub dockerfile: String,
    pub args: BTreeMap<String, String>,
    pub labels: Labels,
    pub target: String,
    pub network: String,
    pub platform: String,
    /// Each is `NAME:IP`.
    pub extra_hosts: Vec<String>,
    pub cache_from: Vec<String>,
    pub no_cache: bool,
    pub pull: bool,
    /// By the id in `RUN --mount=type=secret`.
    pub secrets: BTreeMap<String, Payload>,
    /// By the domain in the name of an image.
    pub logins: BTreeMap<String, BuildLogin>,
}

/// The credentials for the registry of a base image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct BuildLogin {
    /// Empty if the secret is an identity token.
    pub username: String,
    pub secret: Payload,
}

/// A complete response ends with `Built` or `Error`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub enum BuildEvent {
    /// Whole lines of the builder's output. An empty text keeps the connection open.
    Log(String),
    Warning(String),
    Error(String),
    Built(BuiltImage),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct BuiltImage {
    /// The digest of the config, by which the nodes fetch the image from each other.
    pub digest: String,
    pub platform: Platform,
}
