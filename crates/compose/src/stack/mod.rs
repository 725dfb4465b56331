//! Converts a project into the objects of one stack.

pub(crate) mod build;
mod compose_keys;
mod container;
pub(crate) mod context;
mod dependencies;
mod deploy;
pub(crate) mod environment;
mod hooks;
mod host_access;
mod ignored_keys;
mod mounts;
mod networks;
mod payloads;
pub(crate) mod ports;
mod project_data;
mod service;
mod sidecar;
pub(crate) mod unsupported;

pub use build::{Build, Dockerfile, ServiceBuild};
pub use context::{IMAGE_LABEL, NAMESPACE_LABEL};
pub use payloads::SecretSource;

use crate::error::Result;
use crate::node::Node;
use crate::value::Value;
use crate::{ComposeError, LoadOptions, Project};
use context::StackContext;
use dependencies::DependencyGraph;
use ports::HostAddressPorts;
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::ServiceSpec;
use swarm_types::deploy::{ComposeProject, PullPolicy, StackServiceSpec, StackSpec};

#[derive(Debug, Clone)]
pub struct Stack {
    /// The objects, sorted by their keys in the compose files. Unused networks are omitted.
    pub spec: StackSpec,
    /// By the name of a secret. A secret with a driver or with its value in a compose file has no
    /// entry.
    pub secret_sources: BTreeMap<String, SecretSource>,
    /// By the full name of a service. The caller builds these images, or calls
    /// [`Self::keep_deployed_images`].
    pub builds: BTreeMap<String, ServiceBuild>,
    /// Warnings about options that have no effect.
    pub warnings: Vec<String>,
    /// The one of the warnings that says what `--compose` would change.
    pub dialect_note: Option<String>,
    /// Whether the text of the files holds the value of a secret. It must then not be stored.
    pub has_inline_secret: bool,
    host_address_ports: Vec<HostAddressPorts>,
}

impl Stack {
    /// Rejects a port with a host address, unless its service already publishes it. `deployed`
    /// finds a service by its name.
    pub fn check_host_addresses<'a>(
        &self,
        deployed: impl Fn(&str) -> Option<&'a ServiceSpec>,
    ) -> Result<()> {
        self.host_address_ports
            .iter()
            .try_for_each(|ports| ports.reject_new(deployed(&ports.service_name)))
    }

    /// Whether [`Self::check_host_addresses`] needs the deployed services.
    #[must_use]
    pub fn has_host_addresses(&self) -> bool {
        !self.host_address_ports.is_empty()
    }

    /// Removes the builds that `pull_policy: build` asks for from [`Self::builds`], and returns
    /// them. That includes the other services with the same image.
    pub fn take_required_builds(&mut self) -> BTreeMap<String, ServiceBuild> {
        let policies = self.spec.project.iter().flat_map(|project| &project.pull_policies);
        let tags: BTreeSet<_> = policies
            .filter(|(_, policy)| **policy == PullPolicy::Build)
            .filter_map(|(service, _)| Some(self.builds.get(service)?.tag.clone()))
            .collect();

        let builds = std::mem::take(&mut self.builds).into_iter();
        let (required, others) = builds.partition(|(_, build)| tags.contains(&build.tag));
        self.builds = others;
        required
    }

    /// Prepares a deployment that builds nothing. `deployed` finds a service by its name. Returns a
    /// warning for each of [`Self::builds`].
    pub fn keep_deployed_images<'a>(
        &mut self,
        deployed: impl Fn(&str) -> Option<&'a ServiceSpec>,
    ) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        for StackServiceSpec { spec, .. } in &mut self.spec.services {
            let Some(build) = self.builds.get(&spec.name) else { continue };
            let effect = if build.keep_deployed_image(spec, deployed(&spec.name))? {
                "keeps its deployed build"
            } else {
                "is not built"
            };
            warnings.push(format!(
                "service {}: {effect}; `swarm stack deploy --build` builds it",
                build.key
            ));
        }
        Ok(warnings)
    }
}

