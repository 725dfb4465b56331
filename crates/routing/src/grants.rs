//! Compares hosts, addresses and labels with the grants of a stack.

use crate::rule::parent_domain;
use swarm_types::access::{Grant, GrantKind, Grants, StackPolicy};

/// `host` is normalized. The grant `*.NAME` covers that wildcard, and the hosts with one more DNS
/// label than `NAME`.
#[must_use]
pub fn is_host_granted(grants: &Grants, host: &str) -> bool {
    let covers = |granted: &str| {
        granted.strip_prefix("*.").is_some_and(|domain| parent_domain(host) == Some(domain))
    };
    grants.values(GrantKind::Host).any(|granted| granted == host || covers(granted))
}

/// Ignores case, as Traefik does. A grant that ends with `*` covers all labels with that start.
#[must_use]
pub fn is_label_granted(grants: &Grants, label: &str) -> bool {
    let label = label.to_ascii_lowercase();
    grants.values(GrantKind::Label).any(|granted| match granted.strip_suffix('*') {
        Some(start) => label.starts_with(start),
        None => granted == label,
    })
}

/// Returns the grant that lets a stack use a load balancer outside of it.
pub(crate) fn pool_grant(name: &str) -> Grant {
    Grant::new(GrantKind::Label, format!("traefik.http.services.{name}"))
}

pub(crate) fn advise_grant(policy: &StackPolicy, grant: Grant) -> String {
    format!("an admin grants it with `{}`", Grants([grant].into()).command(&policy.name))
}

/// Returns the name under which labels define the object of a reference, or `None` for a provider
/// such as `@file`.
#[must_use]
pub fn defined_name(reference: &str) -> Option<String> {
    let (name, provider) = reference.split_once('@').unwrap_or((reference, "swarm"));
    match provider {
        "swarm" | "docker" => Some(name.to_ascii_lowercase()),
        _ => None,
    }
}

/// Like [`defined_name`]. Labels may also stand in for Traefik's file.
pub(crate) fn name_in_labels(reference: &str) -> Option<String> {
    defined_name(reference.strip_suffix("@file").unwrap_or(reference))
}

/// Returns the name of the middleware in the proxy's settings that a reference in these settings
/// means.
pub fn find_proxy_middleware(reference: &str, is_defined: impl Fn(&str) -> bool) -> Option<String> {
    let qualified = qualify_middleware(reference);
    if is_defined(&qualified) {
        return Some(qualified);
    }

    // Only a reference without a provider may also mean the middleware of Traefik's file.
    if reference.contains('@') {
        return None;
    }
    let of_file = format!("{}@file", reference.to_ascii_lowercase());
    is_defined(&of_file).then_some(of_file)
}

/// Returns `NAME@PROVIDER` for a reference in labels.
pub(crate) fn qualify_middleware(reference: &str) -> String {
    match defined_name(reference) {
        Some(name) => format!("{name}@swarm"),
        None => reference.to_ascii_lowercase(),
    }
}
