//! The settings of the entry points, and the middlewares of the proxy.

use crate::cluster::{Cluster, id, routed, service};
use swarm_routing::Middleware;
use swarm_types::{DefaultEntryPoints, EntryPoints, HttpsRedirect, ProxySpec, ServiceSpec};

/// Returns the settings of a new swarm.
fn settings(middlewares: &str, edit: impl FnOnce(&mut EntryPoints)) -> ProxySpec {
    let mut proxy =
        ProxySpec { middlewares: Some(service("", middlewares).labels), ..ProxySpec::default() };
    proxy.inherit(None);
    edit(proxy.entry_points.as_mut().unwrap());
    proxy
}

fn app(labels: &str) -> ServiceSpec {
    service("app", &format!("r.app.rule=Host(`a.test`); s.app.server.port=80; {labels}"))
}

/// Describes the first step of a request by HTTP and by HTTPS.
fn respond(specs: &[ServiceSpec], proxy: &ProxySpec) -> String {
    let cluster = Cluster::with_settings(specs, proxy);
    let describe = |url: &str| match cluster.route(url).and_then(|route| route.middlewares.first())
    {
        Some(Middleware::RedirectScheme(redirect)) if redirect.is_permanent => "301",
        Some(Middleware::RedirectScheme(_)) => "302",
        Some(step) if step.is_guard() => "guard",
        _ => cluster.outcome(url),
    };
    format!("{} {}", describe("http://a.test"), describe("a.test"))
}

#[test]
fn the_default_and_the_redirect_choose_the_ports() {
    use {DefaultEntryPoints::*, HttpsRedirect::*};
    for (default, redirect, labels, expected) in [
        (Some(Both), Off, "", "app app"),
        (Some(Both), Off, "r.app.tls=true", "404 app"),
        (Some(Both), Off, "r.app.entrypoints=web", "app 404"),
        (Some(Https), Off, "", "404 app"),
        (Some(Http), Off, "", "app 404"),
        (None, Off, "", "app 404"),
        (None, Permanent, "", "301 app"),
        (Some(Both), Temporary, "r.app.tls=true", "302 app"),
        (Some(Both), Permanent, "r.app.entrypoints=web", "301 404"),
    ] {
        let proxy = settings("", |settings| {
            *settings = EntryPoints { default, redirect, ..EntryPoints::default() }
        });
        assert_eq!(respond(&[app(labels)], &proxy), expected, "{default:?} {redirect} {labels}");
        let problems = Cluster::with_settings(&[app(labels)], &proxy).problems();
        assert_eq!(
            problems.contains("HTTPS answers 404"),
            (default, redirect) == (None, Off),
            "{problems}"
        );
    }
}

#[test]
fn the_copy_on_https_does_not_precede_the_router_for_https() {
    let proxy = settings("", |_| {});
    let secure = "r.app.tls=true; r.app.middlewares=office; m.office.ipallowlist.sourcerange=::1; m.up.redirectscheme.scheme=https";
    for (plain, expected) in [
        ("r.p.rule=Host(`a.test`)", "app guard"),
        ("r.p.rule=PathPrefix(`/`); r.p.middlewares=up", "302 guard"),
    ] {
        let specs = [app(&format!("{secure}; {plain}; r.p.priority=999"))];
        assert_eq!(respond(&specs, &proxy), expected);
        assert_eq!(Cluster::with_settings(&specs, &proxy).problems(), "");
    }
    assert_eq!(
        respond(
            &[
                app(""),
                service("a", "r.a.rule=Host(`a.test`) && PathPrefix(`/`); s.a.server.port=80")
            ],
            &proxy
        ),
        "app app"
    );
}

