//! Parses PEM and X.509.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::{self, PemObject, SectionKind};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::time::ASN1Time;

#[derive(Debug, thiserror::Error)]
pub enum PemError {
    #[error("not well-formed PEM")]
    Malformed(#[source] pem::Error),
    #[error("no certificate found in PEM text")]
    Empty,
    #[error("PEM text holds something besides certificates")]
    NotOnlyCertificates,
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("not a readable X.509 certificate")]
pub(crate) struct ParseError;

/// Returns the certificates in `pem`, at least one. Rejects any other section, so that a private
/// key pasted along with a certificate never reaches other nodes.
pub(crate) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let mut certificates = Vec::new();
    for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(pem.as_bytes()) {
        match section.map_err(PemError::Malformed)? {
            (SectionKind::Certificate, der) => certificates.push(CertificateDer::from(der)),
            _ => return Err(PemError::NotOnlyCertificates),
        }
    }

    if certificates.is_empty() { Err(PemError::Empty) } else { Ok(certificates) }
}

/// Parses one certificate and rejects trailing bytes.
pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, ParseError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) | Err(_) => Err(ParseError),
    }
}

/// Converts `time`, clamped to 1970 or later.
pub(crate) fn system_time(time: ASN1Time) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or(0))
}

/// Returns the DNS names among the subject alternative names.
pub(crate) fn dns_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|extension| &extension.value.general_names);
    let dns = names.filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    });
    dns.collect()
}
