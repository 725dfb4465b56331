//! Defines how a certificate encodes a node's id, role and cluster.

use std::fmt;
use std::time::{Duration, SystemTime};

use rustls_pki_types::CertificateDer;
use x509_parser::x509::AttributeTypeAndValue;

use crate::x509::{self, dns_names};

/// The common name of the root certificate, and the TLS server name for certificate requests.
pub const ROOT_NAME: &str = "swarm-ca";

/// A node certificate becomes valid this long before it is signed, so that nodes with slow clocks
/// accept it.
pub const NODE_BACKDATE: Duration = Duration::from_secs(3600);

/// The prefix of the DNS name that carries the [`StateIndex`].
const STATE_INDEX_PREFIX: &str = "swarm-state-";

/// The role in a node's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    Worker,
    Manager,
}

impl Role {
    pub fn organizational_unit(self) -> &'static str {
        match self {
            Self::Worker => "swarm-worker",
            Self::Manager => "swarm-manager",
        }
    }

    fn from_organizational_unit(unit: &str) -> Option<Self> {
        [Self::Worker, Self::Manager].into_iter().find(|role| role.organizational_unit() == unit)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        })
    }
}

/// A version of the replicated state, ordered by epoch and then by log index.
///
/// A certificate names the version that its role was read from. A manager that has applied this
/// version uses the role in its own state. A manager that lags behind trusts the certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StateIndex {
    /// The cluster's epoch; zero until the first `--force-new-cluster`.
    pub epoch: u64,
    /// Index of the last applied log entry.
    pub index: u64,
}

impl StateIndex {
    /// Encodes the version as a DNS name, because every external CA can sign those.
    pub(crate) fn dns_name(self) -> String {
        format!("{STATE_INDEX_PREFIX}{}-{}", self.epoch, self.index)
    }

    fn from_dns_name(name: &str) -> Option<Self> {
        let (epoch, index) = name.strip_prefix(STATE_INDEX_PREFIX)?.split_once('-')?;
        Some(Self { epoch: epoch.parse().ok()?, index: index.parse().ok()? })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    #[error("no certificate given")]
    NoCertificate,
    #[error("the node certificate is unreadable")]
    Unreadable,
    #[error("the node certificate must have exactly one {part}")]
    Subject { part: &'static str },
    #[error("the node certificate has the unknown role {unit:?}")]
    Role { unit: String },
}

/// The node that a certificate is issued to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeSubject<'a> {
    pub node_id: &'a str,
    pub role: Role,
    pub cluster_id: &'a str,
    /// The state that the role was read from; `None` if there is none yet.
    pub issued_from: Option<StateIndex>,
}

/// Returns the subject alternative names of a node certificate.
pub fn node_names(subject: NodeSubject<'_>) -> Vec<String> {
    let mut names = vec![subject.role.organizational_unit().to_owned(), subject.node_id.to_owned()];
    if subject.role == Role::Manager {
        names.push(ROOT_NAME.to_owned());
    }
    names.extend(subject.issued_from.map(StateIndex::dns_name));
    names
}

/// The node attributes in a certificate.
///
/// Parsing verifies nothing. The TLS handshake or [`crate::RootBundle::check_chain`] verifies the
/// signature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeIdentity {
    /// The common name (CN).
    pub node_id: String,
    /// The organizational unit (OU).
    pub role: Role,
    /// The organization (O).
    pub cluster_id: String,
    /// An hour before the certificate was signed.
    pub not_before: SystemTime,
    pub not_after: SystemTime,
    /// Subject name of the certificate that signed this one, DER.
    pub issuer: Vec<u8>,
    /// The state that the role was read from; `None` if the certificate does not name one.
    pub issued_from: Option<StateIndex>,
}

impl NodeIdentity {
    pub fn from_der(der: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        let certificate = x509::parse(der).map_err(|_| IdentityError::Unreadable)?;
        let subject = certificate.subject();
        let unit = single_value(subject.iter_organizational_unit(), "organizational unit")?;

        Ok(Self {
            node_id: single_value(subject.iter_common_name(), "common name")?,
            role: Role::from_organizational_unit(&unit).ok_or(IdentityError::Role { unit })?,
            cluster_id: single_value(subject.iter_organization(), "organization")?,
            not_before: x509::system_time(certificate.validity().not_before),
            not_after: x509::system_time(certificate.validity().not_after),
            issuer: certificate.issuer().as_raw().to_vec(),
            issued_from: dns_names(&certificate)
                .iter()
                .find_map(|name| StateIndex::from_dns_name(name)),
        })
    }

