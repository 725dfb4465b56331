//! Tests the routes of a restricted stack while the proxy is on.

use super::*;
use swarm_routing::{Middleware, Route};

pub(super) async fn shop_with_proxy() -> (World, Client) {
    let (world, deployer) = shop().await;
    turn_proxy_on(&world).await;
    grant(&world, "--host shop.test").await;
    (world, deployer)
}

async fn turn_proxy_on(world: &World) {
    let (_, swarm) = world.get("/swarm").await;
    let spec = with(swarm["Spec"].clone(), "/Proxy/Enabled", json!(true));
    let spec = with(spec, "/Proxy/TraefikImported", json!(true));
    allowed(
        world.post(&format!("/swarm/update?version={}", swarm["Version"]["Index"]), &spec).await,
    );
}

/// The router and the load balancer have the name `web`. The keys of `labels` start after
/// `traefik.http.`.
pub(super) fn routed(name: &str, rule: &str, labels: &[(&str, &str)]) -> Value {
    let own = [
        ("routers.web.rule", rule),
        ("routers.web.tls", "true"),
        ("services.web.loadbalancer.server.port", "80"),
    ];
    own.iter().chain(labels).fold(service(name), |spec, (key, value)| {
        with(spec, &format!("/Labels/traefik.http.{key}"), json!(value))
    })
}

pub(super) fn route_of(world: &World, service: &str) -> Option<Route> {
    swarm_routes::compile_routes(&world.store.state())
        .routes
        .into_iter()
        .find(|route| route.service_name == service)
}

#[tokio::test]
async fn equal_names_in_two_stacks_do_not_meet() {
    let (world, deployer) = shop_with_proxy().await;
    let guarded = ("routers.web.middlewares", "guard");
    allowed(
        deployer
            .create(&routed(
                "shop_x",
                "Host(`shop.test`)",
                &[guarded, ("middlewares.guard.compress", "true")],
            ))
            .await,
    );
    allowed(
        world.post("/services/create", &routed("bank_x", "Host(`bank.test`)", &[guarded])).await,
    );
    assert!(route_of(&world, "bank_x").unwrap().closed.is_some());
    let guard = with(
        service("bank_y"),
        "/Labels/traefik.http.middlewares.guard.ipallowlist.sourcerange",
        json!("192.0.2.1"),
    );
    allowed(world.post("/services/create", &guard).await);
    for (name, is_guarded) in [("shop_x", false), ("bank_x", true)] {
        let route = route_of(&world, name).unwrap();
        assert_eq!(
            Vec::from_iter(route.backends.iter().map(|backend| backend.service)),
            [route.service]
        );
        assert_eq!(route.middlewares[0].is_guard(), is_guarded);
    }
}

#[tokio::test]
async fn objects_outside_of_the_stack_need_a_grant_and_stay_unnamed() {
    let (world, deployer) = shop_with_proxy().await;
    let shared = [
        ("middlewares.sso.forwardauth.address", "http://bank_x/"),
        ("services.pool.loadbalancer.server.port", "81"),
        ("routers.web.service", "web"),
    ];
    allowed(
        world
            .post(
                "/services/create",
                &routed("bank_x", "Host(`shop.test`) && Path(`/pay`)", &shared),
            )
            .await,
    );
    allowed(
        deployer
            .create(&routed(
                "shop_x",
                "Host(`shop.test`)",
                &[("routers.web.middlewares", "sso"), ("routers.web.service", "pool")],
            ))
            .await,
    );
    for flag in ["--label traefik.http.services.pool", "--middleware sso"] {
        assert!(route_of(&world, "shop_x").unwrap().closed.unwrap().contains(flag));
        grant(&world, flag).await;
    }
    assert_eq!(route_of(&world, "shop_x").unwrap().closed, None);
    let conflict =
        deployer.create(&routed("shop_y", "Host(`shop.test`) && Path(`/pay`)", &[])).await;
    for text in [conflict, deployer.get("/swarm/routes").await].map(|(_, body)| body.to_string()) {
        assert!(text.contains("of another stack") && !text.contains("bank"), "{text}");
    }
}

