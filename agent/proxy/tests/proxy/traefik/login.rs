//! Logs in through a real oauth2-proxy, behind Traefik and behind the proxy. The test plays the
//! identity provider.

use super::{
    record::start_traefik,
    table::{serve, start_proxy, start_services},
};
use crate::support::{reserve_port, until};
use http::{Request, Response};
use hyper::body::Incoming;
use tokio::{net::TcpStream, process::Command};

const SERVICES: &str = "
service oauth
traefik.http.routers.oauth.rule=Host(`site.test`) && PathPrefix(`/oauth2/`)
traefik.http.services.oauth.loadbalancer.server.port={oauth}
traefik.http.middlewares.oauth.forwardauth.address=http://127.0.0.1:{oauth}/oauth2/auth
traefik.http.middlewares.oauth.forwardauth.authresponseheaders=X-Auth-Request-Email
traefik.http.middlewares.signin.forwardauth.address=http://127.0.0.1:{oauth}/oauth2/auth
traefik.http.middlewares.signin.forwardauth.authresponseheaders=X-Auth-Request-Email
traefik.http.middlewares.signin.forwardauth.authsigninurl=/oauth2/start?rd=/signin
traefik.http.middlewares.login.errors.status=401
traefik.http.middlewares.login.errors.statusrewrites.401=302
traefik.http.middlewares.login.errors.service=oauth
traefik.http.middlewares.login.errors.query=/oauth2/start?rd={url}
service site
traefik.http.services.site.loadbalancer.server.port={port}
traefik.http.routers.site.rule=Host(`site.test`)
traefik.http.routers.errors.rule=Host(`site.test`) && Path(`/errors`)
traefik.http.routers.errors.middlewares=login,oauth
traefik.http.routers.signin.rule=Host(`site.test`) && Path(`/signin`)
traefik.http.routers.signin.middlewares=signin
";

#[tokio::test]
#[ignore = "long: needs the tools of `make test-long PART=traefik`"]
async fn a_visitor_logs_in_through_oauth2_proxy_and_returns_to_the_page() {
    let provider = serve(respond_as_provider).await;
    let (_socket, port) = reserve_port();
    let _oauth = Command::new("oauth2-proxy")
        .args([
            "--provider=keycloak",
            "--client-id=site",
            "--client-secret=test",
            "--email-domain=*",
            "--whitelist-domain=site.test",
        ])
        .args(["--reverse-proxy", "--set-xauthrequest", "--cookie-secure=false"])
        .args(
            ["login", "redeem", "validate"]
                .map(|step| format!("--{step}-url=http://127.0.0.1:{provider}/{step}")),
        )
        .args([
            format!("--http-address=127.0.0.1:{port}"),
            format!("--cookie-secret={}", "a".repeat(32)),
        ])
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    until("oauth2-proxy", async || TcpStream::connect(("127.0.0.1", port)).await.ok()).await;
    let specs = start_services(&SERVICES.replace("{oauth}", &port.to_string())).await;
    let (_proxy, our_ports) = start_proxy(&specs).await;
    let (_traefik, traefik_ports) = start_traefik(specs).await;
    for (name, ports) in [("Traefik", traefik_ports), ("the proxy", our_ports)] {
        for target in ["/errors?a=1&b=2", "/signin"] {
            let mut curl = Command::new("curl");
            curl.args([
                "-q",
                "-siL",
                "--cookie",
                "",
                "--noproxy",
                "*",
                "--connect-to",
                &format!(":80:127.0.0.1:{}", ports.http),
            ]);
            let text = String::from_utf8(
                curl.arg(format!("http://site.test{target}")).output().await.unwrap().stdout,
            )
            .unwrap();
            assert!(
                text.contains(&format!("task site {target}\n"))
                    && text.contains("email: ann@site.test"),
                "{name}: {text}"
            );
        }
    }
}

fn respond_as_provider(request: &Request<Incoming>) -> Response<String> {
    let mut response = Response::builder().header("content-type", "application/json");
    if request.uri().path() == "/login" {
        let state = request
            .uri()
            .query()
            .unwrap()
            .split('&')
            .find(|pair| pair.starts_with("state="))
            .unwrap();
        response = response
            .status(302)
            .header("location", format!("http://site.test/oauth2/callback?code=1&{state}"));
    }
    response.body(r#"{"access_token": "token", "email": "ann@site.test"}"#.to_owned()).unwrap()
}
