//! Resolves the target of a router to backends. Services that define a load balancer of the same
//! name pool their tasks.

use super::service::{LabeledService, check_reachable, exclusive_network, stack_of};
use crate::{
    grants::{advise_grant, defined_name, is_label_granted, pool_grant},
    labels::{LoadBalancer, PoolOptions, Report, Router, Target, defined_objects},
    route::Backend,
    spelling::suggestion,
    table_budget::size::Footprint,
};
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::ServiceId;

/// The target of a router that only redirects.
pub(super) const NO_TARGET: &str = "noop@internal";
/// Bounds the comparisons for each router with an unknown target.
const SUGGESTIONS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct Pool {
    pub(super) backends: Vec<Backend>,
    pub(super) options: PoolOptions,
}

impl Pool {
    pub(super) fn footprint(&self) -> Footprint {
        Footprint::of_pool(self.backends.len(), self.options.task_tls.as_deref())
    }
}

#[derive(Default)]
pub(super) struct PoolIndex<'a> {
    members: BTreeMap<String, Vec<PoolMember<'a>>>,
    targeted: BTreeSet<String>,
}

struct PoolMember<'a> {
    service: &'a LabeledService<'a>,
    load_balancer: Result<&'a LoadBalancer, String>,
}

/// Returns the name of the load balancer that a router leads to, if labels can define it.
pub(super) fn pool_name(router: &Router<'_>, service: &LabeledService<'_>) -> Option<String> {
    let own = &service.definitions.load_balancers;
    match router.target {
        Target::Port(..) => None,
        Target::LoadBalancer(Some(reference)) => defined_name(reference),
        Target::LoadBalancer(None) if own.len() == 1 => own.keys().next().cloned(),
        Target::LoadBalancer(None) => None,
    }
}

impl<'a> PoolIndex<'a> {
    pub(super) fn insert(&mut self, service: &'a LabeledService<'a>, report: &mut Report) {
        let definitions = &service.definitions;
        let of_routers = definitions.routers.iter().filter_map(|router| pool_name(router, service));
        let of_error_pages = definitions.error_page_services().filter_map(defined_name);
        self.targeted.extend(of_routers.chain(of_error_pages).map(|name| service.qualify(&name)));

        for (name, definition) in &definitions.load_balancers {
            let load_balancer =
                check_usable(service).and_then(|()| definition.as_ref().map_err(String::clone));
            let members = self.members.entry(service.qualify(name)).or_default();
            if let (Some(PoolMember { service: oldest, load_balancer: Ok(other) }), Ok(own)) =
                (members.first(), &load_balancer)
            {
                let both = format!(
                    "the services {} and {} define traefik.http.services.{name}",
                    oldest.shown_name, service.shown_name
                );
                if own.options != other.options {
                    report.warn(format!("{both} differently, so they do not share requests"));
                } else if stack_of(oldest.spec) != stack_of(service.spec) {
                    report.warn(format!("{both} in different stacks, and share its requests"));
                }
            }

            members.push(PoolMember { service, load_balancer });
        }
    }

    /// Warns if a service without routers asks for requests and gets none.
    pub(super) fn check_unrouted(&self, service: &LabeledService<'_>, report: &mut Report) {
        let own = &service.definitions.load_balancers;
        let is_enabled = !own.is_empty()
            || service.spec.labels.get("traefik.enable").is_some_and(|value| value == "true");

        match own.iter().find(|(name, _)| self.targeted.contains(&service.qualify(name))) {
            Some((name, definition)) => {
                if let Some(reason) =
                    check_reachable(service.spec).as_ref().err().or(definition.as_ref().err())
                {
                    report.warn(format!(
                        "traefik.http.services.{name} sends no requests to this service: {reason}"
                    ));
                }
            }
            None if is_enabled && service.definitions.middlewares.is_empty() => {
                report.warn(
                    "no route leads to the service yet; add the label \
                     traefik.http.routers.NAME.rule"
                        .to_owned(),
                );
            }
            None => {}
        }
    }

