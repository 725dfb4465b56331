//! The middlewares on a `swarm.route`: with services of the cluster, and behind a load balancer.

use crate::{
    peers::{Peer, assert_has},
    support::TestProxy,
    traefik::table::{ProxyPorts, respond_as_task, send_request, serve},
};
use std::sync::Arc;
use swarm_protocol::proxy::Readiness;
use swarm_types::ServiceSpec;

/// Serves `app.test` through one middleware. The service `sso` has no task yet.
async fn start_with_middleware(options: &[(&str, &str)]) -> TestProxy {
    let port = serve(|request| respond_as_task("app", request)).await;
    let mut specs = ["app", "sso"].map(|name| ServiceSpec {
        name: name.to_owned(),
        labels: [("swarm.route".to_owned(), format!("{name}.test:{port}"))].into(),
        ..ServiceSpec::default()
    });
    specs[0].labels.insert("swarm.route.middlewares".to_owned(), "only".to_owned());
    specs[0].labels.extend(
        options.iter().map(|(key, value)| {
            (format!("traefik.http.middlewares.only.{key}"), (*value).to_owned())
        }),
    );
    let mut proxy = TestProxy::start().await;
    proxy.set_services(&specs);
    proxy.set_task(0, 1, Readiness::InService);
    proxy.apply().await;
    proxy
}

async fn curl(proxy: &TestProxy, arguments: &str) -> String {
    send_request(arguments, ProxyPorts { http: proxy.http_port, https: proxy.https_port }).await
}

#[tokio::test]
#[ignore = "needs curl"]
async fn forwardauth_asks_a_task_and_refuses_requests_while_there_is_none() {
    let address =
        format!("http://sso:{}/verify", serve(|request| respond_as_task("sso", request)).await);
    let mut proxy = start_with_middleware(&[
        ("forwardauth.address", &address),
        ("forwardauth.authresponseheaders", "X-User"),
    ])
    .await;
    let approved = "https://app.test/ -H 'X-Token: good' -H 'X_User: bob'";
    assert_eq!(&curl(&proxy, approved).await[..3], "503");
    proxy.set_task(1, 1, Readiness::InService);
    proxy.apply().await;
    assert_eq!(curl(&proxy, approved).await, "200 app / > x-token: good > x-user: ann");
    assert!(curl(&proxy, "https://app.test/").await.starts_with("401 sso /verify"));
}

#[tokio::test]
#[ignore = "needs curl"]
async fn behind_a_trusted_proxy_the_allow_list_judges_the_last_untrusted_address() {
    let mut proxy =
        start_with_middleware(&[("ipallowlist.sourcerange", "192.0.2.1, 127.0.0.1")]).await;
    let request = |hops| {
        format!("http://app.test/ -H 'X-Forwarded-Proto: https' -H 'X-Forwarded-For: {hops}'")
    };
    assert_eq!(curl(&proxy, &request("192.0.2.1")).await, "301 < location: https://app.test/");
    Arc::make_mut(&mut proxy.config.spec).trusted_proxies = vec!["127.0.0.0/8".parse().unwrap()];
    proxy.apply().await;
    for (hops, status) in [
        ("192.0.2.1", "200"),
        ("192.0.2.1:4711, 127.0.0.9", "200"),
        ("192.0.2.1, 192.0.2.2", "403"),
        ("unknown", "403"),
    ] {
        assert_eq!(&curl(&proxy, &request(hops)).await[..3], status, "{hops}");
    }
}

#[tokio::test]
#[ignore = "needs curl"]
async fn a_rewrite_never_sends_a_dot_segment() {
    let proxy = start_with_middleware(&[("replacepath.path", "/a/../b")]).await;
    assert_eq!(curl(&proxy, "https://app.test/").await, "400");
}

#[tokio::test]
#[ignore = "needs curl"]
async fn forwardauth_asks_by_http1_for_a_grpc_request() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://sso:{}/verify", listener.local_addr().unwrap().port());
    let mut proxy = start_with_middleware(&[("forwardauth.address", &address)]).await;
    proxy.set_task(1, 1, Readiness::InService);
    proxy.apply().await;
    let deny = async {
        let (mut server, head) = Peer::accept(&listener).await;
        assert_has(&head, &["GET /verify HTTP/1.1"]);
        server.write("HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n").await;
    };
    let (response, ()) =
        tokio::join!(curl(&proxy, "https://app.test/ -H 'Content-Type: application/grpc'"), deny);
    assert_eq!(&response[..3], "403");
}

#[tokio::test]
#[ignore = "needs curl"]
async fn a_route_keeps_its_path_unless_that_could_skip_a_guard() {
    let port = serve(|request| respond_as_task("app", request)).await;
    let labels = [
        ("swarm.route", &*format!("app.test:{port}")),
        ("swarm.route.keep-path", "true"),
        ("traefik.http.routers.admin.rule", "Host(`app.test`) && PathPrefix(`/admin`)"),
        ("traefik.http.routers.admin.tls", "true"),
        ("traefik.http.routers.admin.middlewares", "office"),
        ("traefik.http.services.admin.loadbalancer.server.port", &port.to_string()),
        ("traefik.http.middlewares.office.ipallowlist.sourcerange", "192.0.2.1"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut proxy = TestProxy::start().await;
    proxy.set_services(&[ServiceSpec {
        name: "app".to_owned(),
        labels: labels.into(),
        ..ServiceSpec::default()
    }]);
    proxy.set_task(0, 1, Readiness::InService);
    proxy.apply().await;
    for (path, expected) in [
        ("/bucket//lead%7e?a", "200 app /bucket//lead%7e?a"),
        ("/admin//x", "403"),
        ("/admin/../x", "400"),
    ] {
        for version in ["--http1.1", "--http2"] {
            assert_eq!(curl(&proxy, &format!("https://app.test{path} {version}")).await, expected);
        }
    }
    assert_eq!(
        curl(&proxy, "http://app.test//lead").await,
        "301 < location: https://app.test//lead"
    );
}