#[test]
fn own_names_replace_the_usual_ones() {
    let proxy = settings("", |settings| {
        settings.https.names = vec!["public".into()];
        settings.tls_options.insert("modern@file".into());
    });
    assert_eq!(respond(&[app("r.app.entrypoints=web,Public")], &proxy), "app app");
    assert_eq!(respond(&[app("r.app.entrypoints=secure; r.app.tls=true")], &proxy), "404 503");
    assert_eq!(respond(&[app("r.app.tls.options=modern@file")], &proxy), "404 app");
    assert_eq!(respond(&[app("r.app.tls.options=mtls@file")], &proxy), "404 503");
}

#[test]
fn no_label_replaces_a_middleware_of_the_proxy() {
    let guards = "office@file.ipallowlist.sourcerange=::1; lan@swarm.ipallowlist.sourcerange=::1; gap@file.chain.middlewares=gone@file";
    let impostors = "m.office.compress=true; m.lan.compress=true; m.gone.compress=true";
    for (name, expected) in [
        ("office@file", "app guard"),
        ("office", "app guard"),
        ("lan@docker", "app guard"),
        ("gap@file", "app 503"),
    ] {
        let proxy = settings(guards, |settings| settings.https.middlewares = vec![name.into()]);
        assert_eq!(
            respond(&[app(&format!("r.app.middlewares=lan; {impostors}"))], &proxy),
            expected,
            "{name}"
        );
    }
    let proxy = settings(guards, |_| {});
    assert_eq!(
        respond(&[app(&format!("r.app.middlewares=Office@file; {impostors}"))], &proxy),
        "guard guard"
    );
    assert_eq!(
        respond(&[service("other", impostors), app("r.app.middlewares=lan")], &proxy),
        "guard guard"
    );
}

#[test]
fn the_guard_of_https_also_follows_each_redirect() {
    let proxy = settings("office@file.ipallowlist.sourcerange=::1", |settings| {
        settings.https.middlewares = vec!["office@file".into()];
        settings.redirect = HttpsRedirect::Permanent;
    });
    let routes = Cluster::with_settings(
        &[app(""), routed("b", "Host(`b.test`)", ""), service("c", "swarm.route=c.test")],
        &proxy,
    )
    .set
    .routes;
    assert_eq!(
        routes.iter().filter(|route| route.middlewares.iter().any(Middleware::is_guard)).count(),
        6
    );
}

#[test]
fn labels_stand_in_for_a_missing_file() {
    let proxy = settings("", |_| {});
    let user = app("r.app.middlewares=office@file");
    assert_eq!(respond(std::slice::from_ref(&user), &proxy), "503 503");
    for name in ["office", "office@file"] {
        assert_eq!(
            respond(
                &[user.clone(), service("other", &format!("m.{name}.ipallowlist.sourcerange=::1"))],
                &proxy
            ),
            "guard guard"
        );
    }
}

#[test]
fn the_proxy_finds_an_auth_server_by_an_unambiguous_alias() {
    let proxy = settings("sso@file.forwardauth.address=http://auth:9091/", |_| {});
    let mut specs =
        [app("r.app.middlewares=sso@file"), service("a_auth", ""), service("b_auth", "")];
    specs[1].task_template.networks[0].aliases.push("auth".into());
    assert!(
        Cluster::with_settings(&specs, &proxy).set.routes[0]
            .all_backends()
            .any(|backend| backend.service == id(1))
    );
    specs[2].task_template.networks[0].aliases.push("auth".into());
    assert_eq!(respond(&specs, &proxy), "503 503");
}

#[test]
fn a_load_balancer_takes_a_transport_of_the_proxy() {
    let transports =
        service("", "default@internal.insecureskipverify=true; named@file.servername=a.test")
            .labels;
    let proxy = ProxySpec { transports: Some(transports), ..ProxySpec::default() };
    for (name, expected) in [("", Some(true)), ("named@file", Some(false)), ("gone@file", None)] {
        let cluster = Cluster::with_settings(
            &[app(&format!("s.app.server.scheme=https; s.app.serverstransport={name}"))],
            &proxy,
        );
        assert_eq!(
            cluster.set.routes[0].task_tls.as_ref().map(|tls| tls.skips_verification),
            expected,
            "{name}"
        );
    }
}
