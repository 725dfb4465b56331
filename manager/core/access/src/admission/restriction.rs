//! Finds what stops working when a stack with running services becomes restricted.
//!
//! Example: `shop` serves `shop.example.com`, and gets its first deployer. The route of a
//! restricted stack needs a grant for its host, so the change is refused until an admin adds that.
//!
//! It advises only the grants that keep the services working. A grant for a bind or a capability of
//! an admin's service would give the deployer more than it needs.

use super::{
    Admission,
    checker::{Checker, Origin, Risk},
    service::check_unfiltered_networks,
};
use crate::{Denial, View, grants::Bind, login_for_service};
use std::{collections::BTreeSet, path::Path, sync::Arc};
use swarm_protocol::{images::ImageName, restriction::may_use_image_copy};
use swarm_routing::{
    HIDDEN_NAME, Route, RouteAdmission, RouteSet, defined_objects, has_routing_labels,
    is_host_granted,
};
use swarm_state::{Batch, Change, Object, Service, State};
use swarm_types::{
    Actor, CERTIFICATE_LABEL, Labels, MountType, ServiceId,
    access::{Grant, GrantKind, Grants, StackPolicy, Violation},
    validate::ImageReference,
};

/// The pure functions with which the manager configures the proxy.
#[derive(Clone, Copy)]
pub struct ProxyCompiler {
    pub compile_routes: fn(&State) -> RouteSet,
    /// Returns the hosts that the proxy serves with the data of a secret.
    pub certificate_hosts: fn(&[u8]) -> Vec<String>,
}

/// Refuses to store the first restricted `policy` of a stack if a route, a certificate or the next
/// start of a task would fail.
pub fn check_restriction(
    view: &View,
    policy: &Arc<StackPolicy>,
    proxy: ProxyCompiler,
) -> Result<(), Denial> {
    let state = &view.state;
    let stack = &policy.name;
    let admission = Admission { policy: Arc::clone(policy), ..Admission::of_stack(view, stack) };
    let after = with_policy(state, policy, []);
    let objects: Vec<_> = state.stack_objects(stack).collect();
    let services: Vec<_> = objects.iter().filter_map(Object::as_service).collect();

    let has_routes =
        services.iter().any(|service| has_routing_labels(&service.current.spec.labels));
    let mut violations =
        if has_routes { check_routes(&admission, &services, proxy) } else { Vec::new() };
    for object in &objects {
        violations.extend(match object {
            Object::Service(service) => admission.list(
                format!("service {}", service.current.spec.name),
                Origin::Request,
                |checker| {
                    check_unfiltered_networks(checker, &service.current.spec.task_template);
                    check_image(checker, &after, service);
                    check_binds(checker, &after, service);
                },
            ),
            Object::Secret(secret)
                if state.proxy().is_some()
                    && secret.spec.labels.contains_key(CERTIFICATE_LABEL) =>
            {
                let hosts = (proxy.certificate_hosts)(secret.spec.data.bytes());
                admission.list(format!("secret {}", secret.spec.name), Origin::Request, |checker| {
                    for host in hosts.iter().filter(|host| !is_host_granted(&policy.grants, host)) {
                        checker.require(Risk::Deployment, "Data", GrantKind::Host, host);
                    }
                })
            }
            _ => Vec::new(),
        });
    }

    if violations.is_empty() {
        return Ok(());
    }

    let mut lines =
        vec![format!("a deployer makes stack {stack} restricted, and this would stop working:")];
    lines.extend(
        violations
            .iter()
            .map(|violation| format!("- {}: {}", violation.object, violation.message))
            .collect::<BTreeSet<_>>(),
    );

    let grants = Grants(violations.into_iter().filter_map(|violation| violation.grant).collect());
    if !grants.0.is_empty() {
        lines.push(format!("an admin of the cluster first runs `{}`", grants.command(stack)));
    }

    Err(Denial(lines.join("\n")))
}

fn with_policy(
    state: &State,
    policy: &StackPolicy,
    added: impl IntoIterator<Item = Grant>,
) -> State {
    let mut policy = policy.clone();
    policy.grants.0.extend(added);
    let changes = vec![Change::update(Object::StackPolicy(Arc::new(policy)))];

    let mut after = state.clone();
    // A conflict leaves the copy unchanged, and the proposal then reports it.
    after.apply(
        after.applied() + 1,
        vec![Batch { by: Actor::Operator, guards: Vec::new(), changes }],
    );
    after
}

