//! Provides the cryptographic backend (aws-lc-rs) and random bytes for secrets.

use std::sync::{Arc, LazyLock};

use rustls::crypto::{CryptoProvider, aws_lc_rs};

pub(crate) fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(aws_lc_rs::default_provider()));
    Arc::clone(&PROVIDER)
}

#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the operating system gave no random bytes")]
pub struct RandomError;

/// Returns `N` bytes from the operating system's cryptographic generator.
pub fn random_bytes<const N: usize>() -> Result<[u8; N], RandomError> {
    let mut bytes = [0; N];
    provider().secure_random.fill(&mut bytes).map_err(|_| RandomError)?;
    Ok(bytes)
}

/// Implements the methods of a certificate verifier with which the peer proves that it holds its
/// key.
macro_rules! verify_handshake_signatures {
    () => {
        $crate::crypto::verify_handshake_signatures!(verify_tls12_signature, verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            $crate::crypto::provider().signature_verification_algorithms.supported_schemes()
        }
    };
    ($($method:ident),+) => {$(
        fn $method(&self, message: &[u8], cert: &CertificateDer<'_>, dss: &rustls::DigitallySignedStruct)
        -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            rustls::crypto::$method(message, cert, dss, &$crate::crypto::provider().signature_verification_algorithms)
        }
    )+};
}
pub(crate) use verify_handshake_signatures;
