//! Defines the certificates of the reverse proxy, and the progress of their ACME orders. The API
//! returns none of these objects.

use crate::collections::named_table::Named;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, net::IpAddr};
use swarm_types::{CertificateId, SecretId, Timestamp, Version};

/// The certificates of one name. The leader's certificate loop and `route import` write it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Certificate {
    pub id: CertificateId,
    pub version: Version,
    /// A lower-case host, a wildcard or an IP address. The empty name is for the clients that no
    /// other name matches.
    pub name: String,
    /// The secret that the leader has chosen. The choice depends on the time, so the nodes learn of
    /// a new one through this field.
    pub secret: Option<SecretId>,
    pub acme: Option<AcmeCertificate>,
    /// Present only while neither a secret nor ACME provides a valid certificate.
    pub cluster_signed: Option<KeyedChain>,
    /// The challenge of the next order. It changes with each failed validation.
    pub challenge_kind: ChallengeKind,
    pub order: Option<AcmeOrder>,
    /// The recent orders, which count against the rate limits, oldest first.
    pub ended_orders: Vec<EndedOrder>,
    /// The last failure since the last success.
    pub failure: Option<AcmeFailure>,
    /// The record that may exist in DNS. It outlasts its order until the provider has confirmed its
    /// removal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_record: Option<DnsChallengeRecord>,
}

impl Certificate {
    #[must_use]
    pub fn new(id: CertificateId, name: String) -> Self {
        Self {
            id,
            version: Version::default(),
            name,
            secret: None,
            acme: None,
            cluster_signed: None,
            challenge_kind: ChallengeKind::Http01,
            order: None,
            ended_orders: Vec::new(),
            failure: None,
            dns_record: None,
        }
    }
}

impl Named for Certificate {
    type Id = CertificateId;

    fn id(&self) -> CertificateId {
        self.id
    }

    fn name(&self) -> Option<&str> {
        Some(&self.name)
    }
}

/// A private key, PEM. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateKey(pub String);

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(redacted)")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyedChain {
    /// PEM, the leaf first.
    pub chain: String,
    pub key: PrivateKey,
    /// The leader's time. CAs backdate `notBefore`.
    pub issued_at: Timestamp,
    pub expires_at: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeCertificate {
    pub keyed: KeyedChain,
    pub directory: String,
    pub renew_at: Timestamp,
}

/// An order in progress. The leader stores each field before the request that depends on it, so the
/// next leader can continue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeOrder {
    pub directory: String,
    pub is_renewal: bool,
    /// `None` until the server has accepted the order.
    pub url: Option<String>,
    pub challenge: Option<ChallengeResponse>,
    /// The key of the requested certificate. `None` until the validation has succeeded.
    pub key: Option<PrivateKey>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChallengeKind {
    Http01,
    TlsAlpn01,
    Dns01,
}

/// The TXT record of a challenge DNS-01.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsChallengeRecord {
    pub zone: String,
    pub name: String,
    pub value: String,
    pub removal_error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChallengeResponse {
    Http01 { token: String, key_authorization: String },
    TlsAlpn01(KeyedChain),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedOrder {
    pub directory: String,
    pub ended_at: Timestamp,
    pub is_renewal: bool,
    /// Also set if the result is unknown.
    pub is_issued: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeFailure {
    pub directory: String,
    pub at: Timestamp,
    pub message: String,
    /// The consecutive failures.
    pub count: u32,
    /// The position in the sequence of delays. A change that may remove the cause resets it to
    /// zero, which has no delay.
    pub backoff_step: u32,
    /// The server's `Retry-After`, or zero. No change shortens it.
    pub retry_after: Timestamp,
    /// The newest spec version of the cluster and of the name's services at the start of the
    /// attempt.
    pub spec_version: Version,
    /// The addresses of the name, if its validation failed.
    pub addresses: Option<BTreeSet<IpAddr>>,
    /// How often new addresses have reset the back-off.
    pub address_changes: u32,
    /// The message of the last attempt with DNS-01, which later attempts with other challenges must
    /// not hide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_message: Option<String>,
}

/// The key is stored before its first use and never changes, so the cluster creates at most one
/// account per directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAccount {
    pub key: PrivateKey,
    pub registration: Option<AcmeRegistration>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeRegistration {
    pub directory: String,
    pub email: String,
    pub url: String,
}
