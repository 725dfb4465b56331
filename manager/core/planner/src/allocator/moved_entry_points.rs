//! Finds the ingress ports and the routes that a deployment moves between two services that stay.
//!
//! For example, a file moves port 8080 from `web`, the *giver*, to `api`, the *receiver*. The
//! deployment writes `api` first. Both specs then name the port, and `web` serves it until its own
//! step.

use super::awaited_ports::{list_fixed_ports, names_port, needs_host_port};
use std::collections::BTreeSet;
use swarm_routing::Rule;
use swarm_state::{Service, Stack, StackRevision, State};
use swarm_types::{
    ProxySpec, ServiceId, ServiceSpec,
    deploy::{Outcome, ServicePhase},
};

#[derive(Clone, Copy)]
pub struct EntryPointMove<'a> {
    pub giver: &'a Service,
    /// The name of a service that may not exist yet.
    pub receiver: &'a str,
}

/// Returns the moves of ingress ports whose giver has yet to take its step. A giver keeps none for
/// a receiver that also needs its port in host mode.
#[must_use]
pub fn list_port_moves<'a>(state: &'a State, stack: &Stack) -> Vec<EntryPointMove<'a>> {
    let Some(target) = find_unreached_target(state, stack) else { return Vec::new() };

    let mut moves = Vec::new();
    for step in stack.deployment.steps.iter().filter(|step| step.phase == ServicePhase::Waiting) {
        let Some(giver) = state.service_named(&step.name) else { continue };
        let Some(kept) = target.service(&step.name) else { continue };
        let old = &*giver.current.spec;

        let lost = Vec::from_iter(list_fixed_ports(old).filter(|port| {
            let holder = state.port_holder(port.protocol, port.published_port);
            holder == Some(giver.id) && !names_port(&kept.spec, port)
        }));
        if lost.is_empty() || old.mode.is_job() {
            continue;
        }

        for new in list_servers(target) {
            if lost.iter().any(|port| names_port(new, port)) && !needs_host_port(new, old) {
                moves.push(EntryPointMove { giver, receiver: &new.name });
            }
        }
    }
    moves
}

/// Returns the moves of routes that their giver still has, also after the deployment has failed.
///
/// Returns none while the proxy is off, because Traefik drops a router that two services define.
#[must_use]
pub fn list_route_moves<'a>(state: &'a State, stack: &Stack) -> Vec<EntryPointMove<'a>> {
    let Some(proxy) = state.proxy() else { return Vec::new() };
    let Some(target) = find_unreached_target(state, stack) else { return Vec::new() };

    let mut losses = Vec::new();
    for kept in list_servers(target) {
        let Some(giver) = state.service_named(&kept.name) else { continue };
        if giver.current.spec.labels == kept.labels {
            continue;
        }

        let mut lost = list_addresses(&giver.current.spec, proxy);
        let remaining = list_addresses(kept, proxy);
        lost.retain(|address| !remaining.contains(address));
        if !lost.is_empty() {
            losses.push((&**giver, lost));
        }
    }
    if losses.is_empty() {
        return Vec::new();
    }

    let mut moves = Vec::new();
    for new in list_servers(target) {
        let gained = list_gained_addresses(state, stack, new, proxy);
        for &(giver, ref lost) in &losses {
            if !gained.is_disjoint(lost) {
                moves.push(EntryPointMove { giver, receiver: &new.name });
            }
        }
    }
    moves
}

/// Returns the addresses that a giver may keep for the service with the spec `new`.
fn list_gained_addresses(
    state: &State,
    stack: &Stack,
    new: &ServiceSpec,
    proxy: &ProxySpec,
) -> BTreeSet<String> {
    let mut gained = list_addresses(new, proxy);

    // A rollback writes a broken giver with its first steps, so only one that works keeps a route.
    if stack.deployment.is_rollback {
        let mut steps = stack.deployment.steps.iter();
        let has_step =
            steps.any(|step| step.name == new.name && step.phase != ServicePhase::Skipped);
        return if has_step { gained } else { BTreeSet::new() };
    }

    // A file that undoes a failed move must not pass the route to the failed service.
    let succeeded = stack.revisions.iter().rfind(|entry| entry.api.outcome == Outcome::Succeeded);
    let last_success = succeeded.and_then(|entry| state.stacks().revision(entry.id));
    if let Some(former) = last_success.and_then(|revision| revision.service(&new.name)) {
        let served = list_addresses(&former.spec, proxy);
        gained.retain(|address| !served.contains(address));
    }
    gained
}

fn find_unreached_target<'a>(state: &'a State, stack: &Stack) -> Option<&'a StackRevision> {
    let deployment = &stack.deployment;
    if matches!(deployment.outcome, Outcome::Succeeded | Outcome::RolledBack) {
        return None;
    }

    Some(&**state.stacks().revision(deployment.target)?)
}

/// Returns the specs that are no jobs.
fn list_servers(revision: &StackRevision) -> impl Iterator<Item = &ServiceSpec> {
    revision.services.iter().map(|service| &*service.spec).filter(|spec| !spec.mode.is_job())
}

/// Returns the `HOST[/PATH]` or else the rule of each route, from `swarm.route` and from Traefik's
/// labels. It has no port, because the receiver may listen on another one.
fn list_addresses(spec: &ServiceSpec, proxy: &ProxySpec) -> BTreeSet<String> {
    // A route whose middleware or target belongs to another service is closed here, but is listed.
    let compiled = swarm_routing::compile(&[(ServiceId::from_random([0; 16]), spec)], proxy);

    let mut addresses = BTreeSet::new();
    for route in compiled.routes {
        // A rule may list several hosts, of which only one moves.
        if let Rule::Any(alternatives) = route.rule {
            for alternative in alternatives {
                if let Rule::Host(host) = alternative {
                    addresses.insert(host);
                }
            }
        }
        addresses.insert(route.rule_text);
    }
    addresses
}
