//! `stack deploy`: creates and updates the objects of a stack.

use super::rm::NamedNetwork;
use super::{DeployArgs, files, of_stack};
use crate::cli::Session;
use crate::error::{Failure, Outcome};
use crate::output::{print_line, warn};
use crate::query::{Filters, escape};
use crate::service::{credentials, payloads::ids_of, pin, progress, update::Stored};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use swarm_compose::{IMAGE_LABEL, Stack, StackNetwork, StackService};
use swarm_types::validate::PREDEFINED_NETWORKS;
use swarm_types::{LocalNodeState, NetworkCreated, PayloadSpec, RegistryAuth, SCOPE_SWARM, Service, ServiceSpec, Version};

/// When to query the registry for an image's digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resolve {
    Always,
    /// Only if the compose file names a different image than before.
    Changed,
    Never,
}

pub(super) fn resolve_mode(text: &str) -> Result<Resolve, String> {
    match text {
        "always" => Ok(Resolve::Always),
        "changed" => Ok(Resolve::Changed),
        "never" => Ok(Resolve::Never),
        other => Err(format!("Invalid option {other} for flag --resolve-image")),
    }
}

impl fmt::Display for Resolve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Always => "always",
            Self::Changed => "changed",
            Self::Never => "never",
        })
    }
}

/// Creates missing objects and updates existing ones. After an error, the objects created so far remain.
pub(super) async fn deploy(args: &DeployArgs, name: &str, session: &Session) -> Outcome {
    let project = args.files.load(true)?;
    let stack = project.stack(name, &files::surroundings(&[])).map_err(|error| Failure::new(error.to_string()))?;
    stack.warnings.iter().for_each(|warning| warn(warning));
    if args.detach.is_none() {
        warn(
            "Since --detach=false was not specified, tasks will be created in the background.\n\
             In a future release, --detach=false will become the default.",
        );
    }
    let info = session.api.swarm_info().await?;
    if info.local_node_state != LocalNodeState::Active || !info.control_available {
        return Err("this node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again".into());
    }
    let there = existing(name, session).await?;
    if args.prune.unwrap_or_default() {
        prune(&stack, &there, session).await?;
    }
    check_external(&stack.external_networks, session).await?;
    create_networks(&stack.networks, name, session).await?;
    for (kind, specs) in [("secret", &stack.secrets), ("config", &stack.configs)] {
        for spec in specs {
            store_payload(kind, spec, session).await?;
        }
    }
    let mut ids = Vec::with_capacity(stack.services.len());
    let payloads = Payloads::read(&stack, session).await?;
    for service in stack.services {
        ids.push(store_service(service, &there, &payloads, args, session).await?);
    }
    if args.detach.unwrap_or(true) {
        return Ok(());
    }
    progress::wait_for_all(&ids, args.quiet.unwrap_or_default(), session).await
}

/// Returns the deployed services of the stack by name.
async fn existing(name: &str, session: &Session) -> Outcome<BTreeMap<String, Service>> {
    let services: Vec<Service> = session.api.get(&of_stack(Filters::default(), name).on("/services", &[])).await?;
    Ok(services.into_iter().map(|service| (service.spec.name.clone(), service)).collect())
}

/// Removes services that the compose files no longer define.
async fn prune(stack: &Stack, there: &BTreeMap<String, Service>, session: &Session) -> Outcome {
    let mut failures = Vec::new();
    for (name, service) in there.iter().filter(|(name, _)| stack.services.iter().all(|wanted| wanted.spec.name != **name)) {
        print_line(&format!("Removing service {name}"))?;
        if let Err(failure) = session.api.delete(&format!("/services/{}", service.id)).await {
            failures.push(failure);
        }
    }
    Failure::join(failures)
}

/// Checks that the external networks exist and have swarm scope.
async fn check_external(names: &[String], session: &Session) -> Outcome {
    #[derive(Deserialize)]
    struct Found {
        #[serde(rename = "Scope", default)]
        scope: String,
    }
    for name in names.iter().filter(|name| !PREDEFINED_NETWORKS.contains(&name.as_str())) {
        let Some(text) = session.api.find_text(&format!("/networks/{}", escape(name))).await? else {
            return Err(Failure::new(format!(
                "network {name:?} is declared as external, but could not be found. You need to create a swarm-scoped network before the stack is deployed"
            )));
        };
        let found: Found = serde_json::from_str(&text).map_err(|error| Failure::new(format!("Error reading JSON: {error}")))?;
        if found.scope != SCOPE_SWARM {
            return Err(Failure::new(format!(
                "network {name:?} is declared as external, but it is not in the right scope: {:?} instead of {SCOPE_SWARM:?}",
                found.scope
            )));
        }
    }
    Ok(())
}

