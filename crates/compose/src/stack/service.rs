//! Builds the spec of one service.

use super::context::{IMAGE_LABEL, StackContext};
use super::{container, deploy, networks};
use crate::ComposeError;
use crate::error::Result;
use crate::node::Node;
use swarm_types::validate::{ImageReference, check_service_name};
use swarm_types::{
    EndpointMode, EndpointSpec, PortConfig, RestartCondition, RestartPolicy, ServiceSpec, TaskSpec,
};

/// By default a migration is a replicated job with one attempt, as in Compose.
pub(super) fn spec(
    context: &StackContext<'_>,
    key: &str,
    node: &Node<'_>,
    is_migration: bool,
) -> Result<ServiceSpec> {
    let deploy = node.get("deploy");
    let image = super::build::image_name(context, key, node)?;
    ImageReference::parse(&image).map_err(|error| ComposeError::Image {
        service: key.to_owned(),
        reason: error.to_string(),
    })?;

    let name = context.service_name(key);
    let hint =
        if key.contains('.') && !context.is_compose() { "; --compose allows dots" } else { "" };
    check_service_name(&name)
        .map_err(|error| ComposeError::service(key, format!("{error}{hint}")))?;

    let mut labels = deploy
        .as_ref()
        .and_then(|deploy| deploy.get("labels"))
        .map(|labels| labels.labels())
        .transpose()?
        .unwrap_or_default();
    labels.extend(super::sidecar::labels(context, node)?);
    labels.extend(super::hooks::labels(context, node)?);
    labels.insert(IMAGE_LABEL.to_owned(), image);
    let (ports, bound_ports) = super::ports::for_service(context, node)?;
    super::ports::add_bound_ports(node, bound_ports, &mut labels)?;
    if context.is_compose() {
        swarm_types::deploy::add_compose_labels(&mut labels);
    }

    let policy = |key: &str| {
        deploy
            .as_ref()
            .and_then(|deploy| deploy.get(key))
            .map(|node| deploy::policy(&node))
            .transpose()
    };
    let default_restart = if is_migration {
        Some(RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() })
    } else {
        None
    };
    Ok(ServiceSpec {
        name,
        labels: context.labels(labels),
        mode: deploy::mode(node, deploy.as_ref(), is_migration)?,
        task_template: TaskSpec {
            container_spec: Some(container::spec(context, key, node)?),
            resources: deploy::resources(node, deploy.as_ref())?,
            restart_policy: deploy::restart(node, deploy.as_ref())?.or(default_restart),
            placement: Some(deploy::placement(node, deploy.as_ref())?),
            networks: networks::for_service(context, key, node)?,
            log_driver: container::log_driver(node)?,
            ..TaskSpec::default()
        },
        endpoint_spec: Some(endpoint(ports, deploy.as_ref())?),
        update_config: policy("update_config")?,
        rollback_config: policy("rollback_config")?,
        ..ServiceSpec::default()
    })
}

fn endpoint(mut ports: Vec<PortConfig>, deploy: Option<&Node<'_>>) -> Result<EndpointSpec> {
    let mode = deploy.and_then(|deploy| deploy.get("endpoint_mode"));
    let mode = mode.map(|mode| {
        mode.text()?
            .to_lowercase()
            .parse::<EndpointMode>()
            .map_err(|error| mode.invalid(error.to_string()))
    });

    ports.sort_by_key(|port| port.published_port);
    Ok(EndpointSpec { mode: mode.transpose()?, ports })
}
