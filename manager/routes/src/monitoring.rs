//! Turns the status of the routes into the findings of `swarm doctor` and into metrics.

use crate::status::{CERTIFICATE_CHECK, ROUTE_CHECK, check_nodes, list_routes};
use std::collections::BTreeMap;
use swarm_acme::{
    schedule::failure_at,
    settings::{directory_url, uses_acme},
};
use swarm_metrics::{Exposition, LabelSet};
use swarm_state::State;
use swarm_types::{
    Finding, Severity, Timestamp,
    routes::{RouteList, RouteStatus},
};

/// Returns the checks that all routes pass, the problem of a proxy without a node, and the problems
/// of DNS zones that no route shows.
pub fn check_proxy(state: &State, list: &RouteList) -> Vec<Finding> {
    let of_zones = list.dns_zones.iter().flat_map(|zone| &zone.problems);
    let mut findings: Vec<_> = of_zones
        .filter(|problem| list.routes.iter().all(|route| !route.problems.contains(problem)))
        .cloned()
        .collect();

    let Some(proxy) = state.proxy() else { return findings };
    findings.extend(check_nodes(state, proxy));

    for (check, message) in [
        (ROUTE_CHECK, "every route has a healthy task"),
        (CERTIFICATE_CHECK, "every route has its certificates"),
    ] {
        let mut problems = list.routes.iter().flat_map(|route| &route.problems).chain(&findings);
        // A problem that is not about a certificate counts against the routes.
        let is_of_certificates = check == CERTIFICATE_CHECK;
        let has_failed =
            problems.any(|finding| (finding.check == CERTIFICATE_CHECK) == is_of_certificates);
        if !has_failed {
            findings.push(Finding::ok(check, message));
        }
    }
    findings
}

pub fn add_route_metrics(out: &mut Exposition, state: &State, now: Timestamp) {
    let Some(proxy) = state.proxy() else { return };

    let routes = list_routes(state, now).routes;
    let labels =
        |route: &RouteStatus| LabelSet::new(&[("route", &route.name), ("service", &route.service)]);
    let healthy = routes
        .iter()
        .filter(|route| !route.name.is_empty())
        .map(|route| (labels(route), route.healthy_tasks));
    out.add_gauges("route_healthy_tasks", "Tasks that can serve a route", healthy);

    let count_errors = |route: &RouteStatus| {
        route.problems.iter().filter(|problem| problem.severity == Severity::Error).count()
    };
    out.add_gauges(
        "route_errors",
        "Problems that keep a route from working",
        routes.iter().map(|route| (labels(route), count_errors(route))),
    );

    let served: BTreeMap<_, _> = routes
        .iter()
        .flat_map(|route| &route.certificates)
        .map(|served| (&served.name, served))
        .collect();
    let days_left = served.values().map(|served| {
        (
            LabelSet::new(&[("host", &served.name), ("source", served.source.as_str())]),
            served.expires_at.since(now).as_secs_f64() / 86_400.0,
        )
    });
    out.add_gauges(
        "route_certificate_days_left",
        "Days until the served certificate of a host expires",
        days_left,
    );

    let failures =
        served.keys().filter(|name| uses_acme(state, &proxy.acme, name)).filter_map(|name| {
            let certificate =
                state.certificate_named(name).filter(|certificate| certificate.secret.is_none())?;
            let count = failure_at(certificate, directory_url(&proxy.acme))
                .map_or(0, |failure| failure.count);
            Some((LabelSet::new(&[("host", name)]), u64::from(count)))
        });
    out.add_gauges(
        "route_certificate_failures",
        "Failed ACME attempts for a host since the last success",
        failures,
    );
}
