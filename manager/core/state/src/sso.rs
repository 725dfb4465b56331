//! Defines the providers of single sign-on, and the tokens that jobs have used.

use crate::PrivateKey;
use serde::{Deserialize, Serialize};
use swarm_types::{
    SpentTokenId, SsoProviderId, Timestamp, UserId, Version,
    access::{SsoProviderSpec, SsoRule},
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SsoProvider {
    pub id: SsoProviderId,
    pub version: Version,
    pub name: String,
    /// With its defaults filled in.
    pub spec: SsoProviderSpec,
    /// The API never returns it.
    pub client_secret: Option<PrivateKey>,
    /// Oldest first.
    pub rules: Vec<SsoRule>,
    /// Set by a restore or a forced cluster, whose state may lack the removal of a rule.
    pub suspended: bool,
    /// The end of the last suspension. The state may lack the use of an older token.
    pub resumed_at: Option<Timestamp>,
}

/// The token of a job that has logged in. Its id derives from the token, so two uses conflict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpentToken {
    pub id: SpentTokenId,
    pub version: Version,
    /// The user that the login has created.
    pub user: UserId,
    /// The first stack of that user, against whose limit the token counts.
    pub stack: Option<String>,
    /// From then on, the token is refused for its age.
    pub expires_at: Timestamp,
}
