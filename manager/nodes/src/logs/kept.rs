//! Decides which logs of removed tasks and services a request reads.

use super::LogSource;
use swarm_protocol::logs::{KeptLog, KeptLogSelector};
use swarm_state::{Key, State};
use swarm_types::{
    ServiceId,
    access::{Rights, stack_of},
};

/// The kept logs of a source, as far as the rights of the client cover them.
#[derive(Debug, Clone)]
pub struct KeptLogScope {
    pub(super) selector: KeptLogSelector,
    rights: Rights,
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

        Some(Self { selector, rights: rights.clone() })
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
