//! Completes and validates a service spec, without access to the state.

use super::templates;
use crate::{ApiError, unsupported};
use std::path::Path;
use swarm_planner::sidecars::{check_sidecar_spec, complete_sidecar};
use swarm_protocol::node_stream::TASK_SOCKET_TARGET;
use swarm_specs::parse_constraints;
use swarm_types::{
    ContainerSpec, EndpointMode, ReplicatedService, ServiceSpec,
    access::ServiceAccount,
    limits::{STATUS_TEXT_BYTES_MAX, truncate_status_text},
    validate::{
        MalformedSpec, check_container, check_container_form, check_endpoint,
        check_engine_networks, check_mode, check_mode_form, check_references, check_resources,
        check_resources_form, check_restart, check_service_name, check_update,
    },
};

pub fn complete(mut spec: ServiceSpec) -> ServiceSpec {
    let mode = &mut spec.mode;
    if mode.global.is_none() && mode.replicated_job.is_none() && mode.global_job.is_none() {
        mode.replicated.get_or_insert_with(ReplicatedService::default).replicas.get_or_insert(1);
    }
    if let Some(job) = &mut spec.mode.replicated_job {
        let concurrent = *job.max_concurrent.get_or_insert(1);
        job.total_completions.get_or_insert(concurrent);
    }

    if let Some(endpoint) = &mut spec.endpoint_spec {
        endpoint.mode.get_or_insert(EndpointMode::Vip);
    }

    let template = &mut spec.task_template;
    // Older clients put networks in the service spec instead of the task template.
    let old_networks = std::mem::take(&mut spec.networks);
    if template.networks.is_empty() {
        template.networks = old_networks;
    }

    if template.runtime.is_empty() {
        template.runtime = "container".to_owned();
    }
    if let Some(container) = &mut template.container_spec
        && container.isolation.is_empty()
    {
        container.isolation = "default".to_owned();
    }
    if let Some(restart) = &mut template.restart_policy {
        restart.max_attempts.get_or_insert(0);
    }
    if let Some(placement) = &mut template.placement {
        placement.preferences.retain(|preference| preference.spread.is_some());
    }

    complete_sidecar(&mut spec);
    spec
}

/// Validates a completed spec.
pub(super) fn validate(spec: &ServiceSpec) -> Result<(), ApiError> {
    check_form(spec)?;
    unsupported::reject(unsupported::SERVICE, spec)?;

    check_service_name(&spec.name)?;
    check_template(spec)?;
    check_mode(spec)?;
    check_sidecar_spec(spec)?;

    spec.update_config.as_ref().map_or(Ok(()), check_update)?;
    spec.rollback_config.as_ref().map_or(Ok(()), check_update)?;
    spec.endpoint_spec.as_ref().map_or(Ok(()), check_endpoint)?;
    super::bound_ports::check_spec(spec)?;
    super::primary::check_ports(spec)?;
    Ok(check_engine_networks(spec)?)
}

fn check_form(spec: &ServiceSpec) -> Result<(), ApiError> {
    let template = &spec.task_template;
    let has_other_spec =
        template.plugin_spec.is_some() || template.network_attachment_spec.is_some();
    match (template.runtime.as_str(), &template.container_spec) {
        ("container", Some(container)) if !has_other_spec => check_container_form(container)?,
        ("container", _) => return Err(MalformedSpec::RuntimeMismatch.into()),
        ("plugin", _) => return Err(unsupported::PLUGINS.into()),
        _ => return Err(MalformedSpec::Runtime.into()),
    }

    template.resources.as_ref().map_or(Ok(()), check_resources_form)?;
    Ok(check_mode_form(&spec.mode)?)
}

fn check_template(spec: &ServiceSpec) -> Result<(), ApiError> {
    let template = &spec.task_template;
    template.resources.as_ref().map_or(Ok(()), check_resources)?;
    template.restart_policy.as_ref().map_or(Ok(()), check_restart)?;
    if let Some(placement) = &template.placement {
        // Preferences are not validated. Stack files rely on that, so an unknown one only causes a
        // warning.
        parse_constraints(&placement.constraints)?;
    }
    swarm_types::placement::check_affinity(spec)?;

    let expanded = templates::expand_sample(spec).map_err(ApiError::invalid_argument)?;
    check_references(&expanded)?;
    check_socket_target(spec, &expanded)?;
    super::primary::check_host_name(spec, &expanded.hostname)?;

    // The error may quote an expanded template, and a plan collects the errors of all its services.
    check_container(&expanded).map_err(|error| {
        let mut message = error.to_string();
        if message.len() <= STATUS_TEXT_BYTES_MAX {
            return error.into();
        }

        truncate_status_text(&mut message);
        ApiError::invalid_argument(message)
    })
}

fn check_socket_target(spec: &ServiceSpec, container: &ContainerSpec) -> Result<(), ApiError> {
    // In most images `/var/run` is a link to `/run`.
    let targets = [TASK_SOCKET_TARGET, "/run/docker.sock"].map(Path::new);
    match container.mounts.iter().find(|mount| targets.contains(&Path::new(&mount.target))) {
        Some(mount) if ServiceAccount::rights(&spec.labels).is_some() => {
            Err(ApiError::SocketMount(mount.target.clone()))
        }
        _ => Ok(()),
    }
}
