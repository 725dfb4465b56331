//! Allocates the VIPs and ingress ports of services.
//!
//! The API rejects a spec whose published port is taken. A conflict still arises when an automatic
//! rollback returns to a port that another service has taken since. The new tasks then stay pending
//! until the port is free. Tasks start without it only if a deployment
//! [passes it on](super::awaited_ports).

use super::{
    addresses::{allocate_addresses, families_of, required_networks},
    awaited_ports::{describe_conflict, is_moved_between, is_pruned_for, list_lacking_ports},
};
use crate::planning_pass::PlanningPass;
use ipnet::IpNet;
use std::sync::Arc;
use swarm_specs::predicates::is_ingress_port;
use swarm_state::{Change, Object, State};
use swarm_types::{
    Endpoint, EndpointMode, NetworkId, PortConfig, PortProtocol, PublishMode, ServiceId,
    ServiceSpec, VirtualIp,
};

/// Docker's range for ingress ports whose spec names no number.
const DYNAMIC_PORTS: std::ops::RangeInclusive<u32> = 30_000..=32_767;

/// Allocates the VIPs and ingress ports that the service lacks, and releases the VIPs that it no
/// longer needs. If one allocation fails, the others stay in effect.
pub(crate) fn allocate_endpoint(pass: &mut PlanningPass<'_>, id: ServiceId) -> Result<(), String> {
    let Some(service) = pass.service(id).cloned() else { return Ok(()) };
    let spec: &ServiceSpec = &service.current.spec;
    let mode = spec.endpoint_spec.as_ref().and_then(|e| e.mode).unwrap_or_default();
    let requested = spec.endpoint_spec.as_ref().map_or(&[][..], |e| &e.ports);
    let networks = match mode {
        EndpointMode::Vip => required_networks(
            pass.state,
            &spec.task_template,
            requested.iter().any(is_ingress_port),
        )?,
        EndpointMode::Dnsrr => Vec::new(),
    };

    let mut endpoint = service.endpoint.clone();
    let mut result = Ok(());
    endpoint
        .virtual_ips
        .retain(|vip| NetworkId::parse(&vip.network_id).is_ok_and(|id| networks.contains(&id)));

    for network in networks {
        // A dual-stack network gives the service one VIP of each family.
        let has = |is_v4: &bool| {
            let mut own =
                endpoint.virtual_ips.iter().filter(|vip| vip.network_id == network.as_str());
            own.any(|vip| vip.addr.contains(':') != *is_v4)
        };
        let lacking: Vec<bool> =
            families_of(pass.state, network).filter(|is_v4| !has(is_v4)).collect();
        if lacking.is_empty() {
            continue;
        }

        match allocate_addresses(pass, network, &lacking) {
            Ok(addresses) => {
                let vip = |net: &IpNet| VirtualIp {
                    network_id: network.to_string(),
                    addr: net.to_string(),
                };
                endpoint.virtual_ips.extend(addresses.iter().map(vip));
            }
            Err(reason) => result = Err(reason),
        }
    }

    // An automatic rollback drops a port that another service holds. The service gets the port back
    // when it is free.
    for port in list_lacking_ports(&service) {
        let port_key = (port.protocol, port.published_port);
        match pass.state.port_holder(port_key.0, port_key.1).filter(|holder| *holder != id) {
            Some(holder) if is_pruned_for(pass.state, holder, spec) => {}
            Some(holder) if is_moved_between(pass.state, holder, spec, port) => {}
            Some(holder) => result = Err(describe_conflict(pass.state, port, holder).to_string()),
            None if pass.allocations.ports.insert(port_key) => endpoint.ports.push(port.clone()),
            None => {}
        }
    }

    // A port whose spec names no number gets the lowest free one.
    for port in endpoint
        .ports
        .iter_mut()
        .filter(|p| p.publish_mode == PublishMode::Ingress && p.published_port == 0)
    {
        let state = pass.state;
        let allocations = &mut pass.allocations;
        let free = |number: &u32| {
            state.port_holder(port.protocol, *number).is_none()
                && !allocations.ports.contains(&(port.protocol, *number))
        };
        let is_proxy_port =
            |number: &u32| state.proxy().is_some_and(|proxy| proxy.ports().contains(number));
        match DYNAMIC_PORTS.clone().filter(|number| !is_proxy_port(number)).find(free) {
            Some(number) => {
                allocations.ports.insert((port.protocol, number));
                port.published_port = number;
            }
            None => result = Err("no port of the routing mesh is free".to_owned()),
        }
    }

    if endpoint != service.endpoint {
        pass.edit_service(id, |service| service.endpoint = endpoint);
    }
    result
}

