//! Stores secrets and configs, which together are called payloads.
//!
//! A payload holds the data of its current version. It has no [`PayloadVersion`] until its data
//! first changes or comes from a deployer, so versions cost nothing where they are not used. From
//! then on exactly one of its versions is [`VersionContent::Current`].

mod table;

pub(crate) use table::PayloadTable;

use serde::{Deserialize, Serialize};
use swarm_types::{Payload, PayloadVersionId, Timestamp, Version};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PayloadVersion {
    pub id: PayloadVersionId,
    pub version: Version,
    pub content: VersionContent,
    /// The client that wrote the data, if it was no admin of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limited_author: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum VersionContent {
    /// The data is in the secret or config.
    Current(CurrentVersion),
    /// A former version, or one that a deployment has staged.
    Stored(Payload),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CurrentVersion {
    /// The highest number that the payload has had. A number never names other data.
    pub number_max: u64,
    /// Set if the client may go on to update the services of the payload's stack, as
    /// `docker stack deploy` does.
    pub held_since: Option<Timestamp>,
    /// The newest version of a secret that `secret update` has stored, or zero. The versions below
    /// it count as revoked.
    #[serde(default, skip_serializing_if = "swarm_types::is_default")]
    pub last_rotation: u64,
}

impl CurrentVersion {
    pub const FIRST: Self = Self { number_max: 1, held_since: None, last_rotation: 0 };
}