/// Compares the compiled routes, because a route of another stack may use a middleware of this one.
fn check_routes(
    admission: &Admission<'_>,
    services: &[&Arc<Service>],
    proxy: ProxyCompiler,
) -> Vec<Violation> {
    let view = admission.view;
    let policy = &*admission.policy;
    let before = (proxy.compile_routes)(&view.state);
    let find_broken = |added: Vec<Grant>| {
        let after = (proxy.compile_routes)(&with_policy(&view.state, policy, added));
        find_broken_services(&before, &after)
    };
    if find_broken(Vec::new()).is_empty() {
        return Vec::new();
    }

    let defined =
        services.iter().flat_map(|service| defined_objects(&service.current.spec.labels)).collect();
    let routes = RouteAdmission { policy, shares_names: false, stack_objects: Some(&defined) };
    let mut violations = Vec::new();
    for spec in services.iter().map(|service| &service.current.spec) {
        let object = format!("service {}", spec.name);
        violations.extend(admission.list(object, Origin::Request, |checker| {
            check_route_labels(checker, &routes, &spec.labels)
        }));
    }

    // These routes break even with all the advised grants.
    let advised = violations.iter().filter_map(|violation| violation.grant.clone()).collect();
    for service in find_broken(advised).into_iter().filter_map(|id| view.state.service(id)) {
        let name =
            if view.shows_service(service) { &service.current.spec.name } else { HIDDEN_NAME };
        let message = "no grant keeps one of its routes; a rule of a restricted stack needs a \
                       host, and its definitions are private"
            .to_owned();
        violations.push(Violation {
            object: format!("service {name}"),
            field: "Labels".to_owned(),
            message,
            grant: None,
        });
    }

    violations
}

fn check_route_labels(checker: &mut Checker<'_>, routes: &RouteAdmission<'_>, labels: &Labels) {
    for (label, value) in labels {
        for (message, grant) in routes.check_label(label, value).into_iter().flatten() {
            // The grant of a label itself only lets a deployer write it.
            let is_needed = grant.iter().all(|grant| !grant.value.eq_ignore_ascii_case(label));
            if is_needed {
                checker.report(Risk::Deployment, "Labels", message, grant);
            }
        }
    }
}

fn find_broken_services(before: &RouteSet, after: &RouteSet) -> BTreeSet<ServiceId> {
    let is_kept = |old: &Route| {
        let mut open =
            after.routes.iter().filter(|new| new.service == old.service && new.closed.is_none());
        open.any(|new| {
            new.kind == old.kind && new.rule == old.rule && new.tls_domains == old.tls_domains
        })
    };

    before
        .routes
        .iter()
        .filter(|old| old.closed.is_none() && !is_kept(old))
        .map(|old| old.service)
        .collect()
}

/// A node rejects a source that a restricted task could replace with a symbolic link.
fn check_binds(checker: &mut Checker<'_>, after: &State, service: &Service) {
    let mounts = service
        .current
        .spec
        .task_template
        .container_spec
        .iter()
        .flat_map(|container| &container.mounts);

    for source in
        mounts.filter(|mount| mount.kind == MountType::Bind).map(|mount| Path::new(&mount.source))
    {
        let granted = after
            .access()
            .policies()
            .filter(|policy| policy.restricted)
            .flat_map(|policy| policy.grants.values(GrantKind::Bind));
        let is_replaceable = granted.filter_map(Bind::parse).any(|bind| {
            bind.is_writable && source.parent().is_some_and(|dir| dir.starts_with(&bind.path))
        });

        if is_replaceable {
            checker.report(
                Risk::Deployment,
                "Mounts",
                format!("the bind {} is inside of a writable grant", source.display()),
                None,
            );
        }
    }
}

/// The leader records the manifest of each pinned image that a registry has.
fn check_image(checker: &mut Checker<'_>, after: &State, service: &Service) {
    let spec = &service.current.spec;
    let Some(image) = spec.task_template.container_spec.as_ref().map(|container| &container.image)
    else {
        return;
    };
    let (Some(name), Ok(reference)) = (ImageName::parse(image), ImageReference::parse(image))
    else {
        return checker.report(
            Risk::Deployment,
            "Image",
            "the image must be named by its repository",
            None,
        );
    };

    let repository = ImageReference { tag: None, digest: None, ..reference };
    let is_unconfirmed = image
        .split_once('@')
        .is_some_and(|(_, digest)| !service.image_configs.contains_key(digest));
    if is_unconfirmed && !may_use_image_copy(&checker.policy.name, &checker.policy.grants, &name) {
        let message = format!(
            "no registry has confirmed image {}, and the copies on the nodes are not granted",
            repository.familiar()
        );
        checker.report(
            Risk::Deployment,
            "Image",
            message,
            Some(Grant::new(GrantKind::Image, repository.familiar())),
        );
    } else if login_for_service(&checker.view.state, spec).is_some()
        && login_for_service(after, spec).is_none()
    {
        let message = format!("the cluster's login for {repository} is not granted");
        checker.report(
            Risk::Deployment,
            "Image",
            message,
            Some(Grant::new(GrantKind::Registry, repository.to_string())),
        );
    }
}
