//! Checks the labels that the cluster, the engine or a reverse proxy acts on.

use super::checker::{Checker, Origin, Risk};
use crate::grants::Field;
use swarm_routing::{RouteAdmission, is_label_granted};
use swarm_types::{
    CERTIFICATE_LABEL, Labels, PIN_LABEL, RELOAD_LABEL, Release, STACK_LABEL,
    access::{API_LABEL, Grant, GrantKind, ServiceAccount, UserRole},
    anonymous_volumes::ANONYMOUS_LABEL,
    autoscale::{AUTOSCALE_LABEL, AUTOSCALE_PAUSED_LABEL, is_external_switch},
    backups::policy::{KEEP_LABEL, Retention},
    canary::{CANARY_AUTO_LABEL, CANARY_LABEL, CANARY_SHARE_LABEL},
    claims::{DISPOSABLE_LABEL, SHARED_LABEL},
    deploy::{BUILT_LABEL, COMPOSE_LABEL, DETECTED_PORT_LABEL, MIN_RELEASE_LABEL},
    host_access::HostOption,
    members::{QUORUM_LABEL, UNHEALTHY_LABEL},
    placement::{NEVER_WITH_LABEL, WITH_LABEL},
    readiness::{IGNORE_PORTS_LABEL, READY_TIMEOUT_LABEL},
    restart::{NODE_WAIT_LABEL, RESTART_LABEL},
    sidecar::{SIDECAR_LABEL, SIDECAR_NAMESPACES_LABEL, SIDECAR_VOLUMES_LABEL},
    volumes::{STICKY_LABEL, TIED_LABEL, WRITERS_LABEL},
};

/// Docker's labels, ours, and those of the reverse proxies that configure themselves from labels.
const RESERVED_PREFIXES: [&str; 7] =
    ["com.docker.", "io.docker.", "org.dockerproject.", "swarm.", "traefik", "caddy", "com.df."];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LabelOwner {
    Service,
    Container,
    Volume,
    Network,
    Payload,
}

pub(super) fn check_labels(checker: &mut Checker<'_>, owner: LabelOwner, labels: &Labels) {
    let (field, risk) = match owner {
        LabelOwner::Container => ("ContainerSpec.Labels", Risk::Deployment),
        LabelOwner::Volume => ("VolumeOptions.Labels", Risk::Deployment),
        LabelOwner::Service | LabelOwner::Network | LabelOwner::Payload => {
            ("Labels", Risk::OtherStacks)
        }
    };

    let policy = checker.policy;
    let routes = RouteAdmission {
        policy,
        shares_names: owner != LabelOwner::Service || checker.view.state.proxy().is_none(),
        stack_objects: if let Origin::File(file) = checker.origin {
            Some(&file.routing_objects)
        } else {
            None
        },
    };

    for (name, value) in labels {
        // As in `traefik.http.routers.NAME.rule`.
        if let Some(object) = name.split('.').nth(3)
            && routes.shares_names
            && name.to_ascii_lowercase().starts_with("traefik.")
        {
            checker.check_alias(field, object);
        }

        match (name.as_str(), owner) {
            (
                BUILT_LABEL | COMPOSE_LABEL | DETECTED_PORT_LABEL | TIED_LABEL,
                LabelOwner::Service,
            ) => {}
            // `--compose` sets it, and needs this release anyway.
            (MIN_RELEASE_LABEL, LabelOwner::Service)
                if Release::parse(value) == Some(Release::COMPOSE) => {}
            (STACK_LABEL, _) if *value != policy.name => {
                checker.report(
                    risk,
                    field,
                    format!("the label {STACK_LABEL} must be {}", policy.name),
                    None,
                );
            }
            (STACK_LABEL, _)
            | ("com.docker.stack.image", LabelOwner::Service)
            | (CERTIFICATE_LABEL, LabelOwner::Payload) => {}
            (
                STICKY_LABEL | WRITERS_LABEL | ANONYMOUS_LABEL | SHARED_LABEL | DISPOSABLE_LABEL,
                LabelOwner::Service,
            ) => {}
            (AUTOSCALE_LABEL, LabelOwner::Service) if !is_external_switch(value) => {}
            (AUTOSCALE_PAUSED_LABEL, LabelOwner::Service) => {}
            // Their names resolve only within the stack.
            (WITH_LABEL | NEVER_WITH_LABEL, LabelOwner::Service) => {}
            (
                RESTART_LABEL | NODE_WAIT_LABEL | UNHEALTHY_LABEL | QUORUM_LABEL,
                LabelOwner::Service,
            ) => {}
            (PIN_LABEL | RELOAD_LABEL, LabelOwner::Service) => {}
            (IGNORE_PORTS_LABEL | READY_TIMEOUT_LABEL, LabelOwner::Service) => {}
            (CANARY_LABEL | CANARY_AUTO_LABEL | CANARY_SHARE_LABEL, LabelOwner::Service) => {}
            // A sidecar joins only a service of its stack, and `check_sidecar_group` checks that
            // service.
            (
                SIDECAR_LABEL | SIDECAR_VOLUMES_LABEL | SIDECAR_NAMESPACES_LABEL,
                LabelOwner::Service,
            ) => {}
            (name, LabelOwner::Service)
                if swarm_types::schedule::SCHEDULE_LABELS.contains(&name) => {}
            // The agent gets the probe and the hooks only with a `TaskProof`.
            (
                swarm_types::members::PRIMARY_LABEL | swarm_types::hooks::PRE_STOP_LABEL,
                LabelOwner::Service,
            ) => {}
            (KEEP_LABEL, LabelOwner::Service) => check_retention(checker, value),
            // They concern only mounts that the service may have, and a dump command runs in its
            // own container.
            (name, LabelOwner::Service)
                if swarm_types::backups::policy::BACKUP_LABELS.contains(&name) => {}
            (API_LABEL, LabelOwner::Service) => check_service_account(checker, value),
            // The planner grants such an address only on the stack's own networks.
            (swarm_types::ADDRESS_LABEL, LabelOwner::Service) => {}
            // `check_port` has its rule.
            (swarm_types::bound_ports::PUBLISH_LABEL, LabelOwner::Service) => {}
            // `check_host_options` has their rule.
            (name, LabelOwner::Service)
                if HostOption::ALL.iter().any(|option| option.label() == name) => {}
            _ => match routes.check_label(name, value) {
                Some(missing) => missing
                    .into_iter()
                    .for_each(|(message, grant)| checker.report(risk, field, message, grant)),
                None if is_reserved(name) && !is_label_granted(&policy.grants, name) => {
                    checker.report(
                        risk,
                        field,
                        format!("the label {name} is reserved"),
                        Some(Grant::new(GrantKind::Label, name)),
                    );
                }
                None => {}
            },
        }
    }
}

