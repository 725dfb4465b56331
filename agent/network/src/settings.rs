//! Tells a manager whether this node has applied the settings of the cluster.
//!
//! For example, `swarm update --proxy-http-port 8080` waits. The node first has the old port in its
//! view, then a proxy whose successor starts, and then a proxy that has confirmed the new view.

use super::{NetworkStatus, Networks, proxy::ProxyStatus};
use swarm_protocol::{
    NetworkView,
    questions::{DesiredSettings, ObservedSettings},
};
use swarm_types::{
    NodeId,
    causes::TakenPort,
    settings::{SettingPhase, SettingStatus},
};

const NOT_RECEIVED: &str = "it has not received the settings";

impl Networks {
    #[must_use]
    pub fn observe_settings(&self, desired: &DesiredSettings) -> ObservedSettings {
        let config = self.config.borrow().clone();
        let Some(member) = config.member() else {
            return ObservedSettings {
                proxy: pending(NOT_RECEIVED),
                encryption: pending(NOT_RECEIVED),
            };
        };

        // The generation comes first, so that the statuses are not behind it.
        let is_applied = *self.proxy.applied_rx.borrow() >= member.generation;
        let networks = self.status.borrow().clone();
        let proxy = self.proxy.status_rx.borrow().clone();

        let node =
            NodeNetworking { id: member.node, view: &member.view, is_applied, networks, proxy };
        ObservedSettings {
            proxy: node.judge_proxy(desired),
            encryption: node.judge_encryption(desired),
        }
    }
}

struct NodeNetworking<'a> {
    id: NodeId,
    view: &'a NetworkView,
    /// Whether the kernel and the proxy reflect `view`.
    is_applied: bool,
    networks: NetworkStatus,
    proxy: ProxyStatus,
}

impl NodeNetworking<'_> {
    fn judge_proxy(&self, desired: &DesiredSettings) -> SettingStatus {
        let Some(spec) = &desired.proxy else {
            let has_stopped =
                !self.view.runs_proxy(self.id) && self.proxy.is_desired == Some(false);
            return if has_stopped {
                SettingStatus::APPLIED
            } else {
                pending("its proxy has not stopped")
            };
        };

        if !self.view.runs_proxy(self.id) || *self.view.proxy.spec != *spec {
            return pending(NOT_RECEIVED);
        }
        if self.find_ui_host() != desired.ui_host.as_deref() {
            return pending(NOT_RECEIVED);
        }
        if self.proxy.is_current {
            return self.judge_kernel();
        }

        let mut problems = self.proxy.problems.clone();
        problems.extend(self.proxy.taken_ports.iter().map(TakenPort::describe));
        if problems.is_empty() {
            pending("its proxy is starting")
        } else {
            SettingStatus::new(SettingPhase::Failed, &problems.join("; "))
        }
    }

    /// Only the routes of the web UI lead to the managers.
    fn find_ui_host(&self) -> Option<&str> {
        let route = self.view.proxy.routes.values().find(|route| route.managers.is_some())?;
        Some(route.rule_text.as_str())
    }

    fn judge_encryption(&self, desired: &DesiredSettings) -> SettingStatus {
        if self.view.encrypts_all() != desired.encrypts_all {
            return pending(NOT_RECEIVED);
        }

        match &self.networks.tunnel_error {
            Some(error) if desired.encrypts_all => SettingStatus::new(SettingPhase::Failed, error),
            _ => self.judge_kernel(),
        }
    }

    fn judge_kernel(&self) -> SettingStatus {
        if self.is_applied {
            SettingStatus::APPLIED
        } else if let Some(error) = self.networks.errors.first() {
            SettingStatus::new(SettingPhase::Failed, error)
        } else {
            pending("it is configuring its networks")
        }
    }
}

fn pending(message: &str) -> SettingStatus {
    SettingStatus::new(SettingPhase::Pending, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use SettingPhase::{Applied, Failed, Pending};
    use std::{net::Ipv4Addr, sync::Arc};
    use swarm_protocol::network::DataPathNode;
    use swarm_types::ProxySpec;

    fn node_id() -> NodeId {
        NodeId::from_random([1; 16])
    }

    fn on_port(http_port: u16) -> ProxySpec {
        ProxySpec { enabled: true, http_port, ..ProxySpec::default() }
    }

    /// The node runs a proxy on port 80, and encrypts.
    fn view() -> NetworkView {
        let plain = DataPathNode::new(node_id(), 1, Ipv4Addr::LOCALHOST.into());
        let mut view = NetworkView::default();
        let node = DataPathNode { runs_proxy: true, encrypts_all: true, ..plain };
        Arc::make_mut(&mut view.nodes).insert(node_id(), node);
        view.proxy.spec = Arc::new(on_port(80));
        view
    }

    #[test]
    fn the_proxy_is_applied_when_a_current_process_has_confirmed_the_settings() {
        let view = view();
        for (port, is_current, is_applied, problem, expected) in [
            (Some(80), true, true, None, Applied),
            (Some(80), true, true, Some("a route is closed"), Applied),
            (Some(80), true, false, None, Pending),
            (Some(80), false, true, None, Pending),
            (Some(80), false, true, Some("the proxy cannot start"), Failed),
            (Some(8080), true, true, None, Pending),
            (None, true, true, None, Pending),
        ] {
            let problems = Vec::from_iter(problem.map(str::to_owned));
            let proxy = ProxyStatus { is_current, problems, ..ProxyStatus::default() };
            let networks = NetworkStatus::default();
            let node = NodeNetworking { id: node_id(), view: &view, is_applied, networks, proxy };

            let desired =
                DesiredSettings { encrypts_all: true, proxy: port.map(on_port), ui_host: None };

            assert_eq!(node.judge_proxy(&desired).phase, expected, "{port:?}, {problem:?}");
        }
    }

    #[test]
    fn the_proxy_is_pending_until_it_has_the_route_of_the_web_ui() {
        let view = view();
        let proxy = ProxyStatus { is_current: true, ..ProxyStatus::default() };
        let networks = NetworkStatus::default();
        let node = NodeNetworking { id: node_id(), view: &view, is_applied: true, networks, proxy };

        let ui_host = Some("ui.test".to_owned());
        let desired = DesiredSettings { encrypts_all: true, proxy: Some(on_port(80)), ui_host };

        assert_eq!(node.judge_proxy(&desired).phase, Pending);
    }

    #[test]
    fn encryption_is_applied_when_the_kernel_has_it_and_the_tunnel_works() {
        let view = view();
        for (encrypts_all, is_applied, error, expected) in [
            (true, true, None, Applied),
            (true, false, None, Pending),
            (true, true, Some("the port is in use"), Failed),
            (false, true, None, Pending),
        ] {
            let tunnel_error = error.map(str::to_owned);
            let networks = NetworkStatus { tunnel_error, ..NetworkStatus::default() };
            let proxy = ProxyStatus::default();
            let node = NodeNetworking { id: node_id(), view: &view, is_applied, networks, proxy };

            let desired = DesiredSettings { encrypts_all, proxy: None, ui_host: None };

            assert_eq!(
                node.judge_encryption(&desired).phase,
                expected,
                "{encrypts_all}, {error:?}"
            );
        }
    }
}
