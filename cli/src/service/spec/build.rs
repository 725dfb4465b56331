//! Builds the spec of a new service from the flags of `service create`.

use super::fields::host_lines;
use super::merge;
use super::routes::merge_routes;
use crate::error::{CliError, CliResult};
use crate::service::environment::{self, Lookup};
use crate::service::flags::generic_resource;
use crate::service::flags::parse::pairs;
use crate::service::flags::port::Ports;
use crate::service::flags::{CreateFlags, HealthFlags, PolicyValues};
use swarm_types::capabilities;
use swarm_types::{
    ContainerSpec, DnsConfig, EndpointSpec, GlobalJob, GlobalService, HealthConfig, Limits,
    Placement, PortConfig, ReplicatedJob, ReplicatedService, ResourceRequirements, Resources,
    ServiceMode, ServiceSpec, TaskSpec, Ulimit,
};

pub(crate) fn build(
    flags: &CreateFlags,
    image: &str,
    args: &[String],
    lookup: Lookup<'_>,
) -> CliResult<ServiceSpec> {
    let container = container(flags, image, args, lookup)?;
    let service = &flags.service;
    let endpoint_mode = service.endpoint_mode.unwrap_or_default();

    let mut update_config = None;
    let mut rollback_config = None;
    PolicyValues::from(&flags.update_policy).merge(&mut update_config);
    PolicyValues::from(&flags.rollback_policy).merge(&mut rollback_config);
    let mode = mode(flags)?;
    reject_update_config_for_jobs(&mode, update_config.is_some() || rollback_config.is_some())?;

    let reservations = Resources {
        generic_resources: generic_resource::parse(&flags.generic_resource)?,
        ..Resources::default()
    };
    let mut task = TaskSpec {
        container_spec: Some(container),
        resources: Some(ResourceRequirements {
            limits: Some(Limits::default()),
            reservations: Some(reservations),
            ..Default::default()
        }),
        placement: Some(Placement {
            constraints: flags.constraint.clone(),
            preferences: flags.placement_pref.clone(),
            max_replicas: service.replicas_max_per_node.unwrap_or_default(),
            platforms: Vec::new(),
        }),
        networks: flags.network.clone(),
        ..TaskSpec::default()
    };
    merge::resources(&flags.resources, &mut task);
    merge::restart_policy(&flags.restart, &mut task);
    merge::log_driver(&flags.container, &mut task, lookup);

    let mut labels = pairs(&flags.label);
    flags.update_policy.merge_canary_labels(&mut labels)?;
    merge_routes(&mut labels, &[], &flags.route)?;
    merge::version_labels(&flags.service, &mut labels);

    let mut spec = ServiceSpec {
        name: flags.name.clone().unwrap_or_default(),
        labels,
        mode,
        task_template: task,
        endpoint_spec: Some(EndpointSpec {
            mode: Some(endpoint_mode),
            ports: ports(&flags.publish),
        }),
        update_config,
        rollback_config,
        ..ServiceSpec::default()
    };
    flags.extensions.merge(&mut spec)?;
    Ok(spec)
}

pub(super) fn ports(given: &[Ports]) -> Vec<PortConfig> {
    given.iter().flat_map(|given| given.ports.iter().cloned()).collect()
}

/// Rejects update and rollback settings for jobs, which are rerun instead of updated.
pub(super) fn reject_update_config_for_jobs(mode: &ServiceMode, given: bool) -> CliResult {
    if mode.is_job() && given {
        Err("update and rollback configuration is not supported for jobs".into())
    } else {
        Ok(())
    }
}

