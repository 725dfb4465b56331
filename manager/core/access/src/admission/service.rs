//! Checks a service and its task template.

use super::{
    checker::{Checker, Origin, Risk},
    completion::NO_MANAGERS,
    container::{SECOND, check_container},
    host_options::check_host_options,
    labels::{LabelOwner, check_labels},
    logging::check_log_driver,
};
use crate::grants::{Field, PortRange};
use std::sync::Arc;
use swarm_specs::Constraint;
use swarm_state::{Network, Node, State};
use swarm_types::{
    EndpointSpec, GenericResource, GlobalJob, GlobalService, Limits, NetworkAttachmentConfig,
    NetworkId, Placement, PlacementPreference, Platform, PortConfig, PublishMode, ReplicatedJob,
    ReplicatedService, ResourceRequirements, Resources, RestartCondition, RestartPolicy, Role,
    ServiceMode, ServiceSpec, SpreadOver, TaskSpec, UpdateConfig,
    access::{Grant, GrantKind, stack_of},
    sidecar::is_sidecar,
};

/// Half of the kernel's default for a whole host.
const PIDS_MAX: u64 = 16_384;

pub(super) fn check_service(checker: &mut Checker<'_>, spec: &ServiceSpec) {
    let ServiceSpec {
        name,
        labels,
        task_template,
        mode,
        update_config,
        rollback_config,
        networks,
        endpoint_spec,
    } = spec;
    if !checker.check_size(spec) {
        return;
    }

    checker.check_name(
        name,
        checker.view.state.service_named(name).map(|stored| &stored.current.spec.labels),
    );
    check_labels(checker, LabelOwner::Service, labels);
    check_host_options(checker, labels);
    check_template(checker, task_template);

    if task_template.networks.is_empty()
        && !is_sidecar(labels)
        && !checker.policy.grants.has(GrantKind::Network, "bridge")
    {
        let message = "a service without a network shares the engine's bridge with other stacks; \
                       add a network of the stack";
        checker.report(
            Risk::Deployment,
            "Networks",
            message,
            Some(Grant::new(GrantKind::Network, "bridge")),
        );
    }
    networks.iter().for_each(|network| check_attachment(checker, network));

    let ServiceMode {
        replicated: None | Some(ReplicatedService { replicas: _ }),
        replicated_job: None | Some(ReplicatedJob { max_concurrent: _, total_completions: _ }),
        global,
        global_job,
    } = mode;
    if matches!((global, global_job), (Some(GlobalService {}), _) | (_, Some(GlobalJob {}))) {
        checker.require(Risk::Deployment, "Mode", GrantKind::Global, "");
    }

    for config in update_config.iter().chain(rollback_config) {
        let UpdateConfig {
            parallelism: _,
            delay: _,
            failure_action: _,
            monitor: _,
            max_failure_ratio: _,
            order: _,
        } = config;
    }

    let (None | Some(EndpointSpec { mode: _, ports: _ })) = endpoint_spec;
    spec.claimed_ports().for_each(|port| check_port(checker, &port));
}

fn check_port(checker: &mut Checker<'_>, port: &PortConfig) {
    let &PortConfig { name: _, protocol, target_port: _, published_port, publish_mode } = port;
    let kind = match publish_mode {
        PublishMode::Ingress => GrantKind::Port,
        PublishMode::Host => GrantKind::HostPort,
    };

    let mut granted = checker.policy.grants.values(kind).filter_map(PortRange::parse);
    if !granted.any(|range| range.protocol == protocol && range.ports.contains(&published_port)) {
        let value = PortRange { ports: published_port..=published_port, protocol }.to_string();
        let subject = if published_port == 0 {
            format!("a {kind} without a published number")
        } else {
            format!("{kind} {value}")
        };
        checker.report(
            Risk::Deployment,
            "Ports",
            format!("{subject} is not granted"),
            Some(Grant::new(kind, value)),
        );
    }
}

pub(super) fn check_template(checker: &mut Checker<'_>, template: &TaskSpec) {
    let TaskSpec {
        container_spec,
        plugin_spec,
        network_attachment_spec,
        resources,
        restart_policy,
        placement,
        networks,
        log_driver,
        force_update: _,
        runtime,
    } = template;

    match (container_spec, plugin_spec, network_attachment_spec, runtime.as_str()) {
        (Some(container), None, None, "" | "container") => check_container(checker, container),
        _ => checker.report(Risk::Host, "Runtime", "a task must be a container", None),
    }

    resources.iter().for_each(|resources| check_resources(checker, resources));
    if let Some(RestartPolicy { condition, delay, max_attempts: _, window: _ }) = restart_policy {
        checker.check_field(
            Field::RESTART_DELAY,
            *condition == RestartCondition::None || delay.is_none_or(|delay| delay >= SECOND),
        );
    }

    placement.iter().for_each(|placement| check_placement(checker, placement));
    networks.iter().for_each(|network| check_attachment(checker, network));
    check_unfiltered_networks(checker, template);
    log_driver.iter().for_each(|driver| check_log_driver(checker, driver));
}

