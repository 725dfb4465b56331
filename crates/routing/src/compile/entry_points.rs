//! Applies the settings of the entry points to a route.

use super::{pools::NO_TARGET, service::LabeledService};
use crate::{
    labels::{Report, Router, Target, redirect_to_https},
    middleware::Middleware,
    route::{Route, RouteKind},
};
use swarm_types::{EntryPoints, HttpsRedirect, ProxySpec};

/// A redirect lets a request pass that a trusted load balancer has received by HTTPS, so its route
/// needs the middlewares of HTTPS.
pub(super) fn list_default_middlewares(settings: &EntryPoints, kind: RouteKind) -> Vec<&str> {
    let serves_https = kind != RouteKind::Http || settings.redirect != HttpsRedirect::Off;
    let of_https = if serves_https { &settings.https.middlewares[..] } else { &[] };
    let of_http = settings
        .http
        .middlewares
        .iter()
        .filter(|name| kind != RouteKind::Https && !of_https.contains(name));
    of_http.chain(of_https).map(String::as_str).collect()
}

pub(super) fn find_redirect(
    proxy: &ProxySpec,
    router: &Router<'_>,
    kind: RouteKind,
) -> Option<Middleware> {
    let redirect = if matches!(router.target, Target::Port(..)) {
        HttpsRedirect::Permanent
    } else {
        proxy.entry_points().redirect
    };

    if kind == RouteKind::Https || redirect == HttpsRedirect::Off {
        return None;
    }
    Some(redirect_to_https(proxy, redirect == HttpsRedirect::Permanent))
}

/// A router that sends its clients to HTTPS relies on the guards of the routers there. Its own copy
/// on HTTPS must not precede them.
///
/// `own_steps` excludes the middlewares of the entry point. A copy with its own guard keeps its
/// rank, so no open route takes its requests.
pub(super) fn rank_implied_route(mut route: Route, own_steps: &[&Middleware]) -> Option<Route> {
    let leaves_http = own_steps.iter().any(|middleware| match middleware {
        Middleware::RedirectScheme(redirect) => redirect.to_https,
        Middleware::RedirectRegex { pattern, .. } => pattern.as_str().contains("http:"),
        _ => false,
    });

    if route.is_tls() && leaves_http && !own_steps.iter().any(|step| step.is_guard()) {
        if route.backends.is_empty() {
            return None;
        }
        route.priority = route.priority.saturating_add(i64::MIN / 2);
    }

    Some(route)
}

/// Warns while the settings name no default, unless the service has its own router for HTTPS.
pub(super) fn check_default_entry_points(
    service: &LabeledService<'_>,
    settings: &EntryPoints,
    report: &mut Report,
) {
    let routers = &service.definitions.routers;
    let serves_https = routers.iter().any(|router| router.kinds.contains(&RouteKind::Https));
    if settings.default.is_some() || serves_https {
        return;
    }

    let without_entry_point = routers.iter().find(|router| {
        !router.names_entry_point && !matches!(router.target, Target::LoadBalancer(Some(NO_TARGET)))
    });
    if let Some(router) = without_entry_point {
        report.warn(format!(
            "the router {} names no entry point, so HTTPS answers 404; `swarm update \
             --proxy-default-entrypoint both` serves it there too",
            router.name
        ));
    }
}
