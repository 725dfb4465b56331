//! Resolves the names of middlewares, which are valid in the whole cluster or in one restricted
//! stack.
//!
//! A service uses its own definition of a name. A stack can therefore change a middleware that
//! several of its services define, one service at a time. Other services cannot use the name while
//! its definitions differ and one of them may guard.
//!
//! A middleware in the proxy's settings precedes those of other services. No label replaces its
//! `NAME@file`, or one that the settings name.

use super::{
    auth_servers::AuthServers,
    pools::Pool,
    service::{LabeledService, is_settings},
};
use crate::{
    grants::{
        advise_grant, defined_name, find_proxy_middleware, name_in_labels, qualify_middleware,
    },
    labels::{MiddlewareDefinition, Report},
    middleware::{ErrorPages, Middleware},
    spelling::suggestion,
    table_budget::size::Footprint,
};
use std::collections::BTreeMap;
use swarm_types::{
    ServiceId,
    access::{Grant, GrantKind},
};

/// A route with more references is closed. The limit also ends a chain that contains itself.
const REFERENCES_MAX: usize = 64;
/// Each `errors` middleware of each router collects a pool. Further ones have no effect.
const ERROR_PAGES_MAX: usize = 8;

pub(super) struct MiddlewareIndex<'a> {
    settings: &'a LabeledService<'a>,
    by_name: BTreeMap<String, SharedMiddleware<'a>>,
    /// By the defining service and the name. Each definition is measured once, however many routes
    /// name it.
    footprints: BTreeMap<(ServiceId, String), Footprint>,
}

/// The middlewares of a router, before they are copied.
#[derive(Default)]
pub(super) struct ResolvedMiddlewares<'a> {
    pub(super) steps: Vec<&'a Middleware>,
    pub(super) footprint: Footprint,
    /// For each `errors` middleware in `steps`, the reference to its load balancer and the service
    /// that defines the middleware.
    page_references: Vec<(&'a str, &'a LabeledService<'a>)>,
    /// In the same order. A middleware without a pool is left out of the route.
    page_pools: Vec<Option<Pool>>,
}

impl ResolvedMiddlewares<'_> {
    /// A route works without its error pages, so a missing load balancer causes only a warning.
    pub(super) fn resolve_page_pools(
        &mut self,
        find: impl Fn(&str, &LabeledService<'_>) -> Result<Pool, String>,
        report: &mut Report,
    ) {
        for (index, (reference, owner)) in self.page_references.iter().enumerate() {
            let pool = match defined_name(reference) {
                _ if index >= ERROR_PAGES_MAX => {
                    Err(format!("a route can have {ERROR_PAGES_MAX} of them"))
                }
                Some(name) => find(&name, owner),
                None => Err(format!("its service {reference} is not supported")),
            };
            let pool = match pool {
                Ok(pool) => Some(pool),
                Err(reason) => {
                    let reason = owner.disclose(reason);
                    report.warn_of_effect("an errors middleware has no effect", &reason);
                    None
                }
            };

            self.footprint = self.footprint + pool.iter().map(Pool::footprint).sum();
            self.page_pools.push(pool);
        }
    }

    pub(super) fn copy_steps(&self) -> impl Iterator<Item = Middleware> {
        let mut pools = self.page_pools.iter();
        self.steps.iter().filter_map(move |&step| {
            let Middleware::ErrorPages(pages) = step else { return Some(step.clone()) };
            let Pool { backends, options } = pools.next()?.as_ref()?;
            Some(Middleware::ErrorPages(ErrorPages {
                backends: backends.clone(),
                protocol: options.protocol,
                task_tls: options.task_tls.clone(),
                passes_host: options.passes_host,
                ..pages.clone()
            }))
        })
    }
}

struct SharedMiddleware<'a> {
    /// The oldest service that defines the name.
    owner: &'a LabeledService<'a>,
    definition: &'a MiddlewareDefinition<'a>,
    conflict: Option<String>,
}

/// Sets the backends of the `forwardauth` middlewares that a service defines.
pub(super) fn resolve_auth_servers(service: &mut LabeledService<'_>, servers: &AuthServers<'_>) {
    for definition in service.definitions.middlewares.values_mut() {
        if let MiddlewareDefinition::Steps(steps) = definition
            && let [Middleware::ForwardAuth(auth)] = steps.as_mut_slice()
        {
            match servers.resolve(&auth.address, service.spec) {
                Ok(backend) => auth.backend = backend,
                Err(reason) => *definition = MiddlewareDefinition::Unusable(reason),
            }
        }
    }
}

impl<'a> MiddlewareIndex<'a> {
    pub(super) fn new(settings: &'a LabeledService<'a>) -> Self {
        let mut index = Self { settings, by_name: BTreeMap::new(), footprints: BTreeMap::new() };
        index.measure(settings);
        index
    }

    fn measure(&mut self, service: &LabeledService<'_>) {
        for (name, definition) in &service.definitions.middlewares {
            if let MiddlewareDefinition::Steps(steps) = definition {
                let footprint: Footprint = steps.iter().map(Footprint::of_middleware).sum();
                self.footprints.insert((service.id, name.clone()), footprint);
            }
        }
    }

