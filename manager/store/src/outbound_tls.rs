//! Builds the clients for servers outside the cluster: registries, receivers of alerts and ACME
//! directories.

use bytes::Bytes;
use http_body_util::Full;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;

/// Speaks HTTP/1.1 with or without TLS, and follows no redirect.
pub type HttpClient = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// Skips the files that it cannot read. Blocks.
pub fn load_host_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

pub fn build_tls_config(roots: RootCertStore) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(
        rustls::crypto::aws_lc_rs::default_provider(),
    ));
    let builder = builder
        .with_safe_default_protocol_versions()
        .expect("the default provider supports the default versions");
    builder.with_root_certificates(roots).with_no_client_auth()
}

pub fn build_http_client(roots: RootCertStore) -> HttpClient {
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(build_tls_config(roots))
        .https_or_http()
        .enable_http1()
        .build();
    Client::builder(TokioExecutor::new()).build(connector)
}