    /// Parses the leaf of a PEM chain.
    pub fn from_pem(pem: &str) -> Result<Self, IdentityError> {
        let chain = x509::certificates(pem).map_err(|_| IdentityError::Unreadable)?;
        peer_identity(&chain)
    }

    /// Returns the epoch of the cluster that issued the certificate.
    pub fn epoch(&self) -> u64 {
        self.issued_from.map_or(0, |from| from.epoch)
    }

    /// Returns the signing time by the CA's clock.
    pub fn signed_at(&self) -> SystemTime {
        let signed_at = self.not_before + NODE_BACKDATE;
        if signed_at < self.not_after { signed_at } else { self.not_before }
    }

    /// Returns the renewal time. `fraction` (0 to 1, clamped) selects a point between 50 and 80 %
    /// of the lifetime, so that nodes that joined together do not renew together.
    ///
    /// The lifetime excludes the backdated hour. Otherwise a short-lived certificate would be due
    /// as soon as it is issued.
    pub fn renew_at(&self, fraction: f64) -> SystemTime {
        let life = self.not_after.duration_since(self.signed_at()).unwrap_or_default();
        // NaN falls to the lower bound.
        let fraction = if fraction > 0.0 { fraction.min(1.0) } else { 0.0 };
        self.signed_at() + life.mul_f64(0.5 + 0.3 * fraction)
    }
}

/// Parses the leaf of a chain that TLS verified.
///
/// # Errors
/// The leaf is not a node certificate. The caller must reject the peer.
pub fn peer_identity(chain: &[CertificateDer<'_>]) -> Result<NodeIdentity, IdentityError> {
    NodeIdentity::from_der(chain.first().ok_or(IdentityError::NoCertificate)?)
}

/// Returns the single value of a subject attribute. Several values are ambiguous and rejected.
fn single_value<'a>(
    mut values: impl Iterator<Item = &'a AttributeTypeAndValue<'a>>,
    part: &'static str,
) -> Result<String, IdentityError> {
    let (Some(only), None) = (values.next(), values.next()) else {
        return Err(IdentityError::Subject { part });
    };

    match only.as_str() {
        Ok(text) if !text.is_empty() => Ok(text.to_owned()),
        _ => Err(IdentityError::Subject { part }),
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use proptest::prelude::*;

    const DAY: Duration = Duration::from_secs(86_400);

    fn identity(issued: SystemTime, validity: Duration) -> NodeIdentity {
        NodeIdentity {
            node_id: "n".into(),
            role: Role::Worker,
            cluster_id: "c".into(),
            not_before: issued - NODE_BACKDATE,
            not_after: issued + validity,
            issuer: Vec::new(),
            issued_from: None,
        }
    }

    #[test]
    fn renewal_falls_between_half_and_four_fifths() {
        let issued = UNIX_EPOCH + 1000 * DAY;
        let node = identity(issued, 90 * DAY);
        let hundredth_of_a_second = Duration::from_millis(10);
        let near = |a: SystemTime, b: SystemTime| {
            a.duration_since(b).or_else(|e| Ok::<_, ()>(e.duration())).unwrap()
                < hundredth_of_a_second
        };
        assert!(near(node.renew_at(0.0), issued + 45 * DAY));
        assert!(near(node.renew_at(1.0), issued + 72 * DAY));
        assert!(near(node.renew_at(f64::NAN), issued + 45 * DAY));
        assert!(near(node.renew_at(7.0), issued + 72 * DAY));
        // A 30 s certificate is not due at once, although it is backdated by an hour.
        let short = identity(issued, Duration::from_secs(30));
        assert!(near(short.renew_at(0.0), issued + Duration::from_secs(15)));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>, text in ".*") {
            let _ = NodeIdentity::from_der(&CertificateDer::from(bytes));
            let _ = NodeIdentity::from_pem(&text);
        }

        #[test]
        fn renewal_is_within_life(validity in 1u64..10_000_000, fraction in 0.0f64..1.0) {
            let issued = UNIX_EPOCH + 1000 * DAY;
            let node = identity(issued, Duration::from_secs(validity));
            let at = node.renew_at(fraction);
            prop_assert!(issued <= at && at < node.not_after);
        }
    }
}
