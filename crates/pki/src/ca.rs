//! Creates and loads the root CA, and signs node certificates with it.

pub(crate) mod cross_signing;
pub(crate) mod external;

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
    SubjectPublicKeyInfo,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateSigningRequestDer};
use time::OffsetDateTime;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;
use zeroize::Zeroizing;

use crate::crypto::{RandomError, random_bytes};
use crate::identity::{NODE_BACKDATE, NodeSubject, ROOT_NAME, node_names};
use crate::key::{into_zeroizing, key_digest, parse_root_key};
use crate::roots::{RootBundle, RootsError};
use crate::x509;

/// 20 years of 365 days, as in Docker Swarm.
pub const ROOT_VALIDITY: Duration = Duration::from_secs(630_720_000);

/// 90 days, as in Docker Swarm.
pub const NODE_VALIDITY_DEFAULT: Duration = Duration::from_secs(90 * 86_400);

pub const NODE_VALIDITY_MIN: Duration = Duration::from_secs(3600);

/// The X.509 limit for a common name, organization or organizational unit.
const NAME_CHARS_MAX: usize = 64;

/// Returns the validity period for a cluster's `NodeCertExpiry`. Values below the minimum,
/// including zero, select the default.
pub fn node_validity(node_cert_expiry: Duration) -> Duration {
    if node_cert_expiry < NODE_VALIDITY_MIN { NODE_VALIDITY_DEFAULT } else { node_cert_expiry }
}

