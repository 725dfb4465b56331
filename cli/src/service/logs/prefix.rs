//! Builds the prefix of a log line from the names of its service, task and node.

use super::{LogsFlags, stream::Context};
use crate::cli::Session;
use crate::error::Outcome;
use crate::query::{Filters, escape};
use std::collections::{BTreeMap, HashMap};
use swarm_types::{Node, Service, Task};

/// Length of a truncated task id.
const SHORT: usize = 12;

/// Caches names by id. The first line of each task triggers a lookup.
pub(super) struct Names<'a> {
    session: &'a Session,
    flags: &'a LogsFlags,
    /// Maximum number of digits in a slot number.
    width: usize,
    /// Keyed by the raw attributes of a line.
    prefixes: HashMap<Vec<u8>, Vec<u8>>,
    nodes: BTreeMap<String, String>,
    services: BTreeMap<String, String>,
    slots: BTreeMap<String, u64>,
}

impl<'a> Names<'a> {
    pub(super) fn new(session: &'a Session, flags: &'a LogsFlags, width: usize) -> Self {
        let (prefixes, nodes, services, slots) = (HashMap::new(), BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { session, flags, width, prefixes, nodes, services, slots }
    }

    /// Returns `service.slot.task@node    | `, padded after a short slot number. `--details` appends the other attributes.
    pub(super) async fn prefix(&mut self, noted: &[u8]) -> Outcome<&[u8]> {
        if !self.prefixes.contains_key(noted) {
            let (context, details) = Context::read(noted)?;
            self.look_up(&context).await;
            let details = if self.flags.details.unwrap_or_default() { format!("{details} ") } else { String::new() };
            let prefix = format!("{}    | {details}", self.origin(&context));
            self.prefixes.insert(noted.to_vec(), prefix.into_bytes());
        }
        Ok(self.prefixes.get(noted).map_or(&[], Vec::as_slice))
    }

    fn origin(&self, context: &Context) -> String {
        let name = |names: &BTreeMap<String, String>, id: &String| names.get(id).unwrap_or(id).clone();
        // The slot is unknown if the task was deleted in the meantime.
        let slot = self.slots.get(&context.task).map_or_else(|| "?".to_owned(), u64::to_string);
        let task = match (self.flags.no_task_ids, self.flags.no_trunc) {
            (Some(true), _) => String::new(),
            (_, Some(true)) => format!(".{}", context.task),
            _ => format!(".{}", context.task.get(..SHORT).unwrap_or(&context.task)),
        };
        let padding = " ".repeat(self.width.saturating_sub(slot.len()));
        format!("{}.{slot}{task}@{}{padding}", name(&self.services, &context.service), name(&self.nodes, &context.node))
    }

    /// Fetches missing names. Lists all nodes and all tasks of the service at once, because their lines will follow. If a lookup fails, the
    /// prefix shows the id.
    async fn look_up(&mut self, context: &Context) {
        let api = &self.session.api;
        if !self.slots.contains_key(&context.task) {
            let mut filters = Filters::default();
            filters.add("service", &context.service);
            let tasks: Vec<Task> = api.get(&filters.on("/tasks", &[])).await.unwrap_or_default();
            self.slots.extend(tasks.into_iter().map(|task| (task.id.to_string(), task.slot)));
        }
        if self.flags.no_resolve.unwrap_or_default() {
            return;
        }
        if !self.services.contains_key(&context.service)
            && let Ok(service) = api.get::<Service>(&format!("/services/{}", escape(&context.service))).await
        {
            self.services.insert(context.service.clone(), service.spec.name);
        }
        if !self.nodes.contains_key(&context.node) {
            let nodes: Vec<Node> = api.get("/nodes").await.unwrap_or_default();
            let named = nodes.into_iter().map(|node| {
                let name = if node.spec.name.is_empty() { node.description.hostname } else { node.spec.name };
                (node.id.to_string(), name)
            });
            self.nodes.extend(named.filter(|(_, name)| !name.is_empty()));
        }
    }
}
