//! Builds the TLS configurations of the cluster port and its clients.
//!
//! They support TLS 1.2 and 1.3 with aws-lc-rs, and install nothing process-wide. Sessions are not
//! resumed: a resumed session would keep its certificate past expiry and past a role change.

pub(crate) mod live_identity;

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WantsClientCert, WebPkiServerVerifier};
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use crate::crypto::provider;
use crate::identity::{ROOT_NAME, Role};
use crate::roots::{ClientAuth, RootBundle};
use crate::tls::live_identity::LiveIdentity;
use crate::verifier::NotBeforeIgnoringVerifier;

/// The ALPN protocols of the server, preferred first.
const SERVER_PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// An HTTP/1.1 client sets `alpn_protocols` itself.
const CLIENT_PROTOCOL: &[u8] = b"h2";

/// Returns the TLS server name of every manager, independent of its address.
pub fn manager_server_name() -> ServerName<'static> {
    ServerName::try_from(Role::Manager.organizational_unit()).expect("a constant DNS name")
}

/// Returns the TLS server name for certificate requests.
pub fn ca_server_name() -> ServerName<'static> {
    ServerName::try_from(ROOT_NAME).expect("a constant DNS name")
}

/// Configures the cluster port to present `identity` and verify client certificates.
///
/// A client certificate is optional, because a joining node has none. An expired or foreign
/// certificate fails the handshake. A certificate that is not yet valid is accepted.
/// [`crate::permits`] checks role and cluster afterwards.
pub fn server_config(identity: Arc<LiveIdentity>, roots: &RootBundle) -> ServerConfig {
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("aws-lc-rs supports TLS 1.2 and 1.3")
        .with_client_cert_verifier(roots.client_verifier(ClientAuth::Optional))
        .with_cert_resolver(identity);
    finish_server(config)
}

pub(crate) fn finish_server(mut config: ServerConfig) -> ServerConfig {
    config.alpn_protocols = SERVER_PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config
}

/// For calls of a node to managers: presents `identity`, trusts `roots`. Connect with
/// [`manager_server_name`], or with [`ca_server_name`] to renew the certificate.
pub fn client_config(identity: Arc<LiveIdentity>, roots: &RootBundle) -> ClientConfig {
    finish(builder_with_roots(roots).with_client_cert_resolver(identity))
}

/// For calls to an external CA over HTTP/1.1: presents the identity of `node_config`, if any, and
/// trusts `roots`.
pub fn client_config_external_ca(
    node_config: Option<&ClientConfig>,
    roots: &RootBundle,
) -> ClientConfig {
    let builder = builder_with_roots(roots);
    let config = match node_config {
        Some(node_config) => {
            builder.with_client_cert_resolver(Arc::clone(&node_config.client_auth_cert_resolver))
        }
        None => builder.with_no_client_auth(),
    };

    let mut config = finish(config);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config
}

/// For a node that has no certificate yet: presents none, trusts `roots`. Connect with
/// [`ca_server_name`].
pub fn client_config_ca(roots: &RootBundle) -> ClientConfig {
    finish(builder_with_roots(roots).with_no_client_auth())
}

/// For fetching the root bundle only: presents no certificate and accepts any server.
///
/// The caller must send no secret over it, and must check the bundle against the join token
/// ([`crate::JoinToken::root_digest`]).
pub fn client_config_unverified() -> ClientConfig {
    finish(
        client_builder()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyServerVerifier))
            .with_no_client_auth(),
    )
}

fn client_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("aws-lc-rs supports TLS 1.2 and 1.3")
}

fn builder_with_roots(roots: &RootBundle) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let verifier: Arc<dyn ServerCertVerifier> =
        WebPkiServerVerifier::builder_with_provider(roots.trust(), provider())
            .build()
            .expect("a bundle holds at least one root, and no revocation list is given");

    client_builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NotBeforeIgnoringVerifier(verifier)))
}

fn finish(mut config: ClientConfig) -> ClientConfig {
    config.alpn_protocols = vec![CLIENT_PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    config
}

/// Accepts any certificate, but still has the server prove that it holds its key.
#[derive(Debug)]
struct AnyServerVerifier;

impl ServerCertVerifier for AnyServerVerifier {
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

    crate::crypto::verify_handshake_signatures!();
}
