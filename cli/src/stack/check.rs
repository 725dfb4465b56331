//! `stack check`: lists what a deployer may not deploy, and the command that grants it.

use super::endpoint;
use super::images::CONCURRENT_QUERIES_MAX;
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::service::pin::{RegistryAccess, query_distribution};
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeSet;
use swarm_client::paths;
use swarm_compose::Stack;
use swarm_types::access::{
    Grant, GrantKind, Grants, StackCheck, StackStatus, Violation, format_violations,
};
use swarm_types::host_access::{HostOption, StackHostAccess};
use swarm_types::lookup::Lookup;
use swarm_types::validate::ImageReference;
use swarm_types::{PayloadSpec, ServiceSpec};

pub(super) async fn check(stack: &Stack, name: &str, cli: &Cli) -> CliResult {
    let mut violations: Vec<Violation> =
        endpoint::post(&paths::check_stack(name), &to_request(stack), cli).await?;
    let status: Option<StackStatus> = cli.api.find(&paths::inspect_stack(name)).await?;
    let grants =
        status.and_then(|status| status.policy).map(|policy| policy.grants).unwrap_or_default();

    // The manager would refuse to ask a registry without a grant.
    let is_refused = |spec: &ServiceSpec| {
        violations
            .iter()
            .any(|found| found.field == "Image" && found.object == format!("service {}", spec.name))
    };
    let mut specs: Vec<_> = stack
        .spec
        .services
        .iter()
        .map(|service| &service.spec)
        .filter(|spec| !is_refused(spec))
        .collect();
    let mut seen = BTreeSet::new();
    specs.retain(|spec| {
        seen.insert(
            spec.task_template.container_spec.as_ref().map(|container| container.image.clone()),
        )
    });

    let images = stream::iter(specs).map(|spec| check_image(spec, name, &grants, cli));
    let image_violations: Vec<_> = images.buffered(CONCURRENT_QUERIES_MAX).collect().await;
    violations.extend(image_violations.into_iter().flatten());

    if violations.is_empty() {
        return print_line(&format!("Stack {name} needs no further grant."));
    }
    print_line(&format_violations(violations, name))?;
    Err(CliError::silent(1))
}

/// A check also names the grants for the keys that a deployment would ignore.
pub(super) fn grantable_options(access: StackHostAccess) -> Vec<HostOption> {
    if access.enabled { HostOption::ALL.to_vec() } else { Vec::new() }
}

fn to_request(stack: &Stack) -> StackCheck {
    let without_data =
        |spec: &PayloadSpec| PayloadSpec { data: Default::default(), ..spec.clone() };
    let mut services: Vec<_> =
        stack.spec.services.iter().map(|service| service.spec.clone()).collect();

    // Without a grant, a relative bind of a project becomes configs or a volume.
    let project = stack.spec.project.as_ref();
    let is_relative =
        |source: &str| project.is_some_and(|project| project.relative_binds.contains_key(source));
    for container in
        services.iter_mut().filter_map(|spec| spec.task_template.container_spec.as_mut())
    {
        container.mounts.retain(|mount| !is_relative(&mount.source));
    }

    StackCheck {
        services,
        networks: stack.spec.networks.clone(),
        secrets: stack.spec.secrets.iter().map(without_data).collect(),
        configs: stack.spec.configs.iter().map(without_data).collect(),
    }
}

/// Admission does not know where an image is. A node refuses to start a task from its own copy
/// without a grant.
async fn check_image(
    spec: &ServiceSpec,
    stack: &str,
    grants: &Grants,
    cli: &Cli,
) -> Option<Violation> {
    let container = spec.task_template.container_spec.as_ref()?;
    let image = ImageReference::parse(&container.image).ok()?.with_default_tag();
    let repository = repository_of(image.clone());

    let mut granted =
        grants.values(GrantKind::Image).filter_map(|value| ImageReference::parse(value).ok());
    let belongs_to_stack = repository.split(['/', '_']).next() == Some(stack);
    if belongs_to_stack || granted.any(|granted| repository_of(granted) == repository) {
        return None;
    }

    let name = image.familiar();
    let grant = Grant::new(GrantKind::Image, repository);
    let access = RegistryAccess { auth: None, stack: Some(stack) };
    // Only an admin learns which foreign images the nodes have.
    let distribution = match query_distribution(&image, access, cli).await {
        Lookup::Found(distribution) => distribution,
        // A registry refuses the look-up of a repository that it lacks.
        Lookup::Absent | Lookup::Unknown(_) => {
            warn(&format!(
                "WARNING: no registry offers image {name} without a login; if only nodes have it, \
                 the stack needs {grant}"
            ));
            return None;
        }
    };

    // A registry describes a manifest, and a node the config of its image.
    let is_from_node = distribution.descriptor.media_type.contains(".config.");
    if !is_from_node {
        return None;
    }

    Some(Violation {
        object: format!("service {}", spec.name),
        field: "Image".to_owned(),
        message: format!("{name} exists only on nodes"),
        grant: Some(grant),
    })
}

fn repository_of(image: ImageReference) -> String {
    ImageReference { tag: None, digest: None, ..image }.familiar()
}
