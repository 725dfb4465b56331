//! Builds the routes of a cluster from the labels of all its services.
//!
//! A stack is deployed one service at a time, in any order. A problem that another service can cure is therefore a warning, not an error.

mod restriction;
mod service;

mod auth_servers;
mod claims;
mod middlewares;
mod pools;
mod web_ui;

use crate::{
    labels::{Problem, Report, Router, redirect_to_https},
    middleware::Middleware,
    route::{Route, RouteKind},
};
use auth_servers::AuthServers;
use claims::{Claimant, Claims};
use middlewares::{MiddlewareIndex, resolve_auth_servers};
use pools::{Pool, PoolIndex, pool_name};
pub use restriction::{HIDDEN_NAME, StackBoundaries};
use service::LabeledService;
use swarm_types::{ProxySpec, ServiceId, ServiceSpec};

#[derive(Debug, Clone, Default, PartialEq)]
pub struct RouteSet {
    pub routes: Vec<Route>,
    pub problems: Vec<Problem>,
}

/// Takes all services of the cluster, because `forwardauth` may name one without labels. An earlier service wins a conflict.
#[must_use]
pub fn compile(services: &[(ServiceId, &ServiceSpec)], proxy: &ProxySpec) -> RouteSet {
    compile_within(services, proxy, StackBoundaries { restriction: &|_| None, shows: &|_| true })
}

/// Like [`compile`], for a cluster with users.
#[must_use]
pub fn compile_within<'a>(services: &'a [(ServiceId, &'a ServiceSpec)], proxy: &ProxySpec, boundaries: StackBoundaries<'a>) -> RouteSet {
    let (mut labeled, mut reports): (Vec<_>, Vec<_>) =
        services.iter().filter_map(|&(id, spec)| LabeledService::read(id, spec, proxy, boundaries)).unzip();
    let auth_servers = AuthServers::new(services, boundaries);
    for service in &mut labeled {
        resolve_auth_servers(service, &auth_servers);
    }
    let mut resolver = Resolver { proxy, middlewares: MiddlewareIndex::default(), pools: PoolIndex::default() };
    for (service, report) in labeled.iter().zip(&mut reports) {
        resolver.middlewares.insert(service, report);
        resolver.pools.insert(service, report);
    }
    let mut claims = Claims::default();
    let mut unclaimed = Vec::new();
    let mut problems = Vec::new();
    for (service, mut report) in labeled.iter().zip(reports) {
        if service.definitions.routers.is_empty() && service.error.is_none() {
            resolver.pools.check_unrouted(service, &mut report);
        }
        for router in &service.definitions.routers {
            for route in resolver.build_routes(router, service, &mut report) {
                if router.claims_requests {
                    let pool = pool_name(router, service).map(|name| service.qualify(&name));
                    let shown_name = service.shown_name.to_owned();
                    claims.insert(Claimant { route, shown_name, has_explicit_priority: router.has_explicit_priority, pool }, &mut report);
                } else {
                    unclaimed.push(route);
                }
            }
        }
        problems.extend(report.into_problems(service.id));
    }
    RouteSet { routes: claims.into_routes().chain(unclaimed).collect(), problems }
}

struct Resolver<'a> {
    proxy: &'a ProxySpec,
    middlewares: MiddlewareIndex<'a>,
    pools: PoolIndex<'a>,
}

impl<'a> Resolver<'a> {
    fn build_routes(&self, router: &Router<'a>, service: &'a LabeledService<'a>, report: &mut Report) -> Vec<Route> {
        let resolved = self.resolve_references(router, service, report);
        let closed = resolved.as_ref().err().cloned();
        if let Some(reason) = closed.as_ref().filter(|_| closed != report.first_error()) {
            report.warn(format!("the route {} is closed and answers 503: {reason}", router.rule_text));
        }
        let (pool, middlewares) = resolved.unwrap_or_default();
        // The routes cannot tell how an auth server or a pattern treats another spelling of a path.
        let keeps_path = service.keeps_path && !middlewares.iter().any(Middleware::reads_path);
        if service.keeps_path && !keeps_path {
            report.warn(format!(
                "swarm.route.keep-path has no effect on the route {}, because a middleware reads its path",
                router.rule_text
            ));
        }
        // The name of a service has no `:`, `@` or `/`, so the forms of names never collide.
        let name = if router.kinds.contains(&RouteKind::RedirectTwin) {
            format!("{}:{}", service.spec.name, router.name)
        } else {
            format!("{}@{}", service.spec.name, router.name)
        };
        let build_route = |(index, &kind): (usize, &RouteKind)| {
            let redirect = (kind == RouteKind::RedirectTwin).then(|| redirect_to_https(self.proxy, true));
            Route {
                name: if index == 0 { name.clone() } else { format!("http/{name}") },
                service: service.id,
                service_name: service.spec.name.clone(),
                kind,
                rule: router.rule.clone(),
                rule_text: router.rule_text.clone(),
                priority: router.priority,
                tls_domains: router.tls_domains.clone(),
                middlewares: redirect.into_iter().chain(middlewares.iter().cloned()).collect(),
                backends: pool.backends.clone(),
                protocol: pool.options.protocol,
                passes_host: pool.options.passes_host,
                keeps_path,
                sticky_cookie: pool.options.sticky_cookie.clone(),
                closed: closed.clone(),
                managers: None,
            }
        };
        router.kinds.iter().enumerate().map(build_route).collect()
    }

    /// The error is the reason why the router's routes are closed.
    fn resolve_references(
        &self,
        router: &Router<'a>,
        service: &'a LabeledService<'a>,
        report: &mut Report,
    ) -> Result<(Pool, Vec<Middleware>), String> {
        if let Some(reason) = service.error.as_ref().or(router.defect.as_ref()) {
            return Err(reason.clone());
        }
        Ok((self.pools.resolve(router, service, report)?, self.middlewares.resolve(&router.middlewares, service)?))
    }
}
