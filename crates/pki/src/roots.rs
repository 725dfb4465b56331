//! Parses the trusted root certificates, verifies chains against them, and computes the digest for
//! join tokens.

use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{CertificateError, RootCertStore};
use rustls_pki_types::{CertificateDer, UnixTime};
use sha2::{Digest as _, Sha256};
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{
    OID_PKCS1_SHA256WITHRSA, OID_PKCS1_SHA384WITHRSA, OID_PKCS1_SHA512WITHRSA,
    OID_SIG_ECDSA_WITH_SHA256, OID_SIG_ECDSA_WITH_SHA384,
};
use x509_parser::public_key::PublicKey;

use crate::base36;
use crate::crypto::provider;
use crate::verifier::NotBeforeIgnoringVerifier;
use crate::x509::{self, PemError};

/// Smaller RSA keys are considered breakable.
const RSA_BITS_MIN: usize = 2048;

/// SHA-256 of a root bundle, over the exact bytes of its PEM text as Docker does.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct RootDigest([u8; 32]);

impl RootDigest {
    /// The length of the base-36 form.
    pub(crate) const CHARS: usize = 50;

    pub fn of(pem: &[u8]) -> Self {
        Self(Sha256::digest(pem).into())
    }

    pub fn hex(&self) -> String {
        hex::encode(self.0)
    }

    /// Parses the form used in join tokens.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if text.len() == Self::CHARS { base36::decode(text).map(Self) } else { None }
    }
}

/// The form of join tokens: 50 base-36 characters, padded on the left with zeros.
impl fmt::Display for RootDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&base36::encode::<32, { Self::CHARS }>(self.0))
    }
}

impl fmt::Debug for RootDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RootDigest({})", self.hex())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("remote CA does not match fingerprint. Expected: {expected}")]
pub struct DigestMismatch {
    /// The digest the token names, in hexadecimal.
    pub expected: String,
}

/// The reason for rejecting a root bundle. `index` is the position in the bundle, from 0.
#[derive(Debug, thiserror::Error)]
pub enum RootsError {
    #[error("could not read the root bundle")]
    Pem(#[from] PemError),
    #[error("root certificate {index} is unreadable")]
    Unreadable { index: usize },
    #[error("root certificate {index} is not a certificate authority")]
    NotAuthority { index: usize },
    #[error("root certificate {index} is not self-signed")]
    NotSelfSigned { index: usize },
    /// Supported keys are RSA with at least 2048 bits, P-256 and P-384. The hash must be SHA-256 or
    /// stronger.
    #[error("root certificate {index} has an unsupported key or signature algorithm")]
    Unsupported { index: usize },
}

#[derive(Debug, thiserror::Error)]
pub enum ChainError {
    #[error("the certificate chain is empty")]
    Empty,
    #[error("the certificate has expired")]
    Expired,
    /// The certificate belongs to another cluster, or the root was rotated.
    #[error("the certificate is signed by an unknown authority")]
    UnknownAuthority,
    #[error("the certificate is invalid")]
    Refused(#[source] rustls::Error),
}

/// `TLSInfo` of the Docker API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsInfo {
    /// The trusted root bundle, PEM (`TrustRoot`).
    pub trust_root: String,
    /// DER of the issuer's subject name, standard base64 (`CertIssuerSubject`).
    pub cert_issuer_subject: String,
    /// DER of the issuer's SubjectPublicKeyInfo, standard base64 (`CertIssuerPublicKey`).
    pub cert_issuer_public_key: String,
}

/// The root certificates that a cluster trusts.
///
/// A bundle holds at least one certificate. Each is a self-signed CA with a strong key. The PEM
/// text is kept byte for byte, because the digest covers those bytes.
#[derive(Debug, Clone)]
pub struct RootBundle {
    pem: Arc<str>,
    certificates: Arc<[CertificateDer<'static>]>,
    digest: RootDigest,
    trust: Arc<RootCertStore>,
}

impl RootBundle {
    /// Parses and checks a PEM bundle. Validity periods are not checked: a cluster with an expired
    /// root must be able to start and replace it.
    pub fn from_pem(pem: &str) -> Result<Self, RootsError> {
        let certificates = x509::certificates(pem)?;
        let mut trust = RootCertStore::empty();
        for (index, der) in certificates.iter().enumerate() {
            check_root(index, der)?;
            trust.add(der.clone()).map_err(|_| RootsError::Unsupported { index })?;
        }

        Ok(Self {
            pem: pem.into(),
            certificates: certificates.into(),
            digest: RootDigest::of(pem.as_bytes()),
            trust: Arc::new(trust),
        })
    }

    pub fn pem(&self) -> &str {
        &self.pem
    }

    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    pub fn digest(&self) -> RootDigest {
        self.digest
    }

    /// Returns the expiry of the first root, which signs the certificates.
    pub fn not_after(&self) -> SystemTime {
        let root = x509::parse(&self.certificates[0]).expect("checked when the bundle was read");
        x509::system_time(root.validity().not_after)
    }

