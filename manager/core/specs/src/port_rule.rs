//! Decides on which ports a task without a health check must listen before it is ready.

use std::collections::BTreeSet;
use swarm_state::{State, Task};
use swarm_types::{
    PortProtocol,
    members::MemberSettings,
    readiness::{IgnoredPorts, PortRule},
};

/// Returns `None` for a task that is ready as soon as it runs. `routed` has the ports to which the
/// routes of the proxy lead. The labels of the service apply as they are now.
#[must_use]
pub fn port_rule(state: &State, task: &Task, routed: &BTreeSet<u16>) -> Option<PortRule> {
    if task.job_iteration.is_some() || task.status.state.is_terminal() {
        return None;
    }

    // A member may open its port only once it has a role, for which it needs its siblings.
    let labels = state.task_owner_labels(task)?;
    if MemberSettings::from_labels(labels).has_members() {
        return None;
    }

    // The agent still reports whether the task listens, which tells a server from a worker.
    let ignored = IgnoredPorts::from_labels(labels);
    if ignored == IgnoredPorts::All {
        return Some(PortRule::default());
    }

    let ports = Vec::from_iter(state.spec(task.spec)?.claimed_ports());
    let tcp_ports = ports.iter().filter(|port| port.protocol == PortProtocol::Tcp);
    let published = tcp_ports.filter_map(|port| u16::try_from(port.target_port).ok());

    Some(PortRule {
        routed: routed.iter().copied().filter(|port| !ignored.contains(*port)).collect(),
        published: published.filter(|port| !ignored.contains(*port)).collect(),
        needs_any: ports.is_empty() && routed.is_empty() && task.has_listened(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use PortProtocol::{Tcp, Udp};
    use std::sync::Arc;
    use swarm_state::{Batch, Change, Object};
    use swarm_types::{
        Actor, PortConfig, ServiceId, SharedSpec, SpecId, TaskId, TaskState, Timestamp, Version,
        bound_ports::PUBLISH_LABEL,
        members::{PRIMARY_LABEL, QUORUM_LABEL},
        readiness::IGNORE_PORTS_LABEL,
    };

    fn publishing(targets: &[(u32, PortProtocol)]) -> SharedSpec {
        let mut template = swarm_fixtures::spec(SpecId::from_random([1; 16]));
        for &(target_port, protocol) in targets {
            let port = PortConfig { target_port, protocol, ..PortConfig::default() };
            template.endpoint.get_or_insert_default().ports.push(port);
        }
        template
    }

    /// Returns a new task of the template. Only its service has `labels`, as after an update that
    /// replaces no task.
    fn store(template: SharedSpec, labels: &[(&str, &str)]) -> (State, Task) {
        let now = Timestamp::default();
        let id = ServiceId::from_random([1; 16]);
        let mut task = swarm_fixtures::task(TaskId::from_random([1; 16]), template.id, now);
        task.service_id = Some(id);
        let mut service = swarm_fixtures::service(id, "web", template.id, now);
        for &(name, value) in labels {
            Arc::make_mut(&mut service.current.spec).labels.insert(name.into(), value.into());
        }

        let objects = [Object::Spec(Arc::new(template)), Object::Service(Arc::new(service))];
        let changes = objects.into_iter().map(Change::create).collect();
        let mut state = State::default();
        let outcome = state.apply(1, vec![Batch { by: Actor::Operator, guards: vec![], changes }]);
        assert!(outcome.results[0].is_ok(), "{outcome:?}");
        (state, task)
    }

    fn rule(routed: &[u16], published: &[u16]) -> PortRule {
        PortRule {
            routed: routed.iter().copied().collect(),
            published: published.iter().copied().collect(),
            needs_any: false,
        }
    }

    #[test]
    fn the_rule_has_the_routed_ports_and_the_tcp_targets() {
        let (state, task) = store(publishing(&[(80, Tcp), (443, Tcp), (53, Udp)]), &[]);

        let found = port_rule(&state, &task, &[8080].into());

        assert_eq!(found, Some(rule(&[8080], &[80, 443])));
    }

    #[test]
    fn a_port_on_one_address_counts_with_its_target() {
        let mut template = publishing(&[]);
        let ports = "127.0.0.1:15432:5432,[::1]:53:53/udp";
        template.service_labels.insert(PUBLISH_LABEL.into(), ports.into());
        let (state, task) = store(template, &[]);

        let found = port_rule(&state, &task, &BTreeSet::new());

        assert_eq!(found, Some(rule(&[], &[5432])));
    }

    #[test]
    fn a_job_and_a_task_that_has_ended_have_no_rule() {
        let (state, task) = store(publishing(&[(80, Tcp)]), &[]);
        let of_job = task.clone().with(|task| task.job_iteration = Some(Version::default()));
        let ended = task.with(|task| task.status.state = TaskState::Failed);

        for task in [of_job, ended] {
            assert_eq!(port_rule(&state, &task, &[80].into()), None);
        }
    }

    #[test]
    fn the_current_labels_exempt_members_and_ignored_ports() {
        for (label, expected) in [
            ((QUORUM_LABEL, "majority"), None),
            ((PRIMARY_LABEL, "http:8008/primary"), None),
            ((IGNORE_PORTS_LABEL, "all"), Some(PortRule::default())),
            ((IGNORE_PORTS_LABEL, "9000,9001"), Some(rule(&[81], &[80]))),
            ((IGNORE_PORTS_LABEL, "malformed"), Some(rule(&[81, 9001], &[80, 9000]))),
        ] {
            let (state, task) = store(publishing(&[(80, Tcp), (9000, Tcp)]), &[label]);

            let found = port_rule(&state, &task, &[81, 9001].into());

            assert_eq!(found, expected, "{label:?}");
        }
    }

    #[test]
    fn the_predecessor_counts_only_without_a_route_and_without_a_published_port() {
        let any = PortRule { needs_any: true, ..PortRule::default() };
        for (template, routed, expected) in [
            (publishing(&[]), None, any),
            (publishing(&[]), Some(81), rule(&[81], &[])),
            (publishing(&[(80, Tcp)]), None, rule(&[], &[80])),
            (publishing(&[(53, Udp)]), None, rule(&[], &[])),
            (publishing(&[(9000, Tcp)]), None, rule(&[], &[])),
            (publishing(&[]), Some(9000), rule(&[], &[])),
        ] {
            let (state, first) = store(template, &[(IGNORE_PORTS_LABEL, "9000")]);
            let successor = first.clone().with(Task::follow_listener);
            let routed: BTreeSet<u16> = routed.into_iter().collect();

            let of_first = port_rule(&state, &first, &routed);
            let of_successor = port_rule(&state, &successor, &routed);

            assert_eq!(of_first, Some(PortRule { needs_any: false, ..expected.clone() }));
            assert_eq!(of_successor, Some(expected));
        }
    }
}