#[tokio::test]
async fn error_pages_come_from_another_stack_only_with_a_grant() {
    let (world, deployer) = shop_with_proxy().await;
    let pool = [("services.pool.loadbalancer.server.port", "81"), ("routers.web.service", "web")];
    allowed(world.post("/services/create", &routed("bank_x", "Host(`bank.test`)", &pool)).await);
    let labels = [
        ("routers.web.middlewares", "pages"),
        ("middlewares.pages.errors.status", "404"),
        ("middlewares.pages.errors.service", "pool"),
        ("services.web.loadbalancer.server.scheme", "https"),
        ("serverstransports.default.insecureskipverify", "true"),
    ];
    allowed(deployer.create(&routed("shop_x", "Host(`shop.test`)", &labels)).await);
    let list_ports = || {
        Vec::from_iter(
            route_of(&world, "shop_x").unwrap().all_backends().map(|backend| backend.port),
        )
    };
    assert_eq!(list_ports(), [80]);
    grant(&world, "--label traefik.http.services.pool").await;
    assert_eq!(list_ports(), [80, 81]);
}

#[tokio::test]
async fn an_alias_does_not_become_the_guard_of_another_stack() {
    let (world, deployer) = shop_with_proxy().await;
    grant(&world, "--network bank_net").await;
    allowed(
        deployer
            .create(&with(
                service("shop_x"),
                "/TaskTemplate/Networks",
                json!([{"Target": "bank_net", "Aliases": ["sso.test"]}]),
            ))
            .await,
    );
    let labels = [
        ("routers.web.middlewares", "sso"),
        ("middlewares.sso.forwardauth.address", "http://sso.test/"),
    ];
    allowed(world.post("/services/create", &routed("bank_x", "Host(`bank.test`)", &labels)).await);
    assert!(
        matches!(&route_of(&world, "bank_x").unwrap().middlewares[..], [Middleware::ForwardAuth(auth)] if auth.backend.is_none())
    );
}

#[tokio::test]
async fn stored_routes_follow_the_restriction_and_the_grants() {
    let (world, deployer) = shop_with_proxy().await;
    let labels = [
        ("routers.web.middlewares", "sso"),
        ("middlewares.sso.forwardauth.address", "http://sso.test"),
        ("routers.web.tls.domains[0].main", "c.test"),
    ];
    allowed(
        world
            .post("/services/create", &routed("shop_x", "Host(`b.test`) || Path(`/a`)", &labels))
            .await,
    );
    allowed(
        world
            .post(
                "/swarm/users/create?force=1",
                &json!({"Name": "ci", "Rights": {"Role": "deployer", "Stacks": ["shop"]}}),
            )
            .await,
    );
    let route = route_of(&world, "shop_x").unwrap();
    assert_eq!(route.certificate_names(), ["shop.test"]);
    assert!(route.closed.unwrap().contains("--forwardauth http://sso.test/"));
    set_policy(&world, json!({"Revoke": grants("--host shop.test")})).await;
    assert_eq!(route_of(&world, "shop_x"), None);
    allowed(deployer.scale("shop_x", 1).await);
}

