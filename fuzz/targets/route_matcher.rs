//! Looks up an arbitrary request among arbitrary rules. The index must agree with a linear scan,
//! and a guarded path must meet its guard.
//!
//! The lines are the host, the request target, and then the rules.
#![cfg_attr(not(test), no_main)]

use std::sync::Arc;
use swarm_routing::{
    Reading, RequestHead, RouteTable, WorkMeter, compile, normalize_host, normalize_path,
};
use swarm_types::{NetworkAttachmentConfig, ProxySpec, ServiceId, ServiceSpec};

const GUARDED_LABELS: [(&str, &str); 5] = [
    ("services.app.loadbalancer.server.port", "80"),
    ("routers.guarded.rule", "PathPrefix(`/admin/`)"),
    ("routers.guarded.priority", "1000000"),
    ("routers.guarded.middlewares", "office"),
    ("middlewares.office.ipallowlist.sourcerange", "::1"),
];

libfuzzer_sys::fuzz_target!(|text: &str| {
    let mut lines = text.lines();
    let host = normalize_host(lines.next().unwrap_or_default());
    let Some(Ok(uri)) =
        lines.next().filter(|target| target.starts_with('/')).map(str::parse::<http::Uri>)
    else {
        return;
    };
    let path = normalize_path(uri.path());
    assert_eq!(normalize_path(&path), path);
    let request = http::Request::get(format!("{path}?{}", uri.query().unwrap_or_default()))
        .header("x-key", "value")
        .body(());
    let (parts, ()) = request.expect("a normalized path is valid").into_parts();
    let meter = &WorkMeter::new(usize::MAX);
    let request = RequestHead {
        is_tls: false,
        host: &host,
        client: [192, 0, 2, 1].into(),
        parts: &parts,
        meter,
    };

    let table = build_table(lines);
    let chosen = table.find(&request);
    if !path.contains(['%', ';', '\\']) && !request.query().contains(';') {
        let literal = Reading { path: &path, query: request.query() };
        assert_eq!(
            chosen,
            table
                .iter()
                .find(|(route, _)| route.rule.matches(&request, literal))
                .map(|(_, name)| name)
        );
    }
    if normalize_path(&path.replace("%2F", "/")).starts_with("/admin/") {
        let route = table.iter().find(|(_, name)| Some(name) == chosen);
        assert!(
            route.is_none_or(|(route, _)| route.closed.is_some() || !route.middlewares.is_empty())
        );
    }
});

fn build_table<'a>(rules: impl Iterator<Item = &'a str>) -> RouteTable<String> {
    let mut spec = ServiceSpec::default();
    spec.task_template
        .networks
        .push(NetworkAttachmentConfig { target: "front".to_owned(), ..Default::default() });
    spec.labels.extend(
        GUARDED_LABELS.map(|(key, value)| (format!("traefik.http.{key}"), value.to_owned())),
    );
    spec.labels.extend(
        rules
            .enumerate()
            .map(|(index, rule)| (format!("traefik.http.routers.r{index}.rule"), rule.to_owned())),
    );
    let routes = compile(&[(ServiceId::from_random([1; 16]), &spec)], &ProxySpec::default()).routes;
    RouteTable::new(routes.into_iter().map(|route| (Arc::new(route.clone()), route.name)))
}
