//! Defines single sign-on: the providers, their rules, and the messages of a login.

use super::{CredentialOrigin, Rights};
use crate::{Nanos, SsoProviderId, SsoRuleId, Timestamp};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt};

/// The settings of a provider of OpenID Connect, without its secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct SsoProviderSpec {
    /// Must equal the claim `iss`, including a final slash.
    pub issuer: String,
    /// Empty for a CI system. A provider serves either people or jobs.
    #[serde(rename = "ClientID")]
    pub client_id: String,
    /// The scopes, separated by spaces. Empty keeps the stored text, because Gitea binds the
    /// approval of a person to it. A new provider gets the usual scopes that it supports.
    pub scope: String,
    /// The roots that verify the provider, PEM. Empty for those of the manager's host.
    #[serde(rename = "CACertificate")]
    pub ca_certificate: String,
    /// The validity of a login in nanoseconds. Zero stands for 8 hours, or 15 minutes for a job.
    pub expiry: Nanos,
}

impl SsoProviderSpec {
    #[must_use]
    pub fn serves_jobs(&self) -> bool {
        self.client_id.is_empty()
    }
}

/// The body of `POST /swarm/sso/providers/{id}`.
#[derive(Clone, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct SsoProviderRequest {
    pub spec: SsoProviderSpec,
    /// Empty keeps the secret of the same client. A public client has none.
    pub client_secret: String,
}

/// Holds if the claim has this value, or is a list with it.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "PascalCase")]
pub struct ClaimCondition {
    pub claim: String,
    pub value: String,
}

impl fmt::Display for ClaimCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.claim, self.value)
    }
}

/// Gives its rights to each login that meets all its conditions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct SsoRuleSpec {
    pub conditions: BTreeSet<ClaimCondition>,
    pub rights: Rights,
}

impl SsoRuleSpec {
    /// Returns for example `ref=refs/heads/main, repository_id=4711`.
    #[must_use]
    pub fn describe_conditions(&self) -> String {
        Vec::from_iter(self.conditions.iter().map(ToString::to_string)).join(", ")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SsoRule {
    #[serde(rename = "ID")]
    pub id: SsoRuleId,
    pub spec: SsoRuleSpec,
    /// The author and its issuers. They become the issuers of each credential from this rule.
    pub origin: CredentialOrigin,
    /// The expiry of the author's credential. `null` for the rule of an admin of the cluster.
    pub expires_at: Option<Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SsoRuleCreated {
    #[serde(rename = "ID")]
    pub id: SsoRuleId,
    pub warnings: Vec<String>,
}

/// The response of `GET /swarm/sso`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SsoListing {
    pub providers: Vec<SsoProviderStatus>,
    /// The rules whose rights those of the client include.
    pub rules: Vec<SsoRuleStatus>,
    /// The addresses for a login, the preferred one first. Each is a valid audience.
    #[serde(rename = "URLs")]
    pub urls: Vec<String>,
    /// The root that verifies the API port, PEM. Empty if the port has never been on.
    #[serde(rename = "CACertificate")]
    pub ca_certificate: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SsoProviderStatus {
    pub name: String,
    pub spec: SsoProviderSpec,
    /// What the provider must allow for the preferred address. Empty for a CI system.
    #[serde(rename = "RedirectURIs")]
    pub redirect_uris: Vec<String>,
    /// Set by a restore or a forced cluster, whose state may lack the removal of a rule.
    pub suspended: bool,
    /// Why the leader's last request to the provider has failed, or empty.
    pub error: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SsoRuleStatus {
    pub provider: String,
    pub rule: SsoRule,
    /// Why the rule admits no login now, or empty.
    pub error: String,
}

/// Marks a user that a login has created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SsoIdentity {
    #[serde(rename = "ProviderID")]
    pub provider: SsoProviderId,
    /// The claim `sub`.
    pub subject: String,
    pub is_job: bool,
    /// The rules from which the last login has its rights.
    pub rules: BTreeSet<SsoRuleId>,
    /// The address of the cluster at the last login.
    #[serde(rename = "URL")]
    pub url: String,
}

/// Determines where a provider sends the browser after a login.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct SsoTarget {
    /// The address at which the client has verified the cluster: `https://HOST[:PORT]`.
    #[serde(rename = "URL")]
    pub url: String,
    /// Empty for a job, whose token names its issuer.
    pub provider: String,
    /// The port on which the command line listens. `null` for the web UI.
    pub loopback_port: Option<u16>,
}

impl SsoTarget {
    /// The URI names the cluster and the provider, so a client never passes a code to another one.
    #[must_use]
    pub fn redirect_uri(&self) -> String {
        match self.loopback_port {
            Some(port) => format!("http://127.0.0.1:{port}{}", self.loopback_path()),
            None => format!("{}/ui/sso/{}", self.url, self.provider),
        }
    }

    /// Returns for example `/swarm.example.com/company`.
    #[must_use]
    pub fn loopback_path(&self) -> String {
        let address = self.url.trim_start_matches("https://").replace(['[', ']'], "");
        format!("/{address}/{}", self.provider)
    }
}

/// The start of a person's login. The cluster stores nothing of it, so any manager can finish it.
#[derive(Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SsoAuthorization {
    /// The page of the provider.
    #[serde(rename = "URL")]
    pub url: String,
    /// The client must refuse a redirect with another `state`.
    pub state: String,
    /// The secret of PKCE, which the client returns with the code.
    pub verifier: String,
}

/// The body of `POST /swarm/sso/login`. It has either a token, or a code with its verifier.
#[derive(Clone, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct SsoLoginRequest {
    pub target: SsoTarget,
    /// The ID token of a job.
    pub token: String,
    pub code: String,
    pub verifier: String,
    /// Considers only the rules that reach this stack. Empty for all rules.
    pub stack: String,
    /// The key to certify, PEM. Without one, the response has the code of a login link.
    pub public_key: String,
}

/// The result of a login.
#[derive(Clone, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SsoLogin {
    pub user: String,
    pub rights: Rights,
    pub expires_at: Timestamp,
    /// The `host:port` of each way to the API port, the preferred one first.
    pub addresses: Vec<String>,
    /// The root that verifies the API port, PEM.
    #[serde(rename = "CACertificate")]
    pub ca_certificate: String,
    /// PEM. Empty for a browser.
    pub certificate: String,
    /// The code for `POST /swarm/session`. Empty with a certificate.
    pub link_code: String,
    pub warnings: Vec<String>,
}