#[derive(Debug, thiserror::Error)]
pub enum CaError {
    #[error("could not create the root certificate")]
    Create(#[source] rcgen::Error),
    #[error(transparent)]
    Random(#[from] RandomError),
    #[error("the time is outside the range of certificates")]
    Time,
    #[error("could not use the root certificate")]
    Roots(#[from] RootsError),
    #[error(
        "the root key must be an unencrypted PEM key: ECDSA P-256, ECDSA P-384, or RSA with 2048 \
         to 8192 bits"
    )]
    Key,
    #[error("the root key belongs to none of the root certificates")]
    KeyMismatch,
    /// The certificate's name or extensions are not supported for an issuer.
    #[error("could not sign with the root certificate")]
    Issuer(#[source] rcgen::Error),
}

#[derive(Debug, thiserror::Error)]
pub enum SignError {
    #[error("the certificate signing request is unreadable")]
    Unreadable,
    #[error("the certificate signing request has an invalid signature")]
    Signature,
    #[error("the certificate signing request is not for an ECDSA P-256 key")]
    NotP256,
    /// A name is empty, too long, or holds characters that are not letters, digits, `-` or `.`.
    #[error("{name:?} cannot be written into a certificate")]
    Name { name: String },
    #[error("the time is outside the range of certificates")]
    Time,
    #[error("the root certificate has expired")]
    RootExpired,
    #[error(transparent)]
    Random(#[from] RandomError),
    #[error("could not sign the node certificate")]
    Sign(#[source] rcgen::Error),
    /// The root's name has several values of one attribute type, which rcgen cannot reproduce.
    #[error("the name of the root certificate is not supported")]
    IssuerName,
}

impl SignError {
    /// Returns whether the request is invalid, so that a retry fails on every manager.
    pub fn is_bad_request(&self) -> bool {
        match self {
            Self::Unreadable | Self::Signature | Self::NotP256 | Self::Name { .. } => true,
            Self::Time | Self::RootExpired | Self::Random(_) | Self::Sign(_) | Self::IssuerName => {
                false
            }
        }
    }
}

/// A root certificate with its key: it signs the certificates of nodes.
///
/// The key matches one certificate of the bundle. `Debug` does not show it.
pub struct RootCa {
    roots: RootBundle,
    issuer: Issuer<'static, KeyPair>,
    /// The certificate in `roots` that matches the key.
    certificate: CertificateDer<'static>,
    /// The subject name of `certificate`, DER.
    subject: Vec<u8>,
    not_after: SystemTime,
    key_pem: Zeroizing<String>,
}

impl RootCa {
    /// Creates a self-signed root: CN `swarm-ca`, ECDSA P-256, valid for [`ROOT_VALIDITY`] from an
    /// hour before `now`.
    pub fn create(now: SystemTime) -> Result<Self, CaError> {
        let start = now.checked_sub(NODE_BACKDATE).ok_or(CaError::Time)?;
        let mut params = CertificateParams::default();
        params.not_before = certificate_time(start).ok_or(CaError::Time)?;
        params.not_after = certificate_time(start + ROOT_VALIDITY).ok_or(CaError::Time)?;
        params.serial_number = Some(serial_number()?);
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, ROOT_NAME);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(CaError::Create)?;
        let certificate = params.self_signed(&pair).map_err(CaError::Create)?;
        let key_pem = Zeroizing::new(pair.serialize_pem());
        into_zeroizing(pair);

        Self::from_pem(&certificate.pem(), &key_pem)
    }

    /// Loads a root bundle and the key of one of its certificates. That certificate becomes the
    /// issuer.
    pub fn from_pem(bundle_pem: &str, key_pem: &str) -> Result<Self, CaError> {
        let roots = RootBundle::from_pem(bundle_pem)?;
        let pair = parse_root_key(key_pem).ok_or(CaError::Key)?;

        let public_key = pair.subject_public_key_info();
        let (der, subject, not_after) = roots
            .certificates()
            .iter()
            .find_map(|der| {
                let root = x509::parse(der).ok()?;
                if root.public_key().raw != public_key {
                    return None;
                }

                let subject = root.subject().as_raw().to_vec();
                let not_after = x509::system_time(root.validity().not_after);
                Some((der.clone(), subject, not_after))
            })
            .ok_or(CaError::KeyMismatch)?;

        let key_pem = Zeroizing::new(pair.serialize_pem());
        let issuer = Issuer::from_ca_cert_der(&der, pair).map_err(CaError::Issuer)?;
        Ok(Self { roots, issuer, certificate: der, subject, not_after, key_pem })
    }

    pub fn roots(&self) -> &RootBundle {
        &self.roots
    }

    pub fn cert_pem(&self) -> &str {
        self.roots.pem()
    }

    /// The signing key, PKCS#8 PEM.
    pub fn key_pem(&self) -> &Zeroizing<String> {
        &self.key_pem
    }

    /// Signs a node certificate and returns its chain as PEM, leaf first.
    ///
    /// The certificate is valid from [`NODE_BACKDATE`] before `now` until `validity` after it, but
    /// never longer than the root. Only the public key of the request is used.
    pub fn sign_csr(
        &self,
        csr_pem: &str,
        subject: NodeSubject<'_>,
        validity: Duration,
        now: SystemTime,
    ) -> Result<String, SignError> {
        let public_key = verified_csr_key(csr_pem)?;
        if self.not_after <= now {
            return Err(SignError::RootExpired);
        }

        let start = now.checked_sub(NODE_BACKDATE).ok_or(SignError::Time)?;
        let end = now.checked_add(validity).ok_or(SignError::Time)?.min(self.not_after);
        let mut params = node_params(subject)?;
        params.not_before = certificate_time(start).ok_or(SignError::Time)?;
        params.not_after = certificate_time(end).ok_or(SignError::Time)?;
        params.serial_number = Some(serial_number()?);

        let certificate = params.signed_by(&public_key, &self.issuer).map_err(SignError::Sign)?;
        self.check_issuer_name(certificate.der())?;
        Ok(certificate.pem())
    }

    /// Checks that `der` names this root as its issuer. rcgen keeps one value per attribute type,
    /// so an imported root with several values would issue certificates that chain to no root.
    pub(crate) fn check_issuer_name(&self, der: &CertificateDer<'_>) -> Result<(), SignError> {
        match x509::parse(der) {
            Ok(leaf) if leaf.issuer().as_raw() == self.subject => Ok(()),
            Ok(_) | Err(_) => Err(SignError::IssuerName),
        }
    }
}

impl fmt::Debug for RootCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RootCa").field("digest", &self.roots.digest()).finish_non_exhaustive()
    }
}

fn node_params(subject: NodeSubject<'_>) -> Result<CertificateParams, SignError> {
    let unit = subject.role.organizational_unit();
    let names = node_names(subject);
    check_name(subject.cluster_id)?;
    check_name(subject.node_id)?;

    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, subject.cluster_id);
    params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
    params.distinguished_name.push(DnType::CommonName, subject.node_id);
    params.subject_alt_names = names
        .into_iter()
        .map(|name| Ia5String::try_from(name).map(SanType::DnsName).map_err(SignError::Sign))
        .collect::<Result<_, _>>()?;

    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

/// Checks a node id or cluster id. Ids also appear in DNS names, so the alphabet is narrow. An id
/// has 25 base-36 characters, with the prefix `FIPS.` in a mandatory-FIPS cluster of Docker.
///
/// The prefix `swarm-` is reserved: a node called `swarm-ca` could impersonate the CA.
fn check_name(name: &str) -> Result<(), SignError> {
    let has_valid_length = (1..=NAME_CHARS_MAX).contains(&name.len());
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    if !has_valid_length || !name.bytes().all(is_allowed) {
        return Err(SignError::Name { name: name.to_owned() });
    }

    let is_reserved = name.to_ascii_lowercase().starts_with("swarm-");
    if is_reserved { Err(SignError::Name { name: name.to_owned() }) } else { Ok(()) }
}

/// Verifies the signature of a CSR, and returns the [digest](crate::NodeKey::digest) of its key.
pub fn csr_key_digest(csr_pem: &str) -> Result<String, SignError> {
    Ok(key_digest(&verified_csr_key(csr_pem)?.subject_public_key_info()))
}

/// Verifies the signature of a CSR and returns its public key.
pub(crate) fn verified_csr_key(csr_pem: &str) -> Result<SubjectPublicKeyInfo, SignError> {
    let der = CertificateSigningRequestDer::from_pem_slice(csr_pem.as_bytes())
        .map_err(|_| SignError::Unreadable)?;
    let Ok(([], request)) = X509CertificationRequest::from_der(&der) else {
        return Err(SignError::Unreadable);
    };
    request.verify_signature().map_err(|_| SignError::Signature)?;

    let public_key =
        SubjectPublicKeyInfo::from_der(request.certification_request_info.subject_pki.raw)
            .map_err(|_| SignError::NotP256)?;
    if public_key.algorithm() == &PKCS_ECDSA_P256_SHA256 {
        Ok(public_key)
    } else {
        Err(SignError::NotP256)
    }
}

/// Returns a positive serial number with 126 random bits. Two certificates for the same key get
/// different serial numbers.
pub(crate) fn serial_number() -> Result<SerialNumber, RandomError> {
    let mut bytes = random_bytes::<16>()?;
    // The first bit is the sign; the second, always set, keeps the length fixed.
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Ok(SerialNumber::from(bytes.to_vec()))
}

/// Truncates `time` to whole seconds. Returns `None` before 1970 or after the year 9999.
pub(crate) fn certificate_time(time: SystemTime) -> Option<OffsetDateTime> {
    let seconds = time.duration_since(UNIX_EPOCH).ok()?.as_secs();
    OffsetDateTime::from_unix_timestamp(i64::try_from(seconds).ok()?).ok()
}