    pub fn trust(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.trust)
    }

    /// Verifies `chain` (leaf first) at `now` as a TLS client certificate. Like a handshake, it
    /// accepts a chain that is not yet valid.
    ///
    /// # Errors
    /// A newer bundle may resolve [`ChainError::UnknownAuthority`].
    pub fn check_chain(
        &self,
        chain: &[CertificateDer<'_>],
        now: SystemTime,
    ) -> Result<(), ChainError> {
        let (leaf, intermediates) = chain.split_first().ok_or(ChainError::Empty)?;
        let since_epoch = now.duration_since(UNIX_EPOCH).unwrap_or_default();

        self.client_verifier(ClientAuth::Required)
            .verify_client_cert(leaf, intermediates, UnixTime::since_unix_epoch(since_epoch))
            .map(|_verified| ())
            .map_err(ChainError::from_rustls)
    }

    /// Returns the cluster's `TLSInfo`, with the first root as the issuer.
    pub fn tls_info(&self) -> TlsInfo {
        let root = x509::parse(&self.certificates[0]).expect("checked when the bundle was read");
        self.tls_info_with(&root)
    }

    /// Returns the `TLSInfo` of a node with this chain (leaf first). The issuer is the intermediate
    /// or root that signed the leaf.
    pub fn tls_info_of(&self, chain: &[CertificateDer<'_>]) -> Result<TlsInfo, ChainError> {
        let (leaf, intermediates) = chain.split_first().ok_or(ChainError::Empty)?;
        let leaf = x509::parse(leaf).map_err(|_| {
            ChainError::Refused(rustls::Error::InvalidCertificate(CertificateError::BadEncoding))
        })?;

        intermediates
            .iter()
            .chain(self.certificates.iter())
            .filter_map(|der| x509::parse(der).ok())
            .find(|issuer| signed_by(&leaf, issuer))
            .map(|issuer| self.tls_info_with(&issuer))
            .ok_or(ChainError::UnknownAuthority)
    }

    pub(crate) fn client_verifier(&self, client_auth: ClientAuth) -> Arc<dyn ClientCertVerifier> {
        let builder = WebPkiClientVerifier::builder_with_provider(self.trust(), provider());
        let builder = match client_auth {
            ClientAuth::Optional => builder.allow_unauthenticated(),
            ClientAuth::Required => builder,
        };

        let verifier = builder
            .build()
            .expect("a bundle holds at least one root, and no revocation list is given");
        Arc::new(NotBeforeIgnoringVerifier(verifier))
    }

    fn tls_info_with(&self, issuer: &X509Certificate<'_>) -> TlsInfo {
        TlsInfo {
            trust_root: self.pem.to_string(),
            cert_issuer_subject: BASE64.encode(issuer.subject().as_raw()),
            cert_issuer_public_key: BASE64.encode(issuer.public_key().raw),
        }
    }
}

/// Whether a TLS client must present a certificate.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ClientAuth {
    Optional,
    Required,
}

impl ChainError {
    fn from_rustls(error: rustls::Error) -> Self {
        match error {
            rustls::Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            ) => Self::Expired,
            // A foreign root of the same name shows as a bad signature.
            rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            ) => Self::UnknownAuthority,
            other => Self::Refused(other),
        }
    }
}

fn check_root(index: usize, der: &CertificateDer<'_>) -> Result<(), RootsError> {
    let root = x509::parse(der).map_err(|_| RootsError::Unreadable { index })?;

    if !root.is_ca() {
        return Err(RootsError::NotAuthority { index });
    }
    if !has_strong_key(&root) || !has_strong_signature(&root) {
        return Err(RootsError::Unsupported { index });
    }
    if !signed_by(&root, &root) {
        return Err(RootsError::NotSelfSigned { index });
    }
    Ok(())
}

pub(crate) fn signed_by(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    certificate.issuer().as_raw() == issuer.subject().as_raw()
        && certificate.verify_signature(Some(issuer.public_key())).is_ok()
}

fn has_strong_key(certificate: &X509Certificate<'_>) -> bool {
    match certificate.public_key().parsed() {
        Ok(PublicKey::RSA(key)) => key.key_size() >= RSA_BITS_MIN,
        // The signature check limits the curves to P-256 and P-384.
        Ok(PublicKey::EC(_)) => true,
        _ => false,
    }
}

fn has_strong_signature(certificate: &X509Certificate<'_>) -> bool {
    [
        OID_SIG_ECDSA_WITH_SHA256,
        OID_SIG_ECDSA_WITH_SHA384,
        OID_PKCS1_SHA256WITHRSA,
        OID_PKCS1_SHA384WITHRSA,
        OID_PKCS1_SHA512WITHRSA,
    ]
    .contains(&certificate.signature_algorithm.algorithm)
}
