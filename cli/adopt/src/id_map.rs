//! Replaces Docker's ids in a planned spec with ours.

use crate::constraints::DockerConstraint;
use std::collections::BTreeMap;
use swarm_types::{NodeId, ServiceSpec};

/// Our ids. A planned spec refers to its networks by name, so they need no entry.
#[derive(Debug, Clone, Default)]
pub struct IdMap {
    /// By Docker's id.
    pub nodes: BTreeMap<NodeId, NodeId>,
    /// By name.
    pub secrets: BTreeMap<String, String>,
    /// By name.
    pub configs: BTreeMap<String, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the new cluster has no {kind} {name}")]
pub struct MissingObject {
    kind: &'static str,
    name: String,
}

impl IdMap {
    pub fn translate(&self, spec: &ServiceSpec) -> Result<ServiceSpec, MissingObject> {
        let mut spec = spec.clone();
        let find = |ids: &BTreeMap<String, String>, kind, name: &str| {
            ids.get(name).cloned().ok_or_else(|| MissingObject { kind, name: name.to_owned() })
        };

        if let Some(container) = &mut spec.task_template.container_spec {
            for secret in &mut container.secrets {
                secret.secret_id = find(&self.secrets, "secret", &secret.secret_name)?;
            }
            for config in &mut container.configs {
                config.config_id = find(&self.configs, "config", &config.config_name)?;
            }
        }

        for text in
            spec.task_template.placement.iter_mut().flat_map(|placement| &mut placement.constraints)
        {
            // The id of a removed node matches no node in either swarm.
            if let Some(constraint) = DockerConstraint::parse(text)
                && constraint.key.eq_ignore_ascii_case("node.id")
                && let Ok(docker_id) = NodeId::parse(&constraint.value.to_ascii_lowercase())
                && let Some(ours) = self.nodes.get(&docker_id)
            {
                *text = text.replace(constraint.value, ours.as_str());
            }
        }

        Ok(spec)
    }

    pub fn node(&self, docker_id: NodeId) -> Result<NodeId, MissingObject> {
        self.nodes.get(&docker_id).copied().ok_or_else(|| MissingObject {
            kind: "node in the place of",
            name: docker_id.to_string(),
        })
    }
}
