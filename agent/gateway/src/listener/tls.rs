//! Builds the TLS configuration of the API's TCP listeners.

use rustls::{
    RootCertStore, ServerConfig,
    crypto::aws_lc_rs,
    server::{NoClientAuth, WebPkiClientVerifier, danger::ClientCertVerifier},
};
use rustls_pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject as _},
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// The PEM files of the API's TCP listeners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    pub cert: PathBuf,
    pub key: PathBuf,
    /// The CAs that verify client certificates. `None` disables client authentication.
    pub client_ca: Option<PathBuf>,
}

#[derive(Debug, thiserror::Error)]
pub enum ServerTlsError {
    #[error("could not read {path}")]
    Pem {
        path: PathBuf,
        #[source]
        source: pem::Error,
    },
    #[error("no certificate found in {0}")]
    Empty(PathBuf),
    /// A CA certificate is invalid, or the key does not match the certificate.
    #[error("could not use the certificates of the API")]
    Use(#[source] rustls::Error),
    #[error("could not check clients with {path}")]
    Clients {
        path: PathBuf,
        #[source]
        source: rustls::server::VerifierBuilderError,
    },
}

/// Reads the files once. Later changes need a restart.
pub fn server_tls(files: &TlsFiles) -> Result<ServerConfig, ServerTlsError> {
    let provider = Arc::new(aws_lc_rs::default_provider());
    let clients: Arc<dyn ClientCertVerifier> = match &files.client_ca {
        None => Arc::new(NoClientAuth),
        Some(path) => {
            let mut roots = RootCertStore::empty();
            for certificate in certificates(path)? {
                roots.add(certificate).map_err(ServerTlsError::Use)?;
            }
            let verifier =
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
                    .build();
            verifier.map_err(|source| ServerTlsError::Clients { path: path.clone(), source })?
        }
    };

    let chain = certificates(&files.cert)?;
    let key = read_pem(&files.key)
        .and_then(|text| PrivateKeyDer::from_pem_slice(text.as_bytes()))
        .map_err(|source| ServerTlsError::Pem { path: files.key.clone(), source })?;

    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(ServerTlsError::Use)?
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, key)
        .map_err(ServerTlsError::Use)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ServerTlsError> {
    let failed = |source| ServerTlsError::Pem { path: path.to_owned(), source };
    let text = read_pem(path).map_err(failed)?;
    let all: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(failed)?;
    if all.is_empty() { Err(ServerTlsError::Empty(path.to_owned())) } else { Ok(all) }
}

/// The comments between the blocks may have any encoding.
#[expect(clippy::disallowed_methods, reason = "the agent's configuration names these files")]
fn read_pem(path: &Path) -> Result<String, pem::Error> {
    let bytes = std::fs::read(path).map_err(pem::Error::Io)?;
    Ok(swarm_text::decode_lossy(&bytes))
}
