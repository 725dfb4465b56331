//! Parses PEM and X.509.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::{self, PemObject, SectionKind};
use x509_parser::certificate::X509Certificate;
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
pub(crate) struct Unreadable;

/// Returns the certificates in `pem`, at least one. Rejects any other section, so that a private key pasted along with a certificate never
/// reaches other nodes.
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
pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Unreadable> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) | Err(_) => Err(Unreadable),
    }
}

/// Converts `time`, clamped to 1970 or later.
pub(crate) fn system_time(time: ASN1Time) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or(0))
}