#[tokio::test]
async fn a_certificate_needs_its_hosts() {
    let (world, deployer) = shop().await;
    let now = std::time::SystemTime::now();
    let root = swarm_pki::ServerCertificate::create_root("a", now).unwrap();
    let leaf = swarm_pki::ServerCertificate::issue("a.test", &root.chain, &root.key, now).unwrap();
    let plain = with(
        named("shop_tls"),
        "/Data",
        json!(swarm_types::Payload::from((leaf.chain + &leaf.key).into_bytes())),
    );
    let labeled = with(plain.clone(), "/Labels/swarm.certificate", json!(""));
    denied(deployer.post("/secrets/create", &labeled).await, "--host a.test");
    allowed(deployer.post("/secrets/create", &plain).await);
    let path = format!(
        "/secrets/shop_tls/update?version={}",
        deployer.get("/secrets/shop_tls").await.1["Version"]["Index"]
    );
    denied(deployer.post(&path, &labeled).await, "--host a.test");
    grant(&world, "--host a.test").await;
    allowed(deployer.post(&path, &labeled).await);
    let path = format!(
        "/secrets/shop_tls/update?version={}",
        deployer.get("/secrets/shop_tls").await.1["Version"]["Index"]
    );
    let other = swarm_pki::ServerCertificate::issue("b.test", &root.chain, &root.key, now).unwrap();
    let renewed = with(
        labeled,
        "/Data",
        json!(swarm_types::Payload::from((other.chain + &other.key).into_bytes())),
    );
    denied(deployer.post(&path, &renewed).await, "--host b.test");
    assert_eq!(
        world.post(&path, &with(renewed, "/Data", json!("AAAA"))).await.0,
        StatusCode::BAD_REQUEST
    );
}

/// Each path sets a header of 20 KB `references` times.
fn with_large_routes(name: &str, paths: usize, references: usize) -> Value {
    let routes =
        Vec::from_iter((0..paths).map(|path| format!("shop.test/{name}/{path}"))).join(",");
    let labels = [
        ("swarm.route", routes),
        ("swarm.route.middlewares", "shop_h,".repeat(references)),
        ("traefik.http.middlewares.shop_h.headers.customresponseheaders.x", "x".repeat(20_000)),
    ];
    labels.into_iter().fold(service(name), |spec, (label, value)| {
        with(spec, &format!("/Labels/{label}"), json!(value))
    })
}

#[tokio::test]
async fn the_stack_pays_for_its_expanded_routes_also_in_a_plan() {
    const REFUSAL: &str = "the routes of the stack expand to";
    let (_world, deployer) = shop_with_proxy().await;
    assert!(
        message(&deployer.create(&with_large_routes("shop_x", 30, 60)).await.1).contains(REFUSAL)
    );
    let file = json!({"services": {"x": {"image": "web", "deploy": {"labels": with_large_routes("shop_x", 1000, 60)["Labels"]}}}});
    let plan =
        plans::plan_of(&deployer, &plans::request_of(&deployer, &file.to_string()).await).await;
    assert!(plan.errors.concat().contains(REFUSAL), "{:?}", plan.errors);
    allowed(deployer.create(&with_large_routes("shop_x", 60, 1)).await);
    let (_, body) = deployer.create(&with_large_routes("shop_y", 50, 1)).await;
    assert!(
        message(&body).contains(REFUSAL) && message(&body).contains("see the service shop_x"),
        "{body}"
    );
}

#[tokio::test]
async fn stored_routes_beyond_the_limit_are_reported_and_their_service_scales() {
    let (world, deployer) = shop().await;
    grant(&world, "--host shop.test").await;
    allowed(deployer.create(&with_large_routes("shop_x", 3, 60)).await);
    turn_proxy_on(&world).await;
    assert_eq!(route_of(&world, "shop_x").unwrap().closed, None);
    assert!(deployer.get("/swarm/routes").await.1.to_string().contains("the limit is 4096 KiB"));
    allowed(deployer.scale("shop_x", 2).await);
}

const ZONE_PATH: &str = "/swarm/dns-zones/shop.test";

fn zone() -> Value {
    let variables = json!({"RFC2136_NAMESERVER": "[::1]:53", "RFC2136_TSIG_KEY": "swarm", "RFC2136_TSIG_SECRET": "hunter22"});
    json!({"Provider": "rfc2136", "Variables": variables})
}

