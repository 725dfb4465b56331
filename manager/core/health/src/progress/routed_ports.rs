//! Detects that a running task has yet to be judged by a new route, and that a route leads to a closed
//! port of another service.
//!
//! For example, `web` listens on 80, and a label adds a route to 81. That replaces no task, so `web`
//! seems ready until its agent has read the sockets again.

use super::{Observation, Trouble};
use crate::Reason;
use std::collections::BTreeSet;
use swarm_access::View;
use swarm_planner::routed_ports::{list_closed_backends, list_routed_ports};
use swarm_specs::{defaults::UPDATE_MONITOR, port_rule};
use swarm_state::{State, Task};
use swarm_types::{Timestamp, access::stack_of, deploy::ProgressCause};

impl Observation<'_> {
    /// Returns the time until which an agent may still report a missing port. The wait has an end,
    /// because the route may be closed or the agent may be older.
    #[must_use]
    pub fn awaits_port_report_until(&self, state: &State, now: Timestamp) -> Option<Timestamp> {
        let until = self.service.updated_at.after(UPDATE_MONITOR);
        if now >= until {
            return None;
        }

        let is_awaited = list_routed_ports(state, self.service).iter().any(|(backend, ports)| {
            if *backend == self.service.id {
                return self.running.iter().any(|task| may_lack_port(state, task, ports));
            }

            let mut tasks = state.tasks_of_service(*backend);
            tasks.any(|task| task.is_available() && may_lack_port(state, task, ports))
        });
        if is_awaited { Some(until) } else { None }
    }

    /// Finds another service whose tasks lack a port to which this one routes. One that the client
    /// may not see does not count.
    pub(super) fn find_closed_backend(&self, view: &View, now: Timestamp) -> Option<Trouble> {
        let (backend, task) = list_closed_backends(&view.state, self.service)
            .into_iter()
            .find(|(backend, _)| view.shows_service(backend))?;

        let Reason { text, advice } = Reason::of(&view.state, task, now);
        let text = format!("a route leads to {}, and {text}", backend.current.spec.name);
        let reason = Reason { text, advice };
        Some(Trouble { cause: ProgressCause::NotListening, reason, task: None })
    }

    /// Finds a route of a ready service to a closed port outside its stack, which no other step of a
    /// deployment judges. The text names no service, because the deployment stores it for all its
    /// readers.
    #[must_use]
    pub fn find_closed_foreign_backend(&self, state: &State) -> Option<Trouble> {
        if !self.is_ready() {
            return None;
        }

        let stack = stack_of(&self.service.current.spec.labels);
        let closed = list_closed_backends(state, self.service);
        if closed.iter().all(|(backend, _)| stack_of(&backend.current.spec.labels) == stack) {
            return None;
        }

        let reason = Reason::new(
            "a route leads to a closed port of a service outside the stack",
            "Correct the route, or the port of that service.",
        );
        Some(Trouble { cause: ProgressCause::NotListening, reason, task: None })
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use swarm_access::Principal;
    use swarm_planner::commands::new_service;
    use swarm_state::{Batch, Change, Cluster, Object, Service};
    use swarm_types::{
        Actor, ClusterId, NodeId, ROUTE_LABEL, ServiceSpec, TaskId, TaskState, readiness::PortRule,
    };

    fn apply(state: &mut State, by: Actor, changes: Vec<Change>) {
        let outcome = state.apply(state.applied() + 1, vec![Batch { by, guards: vec![], changes }]);
        assert!(outcome.results[0].is_ok(), "{outcome:?}");
    }

    fn add_service(state: &mut State, number: u8, labels: &[(&str, &str)]) -> Arc<Service> {
        let mut spec = ServiceSpec { name: format!("s{number}"), ..ServiceSpec::default() };
        spec.task_template.container_spec.get_or_insert_default().image = "web:1".into();
        // This label gives the proxy a network to the tasks.
        spec.labels.insert(ROUTE_LABEL.into(), format!("s{number}.example.com:80"));
        for (name, value) in labels {
            spec.labels.insert(format!("traefik.http.{name}"), (*value).to_owned());
        }

        let (id, changes) = new_service(spec, Timestamp::default(), &mut || [number; 16]);
        apply(state, Actor::Operator, changes);
        Arc::clone(state.service(id).expect("it is stored"))
    }

    /// Returns a service with a route to the port 90 of another one, whose task listens on `open`.
    /// Its agent has judged it by the port `routed`.
    fn route_to_other_service(routed: u16, open: u16) -> (State, Arc<Service>) {
        let now = Timestamp::default();
        let mut state = State::default();
        let mut swarm = swarm_fixtures::swarm(ClusterId::from_random([1; 16]), now);
        swarm.spec.proxy.get_or_insert_default().enabled = true;
        let cluster = Object::Cluster(Arc::new(Cluster::new(swarm, String::new())));
        let node_id = NodeId::from_random([1; 16]);
        let node = Object::Node(Arc::new(swarm_fixtures::ready_node(node_id, "n1", now)));
        apply(&mut state, Actor::Operator, vec![Change::create(cluster), Change::create(node)]);

        let api = add_service(&mut state, 1, &[("services.api.loadbalancer.server.port", "90")]);
        let id = TaskId::from_random([1; 16]);
        let mut task = swarm_fixtures::task(id, api.current.template, now);
        (task.service_id, task.slot, task.node_id) = (Some(api.id), 1, Some(node_id));
        task.status.state = TaskState::Running;
        let rule = PortRule { routed: [routed].into(), ..PortRule::default() };
        task.status.listening = Some(Box::new(rule.judge(&[([0; 4], open).into()].into())));
        apply(&mut state, Actor::Planner, vec![Change::create(Object::Task(Arc::new(task)))]);

        let router = [("routers.a.rule", "Host(`a.example.com`)"), ("routers.a.service", "api")];
        let front = add_service(&mut state, 2, &router);
        (state, front)
    }

    #[test]
    fn a_route_to_another_service_awaits_the_report_of_its_tasks() {
        let now = Timestamp::default();
        for (open, is_awaited) in [(80, true), (90, false)] {
            let (state, front) = route_to_other_service(open, open);

            let until = Observation::of(&state, &front, now).awaits_port_report_until(&state, now);

            assert_eq!(until.is_some(), is_awaited, "{open}");
        }
    }

    #[test]
    fn a_closed_port_of_another_service_is_a_trouble_of_the_route() {
        let now = Timestamp::default();
        let closed = "a route leads to s1, and the task listens on 80, not on 90";
        for (routed, open, expected) in [(90, 80, Some(closed)), (90, 90, None), (80, 90, None)] {
            let (state, front) = route_to_other_service(routed, open);
            let view = View { state, principal: Principal::local() };

            let trouble = Observation::of(&view.state, &front, now).find_closed_backend(&view, now);

            assert_eq!(trouble.map(|trouble| trouble.reason.text).as_deref(), expected);
        }
    }
}