impl Project {
    /// Converts the project into the stack `namespace`. Fails if the stack would lack a setting
    /// that protects it.
    pub fn stack(&self, namespace: &str, load_options: &LoadOptions<'_>) -> Result<Stack> {
        // This comes first, because an empty variable may cause any other error.
        if let Some((path, names)) = self.unread_variables.first_key_value() {
            return Err(ComposeError::UnreadDotEnv { path: path.clone(), names: names.clone() });
        }
        if let Some(unknown) = self.unknown_variable.clone() {
            return Err(ComposeError::UnreadableDotEnv {
                path: unknown.path,
                name: unknown.name,
                reason: unknown.reason,
            });
        }

        let stack = self.convert(namespace, load_options)?;
        unsupported::check_confining_keys(&self.context(namespace, load_options)?)?;
        Ok(stack)
    }

    fn convert(&self, namespace: &str, load_options: &LoadOptions<'_>) -> Result<Stack> {
        let context = self.context(namespace, load_options)?;
        unsupported::check(&context)?;
        context.check_distinct_names()?;

        let dependencies = DependencyGraph::read(&context)?;
        let migrations = dependencies.migrations();
        let mut services = Vec::new();
        let mut detected_port_labels = BTreeMap::new();
        for (key, node) in context.section("services") {
            let mut spec = service::spec(&context, key, node, migrations.contains(key.as_str()))?;
            let port_labels = compose_keys::apply(&context, node, &mut spec)?;
            if !port_labels.is_empty() {
                detected_port_labels.insert(spec.name.clone(), port_labels);
            }
            host_access::apply_keys(&context, node, &mut spec)?;
            services.push(StackServiceSpec {
                spec,
                depends_on: dependencies.for_service(&context, key),
            });
        }
        compose_keys::aliases::add_to_services(&context, &mut services)?;

        let networks = networks::for_stack(&context)?;
        let secrets = payloads::for_stack(&context, payloads::SECRETS)?;
        let configs = payloads::for_stack(&context, payloads::CONFIGS)?;
        let project = project_data::describe_project(&context, &services)?
            .map(|project| ComposeProject { detected_port_labels, ..project });
        let disabled_services =
            self.disabled_services.iter().map(|key| context.service_name(key)).collect();
        Ok(Stack {
            has_inline_secret: self.has_inline_secret(),
            spec: StackSpec { networks, secrets, configs, services, disabled_services, project },
            secret_sources: payloads::secret_sources(&context)?,
            host_address_ports: HostAddressPorts::for_stack(&context)?,
            builds: build::for_stack(&context)?,
            warnings: unsupported::warnings(&context)?,
            // All conversions above add to it.
            dialect_note: context.project.dialect_differences.warning(),
        })
    }

    /// Whether [`Self::host_options`] affects the stack.
    #[must_use]
    pub fn has_host_keys(&self) -> bool {
        let mut services =
            self.tree.get("services").and_then(Value::as_mapping).into_iter().flatten();
        services.any(|(_, service)| !host_access::find_keys(&Node::new("", service)).is_empty())
    }

    fn has_inline_secret(&self) -> bool {
        let secrets = self.tree.get("secrets").and_then(Value::as_mapping);
        secrets
            .is_some_and(|secrets| secrets.values().any(|secret| secret.get("content").is_some()))
    }

    /// Returns the [`Stack::warnings`], also for a project that is not complete enough for a stack.
    pub fn ignored_option_warnings(&self, load_options: &LoadOptions<'_>) -> Result<Vec<String>> {
        if load_options.dialect == crate::Dialect::Stack && load_options.interpolate {
            // A conversion records what `--compose` would change, up to its first error.
            drop(self.convert("s", load_options));
        }
        unsupported::warnings(&self.context("", load_options)?)
    }

    pub(crate) fn context<'a>(
        &'a self,
        namespace: &'a str,
        load_options: &'a LoadOptions<'a>,
    ) -> Result<StackContext<'a>> {
        let mut sections = BTreeMap::new();
        for name in ["services", "networks", "volumes", "secrets", "configs"] {
            let section = self.tree.get(name).unwrap_or(&Value::Null);
            sections.insert(name, Node::new(name, section).entries()?);
        }
        Ok(StackContext { namespace, sections, project: self, load_options })
    }
}