    pub(super) fn insert(&mut self, service: &'a LabeledService<'a>, report: &mut Report) {
        self.measure(service);

        for (name, definition) in &service.definitions.middlewares {
            if let MiddlewareDefinition::Unusable(reason) = definition
                && service.error.is_none()
            {
                report.warn_of_effect(&format!("the middleware {name} closes its routes"), reason);
            }

            let shared = self.by_name.entry(service.qualify(name)).or_insert(SharedMiddleware {
                owner: service,
                definition,
                conflict: None,
            });
            if shared.definition != definition {
                let conflict = format!(
                    "the services {} and {} define the middleware {name} differently",
                    shared.owner.shown_name, service.shown_name
                );
                if may_guard(definition) || may_guard(shared.definition) {
                    report.warn(format!(
                        "{conflict}; each uses its own, and it closes the routes of other services"
                    ));
                    shared.conflict = Some(conflict);
                } else {
                    report.warn(format!(
                        "{conflict}; each uses its own, and other services use the older one"
                    ));
                }
            }
        }
    }

    /// The `defaults` of the entry point come first. The error is the reason why the route is
    /// closed.
    pub(super) fn resolve(
        &self,
        defaults: &[&'a str],
        references: &[&'a str],
        service: &'a LabeledService<'a>,
    ) -> Result<ResolvedMiddlewares<'a>, String> {
        // The last reference of `pending` is resolved first.
        let mut pending: Vec<_> = references
            .iter()
            .take(REFERENCES_MAX + 1)
            .rev()
            .map(|reference| (*reference, service))
            .collect();
        pending.extend(defaults.iter().rev().map(|reference| (*reference, self.settings)));

        let mut resolved = ResolvedMiddlewares::default();
        for _ in 0..=REFERENCES_MAX {
            let Some((reference, referrer)) = pending.pop() else { return Ok(resolved) };
            let (owner, name) =
                self.find(reference, referrer).map_err(|reason| referrer.disclose(reason))?;

            match &owner.definitions.middlewares[&name] {
                MiddlewareDefinition::Steps(steps) => {
                    resolved.steps.extend(steps);
                    if let [Middleware::ErrorPages(pages)] = steps.as_slice() {
                        resolved.page_references.push((&pages.service, owner));
                    }

                    // Resolving a reference takes time for each router, even if it adds no step.
                    resolved.footprint = resolved.footprint
                        + Footprint::of_texts([&name])
                        + self.footprints[&(owner.id, name)];
                }
                MiddlewareDefinition::Chain(members) => pending.extend(
                    members.iter().take(REFERENCES_MAX).rev().map(|member| (*member, owner)),
                ),
                MiddlewareDefinition::Unusable(reason) => {
                    return Err(owner.disclose(reason.clone()));
                }
            }
        }

        Err(format!(
            "it has more than {REFERENCES_MAX} middlewares, or a chain that contains itself"
        ))
    }

    /// Returns the owner of a definition, and the name that it has there.
    fn find(
        &self,
        reference: &str,
        referrer: &'a LabeledService<'a>,
    ) -> Result<(&'a LabeledService<'a>, String), String> {
        let name = name_in_labels(reference).ok_or_else(|| {
            format!(
                "the provider of the middleware {reference} is not supported; use @swarm or @file"
            )
        })?;

        let is_of_file = defined_name(reference).is_none();
        let is_configured = |name: &str| self.settings.definitions.middlewares.contains_key(name);
        let configured = if is_settings(referrer.spec) {
            find_proxy_middleware(reference, is_configured)
        } else {
            let qualified = qualify_middleware(reference);
            is_configured(&qualified).then_some(qualified)
        };

        // Labels stand in for `NAME@file` only for a service, and only if the settings lack it.
        let accepts_labels = !is_of_file || (configured.is_none() && !is_settings(referrer.spec));
        let own = &referrer.definitions.middlewares;
        let find_shared = |key: &str| {
            if !accepts_labels {
                return None;
            }

            let shared = self.by_name.get(key)?;
            Some(match &shared.conflict {
                Some(conflict) => Err(conflict.clone()),
                None => Ok((shared.owner, name.clone())),
            })
        };

        if accepts_labels && own.contains_key(&name) {
            return Ok((referrer, name.clone()));
        }

        // A restricted stack uses its own definitions, and needs a grant for any other.
        if let Some(policy) = referrer.policy {
            if let Some(inside) = find_shared(&referrer.qualify(&name)) {
                return inside;
            }

            let granted = if is_of_file { format!("{name}@file") } else { name.clone() };
            if !policy.grants.has(GrantKind::Middleware, &granted) {
                let advice = advise_grant(policy, Grant::new(GrantKind::Middleware, granted));
                return Err(format!(
                    "the stack does not define the middleware {reference} yet; if it is outside, \
                     {advice}"
                ));
            }
        }

        if let Some(configured) = configured {
            return Ok((self.settings, configured));
        }
        if let Some(shared) = find_shared(&name) {
            return shared;
        }

        if is_of_file {
            let labels = if accepts_labels {
                format!(", or add the labels traefik.http.middlewares.{name}.* to a service")
            } else {
                String::new()
            };
            Err(format!(
                "the middleware {reference} is not defined yet; run `swarm route import` with \
                 Traefik's file{labels}"
            ))
        } else {
            let own_names = own.keys().map(String::as_str).take(REFERENCES_MAX);
            Err(format!(
                "no service defines the middleware {reference} yet{}",
                suggestion(&name, own_names)
            ))
        }
    }
}

fn may_guard(definition: &MiddlewareDefinition<'_>) -> bool {
    match definition {
        MiddlewareDefinition::Steps(steps) => steps.iter().any(Middleware::is_guard),
        MiddlewareDefinition::Chain(_) | MiddlewareDefinition::Unusable(_) => true,
    }
}