/// Reports what the node of a restricted task would reject, so that the advised grants are enough
/// to start it.
pub(super) fn check_unfiltered_networks(checker: &mut Checker<'_>, template: &TaskSpec) {
    let view = checker.view;
    let has_hostname =
        template.container_spec.as_ref().is_some_and(|container| !container.hostname.is_empty());

    for NetworkAttachmentConfig { target, .. } in &template.networks {
        let network = find_network(&view.state, target)
            .filter(|network| view.shows_network(network) && network.spec.is_node_local());
        if target == "host"
            || network.is_some_and(|network| network.spec.driver_configuration.name != "bridge")
        {
            checker.require(Risk::Deployment, "Networks", GrantKind::HostAccess, "");
        }

        if let Some(network) = network
            && has_hostname
            && stack_of(&network.spec.labels) != Some(&checker.policy.name)
        {
            let message = format!(
                "a service must have no hostname on the node-local network {} of another stack",
                network.spec.name
            );
            checker.report(Risk::Deployment, "Hostname", message, None);
        }
    }
}

fn find_network<'a>(state: &'a State, target: &str) -> Option<&'a Arc<Network>> {
    let by_id = NetworkId::parse(target).ok().and_then(|id| state.network(id));
    by_id.or_else(|| state.network_named(target).filter(|network| network.spec.name == *target))
}

/// Aliases need no prefix, because every stack file has short ones. The nodes decide which of them
/// resolve on a shared network.
fn check_attachment(
    checker: &mut Checker<'_>,
    NetworkAttachmentConfig { target, aliases, driver_opts }: &NetworkAttachmentConfig,
) {
    checker.check_field(Field::DRIVER_OPTS, driver_opts.is_empty());
    aliases.iter().for_each(|alias| checker.check_alias("Aliases", alias));

    let view = checker.view;
    // A task shows the names of its networks anyway.
    let is_stored = matches!(checker.origin, Origin::Stored(_));
    let network = find_network(&view.state, target)
        .filter(|network| is_stored || view.shows_network(network));

    match (target.as_str(), network) {
        ("none", _) => {}
        ("host", _) => checker.require(Risk::Host, "Networks", GrantKind::Network, target),
        ("bridge", _) => checker.require(Risk::OtherStacks, "Networks", GrantKind::Network, target),
        (_, Some(network)) if network.spec.ingress => {
            checker.report(
                Risk::Deployment,
                "Networks",
                "a service joins the ingress network only by a published port or a route",
                None,
            );
        }
        (_, Some(network)) => checker.check_reference(
            "Networks",
            GrantKind::Network,
            &network.spec.name,
            Some(&network.spec.labels),
        ),
        (_, None) => checker.check_reference("Networks", GrantKind::Network, target, None),
    }
}

/// The quota bounds CPU and memory.
fn check_resources(checker: &mut Checker<'_>, resources: &ResourceRequirements) {
    let ResourceRequirements { limits, reservations, swap_bytes, memory_swappiness: _ } = resources;
    let Limits { nano_cpus: _, memory_bytes, pids, generic_resources: limited } =
        limits.clone().unwrap_or_default();
    let Resources { nano_cpus: _, memory_bytes: _, generic_resources: reserved } =
        reservations.clone().unwrap_or_default();

    checker
        .check_field(Field::SWAP, swap_bytes.is_none_or(|swap| (0..=memory_bytes).contains(&swap)));

    let pids_max = checker.policy.default_limits.pids.unwrap_or_default().max(PIDS_MAX);
    checker.check_field(Field::PIDS, u64::try_from(pids).is_ok_and(|pids| pids <= pids_max));

    for GenericResource::Named { kind, value: _ } | GenericResource::Discrete { kind, value: _ } in
        limited.iter().chain(&reserved)
    {
        checker.require(Risk::Deployment, "Resources", GrantKind::GenericResource, kind);
    }
}

/// Completion keeps the tasks off the managers. This check refuses a service whose tasks would stay
/// pending because of that.
pub(super) fn check_placement(
    checker: &mut Checker<'_>,
    Placement { constraints, preferences, max_replicas: _, platforms }: &Placement,
) {
    for PlacementPreference { spread: None | Some(SpreadOver { spread_descriptor: _ }) } in
        preferences
    {}
    for Platform { architecture: _, os: _ } in platforms {}

    if checker.policy.grants.has(GrantKind::Managers, "") {
        return;
    }

    let state = &checker.view.state;
    let own: Vec<_> = constraints
        .iter()
        .filter(|text| *text != NO_MANAGERS)
        .filter_map(|text| Constraint::parse(text).ok())
        .collect();
    let fits = |node: &Node| own.iter().all(|constraint| constraint.matches(node));

    let mut workers = state.nodes().filter(|node| node.role == Role::Worker).peekable();
    let message = if workers.peek().is_none() {
        "the stack may not run on managers, and the cluster has no worker"
    } else if !workers.any(|node| fits(node)) && state.nodes().any(|node| fits(node)) {
        "the stack may not run on managers, and no worker satisfies the constraints"
    } else {
        return;
    };

    checker.report(
        Risk::Deployment,
        "Placement",
        message,
        Some(Grant::new(GrantKind::Managers, "")),
    );
}
