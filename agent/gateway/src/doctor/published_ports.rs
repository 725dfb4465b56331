//! Connects to a few published TCP ports through the routing mesh. It sends no data.

use futures_util::future::join_all;
use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use swarm_protocol::NetworkView;
use swarm_types::{Finding, PortProtocol, causes::TakenPort};
use tokio::{net::TcpStream, time::timeout};

const CHECK: &str = "published-port";
/// All ports share the same devices and routes, and each connection may appear in the log of an
/// application.
const PORTS_MAX: usize = 3;
/// Connections go to the tasks in turn, so a single one may reach only a local task.
const CONNECTIONS_MAX: usize = 4;
/// Allows for two retransmissions.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(3500);

/// Connects to this host and to one `peer`. Only a connection from another host passes the firewall
/// rules that clients meet. A connection to one of the `taken_ports` would reach another program.
pub(super) async fn check_published_ports(
    view: &NetworkView,
    taken_ports: &[TakenPort],
    own: IpAddr,
    peer: Option<IpAddr>,
) -> Vec<Finding> {
    let mut ports = BTreeMap::new();
    for table in view.tables.values().filter(|table| table.network.ingress) {
        // The managers report a task that does not listen, and each node would repeat that twice.
        let backends = table.endpoints.values().filter(|endpoint| {
            endpoint.in_service
                && !endpoint.lifecycle.awaits_port
                && endpoint.addresses.iter().any(|address| address.is_ipv4() == own.is_ipv4())
        });
        for service in backends.filter_map(|endpoint| table.services.get(&endpoint.service?)) {
            let tcp =
                service.active_ports().iter().filter(|port| port.protocol == PortProtocol::Tcp);
            for port in tcp.filter_map(|port| u16::try_from(port.published_port).ok()) {
                let (_, tasks) = ports.entry(port).or_insert((service.name.as_str(), 0));
                *tasks += 1;
            }
        }
    }

    let mut findings = Vec::new();
    for taken in taken_ports {
        if taken.protocol == PortProtocol::Tcp {
            ports.remove(&taken.port);
        }
        findings.push(Finding::warning(
            CHECK,
            format!("{}, which a service publishes", taken.describe()),
            "Stop that program, or publish another port",
        ));
    }

    let mut checks = Vec::new();
    for (port, (service, tasks)) in ports.into_iter().take(PORTS_MAX) {
        checks.push(check_port(service, (own, port).into(), CONNECTIONS_MAX.min(tasks), true));
        checks.extend(peer.map(|peer| check_port(service, (peer, port).into(), 1, false)));
    }
    findings.extend(join_all(checks).await);
    findings
}

async fn check_port(
    service: &str,
    addr: SocketAddr,
    connections: usize,
    is_local: bool,
) -> Finding {
    let results =
        join_all((0..connections).map(|_| timeout(CONNECT_TIMEOUT, TcpStream::connect(addr))))
            .await;
    let errors: Vec<io::Error> = results
        .into_iter()
        .filter_map(|result| result.map_or_else(|elapsed| Some(elapsed.into()), Result::err))
        .collect();
    let Some(error) = errors.first() else {
        return Finding::ok(CHECK, format!("service {service} accepts connections at {addr}"));
    };

    let message = format!(
        "{} of {connections} connections to service {service} at {addr} failed: {}",
        errors.len(),
        error.kind()
    );
    match error.kind() {
        io::ErrorKind::ConnectionRefused => Finding::warning(
            CHECK,
            message,
            "Check that the tasks listen on the target port, on all addresses",
        ),
        _ if is_local => Finding::error(
            CHECK,
            message,
            "Fix the paths between the nodes, and check the firewall of this host",
        ),
        _ => Finding::warning(
            CHECK,
            message,
            "Check the firewall of that host, unless it closes the port on purpose",
        ),
    }
}
