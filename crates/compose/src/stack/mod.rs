//! Converts a project into the objects of one stack.

mod container;
pub(crate) mod context;
mod deploy;
pub(crate) mod environment;
mod mounts;
mod networks;
mod payloads;
mod service;
pub(crate) mod unsupported;

pub use context::{IMAGE_LABEL, NAMESPACE_LABEL};
pub use networks::StackNetwork;

use crate::error::Result;
use crate::node::Node;
use crate::{LoadOptions, Project};
use context::StackContext;
use serde_norway::Value;
use std::collections::BTreeMap;
use swarm_types::{PayloadSpec, ServiceSpec};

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

impl Project {
    /// Converts the project into the stack `namespace`.
    pub fn stack(&self, namespace: &str, load_options: &LoadOptions<'_>) -> Result<Stack> {
        let context = self.context(namespace, load_options)?;
        unsupported::check(&context)?;
        let mut services = Vec::new();
        for (key, node) in context.section("services") {
            services.push(StackService { key: key.clone(), spec: service::spec(&context, key, node)? });
        }
        let (networks, external_networks) = networks::for_stack(&context)?;
        Ok(Stack {
            networks,
            external_networks,
            secrets: payloads::for_stack(&context, payloads::SECRETS)?,
            configs: payloads::for_stack(&context, payloads::CONFIGS)?,
            services,
            warnings: unsupported::warnings(&context)?,
        })
    }

    /// Returns the [`Stack::warnings`], also for a project that is not complete enough for a stack.
    pub fn ignored_option_warnings(&self, load_options: &LoadOptions<'_>) -> Result<Vec<String>> {
        unsupported::warnings(&self.context("", load_options)?)
    }

    fn context<'a>(&'a self, namespace: &'a str, load_options: &'a LoadOptions<'a>) -> Result<StackContext<'a>> {
        let mut sections = BTreeMap::new();
        for name in ["services", "networks", "volumes", "secrets", "configs"] {
            let section = self.tree.get(name).unwrap_or(&Value::Null);
            sections.insert(name, Node::new(name, section).entries()?);
        }
        Ok(StackContext { namespace, sections, project: self, load_options })
    }
}
