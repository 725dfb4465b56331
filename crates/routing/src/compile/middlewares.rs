//! Resolves the names of middlewares, which are valid in the whole cluster or in one restricted stack.
//!
//! A service uses its own definition of a name. A stack can therefore change a middleware that several of its services define, one service
//! at a time. Other services cannot use the name while its definitions differ and one of them may guard.

use super::{auth_servers::AuthServers, service::LabeledService};
use crate::{
    budget::size::Footprint,
    grants::{advise_grant, defined_name},
    labels::{MiddlewareDefinition, Report},
    middleware::Middleware,
    spelling::suggestion,
};
use std::collections::BTreeMap;
use swarm_types::{
    ServiceId,
    access::{Grant, GrantKind},
};

/// A route with more references is closed. The limit also ends a chain that contains itself.
const REFERENCES_MAX: usize = 64;

#[derive(Default)]
pub(super) struct MiddlewareIndex<'a> {
    by_name: BTreeMap<String, SharedMiddleware<'a>>,
    /// By the defining service and the name. Each definition is measured once, however many routes name it.
    footprints: BTreeMap<(ServiceId, String), Footprint>,
}

/// The middlewares of a router, before they are copied.
#[derive(Default)]
pub(super) struct ResolvedMiddlewares<'a> {
    pub(super) steps: Vec<&'a Middleware>,
    pub(super) footprint: Footprint,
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
    pub(super) fn insert(&mut self, service: &'a LabeledService<'a>, report: &mut Report) {
        for (name, definition) in &service.definitions.middlewares {
            if let (MiddlewareDefinition::Unusable(reason), None) = (definition, &service.error) {
                report.warn(format!("the middleware {name} closes its routes: {reason}"));
            }
            if let MiddlewareDefinition::Steps(steps) = definition {
                self.footprints.insert((service.id, name.clone()), steps.iter().map(Footprint::of_middleware).sum());
            }
            let shared =
                self.by_name.entry(service.qualify(name)).or_insert(SharedMiddleware { owner: service, definition, conflict: None });
            if shared.definition != definition {
                let conflict =
                    format!("the services {} and {} define the middleware {name} differently", shared.owner.shown_name, service.shown_name);
                if may_guard(definition) || may_guard(shared.definition) {
                    report.warn(format!("{conflict}; each uses its own, and it closes the routes of other services"));
                    shared.conflict = Some(conflict);
                } else {
                    report.warn(format!("{conflict}; each uses its own, and other services use the older one"));
                }
            }
        }
    }

    /// The error is the reason why the route is closed.
    pub(super) fn resolve(&self, references: &[&'a str], service: &'a LabeledService<'a>) -> Result<ResolvedMiddlewares<'a>, String> {
        let mut pending: Vec<_> = references.iter().take(REFERENCES_MAX + 1).rev().map(|reference| (*reference, service)).collect();
        let mut resolved = ResolvedMiddlewares::default();
        for _ in 0..=REFERENCES_MAX {
            let Some((reference, referrer)) = pending.pop() else { return Ok(resolved) };
            match self.find(reference, referrer).map_err(|reason| referrer.disclose(reason))? {
                (owner, MiddlewareDefinition::Steps(steps)) => {
                    let name = defined_name(reference).expect("a reference with a definition has a name");
                    resolved.steps.extend(steps);
                    // Resolving a reference takes time for each router, even if it adds no step.
                    resolved.footprint = resolved.footprint + Footprint::of_texts([&name]) + self.footprints[&(owner.id, name)];
                }
                (owner, MiddlewareDefinition::Chain(members)) => {
                    pending.extend(members.iter().take(REFERENCES_MAX).rev().map(|member| (*member, owner)))
                }
                (owner, MiddlewareDefinition::Unusable(reason)) => return Err(owner.disclose(reason.clone())),
            }
        }
        Err(format!("it has more than {REFERENCES_MAX} middlewares, or a chain that contains itself"))
    }

    fn find(
        &self,
        reference: &str,
        referrer: &'a LabeledService<'a>,
    ) -> Result<(&'a LabeledService<'a>, &'a MiddlewareDefinition<'a>), String> {
        let name = defined_name(reference)
            .ok_or_else(|| format!("the middleware {reference} is not supported; define it in the labels of a service"))?;
        let own = &referrer.definitions.middlewares;
        let without_grant = referrer.policy.filter(|policy| !policy.grants.has(GrantKind::Middleware, &name));
        let outside = || self.by_name.get(&name).filter(|_| without_grant.is_none());
        match (own.get(&name), self.by_name.get(&referrer.qualify(&name)).or_else(outside)) {
            (Some(definition), _) => Ok((referrer, definition)),
            (None, Some(shared)) => shared.conflict.clone().map_or(Ok((shared.owner, shared.definition)), Err),
            (None, None) => {
                if let Some(policy) = without_grant {
                    let advice = advise_grant(policy, Grant::new(GrantKind::Middleware, name));
                    return Err(format!("the stack does not define the middleware {reference} yet; if it is outside, {advice}"));
                }
                let own_names = own.keys().map(String::as_str).take(REFERENCES_MAX);
                Err(format!("no service defines the middleware {reference} yet{}", suggestion(&name, own_names)))
            }
        }
    }
}

fn may_guard(definition: &MiddlewareDefinition<'_>) -> bool {
    match definition {
        MiddlewareDefinition::Steps(steps) => steps.iter().any(Middleware::is_guard),
        MiddlewareDefinition::Chain(_) | MiddlewareDefinition::Unusable(_) => true,
    }
}
