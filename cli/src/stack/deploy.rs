//! `stack deploy`: creates and updates the objects of a stack.

use super::{DeployArgs, check, with_stack_filter};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::query::{Filters, escape};
use crate::service::{create::CreateResponse, credentials, payloads::ids_by_name, pin, progress, update::StoredService};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use swarm_compose::{IMAGE_LABEL, Stack};
use swarm_types::deploy::StackServiceSpec;
use swarm_types::validate::PREDEFINED_NETWORKS;
use swarm_types::{
    LocalNodeState, NetworkCreate, NetworkCreated, PayloadSpec, RegistryAuth, SCOPE_SWARM, Service, ServiceSpec, TaskSpec, Version,
};

/// When to query the registry for an image's digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResolveImage {
    Always,
    /// Only if the compose file names a different image than before.
    Changed,
    Never,
}

pub(super) fn resolve_mode(text: &str) -> Result<ResolveImage, String> {
    match text {
        "always" => Ok(ResolveImage::Always),
        "changed" => Ok(ResolveImage::Changed),
        "never" => Ok(ResolveImage::Never),
        other => Err(format!("Invalid option {other} for flag --resolve-image")),
    }
}

/// Creates missing objects and updates existing ones. After an error, the objects created so far remain.
pub(super) async fn deploy(args: &DeployArgs, name: &str, cli: &Cli) -> CliResult {
    let stack = args.files.load_stack(name)?;
    if args.detach.is_none() {
        warn(
            "Since --detach=false was not specified, tasks will be created in the background.\n\
             In a future release, --detach=false will become the default.",
        );
    }
    let info = cli.api.swarm_info().await?;
    if info.local_node_state != LocalNodeState::Active || !info.control_available {
        return Err(
            "this node is not a swarm manager. Use \"swarm init\" or \"swarm join\" to connect this node to swarm and try again".into()
        );
    }
    // A manager that counts the nodes hides the cluster's settings only from the clients that admission applies to.
    if info.nodes > 0 && info.cluster.is_none() {
        check::require_admission(&stack, name, cli).await?;
    }
    let deployed = deployed_services(name, cli).await?;
    if args.prune.unwrap_or_default() {
        prune(&stack, &deployed, cli).await?;
    }
    check_external(&stack.external_networks, cli).await?;
    create_networks(&stack.spec.networks, name, cli).await?;
    for (kind, specs) in [("secret", &stack.spec.secrets), ("config", &stack.spec.configs)] {
        for spec in specs {
            store_payload(kind, spec, cli).await?;
        }
    }
    let mut ids = Vec::with_capacity(stack.spec.services.len());
    let payloads = PayloadIds::read(&stack, cli).await?;
    for service in stack.spec.services {
        ids.push(store_service(service, &deployed, &payloads, args, cli).await?);
    }
    if args.detach.unwrap_or(true) {
        return Ok(());
    }
    progress::wait_for_all(&ids, args.quiet.unwrap_or_default(), cli).await
}

/// Returns the deployed services of the stack by name.
async fn deployed_services(name: &str, cli: &Cli) -> CliResult<BTreeMap<String, Service>> {
    let services: Vec<Service> = cli.api.get(&with_stack_filter(Filters::default(), name).url("/services", &[])).await?;
    Ok(services.into_iter().map(|service| (service.spec.name.clone(), service)).collect())
}

/// Removes services that the compose files no longer define.
async fn prune(stack: &Stack, deployed: &BTreeMap<String, Service>, cli: &Cli) -> CliResult {
    let mut failures = Vec::new();
    for (name, service) in deployed.iter().filter(|(name, _)| stack.spec.services.iter().all(|desired| desired.spec.name != **name)) {
        print_line(&format!("Removing service {name}"))?;
        if let Err(failure) = cli.api.delete(&format!("/services/{}", service.id)).await {
            failures.push(failure);
        }
    }
    CliError::join(failures)
}

