//! Confines the definitions of a restricted stack to its grants. Stored labels may be older than
//! the restriction or than a revocation.

use crate::{
    grants::{advise_grant, is_host_granted},
    labels::{Definitions, MiddlewareDefinition, Report, Router},
    middleware::Middleware,
    rule::Rule,
};
use swarm_types::{
    Labels, ServiceSpec,
    access::{Grant, GrantKind, StackPolicy},
};

/// Stands for the name of an object that the reader of a message must not see.
pub const HIDDEN_NAME: &str = "(of another stack)";

/// Separates the stacks. Both functions take the labels of a service.
#[derive(Clone, Copy)]
pub struct StackBoundaries<'a> {
    /// Returns the policy of a restricted stack.
    pub restriction: &'a dyn Fn(&Labels) -> Option<&'a StackPolicy>,
    /// Whether messages may name the service.
    pub shows: &'a dyn Fn(&Labels) -> bool,
}

impl StackBoundaries<'_> {
    pub(super) fn shown_name(self, spec: &ServiceSpec) -> &str {
        if (self.shows)(&spec.labels) { &spec.name } else { HIDDEN_NAME }
    }
}

pub(super) fn confine(
    definitions: &mut Definitions<'_>,
    policy: &StackPolicy,
    report: &mut Report,
) {
    let grants = &policy.grants;
    definitions.routers.retain_mut(|router| {
        report.for_router(router.name.as_str().into(), |report| {
            confine_router(router, policy, report)
        })
    });

    for definition in definitions.middlewares.values_mut() {
        if let MiddlewareDefinition::Steps(steps) = definition
            && let [Middleware::ForwardAuth(auth)] = steps.as_slice()
            && !grants.has(GrantKind::ForwardAuth, &auth.address)
        {
            let advice = advise_grant(policy, Grant::new(GrantKind::ForwardAuth, &auth.address));
            *definition = MiddlewareDefinition::Unusable(format!(
                "the forwardauth address is not granted; {advice}"
            ));
        }
    }
}

/// A rule keeps its granted hosts. Dropping it as a whole would pass their requests to a route with
/// fewer guards.
///
/// Returns whether a host remains.
fn confine_router(router: &mut Router<'_>, policy: &StackPolicy, report: &mut Report) -> bool {
    let grants = &policy.grants;
    // A rule with only a path, for example, would also match the hosts of other stacks.
    if !router.rule.requires_host() {
        report.error(format!(
            "the rule of the router {} must require a host that is granted to the stack",
            router.name
        ));
        let granted = grants.values(GrantKind::Host).map(|host| Rule::Host(host.to_owned()));
        router.rule = Rule::All(vec![Rule::Any(granted.collect()), router.rule.clone()]);
    }

    let mut check_host = |host: &str| {
        let is_granted = is_host_granted(grants, host);
        if !is_granted {
            report.error(format!(
                "the host {host} is not granted; {}",
                advise_grant(policy, Grant::new(GrantKind::Host, host))
            ));
        }
        is_granted
    };
    router.tls_domains.retain(|domain| check_host(domain));
    retain_hosts(&mut router.rule, &mut check_host);

    !router.rule.hosts().is_empty()
}

/// Replaces the other hosts outside of negations with a rule that matches nothing.
fn retain_hosts(rule: &mut Rule, should_keep: &mut impl FnMut(&str) -> bool) {
    match rule {
        Rule::Host(host) if !should_keep(host) => *rule = Rule::Any(Vec::new()),
        Rule::All(rules) | Rule::Any(rules) => {
            rules.iter_mut().for_each(|rule| retain_hosts(rule, should_keep))
        }
        _ => {}
    }
}
