//! Verifies certificate chains without regard to `notBefore`.

use std::sync::Arc;
use std::time::UNIX_EPOCH;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DistinguishedName};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::x509;

/// Wraps a verifier and also accepts certificates that are not yet valid.
///
/// The CA never postdates a certificate. A `notBefore` in the future therefore shows a wrong clock
/// on this host or on the signing manager. Rejecting the certificate would protect nothing, and
/// would cut a host with a slow clock off from some nodes only. Expiry is still checked against
/// this host's clock.
#[derive(Debug)]
pub(crate) struct NotBeforeIgnoringVerifier<T: ?Sized>(pub(crate) Arc<T>);

/// Verifies the chain at `now`. If it is not yet valid, verifies it again at its latest
/// `notBefore`.
fn verify_ignoring_not_before<T>(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
    verify: impl Fn(UnixTime) -> Result<T, rustls::Error>,
) -> Result<T, rustls::Error> {
    match verify(now) {
        Err(rustls::Error::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        )) => {
            let chain =
                std::iter::once(leaf).chain(intermediates).filter_map(|der| x509::parse(der).ok());
            let latest_begin = chain
                .map(|certificate| x509::system_time(certificate.validity().not_before))
                .max()
                .unwrap_or(UNIX_EPOCH);

            let since_epoch = latest_begin.duration_since(UNIX_EPOCH).unwrap_or_default();
            verify(UnixTime::since_unix_epoch(since_epoch))
        }
        verified => verified,
    }
}

impl ServerCertVerifier for NotBeforeIgnoringVerifier<dyn ServerCertVerifier> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verify = |at| {
            self.0.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, at)
        };
        verify_ignoring_not_before(end_entity, intermediates, now, verify)
    }

    crate::crypto::verify_handshake_signatures!();
}

impl ClientCertVerifier for NotBeforeIgnoringVerifier<dyn ClientCertVerifier> {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        verify_ignoring_not_before(end_entity, intermediates, now, |at| {
            self.0.verify_client_cert(end_entity, intermediates, at)
        })
    }

    crate::crypto::verify_handshake_signatures!();
}