/// Checks that the external networks exist and have swarm scope.
async fn check_external(names: &[String], cli: &Cli) -> CliResult {
    #[derive(Deserialize)]
    struct NetworkScope {
        #[serde(rename = "Scope", default)]
        scope: String,
    }
    for name in names.iter().filter(|name| !PREDEFINED_NETWORKS.contains(&name.as_str())) {
        let Some(text) = cli.api.find_text(&format!("/networks/{}", escape(name))).await? else {
            return Err(CliError::new(format!(
                "network {name:?} is declared as external, but could not be found. You need to create a swarm-scoped network before the stack is deployed"
            )));
        };
        let network: NetworkScope = serde_json::from_str(&text).map_err(|error| CliError::new(format!("Error reading JSON: {error}")))?;
        if network.scope != SCOPE_SWARM {
            return Err(CliError::new(format!(
                "network {name:?} is declared as external, but it is not in the right scope: {:?} instead of {SCOPE_SWARM:?}",
                network.scope
            )));
        }
    }
    Ok(())
}

async fn create_networks(networks: &[NetworkCreate], stack: &str, cli: &Cli) -> CliResult {
    if networks.is_empty() {
        return Ok(());
    }
    let deployed: Vec<NetworkCreate> = cli.api.get(&with_stack_filter(Filters::default(), stack).url("/networks", &[])).await?;
    for network in networks {
        if let Some(existing) = deployed.iter().find(|other| other.name == network.name) {
            if !has_settings(existing, network) {
                warn(&format!("Ignoring the changed settings of network {}: remove the stack to create it again", network.name));
            }
            continue;
        }
        print_line(&format!("Creating network {}", network.name))?;
        let mut create = network.clone();
        create.name.clone_from(&network.name);
        let created: CliResult<NetworkCreated> = cli.api.post("/networks/create", &create).await;
        let created = created.map_err(|failure| failure.context(&format!("failed to create network {}", network.name)))?;
        if !created.warning.is_empty() {
            warn(&format!("network {}: {}", network.name, created.warning));
        }
    }
    Ok(())
}

/// Allows for the options and subnets that the managers add.
fn has_settings(existing: &NetworkCreate, desired: &NetworkCreate) -> bool {
    let flags = |network: &NetworkCreate| {
        (
            network.internal,
            network.attachable,
            network.enable_ipv6 == Some(true),
            network.options.contains_key(swarm_types::OPTION_ENCRYPTED),
        )
    };
    let subnets = |network: &NetworkCreate| Vec::from_iter(network.ipam.iter().flat_map(|ipam| &ipam.config).map(|c| c.subnet.clone()));
    (&existing.driver, &existing.labels, flags(existing)) == (&desired.driver, &desired.labels, flags(desired))
        && desired.options.iter().all(|(name, value)| existing.options.get(name) == Some(value))
        && subnets(desired).iter().all(|subnet| subnets(existing).contains(subnet))
}

/// The fields of a secret or config that an update needs.
#[derive(Deserialize)]
struct StoredPayload {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Version")]
    version: Version,
}

/// Creates or updates a secret or config. Only the labels can change: the daemon rejects different data.
async fn store_payload(kind: &str, spec: &PayloadSpec, cli: &Cli) -> CliResult {
    let name = &spec.name;
    let Some(text) = cli.api.find_text(&format!("/{kind}s/{}", escape(name))).await? else {
        print_line(&format!("Creating {kind} {name}"))?;
        let created: CliResult<Value> = cli.api.post(&format!("/{kind}s/create"), spec).await;
        return created.map(drop).map_err(|failure| failure.context(&format!("failed to create {kind} {name}")));
    };
    let stored: StoredPayload = serde_json::from_str(&text).map_err(|error| CliError::new(format!("Error reading JSON: {error}")))?;
    let path = format!("/{kind}s/{}/update?version={}", stored.id, stored.version.index);
    let updated = cli.api.post_empty(&path, Some(spec)).await;
    updated.map_err(|failure| failure.context(&format!("failed to update {kind} {name}")))
}

/// Ids, by name, of the secrets and configs that the stack's services use.
#[derive(Default)]
struct PayloadIds {
    secrets: BTreeMap<String, String>,
    configs: BTreeMap<String, String>,
}

impl PayloadIds {
    async fn read(stack: &Stack, cli: &Cli) -> CliResult<Self> {
        let containers = || stack.spec.services.iter().filter_map(|service| service.spec.task_template.container_spec.as_ref());
        let secrets = containers().flat_map(|container| &container.secrets).map(|secret| secret.secret_name.as_str());
        let configs = containers().flat_map(|container| &container.configs).map(|config| config.config_name.as_str());
        Ok(Self { secrets: ids_by_name("secret", secrets, cli).await?, configs: ids_by_name("config", configs, cli).await? })
    }

