//! Parses and creates the certificates that the reverse proxy serves. They are unrelated to the
//! certificates of nodes.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use sha2::{Digest as _, Sha256};
use x509_parser::extensions::GeneralName;
use zeroize::Zeroizing;

use crate::ca::{ROOT_VALIDITY, certificate_time, serial_number};
use crate::crypto::{RandomError, provider};
use crate::identity::NODE_BACKDATE;
use crate::key::into_zeroizing;
use crate::x509;

/// Below the limits that browsers have for private CAs.
pub(crate) const LEAF_VALIDITY: Duration = Duration::from_secs(90 * 86_400);
/// Every node receives the chain. Real chains have a tenth of this size.
const PEM_BYTES_MAX: usize = 64 << 10;

/// No message quotes the input, because it has a key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidServerCertificate {
    #[error("it is larger than {} KiB", PEM_BYTES_MAX >> 10)]
    TooLarge,
    #[error("it has no readable PEM certificate")]
    Chain,
    #[error(
        "it has no unencrypted PEM key of the type ECDSA, Ed25519, or RSA with at least 2048 bits"
    )]
    Key,
    #[error("the key does not belong to the first certificate")]
    KeyMismatch,
    #[error("the first certificate has no subject alternative name")]
    NoNames,
}

#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    #[error("could not create a certificate")]
    Create(#[from] rcgen::Error),
    #[error(transparent)]
    Random(#[from] RandomError),
    #[error("the time is outside the range of certificates")]
    Time,
    #[error("could not read a new certificate")]
    Pem(#[from] rustls_pki_types::pem::Error),
    #[error("could not use a new certificate")]
    Tls(#[from] rustls::Error),
}

/// A chain and the key of its first certificate.
pub struct ServerCertificate {
    /// PEM.
    pub chain: String,
    /// PEM.
    pub key: Zeroizing<String>,
    /// Lower-case hosts, wildcards and IP addresses.
    pub names: Vec<String>,
    pub not_before: SystemTime,
    pub not_after: SystemTime,
}

impl ServerCertificate {
    /// Parses a chain, leaf first, and a key at any position. It checks neither the issuer nor the
    /// time.
    pub fn from_pem(pem: &[u8]) -> Result<Self, InvalidServerCertificate> {
        use InvalidServerCertificate::{Chain, Key, KeyMismatch, NoNames, TooLarge};

        if pem.len() > PEM_BYTES_MAX {
            return Err(TooLarge);
        }

        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|_| Chain)?;
        let parsed: Vec<_> = chain
            .iter()
            .map(|der| x509::parse(der))
            .collect::<Result<_, _>>()
            .map_err(|_| Chain)?;
        let leaf = parsed.first().ok_or(Chain)?;

        let extension = leaf.subject_alternative_name().map_err(|_| Chain)?;
        let names: Vec<_> = extension
            .iter()
            .flat_map(|extension| &extension.value.general_names)
            .filter_map(format_name)
            .collect();
        if names.is_empty() {
            return Err(NoNames);
        }

        let der = PrivateKeyDer::from_pem_slice(pem).map_err(|_| Key)?;
        let label = match der {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        let key = Zeroizing::new(encode_pem(label, der.secret_der()));

        let signer = provider().key_provider.load_private_key(der).map_err(|_| Key)?;
        CertifiedKey::new(chain.clone(), signer).keys_match().map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => KeyMismatch,
            _ => Chain,
        })?;

        Ok(Self {
            chain: chain.iter().map(|der| encode_pem("CERTIFICATE", der)).collect(),
            key,
            names,
            not_before: x509::system_time(leaf.validity().not_before),
            not_after: x509::system_time(leaf.validity().not_after),
        })
    }

    /// Creates the root of a cluster's CA for routes. The id in its name lets a client trust
    /// several clusters.
    pub fn create_root(cluster_id: &str, now: SystemTime) -> Result<Self, IssueError> {
        Self::create_named_root(&format!("Swarm routes CA {cluster_id}"), now)
    }

    pub(crate) fn create_named_root(
        common_name: &str,
        now: SystemTime,
    ) -> Result<Self, IssueError> {
        let mut params = new_params(&[], common_name, now, ROOT_VALIDITY)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Self::sign(&params, &[], None)
    }

    /// Issues a certificate for a host, a wildcard or an IP address. The root and its key are PEM.
    pub fn issue(
        name: &str,
        root: &str,
        root_key: &str,
        now: SystemTime,
    ) -> Result<Self, IssueError> {
        let names = [name.to_owned()];
        let params = new_params(&names, "Swarm route", now, LEAF_VALIDITY)?;
        Self::sign_leaf(params, &names, ExtendedKeyUsagePurpose::ServerAuth, root, root_key)
    }

    pub(crate) fn sign_leaf(
        mut params: CertificateParams,
        names: &[String],
        purpose: ExtendedKeyUsagePurpose,
        root: &str,
        root_key: &str,
    ) -> Result<Self, IssueError> {
        restrict_to_leaf(&mut params, purpose);

        let issuer = Issuer::from_ca_cert_pem(root, KeyPair::from_pem(root_key)?)?;
        Self::sign(&params, names, Some(&issuer))
    }

    /// Creates the response to a TLS-ALPN-01 challenge (RFC 8737).
    pub fn for_challenge(
        name: &str,
        key_authorization: &str,
        now: SystemTime,
    ) -> Result<Self, IssueError> {
        let names = [name.to_owned()];
        let mut params = new_params(&names, "ACME challenge", now, LEAF_VALIDITY)?;
        params.custom_extensions =
            vec![CustomExtension::new_acme_identifier(&Sha256::digest(key_authorization))];
        Self::sign(&params, &names, None)
    }

    /// Returns a signing request for `name` as DER. Its subject is empty, because Let's Encrypt
    /// takes a common name for a further host.
    pub fn signing_request(name: &str, key: &str) -> Result<Vec<u8>, IssueError> {
        let mut params = CertificateParams::new([name.to_owned()])?;
        params.distinguished_name = DistinguishedName::new();
        Ok(params.serialize_request(&KeyPair::from_pem(key)?)?.der().to_vec())
    }

    fn sign(
        params: &CertificateParams,
        names: &[String],
        issuer: Option<&Issuer<'_, KeyPair>>,
    ) -> Result<Self, IssueError> {
        let pair = KeyPair::generate()?;
        let chain = match issuer {
            Some(issuer) => params.signed_by(&pair, issuer)?.pem(),
            None => params.self_signed(&pair)?.pem(),
        };

        let key = Zeroizing::new(pair.serialize_pem());
        into_zeroizing(pair);

        Ok(Self {
            chain,
            key,
            names: names.to_vec(),
            not_before: params.not_before.into(),
            not_after: params.not_after.into(),
        })
    }
}

fn format_name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(host) if !host.is_empty() => Some(host.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(*bytes)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    }
}

fn encode_pem(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

pub(crate) fn new_params(
    names: &[String],
    common_name: &str,
    now: SystemTime,
    validity: Duration,
) -> Result<CertificateParams, IssueError> {
    let mut params = CertificateParams::new(names)?;
    params.not_before =
        now.checked_sub(NODE_BACKDATE).and_then(certificate_time).ok_or(IssueError::Time)?;
    params.not_after =
        now.checked_add(validity).and_then(certificate_time).ok_or(IssueError::Time)?;
    params.serial_number = Some(serial_number()?);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}

pub(crate) fn restrict_to_leaf(params: &mut CertificateParams, purpose: ExtendedKeyUsagePurpose) {
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![purpose];
}
