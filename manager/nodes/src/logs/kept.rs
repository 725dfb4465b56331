//! Decides which logs of removed tasks and services a request reads.

use super::LogSource;
use std::collections::BTreeMap;
use swarm_protocol::logs::{KeptLog, KeptLogSelector};
use swarm_state::{Key, State};
use swarm_types::{
    ServiceId, Timestamp,
    access::{Rights, stack_of},
};

/// The kept logs of a source, as far as the rights of the client cover them.
#[derive(Debug, Clone)]
pub struct KeptLogScope {
    pub(super) selector: KeptLogSelector,
    rights: Rights,
    /// By the name of the stack.
    starts: BTreeMap<String, Timestamp>,
}

impl KeptLogScope {
    /// A service includes the removed services of the same name. Returns `None` for a task, whose
    /// node finds its kept log by the id.
    #[must_use]
    pub fn new(state: &State, source: &LogSource, rights: &Rights) -> Option<Self> {
        let name_of =
            |id: ServiceId| state.service(id).map(|service| service.current.spec.name.clone());
        let selector = match source {
            LogSource::Task(_) => return None,
            LogSource::Service(id) => {
                KeptLogSelector { stack: None, service_names: Vec::from_iter(name_of(*id)) }
            }
            LogSource::RemovedService(name) => {
                KeptLogSelector { stack: None, service_names: vec![name.clone()] }
            }
            // The names find the logs for which the node knows no stack.
            LogSource::Stack(stack) => {
                let names = state.stack_objects(stack).filter_map(|object| {
                    if let Key::Service(id) = object.key() { name_of(id) } else { None }
                });
                KeptLogSelector { stack: Some(stack.clone()), service_names: names.collect() }
            }
        };

        Some(Self { selector, rights: rights.clone(), starts: BTreeMap::new() })
    }

    /// Hides the earlier lines of the removed services in each stack that the rights name.
    #[must_use]
    pub fn starting_at(self, start_of: impl Fn(&str) -> Timestamp) -> Self {
        let stacks = self.rights.stacks.iter();
        let starts = stacks.map(|stack| (stack.clone(), start_of(stack))).collect();
        Self { starts, ..self }
    }

    /// Returns the time of the first line that the client may read. Zero stands for all lines.
    pub(super) fn start_of(&self, state: &State, log: &KeptLog) -> Timestamp {
        match (state.service(log.service), &log.stack) {
            (None, Some(stack)) => self.starts.get(stack).copied().unwrap_or_default(),
            _ => Timestamp::default(),
        }
    }

    /// A log belongs to the current stack of its service, or else to the stack that its task had.
    pub(super) fn includes(&self, state: &State, log: &KeptLog) -> bool {
        let stack = match state.service(log.service) {
            Some(service) => stack_of(&service.current.spec.labels),
            None => log.stack.as_deref(),
        };
        let is_selected = match &self.selector.stack {
            Some(selected) => stack == Some(selected.as_str()),
            None => self.selector.matches(log),
        };

        is_selected && self.rights.covers(stack)
    }
}