async fn create_networks(networks: &[StackNetwork], stack: &str, session: &Session) -> Outcome {
    if networks.is_empty() {
        return Ok(());
    }
    let there: Vec<NamedNetwork> = session.api.get(&of_stack(Filters::default(), stack).on("/networks", &[])).await?;
    for network in networks.iter().filter(|network| there.iter().all(|there| there.name != network.name)) {
        print_line(&format!("Creating network {}", network.name))?;
        let mut create = network.create.clone();
        create.name.clone_from(&network.name);
        let made: Outcome<NetworkCreated> = session.api.post("/networks/create", &create).await;
        made.map_err(|failure| failure.about(&format!("failed to create network {}", network.name)))?;
    }
    Ok(())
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
async fn store_payload(kind: &str, spec: &PayloadSpec, session: &Session) -> Outcome {
    let name = &spec.name;
    let Some(text) = session.api.find_text(&format!("/{kind}s/{}", escape(name))).await? else {
        print_line(&format!("Creating {kind} {name}"))?;
        let made: Outcome<Value> = session.api.post(&format!("/{kind}s/create"), spec).await;
        return made.map(drop).map_err(|failure| failure.about(&format!("failed to create {kind} {name}")));
    };
    let stored: StoredPayload = serde_json::from_str(&text).map_err(|error| Failure::new(format!("Error reading JSON: {error}")))?;
    let path = format!("/{kind}s/{}/update?version={}", stored.id, stored.version.index);
    let updated = session.api.post_empty(&path, Some(spec)).await;
    updated.map_err(|failure| failure.about(&format!("failed to update {kind} {name}")))
}

/// Ids, by name, of the secrets and configs that the stack's services use.
#[derive(Default)]
struct Payloads {
    secrets: BTreeMap<String, String>,
    configs: BTreeMap<String, String>,
}

impl Payloads {
    async fn read(stack: &Stack, session: &Session) -> Outcome<Self> {
        let containers = || stack.services.iter().filter_map(|service| service.spec.task_template.container_spec.as_ref());
        let secrets = containers().flat_map(|container| &container.secrets).map(|secret| secret.secret_name.as_str());
        let configs = containers().flat_map(|container| &container.configs).map(|config| config.config_name.as_str());
        Ok(Self { secrets: ids_of("secret", secrets, session).await?, configs: ids_of("config", configs, session).await? })
    }

    fn fill_in(&self, service: &mut StackService) -> Outcome {
        let key = service.key.clone();
        let Some(container) = service.spec.task_template.container_spec.as_mut() else { return Ok(()) };
        let missing = |kind: &str, name: &str| Failure::new(format!("service {key}: {kind} not found: {name}"));
        for secret in &mut container.secrets {
            let id = self.secrets.get(&secret.secret_name).ok_or_else(|| missing("secret", &secret.secret_name))?;
            secret.secret_id.clone_from(id);
        }
        for config in &mut container.configs {
            let id = self.configs.get(&config.config_name).ok_or_else(|| missing("config", &config.config_name))?;
            config.config_id.clone_from(id);
        }
        Ok(())
    }
}

/// Creates or updates a service and returns its id.
async fn store_service(
    mut service: StackService,
    there: &BTreeMap<String, Service>,
    payloads: &Payloads,
    args: &DeployArgs,
    session: &Session,
) -> Outcome<String> {
    payloads.fill_in(&mut service)?;
    let StackService { spec, .. } = &mut service;
    let name = spec.name.clone();
    let resolve = args.resolve_image;
    let image = spec.task_template.container_spec.as_ref().filter(|_| args.with_registry_auth.unwrap_or_default());
    let auth = match image {
        Some(container) => credentials::of_image(&container.image, session)?,
        None => None,
    };
    let auth = auth.as_ref();
    let Some(stored) = there.get(&name) else {
        print_line(&format!("Creating service {name}"))?;
        let warning = pin::pin(&mut spec.task_template, resolve != Resolve::Never, auth, session).await;
        let answer: Outcome<Answer> = session.api.post_with("/services/create", spec, auth).await;
        let answer = answer.map_err(|failure| failure.about(&format!("failed to create service {name}")))?;
        answer.warnings.into_iter().flatten().chain(warning).for_each(|warning| warn(&warning));
        return Ok(answer.id);
    };
    print_line(&format!("Updating service {name} (id: {})", stored.id))?;
    // The fields that are carried over must come from the version being replaced, so read the service again.
    let fresh = Stored::read(stored.id.as_str(), session).await?;
    let before = fresh.spec()?;
    let warning = keep_image(spec, &before, resolve, auth, session).await;
    // Resetting the counter of an earlier `--force` would make the next `--force` ineffective.
    spec.task_template.force_update = before.task_template.force_update;
    let warnings = fresh.replace(spec, auth, session).await;
    let warnings = warnings.map_err(|failure| failure.about(&format!("failed to update service {name}")))?;
    warnings.into_iter().chain(warning).for_each(|warning| warn(&warning));
    Ok(stored.id.to_string())
}

/// Pins the image. If the image is unchanged and `resolve` allows it, reuses the deployed digest and platforms instead.
async fn keep_image(
    spec: &mut ServiceSpec,
    before: &ServiceSpec,
    resolve: Resolve,
    auth: Option<&RegistryAuth>,
    session: &Session,
) -> Option<String> {
    let same = before.labels.get(IMAGE_LABEL) == spec.labels.get(IMAGE_LABEL);
    if resolve == Resolve::Always || !same {
        return pin::pin(&mut spec.task_template, resolve != Resolve::Never, auth, session).await;
    }
    let (kept, task) = (&before.task_template, &mut spec.task_template);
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

#[derive(Debug, Deserialize, Serialize)]
struct Answer {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Warnings", default)]
    warnings: Option<Vec<String>>,
}
