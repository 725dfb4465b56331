//! Converts `depends_on`, and rejects the dependencies that no deployment could fulfil.

use super::context::StackContext;
use crate::error::Result;
use crate::node::Node;
use crate::value::Value;
use std::collections::{BTreeMap, BTreeSet};
use swarm_types::deploy::{Dependency, DependencyCondition};

/// The entries of `depends_on` by the key of their service. The graph has no cycle, and each entry
/// names one of its services.
pub(super) struct DependencyGraph<'a> {
    entries: BTreeMap<&'a str, Vec<DependencyEntry<'a>>>,
}

struct DependencyEntry<'a> {
    /// The key of the awaited service.
    key: String,
    /// Null in the short form.
    node: Node<'a>,
    condition: DependencyCondition,
    is_required: bool,
}

impl<'a> DependencyGraph<'a> {
    pub(super) fn read(context: &'a StackContext<'_>) -> Result<Self> {
        let mut graph = Self { entries: BTreeMap::new() };
        for (key, service) in context.section("services") {
            let mut entries = Vec::new();
            let mut nodes = entry_nodes(service)?;
            for link in super::compose_keys::aliases::read_links(context, service)? {
                nodes.entry(link.service_key).or_insert(Node::new(link.node.path, &Value::Null));
            }

            for (other, node) in nodes {
                let entry = DependencyEntry::parse(other, node)?;
                if let Some(awaited) = context.object("services", &entry.key) {
                    context
                        .load_options
                        .budget
                        .charge(|| crate::work_budget::copy_cost(&awaited.value["healthcheck"]))?;
                    entry.check_condition(context, awaited)?;
                    entries.push(entry);
                } else if entry.is_required && !entry.node.is_null() {
                    // The short form gets only a warning, because `docker stack deploy` accepts any
                    // name there.
                    return Err(entry.node.invalid(
                        "names a service that is undefined or whose profile is not enabled",
                    ));
                }
            }
            graph.entries.insert(key, entries);
        }

        graph.reject_cycles()?;
        Ok(graph)
    }

    pub(super) fn for_service(&self, context: &StackContext<'_>, key: &str) -> Vec<Dependency> {
        let convert = |entry: &DependencyEntry<'_>| Dependency {
            service: context.service_name(&entry.key),
            condition: entry.condition,
            optional: !entry.is_required,
        };
        self.entries[key].iter().map(convert).collect()
    }

    /// Returns the keys of the services whose completion another service awaits.
    pub(super) fn migrations(&self) -> BTreeSet<&str> {
        let entries = self.entries.values().flatten();
        entries
            .filter(|entry| entry.condition == DependencyCondition::CompletedSuccessfully)
            .map(|entry| entry.key.as_str())
            .collect()
    }

    /// Searches depth first. It does not recurse, because the file decides the depth.
    fn reject_cycles(&self) -> Result<()> {
        let mut visited = BTreeSet::new();
        let mut finished = BTreeSet::new();
        for (&root, entries) in &self.entries {
            if !visited.insert(root) {
                continue;
            }

            let mut path = vec![(root, entries.iter())];
            while let Some((key, remaining)) = path.last_mut() {
                let Some(entry) = remaining.next() else {
                    finished.insert(*key);
                    path.pop();
                    continue;
                };

                let next = entry.key.as_str();
                if visited.insert(next) {
                    path.push((next, self.entries[next].iter()));
                } else if !finished.contains(next) {
                    let keys = path.iter().map(|(key, _)| *key);
                    let cycle = Vec::from_iter(keys.skip_while(|key| *key != next).chain([next]));
                    let reason = format!("closes a dependency cycle: {}", cycle.join(" -> "));
                    return Err(entry.node.invalid(reason));
                }
            }
        }
        Ok(())
    }
}

impl<'a> DependencyEntry<'a> {
    fn parse(key: String, node: Node<'a>) -> Result<Self> {
        node.check_keys(&["condition", "required", "restart"])?;

        let condition = node.get("condition").map(|node| {
            node.text()?.parse().map_err(|_| {
                node.invalid(
                    "must be service_started, service_healthy or service_completed_successfully",
                )
            })
        });
        let is_required = node.get("required").map_or(Ok(true), |required| required.boolean())?;
        // `restart` has no effect, so only its type is checked.
        if let Some(restart) = node.get("restart") {
            restart.boolean()?;
        }

        Ok(Self { key, condition: condition.transpose()?.unwrap_or_default(), is_required, node })
    }

    fn check_condition(&self, context: &StackContext<'_>, awaited: &Node<'_>) -> Result<()> {
        let mode = awaited
            .get("deploy")
            .and_then(|deploy| deploy.get("mode"))
            .map(|mode| mode.text())
            .transpose()?
            .unwrap_or_default();
        let health = awaited
            .get("healthcheck")
            .map(|node| super::container::health(context, &node))
            .transpose()?;

        match self.condition {
            DependencyCondition::CompletedSuccessfully
                if mode == "replicated" || mode == "global" =>
            {
                Err(self.node.invalid(format!(
                    "awaits the completion of a {mode} service: change its mode to {mode}-job"
                )))
            }
            DependencyCondition::Healthy
                if health.is_some_and(|health| health.test == ["NONE"]) =>
            {
                Err(self
                    .node
                    .invalid("awaits the health of a service whose health check is disabled"))
            }
            _ => Ok(()),
        }
    }
}

fn entry_nodes<'a>(service: &Node<'a>) -> Result<BTreeMap<String, Node<'a>>> {
    Ok(service.get("depends_on").map(|entries| entries.entries()).transpose()?.unwrap_or_default())
}

/// Names the entries and the options without effect.
pub(super) fn warnings(context: &StackContext<'_>) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for service in context.section("services").values() {
        for (key, node) in entry_nodes(service)? {
            let path = &node.path;
            if context.object("services", &key).is_none() {
                warnings.push(format!(
                    "Ignoring {path}: the service is undefined, or its profile is not enabled"
                ));
            } else if node
                .get("restart")
                .is_some_and(|restart| matches!(restart.boolean(), Ok(true)))
            {
                warnings.push(format!(
                    "Ignoring {path}.restart: an update of {key} restarts no other service"
                ));
            }
        }
    }
    Ok(warnings)
}