fn mode(flags: &CreateFlags) -> CliResult<ServiceMode> {
    let service = &flags.service;
    let word = flags.mode.as_deref().unwrap_or(flags.extensions.schedule.default_mode()?);

    let only = |flag: &str, modes: &str| {
        Err(CliError::new(format!("{flag} can only be used with {modes} mode")))
    };
    if matches!(word, "global" | "global-job") {
        if service.replicas.is_some() {
            return only("replicas", "replicated or replicated-job");
        }
        if service.replicas_max_per_node.unwrap_or_default() > 0 {
            return only("replicas-max-per-node", "replicated or replicated-job");
        }
    }
    if matches!(word, "global" | "global-job" | "replicated") && service.max_concurrent.is_some() {
        return only("max-concurrent", "replicated-job");
    }

    let mut mode = ServiceMode::default();
    match word {
        "replicated" => mode.replicated = Some(ReplicatedService { replicas: service.replicas }),
        "global" => mode.global = Some(GlobalService {}),
        "replicated-job" => {
            let max_concurrent = service.max_concurrent.or(service.replicas);
            mode.replicated_job =
                Some(ReplicatedJob { max_concurrent, total_completions: service.replicas });
        }
        "global-job" => mode.global_job = Some(GlobalJob {}),
        _ => {
            return Err(CliError::new(format!(
                "unknown mode: {word}, only replicated and global supported"
            )));
        }
    }
    Ok(mode)
}

fn container(
    flags: &CreateFlags,
    image: &str,
    args: &[String],
    lookup: Lookup<'_>,
) -> CliResult<ContainerSpec> {
    let given = &flags.container;
    let (capability_add, capability_drop) =
        capabilities::effective(&given.cap_add, &given.cap_drop);

    Ok(ContainerSpec {
        image: image.to_owned(),
        args: args.to_vec(),
        command: given.entrypoint.clone().unwrap_or_default().0,
        env: environment::collect(&flags.env_file, &flags.env, lookup)?,
        hostname: given.hostname.clone().unwrap_or_default(),
        labels: pairs(&flags.container_label),
        dir: given.workdir.clone().unwrap_or_default(),
        user: given.user.clone().unwrap_or_default(),
        groups: flags.group.clone(),
        stop_signal: given.stop_signal.clone().unwrap_or_default(),
        stop_grace_period: given.stop_grace_period,
        tty: given.tty.unwrap_or_default(),
        read_only: given.read_only.unwrap_or_default(),
        // The docker CLI always sets this, so that a service does not depend on each engine's
        // default.
        init: Some(given.init.unwrap_or_default()),
        mounts: flags.mount.clone(),
        healthcheck: health(&flags.health)?,
        hosts: host_lines(&flags.host),
        dns_config: Some(DnsConfig {
            nameservers: flags.dns.clone(),
            search: flags.dns_search.clone(),
            options: flags.dns_option.clone(),
        }),
        isolation: given.isolation.clone().unwrap_or_default(),
        sysctls: pairs(&flags.sysctl),
        capability_add,
        capability_drop,
        ulimits: ulimits(&flags.ulimit),
        oom_score_adj: given.oom_score_adj.unwrap_or_default(),
        ..ContainerSpec::default()
    })
}

/// Sorts by name. The last value for a name wins.
fn ulimits(given: &[Ulimit]) -> Vec<Ulimit> {
    let by_name: std::collections::BTreeMap<&str, &Ulimit> =
        given.iter().map(|limit| (limit.name.as_str(), limit)).collect();
    by_name.into_values().cloned().collect()
}

fn health(flags: &HealthFlags) -> CliResult<Option<HealthConfig>> {
    let command = flags.health_cmd.as_deref().unwrap_or_default();
    let given = !command.is_empty()
        || flags.health_interval.is_some()
        || flags.health_timeout.is_some()
        || flags.health_start_period.is_some()
        || flags.health_start_interval.is_some()
        || flags.health_retries.unwrap_or_default() != 0;

    if flags.no_healthcheck == Some(true) {
        if given {
            return Err("--no-healthcheck conflicts with --health-* options".into());
        }
        return Ok(Some(HealthConfig { test: vec!["NONE".into()], ..HealthConfig::default() }));
    }
    if !given {
        return Ok(None);
    }

    let test =
        if command.is_empty() { Vec::new() } else { vec!["CMD-SHELL".into(), command.to_owned()] };
    Ok(Some(HealthConfig {
        test,
        interval: flags.health_interval.unwrap_or_default(),
        timeout: flags.health_timeout.unwrap_or_default(),
        start_period: flags.health_start_period.unwrap_or_default(),
        start_interval: flags.health_start_interval.unwrap_or_default(),
        retries: flags.health_retries.unwrap_or_default(),
    }))
}