fn is_reserved(name: &str) -> bool {
    let name = name.to_lowercase();
    RESERVED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The planner keeps the cluster's retention whatever this label says. The refusal tells the
/// deployer that the label would not count.
fn check_retention(checker: &mut Checker<'_>, value: &str) {
    // A stored label thus harms nothing, and must not keep its service from scaling.
    if matches!(checker.origin, Origin::Stored(_)) {
        return;
    }

    // The API rejects a malformed value.
    let Ok(own) = value.parse::<Retention>() else { return };
    let of_cluster = checker
        .view
        .state
        .backups()
        .settings()
        .map(|settings| settings.retention)
        .unwrap_or_default();

    // A label such as `daily=30` adds to the cluster's retention. One without any higher count can
    // only mean to shorten it.
    let only_shortens = own != of_cluster && of_cluster.includes(own);

    let field = Field::BACKUP_RETENTION;
    if only_shortens && !checker.policy.grants.has(GrantKind::Field, field.name) {
        let message = format!("{}, which is {of_cluster}", field.rule);
        checker.report(
            Risk::Deployment,
            "Labels",
            message,
            Some(Grant::new(GrantKind::Field, field.name)),
        );
    }
}

/// A malformed value gives no rights, and the API rejects it.
pub(super) fn check_service_account(checker: &mut Checker<'_>, value: &str) {
    let Some(account) = ServiceAccount::parse(value) else { return };

    let free = ServiceAccount { role: UserRole::Viewer, cluster: false };
    let mut allowed = checker
        .policy
        .grants
        .values(GrantKind::Api)
        .filter_map(ServiceAccount::parse)
        .chain([free]);
    let is_granted = allowed
        .any(|allowed| allowed.role >= account.role && (allowed.cluster || !account.cluster));

    if !is_granted {
        let grant = Grant::new(GrantKind::Api, account.to_string());
        checker.report(
            Risk::OtherStacks,
            "Labels",
            format!("{API_LABEL}={account} is not granted"),
            Some(grant),
        );
    }
}
