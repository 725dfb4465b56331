//! Tests the choice of a certificate, and the responses to ACME challenges.

use crate::{
    peers::*,
    support::{TestProxy, self_signed},
};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use std::sync::Arc;
use swarm_protocol::proxy::{Challenge, KeyedCertificate};

/// Whether the proxy presents `expected` for the name, and agrees on the protocol.
async fn presents(
    proxy: &TestProxy,
    name: &'static str,
    protocol: &str,
    expected: &KeyedCertificate,
) -> bool {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(expected.chain.as_bytes()).unwrap()).unwrap();
    let builder = rustls::ClientConfig::builder_with_provider(Arc::new(
        rustls::crypto::aws_lc_rs::default_provider(),
    ));
    let mut config = builder
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.into()];
    let stream = Peer::send_from(1, proxy.https_port, "").await.0;
    let stream = tokio_rustls::TlsConnector::from(Arc::new(config))
        .connect(name.try_into().unwrap(), stream)
        .await;
    stream.is_ok_and(|stream| stream.get_ref().1.alpn_protocol() == Some(protocol.as_bytes()))
}

#[tokio::test]
async fn the_most_specific_usable_certificate_is_served() {
    let mut proxy = TestProxy::start().await;
    for name in ["a.app.test", "*.app.test", "127.0.0.1"] {
        proxy.config.certificates.insert(name.into(), Arc::new(self_signed(name)));
    }
    let mismatched =
        KeyedCertificate { key: self_signed("other.test").key, ..self_signed("b.app.test") };
    proxy.config.certificates.insert("b.app.test".into(), Arc::new(mismatched));
    assert_has(&proxy.apply().await.concat(), &["cannot use the certificate for \"b.app.test\""]);
    for (name, key) in [
        ("A.app.test", "a.app.test"),
        ("b.app.test", "*.app.test"),
        ("127.0.0.1", "127.0.0.1"),
        ("default.test", ""),
    ] {
        assert!(presents(&proxy, name, "h2", &proxy.config.certificates[key]).await, "{name}");
    }
}

#[tokio::test]
async fn only_pending_challenges_are_answered() {
    let mut proxy = start_app(&[1]).await;
    serve_echo(&proxy, 1).await;
    let challenge =
        Challenge::Http01 { token: "known".into(), key_authorization: "known.key".into() };
    proxy.config.challenges.insert("app.test".into(), Arc::new(challenge));
    for (key, name) in [("new.test", "new.test"), ("192.0.2.1", "1.2.0.192.in-addr.arpa")] {
        let certificate = self_signed(name);
        proxy
            .config
            .challenges
            .insert(key.into(), Arc::new(Challenge::TlsAlpn01(certificate.clone())));
        proxy.apply().await;
        assert!(presents(&proxy, name, "acme-tls/1", &certificate).await);
        assert!(!presents(&proxy, name, "h2", &certificate).await);
    }
    for (token, expected) in [("known", "\r\n\r\nknown.key"), ("other", "task: 1")] {
        assert_has(
            &fetch(&proxy, &GET.replace("/ ", &format!("/.well-known/acme-challenge/{token} ")))
                .await,
            &[expected],
        );
    }
}