    /// The error is the reason why the route is closed. It is also reported as an error if no other
    /// service can cure it.
    pub(super) fn resolve(
        &self,
        router: &Router<'_>,
        service: &LabeledService<'_>,
        report: &mut Report,
    ) -> Result<Pool, String> {
        let own = &service.definitions.load_balancers;
        let result = match (&router.target, pool_name(router, service)) {
            (Target::Port(port, options), _) => check_reachable(service.spec).map(|()| Pool {
                backends: vec![Backend { service: service.id, port: *port }],
                options: options.clone(),
            }),
            // The service's own load balancer is on the network `host` or `none`, which no other
            // service can cure.
            (_, Some(name))
                if own.contains_key(&name) && exclusive_network(service.spec).is_some() =>
            {
                self.collect_pool(&name, service)
            }
            (_, Some(name)) => return self.collect_pool(&name, service),
            (Target::LoadBalancer(Some(NO_TARGET)), None) => Ok(Pool::default()),
            (Target::LoadBalancer(Some(reference)), None) => {
                return Err(format!("its target {reference} is not supported"));
            }
            (Target::LoadBalancer(None), None) if own.is_empty() => Err(format!(
                "the router {0} has no port; add the label \
                 traefik.http.services.{0}.loadbalancer.server.port",
                router.name
            )),
            (Target::LoadBalancer(None), None) => Err(format!(
                "the router {0} has several possible targets; add the label \
                 traefik.http.routers.{0}.service",
                router.name
            )),
        };

        result.inspect_err(|reason| report.error(reason.clone()))
    }

    /// Returns the services that the routers of `service` may guard. It needs only the text of the
    /// labels.
    pub(super) fn list_guarded_backends(
        &self,
        service: &LabeledService<'_>,
    ) -> BTreeSet<ServiceId> {
        let labels = &service.spec.labels;
        let with_suffix = |suffix: &'static str| {
            labels.iter().filter(move |(label, _)| label.to_ascii_lowercase().ends_with(suffix))
        };
        if with_suffix(".middlewares").next().is_none() {
            return BTreeSet::new();
        }

        let own = defined_objects(labels)
            .filter_map(|object| object.strip_prefix("traefik.http.services.").map(str::to_owned));
        let referenced =
            with_suffix(".service").filter_map(|(_, reference)| defined_name(reference.trim()));
        let names = BTreeSet::from_iter(own.chain(referenced));

        // A name that does not resolve has no backend.
        let pools = names.iter().filter_map(|name| self.collect_pool(name, service).ok());
        pools
            .flat_map(|pool| pool.backends)
            .map(|backend| backend.service)
            .chain([service.id])
            .collect()
    }

    /// The referrer's own definition sets the options. Without one, the oldest usable definition
    /// does.
    pub(super) fn collect_pool(
        &self,
        name: &str,
        referrer: &LabeledService<'_>,
    ) -> Result<Pool, String> {
        // A restricted stack needs a grant for a load balancer that it does not define.
        let inside = self.members.get(&referrer.qualify(name));
        if let Some(policy) = referrer.policy
            && inside.is_none()
            && !is_label_granted(&policy.grants, &pool_grant(name).value)
        {
            let advice = advise_grant(policy, pool_grant(name));
            return Err(format!(
                "the stack does not define traefik.http.services.{name} yet; if it is outside, \
                 {advice}"
            ));
        }

        let members =
            inside.or_else(|| self.members.get(name)).map(Vec::as_slice).unwrap_or_default();
        let Some(leading) = members
            .iter()
            .min_by_key(|member| (member.service.id != referrer.id, member.load_balancer.is_err()))
        else {
            let own_names = referrer
                .definitions
                .load_balancers
                .keys()
                .map(String::as_str)
                .take(SUGGESTIONS_MAX);
            return Err(format!(
                "no service defines traefik.http.services.{name} yet{}",
                suggestion(name, own_names)
            ));
        };

        let options = match &leading.load_balancer {
            Ok(load_balancer) => load_balancer.options.clone(),
            Err(reason) => return Err(leading.service.disclose(reason.clone())),
        };
        let backend_of = |member: &PoolMember<'_>| match &member.load_balancer {
            Ok(load_balancer) if load_balancer.options == options => {
                Some(Backend { service: member.service.id, port: load_balancer.port })
            }
            _ => None,
        };

        Ok(Pool { backends: members.iter().filter_map(backend_of).collect(), options })
    }
}

fn check_usable(service: &LabeledService<'_>) -> Result<(), String> {
    match &service.error {
        Some(error) => Err(error.clone()),
        None => check_reachable(service.spec),
    }
}
