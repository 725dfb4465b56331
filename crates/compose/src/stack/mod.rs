//! Converts a project into the objects of one stack.

mod container;
mod deploy;
pub(crate) mod environment;
mod mounts;
mod networks;
mod payloads;
mod service;
pub(crate) mod unsupported;

pub use networks::StackNetwork;

use crate::load::Surroundings;
use crate::node::Node;
use crate::{ComposeError, Project};
use serde_norway::Value;
use std::collections::BTreeMap;
use swarm_types::{Labels, PayloadSpec, ServiceSpec};

type Result<T> = std::result::Result<T, ComposeError>;

/// The label that holds the stack's name on each of its objects.
pub const NAMESPACE_LABEL: &str = "com.docker.stack.namespace";
/// The label that records a service's image as written in the compose file, before it is pinned to a digest.
pub const IMAGE_LABEL: &str = "com.docker.stack.image";

/// The objects of a stack, sorted by their keys in the compose files.
#[derive(Debug, Clone)]
pub struct Stack {
    /// The networks to create. Unused networks are omitted.
    pub networks: Vec<StackNetwork>,
    /// The networks that must already exist.
    pub external_networks: Vec<String>,
    pub secrets: Vec<PayloadSpec>,
    pub configs: Vec<PayloadSpec>,
    /// Secret and config references have only names. The caller fills in the ids.
    pub services: Vec<StackService>,
    /// Warnings about options that have no effect.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct StackService {
    /// The service's key under `services`.
    pub key: String,
    pub spec: ServiceSpec,
}

/// The inputs that the conversion of every object needs.
pub(crate) struct Plan<'a> {
    namespace: &'a str,
    sections: BTreeMap<&'static str, BTreeMap<String, Node<'a>>>,
    project: &'a Project,
    around: &'a Surroundings<'a>,
}

impl Plan<'_> {
    /// Prefixes `key` with the stack's name.
    fn scope(&self, key: &str) -> String {
        format!("{}_{key}", self.namespace)
    }

    /// Adds the namespace label.
    fn labels(&self, mut labels: Labels) -> Labels {
        labels.insert(NAMESPACE_LABEL.to_owned(), self.namespace.to_owned());
        labels
    }

    fn section(&self, name: &str) -> &BTreeMap<String, Node<'_>> {
        static NONE: BTreeMap<String, Node<'static>> = BTreeMap::new();
        self.sections.get(name).unwrap_or(&NONE)
    }

    fn object(&self, section: &str, key: &str) -> Option<&Node<'_>> {
        self.section(section).get(key)
    }

    /// Returns the object's `name`, else its external name, else its key with the stack prefix.
    fn name_of(&self, key: &str, object: &Node<'_>) -> Result<String> {
        if let Some(name) = object.get("name") {
            return name.text();
        }
        match external(object)? {
            Some(Some(name)) => Ok(name),
            Some(None) => Ok(key.to_owned()),
            None => Ok(self.scope(key)),
        }
    }
}

/// Returns `Some` for an external object. The inner value is the deprecated `external.name`.
pub(crate) fn external(object: &Node<'_>) -> Result<Option<Option<String>>> {
    let Some(external) = object.get("external") else { return Ok(None) };
    if external.value.is_mapping() {
        external.only(&["name"])?;
        return Ok(Some(external.get("name").map(|name| name.text()).transpose()?));
    }
    Ok(external.switch()?.then_some(None))
}

impl Project {
    /// Converts the project into the stack `namespace`.
    pub fn stack(&self, namespace: &str, around: &Surroundings<'_>) -> Result<Stack> {
        let mut sections = BTreeMap::new();
        for name in ["services", "networks", "volumes", "secrets", "configs"] {
            let section = self.tree.get(name).unwrap_or(&Value::Null);
            sections.insert(name, Node::new(name, section).entries()?);
        }
        let plan = Plan { namespace, sections, project: self, around };
        let warnings = unsupported::check(&plan)?;
        let mut services = Vec::new();
        for (key, node) in plan.section("services") {
            services.push(StackService { key: key.clone(), spec: service::spec(&plan, key, node)? });
        }
        let (networks, external_networks) = networks::of_stack(&plan)?;
        Ok(Stack {
            networks,
            external_networks,
            secrets: payloads::of_stack(&plan, payloads::SECRETS)?,
            configs: payloads::of_stack(&plan, payloads::CONFIGS)?,
            services,
            warnings,
        })
    }
}