    fn fill_in(&self, service: &mut StackServiceSpec) -> CliResult {
        let key = service.spec.name.clone();
        let Some(container) = service.spec.task_template.container_spec.as_mut() else { return Ok(()) };
        let missing = |kind: &str, name: &str| CliError::new(format!("service {key}: {kind} not found: {name}"));
        for secret in &mut container.secrets {
            let id = self.secrets.get(&secret.secret_name).ok_or_else(|| missing("secret", &secret.secret_name))?;
            secret.secret_id.clone_from(id);
        }
        for config in &mut container.configs {
            let id = self.configs.get(&config.config_name).ok_or_else(|| missing("config", &config.config_name))?;
            config.config_id.clone_from(id);
            let credentials = container.privileges.as_mut().and_then(|privileges| privileges.credential_spec.as_mut());
            if let Some(credentials) = credentials.filter(|_| config.runtime.is_some()) {
                credentials.config.clone_from(id);
            }
        }
        Ok(())
    }
}

/// Creates or updates a service and returns its id.
async fn store_service(
    mut service: StackServiceSpec,
    deployed: &BTreeMap<String, Service>,
    payloads: &PayloadIds,
    args: &DeployArgs,
    cli: &Cli,
) -> CliResult<String> {
    payloads.fill_in(&mut service)?;
    let StackServiceSpec { spec, .. } = &mut service;
    let name = spec.name.clone();
    let resolve = args.resolve_image;
    let image = spec.task_template.container_spec.as_ref().filter(|_| args.with_registry_auth.unwrap_or_default());
    let auth = match image {
        Some(container) => credentials::for_image(&container.image, cli)?,
        None => None,
    };
    let auth = auth.as_ref();
    let Some(stored) = deployed.get(&name) else {
        print_line(&format!("Creating service {name}"))?;
        let warning = pin_image(&mut spec.task_template, resolve != ResolveImage::Never, auth, cli).await;
        let response: CliResult<CreateResponse> = cli.api.post_with_auth("/services/create", spec, auth).await;
        let response = response.map_err(|failure| failure.context(&format!("failed to create service {name}")))?;
        response.warnings.into_iter().flatten().chain(warning).for_each(|warning| warn(&warning));
        return Ok(response.id);
    };
    print_line(&format!("Updating service {name} (id: {})", stored.id))?;
    // The fields that are carried over must come from the version being replaced, so read the service again.
    let fresh = StoredService::read(stored.id.as_str(), cli).await?;
    let before = fresh.spec()?;
    let warning = resolve_updated_image(spec, &before, resolve, auth, cli).await;
    // Resetting the counter of an earlier `--force` would make the next `--force` ineffective.
    spec.task_template.force_update = before.task_template.force_update;
    let warnings = fresh.replace(spec, auth, cli).await;
    let warnings = warnings.map_err(|failure| failure.context(&format!("failed to update service {name}")))?;
    warnings.into_iter().chain(warning).for_each(|warning| warn(&warning));
    Ok(stored.id.to_string())
}

/// Keeps the `platform` of the compose file, which the platforms of the image would replace.
async fn pin_image(task: &mut TaskSpec, resolve: bool, auth: Option<&RegistryAuth>, cli: &Cli) -> Option<String> {
    let chosen = task.placement.clone().filter(|placement| !placement.platforms.is_empty());
    let warning = pin::pin(task, resolve, auth, cli).await;
    task.placement = chosen.or(task.placement.take());
    warning
}

/// Pins the image. If the image is unchanged and `resolve` allows it, reuses the deployed digest and platforms instead.
async fn resolve_updated_image(
    spec: &mut ServiceSpec,
    before: &ServiceSpec,
    resolve: ResolveImage,
    auth: Option<&RegistryAuth>,
    cli: &Cli,
) -> Option<String> {
    let same = before.labels.get(IMAGE_LABEL) == spec.labels.get(IMAGE_LABEL);
    if resolve == ResolveImage::Always || !same {
        return pin_image(&mut spec.task_template, resolve != ResolveImage::Never, auth, cli).await;
    }
    let kept = &before.task_template;
    let task = &mut spec.task_template;
    if let (Some(kept), Some(container)) = (&kept.container_spec, &mut task.container_spec) {
        container.image.clone_from(&kept.image);
    }
    if let (Some(kept), Some(placement)) = (&kept.placement, &mut task.placement)
        && placement.platforms.is_empty()
    {
        placement.platforms.clone_from(&kept.platforms);
    }
    None
}
