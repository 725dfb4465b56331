//! Builds the prefix of a log line from the names of its service, task and node.

use super::{LogsFlags, stream::LogSource};
use crate::cli::Cli;
use crate::error::CliResult;
use crate::query::{Filters, escape};
use std::collections::{BTreeMap, HashMap};
use swarm_types::{Node, Service, Task};

/// Length of a truncated task id.
pub(super) const SHORT_ID_LEN: usize = 12;

/// Caches names by id. The first line of each task triggers a lookup.
pub(super) struct PrefixCache<'a> {
    cli: &'a Cli,
    flags: &'a LogsFlags,
    /// Maximum number of digits in a slot number.
    slot_width: usize,
    /// Keyed by the raw attributes of a line.
    prefixes: HashMap<Vec<u8>, Vec<u8>>,
    nodes: BTreeMap<String, String>,
    services: BTreeMap<String, String>,
    slots: BTreeMap<String, u64>,
}

impl<'a> PrefixCache<'a> {
    pub(super) fn new(cli: &'a Cli, flags: &'a LogsFlags, slot_width: usize) -> Self {
        let prefixes = HashMap::new();
        let nodes = BTreeMap::new();
        let services = BTreeMap::new();
        let slots = BTreeMap::new();
        Self { cli, flags, slot_width, prefixes, nodes, services, slots }
    }

    /// Returns `service.slot.task@node    | `, padded after a short slot number. `--details`
    /// appends the other attributes.
    pub(super) async fn prefix(&mut self, attributes: &[u8]) -> CliResult<&[u8]> {
        if !self.prefixes.contains_key(attributes) {
            let (source, details) = LogSource::parse(attributes)?;
            self.look_up(&source).await;

            let details = if self.flags.details.unwrap_or_default() {
                format!("{details} ")
            } else {
                String::new()
            };
            let prefix = format!("{}    | {details}", self.origin(&source));
            self.prefixes.insert(attributes.to_vec(), prefix.into_bytes());
        }

        Ok(self.prefixes.get(attributes).map_or(&[], Vec::as_slice))
    }

    fn origin(&self, source: &LogSource) -> String {
        let name =
            |names: &BTreeMap<String, String>, id: &String| names.get(id).unwrap_or(id).clone();

        // The slot is unknown if the task was deleted in the meantime.
        let slot = self.slots.get(&source.task).map_or_else(|| "?".to_owned(), u64::to_string);
        let task = match (self.flags.no_task_ids, self.flags.no_trunc) {
            (Some(true), _) => String::new(),
            (_, Some(true)) => format!(".{}", source.task),
            _ => format!(".{}", source.task.get(..SHORT_ID_LEN).unwrap_or(&source.task)),
        };
        let padding = " ".repeat(self.slot_width.saturating_sub(slot.len()));

        format!(
            "{}.{slot}{task}@{}{padding}",
            name(&self.services, &source.service),
            name(&self.nodes, &source.node)
        )
    }

    /// Fetches missing names. Lists all nodes and all tasks of the service at once, because their
    /// lines will follow. If a lookup fails, the prefix shows the id.
    async fn look_up(&mut self, source: &LogSource) {
        let api = &self.cli.api;
        if let Some((service, slot)) = &source.names {
            self.slots.insert(source.task.clone(), *slot);
            if !self.flags.no_resolve.unwrap_or_default() {
                self.services.insert(source.service.clone(), service.clone());
            }
        }

        // A warning about a node has neither a task nor a service.
        if !self.slots.contains_key(&source.task) && !source.task.is_empty() {
            let mut filters = Filters::default();
            filters.add("service", &source.service);
            let tasks: Vec<Task> = api.get(&filters.url("/tasks", &[])).await.unwrap_or_default();
            self.slots.extend(tasks.into_iter().map(|task| (task.id.to_string(), task.slot)));
        }

        if self.flags.no_resolve.unwrap_or_default() {
            return;
        }

        if !self.services.contains_key(&source.service)
            && !source.service.is_empty()
            && let Ok(service) =
                api.get::<Service>(&format!("/services/{}", escape(&source.service))).await
        {
            self.services.insert(source.service.clone(), service.spec.name);
        }

        if !self.nodes.contains_key(&source.node) {
            let nodes: Vec<Node> = api.get("/nodes").await.unwrap_or_default();
            let named = nodes.into_iter().map(|node| {
                let name = if node.spec.name.is_empty() {
                    node.description.hostname
                } else {
                    node.spec.name
                };
                (node.id.to_string(), name)
            });
            self.nodes.extend(named.filter(|(_, name)| !name.is_empty()));
        }
    }
}
