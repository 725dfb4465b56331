//! Builds the spec of one service, including its published ports.

use super::context::{IMAGE_LABEL, StackContext};
use super::{container, deploy, networks};
use crate::ComposeError;
use crate::error::Result;
use crate::node::Node;
use swarm_types::validate::{ImageReference, check_service_name};
use swarm_types::{EndpointMode, EndpointSpec, PortConfig, RestartCondition, RestartPolicy, ServiceSpec, TaskSpec};

/// By default a migration is a replicated job with one attempt, as in Compose.
pub(super) fn spec(context: &StackContext<'_>, key: &str, node: &Node<'_>, is_migration: bool) -> Result<ServiceSpec> {
    let deploy = node.get("deploy");
    let image = super::build::image_name(context, key, node)?;
    ImageReference::parse(&image).map_err(|error| ComposeError::Image { service: key.to_owned(), reason: error.to_string() })?;
    let name = context.scoped_name(key);
    check_service_name(&name).map_err(|error| ComposeError::service(key, error.to_string()))?;
    let mut labels = deploy.as_ref().and_then(|deploy| deploy.get("labels")).map(|labels| labels.labels()).transpose()?.unwrap_or_default();
    labels.extend(super::sidecar::labels(context, node)?);
    labels.insert(IMAGE_LABEL.to_owned(), image);
    let policy = |key: &str| deploy.as_ref().and_then(|deploy| deploy.get(key)).map(|node| deploy::policy(&node)).transpose();
    let default_restart = is_migration.then(|| RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() });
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
        endpoint_spec: Some(endpoint(node, deploy.as_ref())?),
        update_config: policy("update_config")?,
        rollback_config: policy("rollback_config")?,
        ..ServiceSpec::default()
    })
}

/// Returns the port options that have no effect.
pub(super) fn ignored_keys(service: &Node<'_>) -> Result<Vec<String>> {
    let ports = service.get("ports").map_or_else(|| Ok(Vec::new()), |ports| ports.items())?;
    Ok(ports.iter().flat_map(|port| port.present_keys("ports", &["app_protocol"])).collect())
}

fn endpoint(node: &Node<'_>, deploy: Option<&Node<'_>>) -> Result<EndpointSpec> {
    let mode = deploy.and_then(|deploy| deploy.get("endpoint_mode"));
    let mode = mode.map(|mode| mode.text()?.to_lowercase().parse::<EndpointMode>().map_err(|error| mode.invalid(error.to_string())));
    let mut ports = ports(node)?;
    ports.sort_by_key(|port| port.published_port);
    Ok(EndpointSpec { mode: mode.transpose()?, ports })
}

/// Returns the ports in file order.
fn ports(service: &Node<'_>) -> Result<Vec<PortConfig>> {
    let mut ports = Vec::new();
    for item in service.get("ports").map_or_else(|| Ok(Vec::new()), |ports| ports.items())? {
        ports.extend(port(&item)?);
    }
    Ok(ports)
}

/// Converts a port in long syntax. `published` may be a range.
fn port(node: &Node<'_>) -> Result<Vec<PortConfig>> {
    node.check_keys(&["name", "mode", "host_ip", "target", "published", "protocol", "app_protocol"])?;
    let target = node.get("target").map_or_else(|| Err(node.invalid("must have a target")), |target| target.integer::<u16>())?;
    let published = match node.get("published") {
        None => 0..=0,
        Some(published) => {
            let text = published.text()?;
            let range = if text.is_empty() { Some(0..=0) } else { crate::short::port::range(&text) };
            range.ok_or_else(|| published.invalid(format!("invalid hostPort: {text}")))?
        }
    };
    let word = |key: &str| node.get(key).map(|word| word.text().map(|text| (word, text))).transpose();
    let protocol = word("protocol")?.map(|(node, text)| text.parse().map_err(|_| node.invalid(format!("invalid proto: {text}"))));
    let publish_mode = word("mode")?.map(|(node, text)| {
        text.parse().map_err(|_| node.invalid(format!("invalid publish mode value ({text}): must be either 'ingress' or 'host'")))
    });
    let port = PortConfig {
        name: word("name")?.map(|(_, text)| text).unwrap_or_default(),
        protocol: protocol.transpose()?.unwrap_or_default(),
        target_port: target.into(),
        published_port: 0,
        publish_mode: publish_mode.transpose()?.unwrap_or_default(),
    };
    Ok(published.map(|published_port| PortConfig { published_port, ..port.clone() }).collect())
}
