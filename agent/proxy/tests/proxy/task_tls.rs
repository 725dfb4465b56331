//! The scheme `https` between the proxy and a task.

use crate::{
    peers::{Peer, assert_has, fetch, listen},
    support::{TestProxy, self_signed},
};
use http::{Request, Response};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use std::sync::Arc;
use swarm_protocol::proxy::{KeyedCertificate, Readiness};
use swarm_types::{NetworkAttachmentConfig, ServiceSpec};
use tokio::net::TcpListener;

async fn serve_tls(listener: TcpListener, KeyedCertificate { chain, key }: KeyedCertificate) {
    let chain = vec![CertificateDer::from_pem_slice(chain.as_bytes()).unwrap()];
    let builder = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    );
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = builder
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap())
        .unwrap();
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
    let service = service_fn(|request: Request<Incoming>| async move {
        Response::builder().body(format!("{:?} {}", request.version(), request.uri()))
    });
    while let Ok((stream, _)) = listener.accept().await {
        let Ok(stream) = acceptor.accept(stream).await else { continue };
        tokio::spawn(async move {
            auto::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(stream), service)
                .await
        });
    }
}

#[tokio::test]
async fn each_route_verifies_the_task_as_its_own_transport_says() {
    let certificate = self_signed("task.test");
    let other = self_signed("task.test");
    let cases: [(&str, &[(&str, &str)]); 5] = [
        ("skipped", &[("insecureskipverify", "true")]),
        ("trusted", &[("servername", "task.test"), ("rootcas", &certificate.chain)]),
        ("unset", &[]),
        ("name", &[("servername", "other.test"), ("rootcas", &certificate.chain)]),
        ("root", &[("servername", "task.test"), ("rootcas", &other.chain)]),
    ];
    let mut proxy = TestProxy::start().await;
    tokio::spawn(serve_tls(listen(&proxy, 1).await, certificate.clone()));
    let mut spec = ServiceSpec { name: "app".into(), ..ServiceSpec::default() };
    spec.task_template
        .networks
        .push(NetworkAttachmentConfig { target: "front".into(), ..Default::default() });
    for (name, options) in cases {
        let mut set = |section: &str, key: &str, value: &str| {
            spec.labels.insert(format!("traefik.http.{section}.{name}.{key}"), value.into())
        };
        set("routers", "rule", &format!("Path(`/{name}`)"));
        set("routers", "service", name);
        set("services", "loadbalancer.server.port", &proxy.task_port.to_string());
        set("services", "loadbalancer.server.scheme", "https");
        for (key, value) in options {
            set("services", "loadbalancer.serverstransport", name);
            set("serverstransports", key, value);
        }
    }
    proxy.set_services(&[spec]);
    proxy.set_task(0, 1, Readiness::InService);
    proxy.apply().await;
    let get = |name: &str, kind: &str| {
        format!("GET /{name} HTTP/1.1\r\nHost: app.test\r\nContent-Type: {kind}\r\n\r\n")
    };
    assert_has(
        &fetch(&proxy, &get("trusted", "application/grpc")).await,
        &["200 OK", "HTTP/2.0 https://app.test/trusted"],
    );
    // One connection keeps all requests on the thread that has the unverified connection in its
    // pool.
    let mut client = Peer::send(&proxy, "").await;
    for ((name, _), expected) in cases.into_iter().zip([
        "200 OK",
        "200 OK",
        "no healthy task",
        "no healthy task",
        "no healthy task",
    ]) {
        client.write(&get(name, "text/plain")).await;
        assert_has(&client.read_message().await, &[expected]);
    }
    assert_has(&proxy.apply().await.concat(), &["no task accepts TLS with a trusted certificate"]);
}