#[tokio::test]
async fn a_dns_zone_shows_no_credential_and_widens_no_grant() {
    let (world, deployer) = shop_with_proxy().await;
    let admin = Client::admin(&world);
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    allowed(admin.post(ZONE_PATH, &zone()).await);
    turn_proxy_on(&world).await;
    assert_eq!(allowed(admin.get("/swarm/routes").await)["DNSZones"][0]["Name"], "shop.test");
    for path in ["/swarm", "/swarm/routes", "/swarm/audit", "/swarm/summaries/routes"] {
        assert!(!allowed(admin.get(path).await).to_string().contains("hunter22"), "{path}");
    }
    assert_eq!(allowed(deployer.get("/swarm/routes").await)["DNSZones"], json!([]));
    let spec = routed(
        "shop_x",
        "Host(`shop.test`)",
        &[("routers.web.tls.domains[0].sans", "*.shop.test")],
    );
    denied(deployer.create(&spec).await, "*.shop.test");
    grant(&world, "--host *.shop.test").await;
    allowed(deployer.create(&spec).await);
}

#[tokio::test]
async fn a_dns_zone_needs_valid_settings_and_upgraded_managers() {
    let world = World::new();
    world.log.set_versions([(1, "0.1.0")]);
    for (pointer, value, expected) in [
        ("/Provider", json!("cloudflare"), "needs the variable CF_DNS_API_TOKEN"),
        ("/Domains", json!(["*.*.shop.test"]), "must be a DNS name"),
        ("/Variables/hunter22", json!("x"), "takes only the variables"),
        ("/Variables/RFC2136_TSIG_SECRET", json!("hunter22!"), "must be in base64"),
        ("/Variables/RFC2136_TSIG_ALGORITHM", json!("hmac-md5"), "must be hmac-sha256"),
        ("/Variables/RFC2136_NAMESERVER", json!("ns:dns"), "must be HOST or HOST:PORT"),
        (
            "/Variables/DNSUPDATE_TSIG_ALGORITHM",
            json!("hmac-sha512."),
            "a DNS zone at rfc2136 needs release 0.2",
        ),
    ] {
        let text = world.post(ZONE_PATH, &with(zone(), pointer, value)).await.1.to_string();
        assert!(text.contains(expected) && !text.contains("hunter22"), "{text}");
    }
    assert!(world.store.state().cluster().unwrap().dns_zones.is_empty());
}

#[tokio::test]
async fn a_middleware_of_the_proxy_needs_a_grant_and_no_stack_replaces_it() {
    let (world, deployer) = shop_with_proxy().await;
    world.log.set_versions([(1, env!("CARGO_PKG_VERSION"))]);
    let guarded = ("routers.web.middlewares", "guard@file");
    allowed(
        deployer
            .create(&routed(
                "shop_x",
                "Host(`shop.test`)",
                &[guarded, ("middlewares.guard.compress", "true")],
            ))
            .await,
    );
    allowed(
        world.post("/services/create", &routed("bank_x", "Host(`bank.test`)", &[guarded])).await,
    );
    assert_eq!(
        ["shop_x", "bank_x"].map(|name| route_of(&world, name).unwrap().closed.is_some()),
        [false, true]
    );
    let path =
        format!("/swarm/routes/import?version={}", world.get("/swarm").await.1["Version"]["Index"]);
    let import = json!({"Proxy": {"Enabled": true, "Middlewares": {"guard@file.ipallowlist.sourcerange": "::1"}}});
    denied(deployer.post(&path, &import).await, "'cluster'");
    allowed(world.post(&path, &import).await);
    assert!(
        route_of(&world, "shop_x").unwrap().closed.unwrap().contains("--middleware guard@file")
    );
    grant(&world, "--middleware guard@file").await;
    assert!(
        ["shop_x", "bank_x"]
            .iter()
            .all(|name| route_of(&world, name).unwrap().middlewares[0].is_guard())
    );
}
