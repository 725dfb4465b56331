//! Builds the routes of a cluster from the labels of all its services.
//!
//! A stack is deployed one service at a time, in any order. A problem that another service can cure
//! is therefore a warning, not an error.

mod restriction;
mod service;

mod allocation;
mod auth_servers;
mod claims;
mod entry_points;
mod middlewares;
mod pools;
mod web_ui;

use crate::{
    labels::{Problem, Report, Router, Target},
    route::{Route, RouteKind},
    table_budget::{BudgetOwner, Excess, Limit, STACK_BYTES_MAX, StackUsage},
};
use allocation::{Allocation, allocate_table};
use auth_servers::AuthServers;
use claims::{Claimant, Claims};
use entry_points::{
    check_default_entry_points, find_redirect, list_default_middlewares, rank_implied_route,
};
use middlewares::{MiddlewareIndex, ResolvedMiddlewares, resolve_auth_servers};
use pools::{Pool, PoolIndex, pool_name};
pub use restriction::{HIDDEN_NAME, StackBoundaries};
use service::{LabeledService, stack_of};
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::{ProxySpec, ServiceId, ServiceSpec, Severity};

const TABLE_FULL: &str = "the routes of the stack exceed its share of the proxy's table";
const GUARD_MISSING: &str = "a route that may guard its tasks does not fit the proxy's table";

#[derive(Debug, Clone, Default, PartialEq)]
pub struct RouteSet {
    pub routes: Vec<Route>,
    pub problems: Vec<Problem>,
    usage: BTreeMap<BudgetOwner, StackUsage>,
}

impl RouteSet {
    /// Returns the reasons why admission refuses a change to these routes. A stack that is beyond a
    /// limit may stay there, or use less.
    ///
    /// `compile_former` returns the routes before the change. It runs only if a limit is exceeded.
    pub fn list_new_excesses(&self, compile_former: impl FnOnce() -> Self) -> Vec<Excess> {
        let table_bytes =
            self.usage.values().map(|usage| usage.amount(Limit::Bytes).min(STACK_BYTES_MAX)).sum();
        let mut excesses = Vec::from_iter(
            self.usage.iter().flat_map(|(owner, usage)| usage.list_excesses(owner, table_bytes)),
        );

        if !excesses.is_empty() {
            let former = compile_former().usage;
            excesses.retain(|excess| {
                former
                    .get(&excess.owner)
                    .is_none_or(|usage| usage.amount(excess.limit) < excess.amount)
            });
        }

        excesses
    }
}

/// Takes all services of the cluster, because `forwardauth` may name one without labels. An earlier
/// service wins a conflict.
#[must_use]
pub fn compile(services: &[(ServiceId, &ServiceSpec)], proxy: &ProxySpec) -> RouteSet {
    compile_within(services, proxy, StackBoundaries { restriction: &|_| None, shows: &|_| true })
}

/// Like [`compile`], for a cluster with users.
#[must_use]
pub fn compile_within<'a>(
    services: &'a [(ServiceId, &'a ServiceSpec)],
    proxy: &ProxySpec,
    boundaries: StackBoundaries<'a>,
) -> RouteSet {
    let (mut labeled, mut reports) = LabeledService::read_all(services, proxy, boundaries);

    let auth_servers = AuthServers::new(services, boundaries);
    let mut settings = LabeledService::of_settings(proxy);
    resolve_auth_servers(&mut settings, &auth_servers);
    for service in &mut labeled {
        resolve_auth_servers(service, &auth_servers);
    }

    let mut resolver = Resolver {
        proxy,
        middlewares: MiddlewareIndex::new(&settings),
        pools: PoolIndex::default(),
        unguarded: BTreeSet::new(),
    };
    for (service, report) in labeled.iter().zip(&mut reports) {
        resolver.middlewares.insert(service, report);
        resolver.pools.insert(service, report);
    }

    let Allocation { usage, open_routers, unguarded } = allocate_table(&labeled, &resolver);
    resolver.unguarded = unguarded;

    // A full table is no fault of a stored stack, so only the fixed limits cause a warning.
    let excesses = usage.iter().flat_map(|(owner, usage)| usage.list_excesses(owner, 0));
    let mut problems = Vec::from_iter(excesses.map(|Excess { service, message, .. }| Problem {
        service,
        severity: Severity::Warning,
        message,
        routers: BTreeSet::new(),
        cause: None,
    }));

    let mut claims = Claims::default();
    let mut implied = Vec::new();
    let mut unclaimed = Vec::new();
    for ((service, mut report), open_routers) in labeled.iter().zip(reports).zip(open_routers) {
        if open_routers.is_none() {
            report.error(format!("the service has no routes, because {TABLE_FULL}"));
        } else if service.definitions.routers.is_empty() && service.error.is_none() {
            resolver.pools.check_unrouted(service, &mut report);
        }

        for (router, fits) in
            service.definitions.routers.iter().zip(open_routers.unwrap_or_default())
        {
            report.for_router(router.name.as_str().into(), |report| {
                for &kind in &router.kinds {
                    let Some(route) = resolver.build_route(router, kind, service, fits, report)
                    else {
                        continue;
                    };
                    let claimant = Claimant {
                        route,
                        shown_name: service.shown_name.to_owned(),
                        has_explicit_priority: router.has_explicit_priority,
                        is_implied: router.implied_kind == Some(kind),
                        pool: pool_name(router, service).map(|name| service.qualify(&name)),
                    };

                    if !router.claims_requests {
                        unclaimed.push(claimant.route);
                    } else if claimant.is_implied {
                        // It claims its requests after all routes that labels ask for.
                        implied.push(claimant);
                    } else {
                        claims.insert(claimant, report);
                    }
                }
            });
        }

        check_default_entry_points(service, proxy.entry_points(), &mut report);
        problems.extend(report.into_problems(service.id));
    }

    // The first route of each router has reported its conflicts.
    for claimant in implied {
        claims.insert(claimant, &mut Report::default());
    }

    RouteSet { routes: claims.into_routes().chain(unclaimed).collect(), problems, usage }
}

