//! Defines the labels and the version that all objects have.

use std::collections::BTreeMap;

/// Labels of an object or a container; ordered so that equal sets have equal bytes.
pub type Labels = BTreeMap<String, String>;

/// The version of a stored object: the Raft log index of its last change.
///
/// A write names the version it read; a different stored one is a conflict ("update out of
/// sequence").
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
)]
pub struct Version {
    /// Raft log index; zero means "never stored".
    #[serde(rename = "Index", default, skip_serializing_if = "is_default")]
    pub index: u64,
}

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The label that names the stack of an object.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";
/// Records a service's image as its stack file names it, before it is pinned to a digest. Only the
/// deployment of a file sets it.
pub const STACK_IMAGE_LABEL: &str = "com.docker.stack.image";

/// The version of each secret and config by its id. Version 1 has no entry.
pub type PayloadVersions = BTreeMap<String, u64>;
