//! Opens TLS connections to tasks, and holds the root certificates of the node.

use super::task_socket::TaskSocket;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject as _},
};
use std::{
    io,
    net::Ipv4Addr,
    sync::{Arc, LazyLock},
};
use swarm_routing::TaskTls;
use tokio_rustls::{TlsConnector, client::TlsStream};

static NODE_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
    let loaded = rustls_native_certs::load_native_certs();
    for error in loaded.errors {
        tracing::warn!(%error, "could not read the root certificates of the node");
    }
    collect_roots(loaded.certs)
});

/// Trusts the certificates in `roots`, which is PEM, or else those of the node. An invalid root
/// verifies no server.
pub(crate) fn build_client_config(roots: Option<&str>) -> ClientConfig {
    let roots = match roots {
        Some(pem) => {
            collect_roots(CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok))
        }
        None => Arc::clone(&NODE_ROOTS),
    };

    ClientConfig::builder_with_provider(default_provider().into())
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions")
        .with_root_certificates(roots)
        .with_no_client_auth()
}

fn collect_roots(
    certificates: impl IntoIterator<Item = CertificateDer<'static>>,
) -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    Arc::new(roots)
}

/// A refused certificate and a task that does not speak TLS give [`io::ErrorKind::InvalidData`].
pub(super) async fn connect_tls(
    socket: TaskSocket,
    address: Ipv4Addr,
    settings: Arc<TaskTls>,
    is_http2: bool,
) -> io::Result<TlsStream<TaskSocket>> {
    let mut config = build_client_config(settings.roots.as_deref());
    config.resumption = Resumption::disabled();
    if is_http2 {
        config.alpn_protocols.push(b"h2".to_vec());
    }
    if settings.skips_verification {
        config.dangerous().set_certificate_verifier(Arc::new(SkippedVerification));
    }

    let name = settings.server_name.clone().unwrap_or_else(|| address.to_string());
    let name = ServerName::try_from(name)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    TlsConnector::from(Arc::new(config)).connect(name, socket).await
}

/// Also skips the signature. It proves nothing for an unverified key, and rustls cannot check it
/// for a certificate of X.509 version 1.
#[derive(Debug)]
struct SkippedVerification;

impl ServerCertVerifier for SkippedVerification {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider().signature_verification_algorithms.supported_schemes()
    }
}