struct Resolver<'a> {
    proxy: &'a ProxySpec,
    middlewares: MiddlewareIndex<'a>,
    pools: PoolIndex<'a>,
    /// See [`Allocation::unguarded`].
    unguarded: BTreeSet<ServiceId>,
}

impl<'a> Resolver<'a> {
    fn build_route(
        &self,
        router: &Router<'a>,
        kind: RouteKind,
        service: &'a LabeledService<'a>,
        fits: bool,
        report: &mut Report,
    ) -> Option<Route> {
        let resolved = if fits {
            self.resolve_references(router, kind, service, report)
        } else {
            Err(TABLE_FULL.to_owned())
        };
        let closed = resolved.as_ref().err().cloned();
        if let Some(reason) = &closed
            && closed != report.first_error()
        {
            let effect = format!("the route {} is closed and answers 503", router.rule_text);
            report.warn_of_effect(&effect, reason);
        }

        let (pool, middlewares) = resolved.unwrap_or_default();
        // The routes cannot tell how an auth server or a pattern treats another spelling of a path.
        let keeps_path =
            service.keeps_path && !middlewares.steps.iter().any(|step| step.reads_path());
        if service.keeps_path && !keeps_path {
            report.warn(format!(
                "swarm.route.keep-path has no effect on the route {}, because a middleware reads \
                 its path",
                router.rule_text
            ));
        }

        // The name of a service has no `:`, `@` or `/`, so the forms of names never collide.
        let name = if matches!(router.target, Target::Port(..)) {
            format!("{}:{}", service.spec.name, router.name)
        } else {
            format!("{}@{}", service.spec.name, router.name)
        };
        let redirect = find_redirect(self.proxy, router, kind);
        let scheme = if kind == RouteKind::Https { "https" } else { "http" };
        let route = Route {
            name: if kind == router.kinds[0] { name } else { format!("{scheme}/{name}") },
            service: service.id,
            service_name: service.spec.name.clone(),
            stack: stack_of(service.spec).cloned(),
            kind,
            rule: router.rule.clone(),
            rule_text: router.rule_text.clone(),
            priority: router.priority,
            tls_domains: router.tls_domains.clone(),
            middlewares: redirect.into_iter().chain(middlewares.copy_steps()).collect(),
            backends: pool.backends,
            protocol: pool.options.protocol,
            task_tls: pool.options.task_tls,
            passes_host: pool.options.passes_host,
            keeps_path,
            sticky_cookie: pool.options.sticky_cookie,
            closed,
            managers: None,
        };

        if router.implied_kind != Some(kind) || route.closed.is_some() {
            return Some(route);
        }

        let own = self
            .middlewares
            .resolve(&[], &router.middlewares, service)
            .expect("an open route has its middlewares");
        rank_implied_route(route, &own.steps)
    }

    /// The error is the reason why the router's routes are closed.
    fn resolve_references(
        &self,
        router: &Router<'a>,
        kind: RouteKind,
        service: &'a LabeledService<'a>,
        report: &mut Report,
    ) -> Result<(Pool, ResolvedMiddlewares<'a>), String> {
        if let Some(reason) = service.error.as_ref().or(router.defect.as_ref()) {
            return Err(reason.clone());
        }

        let pool = self.check_guarded(self.pools.resolve(router, service, report)?)?;
        let defaults = list_default_middlewares(self.proxy.entry_points(), kind);
        let mut middlewares = self.middlewares.resolve(&defaults, &router.middlewares, service)?;
        middlewares.resolve_page_pools(
            |name, owner| self.check_guarded(self.pools.collect_pool(name, owner)?),
            report,
        );
        Ok((pool, middlewares))
    }

    fn check_guarded(&self, pool: Pool) -> Result<Pool, String> {
        if pool.backends.iter().any(|backend| self.unguarded.contains(&backend.service)) {
            return Err(GUARD_MISSING.to_owned());
        }
        Ok(pool)
    }
}
