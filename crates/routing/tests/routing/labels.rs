//! The labels of one service.

use crate::cluster::{Cluster, routed, service};
use swarm_routing::{RouteSpec, check_route_labels, has_routing_labels};
use swarm_types::{EndpointSpec, Extensions, PortConfig};

/// Adds the labels to a route for `/admin`, beside an open route for the whole host.
fn check(labels: &str, severity: &str, text: &str, outcome: &str) {
    let cluster = Cluster::new(&[
        routed("open", "Host(`a.test`)", ""),
        routed("app", "Host(`a.test`) && PathPrefix(`/admin`)", labels),
    ]);
    let problems = cluster.problems();
    assert!(
        problems.contains(text) && problems.lines().all(|line| line.starts_with(severity)),
        "{labels}: {problems}"
    );
    assert_eq!(cluster.outcome("a.test/admin"), outcome, "{labels}");
}

#[test]
fn a_mistake_is_an_error_and_closes_a_stored_route() {
    for (labels, text) in [
        (
            "r.app.middleware=auth",
            "unknown label traefik.http.routers.app.middleware; did you mean middlewares?",
        ),
        ("r.ap.middlewares=auth", "the router ap has no rule; did you mean app?"),
        ("traefik.http.router.app.middlewares=auth", "did you mean routers?"),
        ("traefik.htpp.routers.app.middlewares=auth", "did you mean http?"),
        ("traefik.enabled=true", "did you mean enable?"),
        ("traefik.enable=yes", "expected true or false"),
        ("r.app.entrypoints=websecrue", "did you mean websecure?"),
        ("r.app.TLS=false; r.app.entrypoints=https", "has another value"),
        (
            "r.app.middlewares=x; r.app.rule=Host(`a.test`) && PathPrefx(`/admin`)",
            "did you mean PathPrefix?",
        ),
        (
            "r.app.middlewares=x; r.app.rule=Host('a.test') && Path('/admin')",
            "expected a value in backticks after 5 bytes",
        ),
        (
            "r.app.middlewares=x; r.app.rule=Host(`a.test`) && PathRegexp(`(a{99}){99}`)",
            "size limit",
        ),
        ("r.app.middlewares=x; r.app.rule=!!!!!!!!!!!!!!Host(`a.test`)", "more than 12 levels"),
        ("s.app.server.port=0", "expected a port"),
        ("s.second.server.port=81", "add the label traefik.http.routers.app.service"),
        ("s.second.server.prot=81", "did you mean loadbalancer.server.port?"),
        ("m.x.basicauht.users=a", "did you mean basicauth?"),
        ("m.x.basicauth.users=admin:", "write each $ as $$"),
        (
            "m.x.basicauth.realm=x",
            "the label traefik.http.middlewares.x.basicauth.users is missing",
        ),
        ("m.x.ipallowlist.sourcerange=", "the list is empty"),
        ("m.x.forwardauth.address=auth:80", "expected a URL"),
        ("m.x.ratelimit.period=soon", "expected a duration"),
        ("m.x.compress=true; m.x.addprefix.prefix=/a", "has the types addprefix and compress"),
    ] {
        check(labels, "error", text, "503");
    }
}

#[test]
fn a_guard_that_cannot_be_applied_is_a_warning_and_closes_the_route() {
    for (labels, text) in [
        ("", "no service defines the middleware auth yet"),
        ("m.auht.compress=true", "did you mean auht?"),
        ("r.app.middlewares=auth@consul; m.auth.compress=true", "auth@consul is not supported"),
        ("m.auth.basicauth.usersfile=/users", "usersfile is not supported"),
        ("m.auth.digestauth.users=a:b:c", "digestauth"),
        ("m.auth.plugin.bouncer.enabled=true", "plugin"),
        (
            "m.auth.ipallowlist.sourcerange=::1; m.auth.ipallowlist.ipstrategy.depth=1",
            "--proxy-trusted-ips",
        ),
        ("m.auth.forwardauth.address=http://sso/", "the service sso, which does not exist yet"),
        ("m.auth.chain.middlewares=auth,auth", "a chain that contains itself"),
        ("r.app.tls.options=mtls@file", "client certificates"),
        ("r.app.service=api@internal", "api@internal is not supported"),
        ("s.app.server.scheme=https; s.app.serverstransport=own", "the serverstransport own"),
        (
            "s.app.server.scheme=https; traefik.http.serverstransports.default.rootcas=/ca.pem",
            "the proxy reads no file",
        ),
    ] {
        check(&format!("r.app.middlewares=auth; {labels}"), "warning", text, "503");
    }
}

#[test]
fn a_harmless_unsupported_label_is_named_in_a_warning() {
    for (labels, text) in [
        ("r.app.middlewares=x; m.x.retry.attempts=3", "the type retry of the middleware x"),
        (
            "r.app.middlewares=x; m.x.errors.status=500; m.x.errors.service=pages",
            "no service defines traefik.http.services.pages",
        ),
        (
            "r.app.middlewares=x; m.x.errors.status=5xx; m.x.errors.service=app",
            "expected a status code",
        ),
        (
            "r.app.middlewares=x; m.x.buffering.maxrequestbodybytes=1M",
            "the middleware x has no effect",
        ),
        ("s.app.server.scheme=https", "insecureskipverify"),
        ("s.app.healthcheck.path=/", "healthcheck.path"),
        (
            "traefik.port=80; traefik.frontend.rule=Host:a",
            "Traefik 1: traefik.frontend.rule, traefik.port",
        ),
        ("traefik.tcp.routers.db.rule=HostSNI(`*`)", "only HTTP"),
        ("treafik.http.routers.app.priority=1", "did you mean traefik.http.routers.app.priority?"),
        ("r.app.entrypoints=https,vpn", "no effect for vpn"),
        ("r.second.tls=true", "traefik.http.routers.second.rule"),
        ("swarm.route.sticky=true", "without the label swarm.route"),
    ] {
        check(labels, "warning", text, "app");
    }
    check("r.app.entrypoints=vpn", "warning", "not supported for vpn", "open");
}

