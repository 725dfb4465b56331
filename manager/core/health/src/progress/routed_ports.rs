//! Detects that a running task has yet to be judged by a new route.
//!
//! For example, `web` listens on 80, and a label adds a route to 81. That replaces no task, so `web`
//! seems ready until its agent has read the sockets again.

use super::Observation;
use std::collections::BTreeSet;
use swarm_specs::{defaults::UPDATE_MONITOR, port_rule};
use swarm_state::{Service, State, Task};
use swarm_types::Timestamp;

impl Observation<'_> {
    /// Returns the time until which an agent may still report a missing port. The wait has an end,
    /// because the route may be closed or the agent may be older.
    #[must_use]
    pub fn awaits_port_report_until(&self, state: &State, now: Timestamp) -> Option<Timestamp> {
        let until = self.service.updated_at.after(UPDATE_MONITOR);
        if now >= until {
            return None;
        }

        let routed = list_routed_ports(state, self.service);
        let is_awaited = self.running.iter().any(|task| may_lack_port(state, task, &routed));
        if is_awaited { Some(until) } else { None }
    }
}

/// Leaves out the routes that other services define.
fn list_routed_ports(state: &State, service: &Service) -> BTreeSet<u16> {
    let spec = &*service.current.spec;
    let Some(proxy) = state.proxy() else { return BTreeSet::new() };
    if !swarm_routing::has_routing_labels(&spec.labels) {
        return BTreeSet::new();
    }

    let routes = swarm_routing::compile(&[(service.id, spec)], proxy).routes;
    routes.iter().flat_map(|route| &route.backends).map(|backend| backend.port).collect()
}

fn may_lack_port(state: &State, task: &Task, routed: &BTreeSet<u16>) -> bool {
    let container = task.status.container_status.as_ref();
    if routed.is_empty() || container.is_some_and(|container| container.healthy) {
        return false;
    }
    let Some(rule) = port_rule(state, task, routed) else { return false };

    match &task.status.listening {
        Some(listening) => !rule.routed.is_subset(&listening.open),
        None => !rule.routed.is_empty(),
    }
}
