//! Loads certificates and keys, and builds the TLS client configuration.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

/// PEM certificates and keys for a TLS connection.
#[derive(Clone, Default)]
pub struct TlsMaterial {
    /// The trusted CAs. `None` selects the system's CAs.
    pub ca: Option<Vec<u8>>,
    /// The client certificate. `cert` and `key` must be set together.
    pub cert: Option<Vec<u8>>,
    pub key: Option<Vec<u8>>,
    /// Accepts any server certificate, as `--tls` without `--tlsverify` does.
    pub skip_verify: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("open {}: {}", path.display(), go_reason(source))]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not load {what}: {reason}")]
    Pem { what: &'static str, reason: String },
    #[error("a TLS client certificate and its key must be given together")]
    IncompleteKeyPair,
    #[error("could not set up TLS: {0}")]
    Config(#[from] rustls::Error),
}

/// Describes an I/O error with Go's wording.
pub fn go_reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "no such file or directory".into(),
        io::ErrorKind::PermissionDenied => "permission denied".into(),
        _ => error.to_string(),
    }
}

/// The CA bundles of common Linux distributions.
const SYSTEM_ROOTS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

impl TlsMaterial {
    pub fn read(
        ca: Option<&Path>,
        cert: Option<&Path>,
        key: Option<&Path>,
    ) -> Result<TlsMaterial, TlsError> {
        let read = |path: Option<&Path>| {
            path.map(|path| {
                let bytes = fs::read(path)
                    .map_err(|source| TlsError::Read { path: path.into(), source })?;
                // The comments between the PEM blocks may have any encoding.
                Ok::<_, TlsError>(swarm_text::decode_lossy(&bytes).into_bytes())
            })
            .transpose()
        };

        Ok(TlsMaterial { ca: read(ca)?, cert: read(cert)?, key: read(key)?, skip_verify: false })
    }

    pub(crate) fn client_config(&self) -> Result<ClientConfig, TlsError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()?;
        let builder = if self.skip_verify {
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate { provider }))
        } else {
            builder.with_root_certificates(self.roots()?)
        };

        let mut config = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => {
                let chain = certificates("the client certificate", cert)?;
                let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| TlsError::Pem {
                    what: "the client key",
                    reason: error.to_string(),
                })?;
                builder.with_client_auth_cert(chain, key)?
            }
            (None, None) => builder.with_no_client_auth(),
            _ => return Err(TlsError::IncompleteKeyPair),
        };

        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }

    fn roots(&self) -> Result<RootCertStore, TlsError> {
        let mut roots = RootCertStore::empty();
        match &self.ca {
            Some(ca) => {
                for certificate in certificates("the certificate authorities", ca)? {
                    roots.add(certificate)?;
                }
            }
            None => {
                if let Some(bundle) = read_system_roots() {
                    // Some bundles contain unparsable certificates, which are skipped.
                    let all = certificates("the certificate authorities", &bundle)?;
                    roots.add_parsable_certificates(all);
                }
            }
        }

        Ok(roots)
    }
}

impl fmt::Debug for TlsMaterial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsMaterial")
            .field("ca", &self.ca.is_some())
            .field("cert", &self.cert.is_some())
            .field("key", &self.key.is_some())
            .field("skip_verify", &self.skip_verify)
            .finish()
    }
}

/// `SSL_CERT_FILE` comes first, as for the docker CLI. A CI runner names a private CA with it.
fn read_system_roots() -> Option<Vec<u8>> {
    let chosen = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let mut bundles = chosen.into_iter().chain(SYSTEM_ROOTS.map(PathBuf::from));
    bundles.find_map(|path| fs::read(path).ok())
}

fn certificates(what: &'static str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let wrong = |reason: String| TlsError::Pem { what, reason };
    let all = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| wrong(error.to_string()))?;

    if all.is_empty() { Err(wrong("no certificates found".into())) } else { Ok(all) }
}

/// Accepts any server certificate, but still verifies handshake signatures.
#[derive(Debug)]
struct AcceptAnyCertificate {
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