#[test]
fn a_route_needs_a_port_and_an_overlay_network() {
    assert!(
        Cluster::new(&[service("a", "r.a.rule=Host(`a.test`)")])
            .problems()
            .starts_with("error: the router a has no port")
    );
    for (mut spec, on_bridge) in
        [(service("a", "swarm.route=a.test"), "a"), (routed("a", "Host(`a.test`)", ""), "503")]
    {
        spec.task_template.networks[0].target = "bridge".into();
        let cluster = Cluster::new(std::slice::from_ref(&spec));
        assert_eq!(
            (cluster.outcome("a.test"), cluster.problems().starts_with("warning")),
            (on_bridge, on_bridge == "503")
        );
        spec.task_template.networks[0].target = "host".into();
        assert_eq!(
            Cluster::new(&[spec]).problems(),
            "error: the proxy cannot reach the service a on the network host; use an overlay network"
        );
    }
}

#[test]
fn certificates_cover_the_hosts_and_the_domains_of_a_tls_router() {
    let cluster = Cluster::new(&[routed(
        "a",
        "Host(`B.test`) || !Host(`c.test`)",
        "r.a.tls.domains[0].main=a.test; r.a.tls.domains[0].sans=*.a.test",
    )]);
    assert_eq!(cluster.set.routes[0].certificate_names(), ["*.a.test", "a.test", "b.test"]);
}

#[test]
fn a_route_has_one_spelling() {
    for (text, canonical) in [
        ("Shop.Test./a//b/:8080", "shop.test/a/b:8080"),
        ("*.a.test/", "*.a.test"),
        ("[0::1]", "[::1]"),
        ("[::1]/a:1", "[::1]/a:1"),
    ] {
        assert_eq!(text.parse::<RouteSpec>().unwrap().to_string(), canonical);
    }
    for text in [
        "",
        "/a",
        "https://a.test",
        "a.test:80/a",
        "a.test:0",
        "a.test:",
        "a..test",
        "a.*.test",
        "a.test/*",
        "a,b",
        "::1",
        "80:80",
        "2.",
    ] {
        assert!(text.parse::<RouteSpec>().is_err(), "{text}");
    }
}

#[test]
fn the_options_of_swarm_route_are_the_documented_labels() {
    let labels =
        service("a", "swarm.route=a.test, b.test/x:1; swarm.route.keep-path=true; swarm.route.middlewares=x; swarm.route.protocol=h2c; swarm.route.sticky=true").labels;
    assert_eq!(check_route_labels(&labels), Ok(()));
    assert!(
        Extensions::label_names().filter(|name| name.starts_with("swarm.route")).eq(labels.keys())
    );
    for labels in [
        "swarm.route=",
        "swarm.route=a.test:1,a.test:2",
        "swarm.route.stiky=true",
        "swarm.route.protocol=ftp",
    ] {
        assert!(check_route_labels(&service("a", labels).labels).is_err(), "{labels}");
    }
    assert!(!has_routing_labels(&service("a", "swarm.router=x").labels));
}

#[test]
fn the_default_port_is_the_only_published_one() {
    for (targets, expected) in [(&[][..], 80), (&[3000, 3000], 3000), (&[3000, 3001], 80)] {
        let mut spec = service("a", "swarm.route=a.test");
        let ports = targets
            .iter()
            .map(|&target_port| PortConfig { target_port, ..PortConfig::default() })
            .collect();
        spec.endpoint_spec = Some(EndpointSpec { mode: None, ports });
        assert_eq!(Cluster::new(&[spec]).set.routes[0].backends[0].port, expected);
    }
}

#[test]
fn a_misspelled_router_closes_the_route_beside_another_router_without_a_rule() {
    let cluster = Cluster::new(&[routed(
        "app",
        "Host(`a.test`)",
        "r.abandoned.middlewares=auth; r.ap.middlewares=auth",
    )]);
    assert_eq!(cluster.outcome("a.test"), "503");
}

#[test]
fn expressions_have_the_syntax_of_go() {
    for (expression, matching, other) in [
        (r"[\w-.]{1,512}", "a-b.c", "a,b"),
        (r"[\w.-]{2,1000}", "ab", "a"),
        (r"[^\d-a-c]+", "de", "b"),
        (r"[[:digit:][&&~~]+", "1&~", "a"),
        (r"[+--]+", "+,-", "a"),
        (r"\Qa.b\E+", "a.bb", "axb"),
    ] {
        let cluster = Cluster::new(&[routed("a", &format!("PathRegexp(`^/{expression}$`)"), "")]);
        assert_eq!(cluster.problems(), "");
        assert_eq!(
            [matching, other].map(|path| cluster.outcome(&format!("a.test/{path}"))),
            ["a", "404"],
            "{expression}"
        );
    }
}
