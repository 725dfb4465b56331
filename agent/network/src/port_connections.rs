//! Reads the connection counters of the published ports, and names the service of each port.

use super::{Networks, plan::port_mapping};
use std::collections::BTreeMap;
use swarm_dataplane::Protocol;

/// The service and the number of connections, by published port.
type PortConnections = BTreeMap<(Protocol, u16), (String, u64)>;

impl Networks {
    /// Omits the ports that have no task in service, and those that dockerd publishes. Blocks on
    /// the kernel.
    pub fn observe_port_connections(&self) -> Result<PortConnections, swarm_dataplane::Error> {
        let Some((node, view)) =
            self.config.borrow().member().map(|member| (member.node, member.view.clone()))
        else {
            return Ok(PortConnections::new());
        };
        let Some(ingress) = view.tables.values().find(|table| table.network.ingress) else {
            return Ok(PortConnections::new());
        };

        let counters = swarm_dataplane::PortCounters::observe(self.prefix)?;
        let local = ingress.endpoints.values().filter(|endpoint| endpoint.node == node);
        let host_ports = local.map(|endpoint| (&endpoint.service_name, &endpoint.host_ports));
        let mesh_ports = ingress.services.values().map(|service| (&service.name, &service.ports));
        let ports = host_ports
            .chain(mesh_ports)
            .flat_map(|(service, ports)| ports.iter().map(move |port| (service, port)));

        let connections = ports.filter_map(|(service, port)| {
            let ((protocol, number), _) = port_mapping(port)?;
            let count = counters.connections(protocol, number)?;
            Some(((protocol, number), (service.clone(), count)))
        });
        Ok(connections.collect())
    }
}