/// Gives a service another VIP in place of `old`, which a label asks for.
pub(super) fn replace_vip(
    pass: &mut PlanningPass<'_>,
    id: ServiceId,
    network: NetworkId,
    old: IpNet,
) -> Result<(), String> {
    let old_text = old.to_string();
    let is_old = |vip: &VirtualIp| vip.network_id == network.as_str() && vip.addr == old_text;
    let Some(service) = pass.service(id) else { return Ok(()) };
    let Some(index) = service.endpoint.virtual_ips.iter().position(is_old) else { return Ok(()) };

    for new in allocate_addresses(pass, network, &[old.addr().is_ipv4()])? {
        pass.edit_service(id, |service| service.endpoint.virtual_ips[index].addr = new.to_string());
    }
    Ok(())
}

/// Removes the ingress ports that another service holds from the endpoint.
pub(crate) fn drop_taken_ports(state: &State, id: ServiceId, endpoint: &mut Endpoint) {
    let is_taken = |p: &PortConfig| {
        state.port_holder(p.protocol, p.published_port).is_some_and(|holder| holder != id)
    };
    endpoint.ports.retain(|p| !is_ingress_port(p) || p.published_port == 0 || !is_taken(p));
}

/// Lets each service that `changes` store wait for the ingress ports that another service holds.
pub fn leave_taken_ports(state: &State, changes: &mut [Change]) {
    for change in changes {
        if let Change::Put { object: Object::Service(service), .. } = change {
            let service = Arc::make_mut(service);
            drop_taken_ports(state, service.id, &mut service.endpoint);
        }
    }
}

/// Returns the endpoint before allocation. The allocator adds the VIPs and the numbers of dynamic
/// ingress ports.
pub(crate) fn endpoint_of(spec: &ServiceSpec) -> Endpoint {
    let desired = spec.endpoint_spec.clone().unwrap_or_default();
    Endpoint { ports: desired.ports.clone(), spec: desired, virtual_ips: Vec::new() }
}

/// Returns the endpoint for a new spec. It keeps every allocation that the spec still requests.
pub(crate) fn endpoint_after(endpoint: &Endpoint, spec: &ServiceSpec) -> Endpoint {
    if spec.endpoint_spec.as_ref().is_some_and(|desired| *desired == endpoint.spec) {
        return endpoint.clone();
    }

    // The allocator releases the VIPs on networks that the service leaves.
    let mut after = Endpoint { virtual_ips: endpoint.virtual_ips.clone(), ..endpoint_of(spec) };

    // A dynamic port keeps its number, unless the spec now names that number for a port.
    let is_dynamic =
        |port: &PortConfig| port.publish_mode == PublishMode::Ingress && port.published_port == 0;
    let fixed_ports: Vec<(PortProtocol, u32)> =
        after.ports.iter().map(|p| (p.protocol, p.published_port)).collect();
    for port in after.ports.iter_mut().filter(|p| is_dynamic(p)) {
        let same = |old: &&PortConfig| {
            (&old.name, old.protocol, old.target_port, old.publish_mode)
                == (&port.name, port.protocol, port.target_port, port.publish_mode)
        };
        let kept = endpoint
            .ports
            .iter()
            .find(same)
            .filter(|old| !fixed_ports.contains(&(old.protocol, old.published_port)));
        port.published_port = kept.map_or(0, |old| old.published_port);
    }

    after
}
