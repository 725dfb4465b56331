//! Handles dockerd's calls to the network driver.
//!
//! No handler calls back into dockerd, because dockerd may hold locks while it waits for the
//! driver.

use super::{
    Driver, DriverError,
    hosts_file::unmap_address,
    protocol::{
        CreateEndpoint, CreateEndpointResponse, CreateNetwork, Interface, InterfaceName,
        JoinResponse, StaticRoute,
    },
};
use crate::{
    OPTION_ADDRESS, OPTION_ADDRESS_IPV6, OPTION_CONTAINER, OPTION_NETWORK, OPTION_TASK,
    config::MemberConfig,
    dataplane_loop::Request,
    driver_state::{Attachment, Endpoint},
    routes::Route,
};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::{net::IpAddr, path::PathBuf, sync::Arc};
use swarm_dataplane::task_mac;
use swarm_host::blocking::run_blocking;
use swarm_types::{NetworkId, TaskId, TaskState, error_chain::chain};
use tokio::sync::oneshot;

/// Docker's endpoint option for the name of the interface in the container.
const OPTION_INTERFACE_NAME: &str = "com.docker.network.endpoint.ifname";

impl Driver {
    pub(super) async fn create_network(&self, call: CreateNetwork) -> Result<(), DriverError> {
        let named = call.option(OPTION_NETWORK).and_then(|id| NetworkId::parse(id).ok());
        let network = named.ok_or(DriverError::ForeignNetwork)?;

        // The write blocks on fsync.
        let state = Arc::clone(&self.state);
        let saved = tokio::task::spawn_blocking(move || {
            super::lock_state(&state).add_network(&call.network_id, network)
        });
        Ok(saved.await.map_err(|_| DriverError::Stopping)??)
    }

    pub(super) fn delete_network(&self, id: &str) -> Result<(), DriverError> {
        Ok(self.state().remove_network(id)?)
    }

    /// Records an endpoint. A task's addresses come from its assignment, a standalone container's
    /// from the managers.
    pub(super) async fn create_endpoint(
        &self,
        call: &CreateEndpoint,
    ) -> Result<CreateEndpointResponse, DriverError> {
        let network = self
            .state()
            .network(&call.network_id)
            .ok_or_else(|| DriverError::NoNetwork(call.network_id.clone()))?;

        let of_task = self.task_addresses(call, network)?;
        if let Some(address) = self.reused_address(call, network, &of_task) {
            return Err(DriverError::AddressReused(address));
        }
        let task: Option<TaskId> = call.option(OPTION_TASK).and_then(|task| task.parse().ok());
        if task.is_some_and(|task| self.lacks_start_permit(task)) {
            return Err(DriverError::RestrictedTask);
        }

        let (attachment, _attach_guard) = match call.option(OPTION_CONTAINER) {
            Some(request) => {
                let (attachment, guard) = self.attachments.attach(network, request).await?;
                (Some(attachment), Some(guard))
            }
            None => (None, None),
        };

        let is_attached = attachment.is_some();
        let created = self.record_endpoint(call, network, &of_task, attachment);
        if created.is_err() && is_attached {
            // The managers have allocated an address that the container will not use.
            self.attachments.request_report();
        }
        created
    }

    /// The packet filter does not know the new ports of a container that a client starts.
    fn lacks_start_permit(&self, task: TaskId) -> bool {
        let config = self.attachments.config();
        let assigned = config.member().and_then(|member| member.tasks.get(&task));
        let is_restricted = assigned.is_some_and(|assigned| assigned.restriction.is_some());
        is_restricted && !self.starts.contains(task)
    }

    /// The assignment precedes the options, because a task may get the addresses of its slot after
    /// the creation of its container.
    fn task_addresses(
        &self,
        call: &CreateEndpoint,
        network: NetworkId,
    ) -> Result<Vec<IpNet>, DriverError> {
        let config = self.attachments.config();
        let id = call.option(OPTION_TASK).and_then(|id| id.parse::<TaskId>().ok());
        if let Some(task) = id.and_then(|id| config.member()?.tasks.get(&id))
            && let Some(assigned) = task.attachments.iter().find(|own| own.network == network)
        {
            return Ok(assigned.addresses.clone());
        }

        [OPTION_ADDRESS, OPTION_ADDRESS_IPV6]
            .into_iter()
            .filter_map(|name| call.option(name))
            .filter(|text| !text.is_empty())
            .map(|text| text.parse::<IpNet>().map_err(|_| DriverError::NoAddress))
            .collect()
    }

    /// A client may start the container of an ended task. That container must not take the link of
    /// the address's new holder. The successor in a sticky slot has no link during its restart
    /// delay, and the worker stops that container before it starts the successor.
    fn reused_address(
        &self,
        call: &CreateEndpoint,
        network: NetworkId,
        addresses: &[IpNet],
    ) -> Option<IpAddr> {
        let task: TaskId = call.option(OPTION_TASK)?.parse().ok()?;
        let config = self.attachments.config();
        let member = config.member()?;
        let endpoints = &member.view.tables.get(&network)?.endpoints;
        let others = || {
            endpoints.values().filter(|endpoint| {
                endpoint.task != task && !is_waiting_successor(member, endpoint.task, task)
            })
        };

        addresses
            .iter()
            .map(|address| address.addr())
            .find(|address| others().any(|endpoint| endpoint.addresses.contains(address)))
    }

    fn record_endpoint(
        &self,
        call: &CreateEndpoint,
        network: NetworkId,
        of_task: &[IpNet],
        attachment: Option<Attachment>,
    ) -> Result<CreateEndpointResponse, DriverError> {
        let from_engine = call.interface.as_ref();
        let allocated = |is_kind: fn(&IpAddr) -> bool| {
            let addresses = attachment.iter().flat_map(|attachment| &attachment.addresses);
            addresses
                .chain(of_task)
                .copied()
                .find(|address| is_kind(&address.addr()))
                .map(|address| address.to_string())
        };

        let ipv4 = allocated(IpAddr::is_ipv4);
        let address =
            ipv4.as_deref().or_else(|| from_engine.map(|interface| interface.address.as_str()));
        let address: Ipv4Net =
            address.and_then(|text| text.parse().ok()).ok_or(DriverError::NoAddress)?;

        let mac = match from_engine.map_or("", |interface| &interface.mac_address) {
            "" => task_mac(address.addr()),
            text => parse_mac(text).ok_or_else(|| DriverError::Mac(text.to_owned()))?,
        };

        let allocated = allocated(IpAddr::is_ipv6);
        let ipv6 = allocated
            .as_deref()
            .or_else(|| from_engine.map(|interface| interface.address_ipv6.as_str()));
        let ipv6: Option<Ipv6Net> = match ipv6.filter(|text| !text.is_empty()) {
            Some(text) => Some(text.parse().map_err(|_| DriverError::NoAddress)?),
            None => None,
        };

        let interface = call.option(OPTION_INTERFACE_NAME).map(str::to_owned);
        let endpoint = Endpoint {
            network,
            address: address.addr(),
            ipv6: ipv6.map(|net| net.addr()),
            mac,
            interface,
            sandbox: None,
            joined: None,
            attachment,
        };
        self.state().add_endpoint(&call.endpoint_id, endpoint)?;

        let if_unset = |from_engine: Option<&str>, text: String| {
            if from_engine.unwrap_or_default().is_empty() { text } else { String::new() }
        };
        let interface = Interface {
            address: if_unset(from_engine.map(|given| given.address.as_str()), address.to_string()),
            address_ipv6: if_unset(
                from_engine.map(|given| given.address_ipv6.as_str()),
                ipv6.map(|net| net.to_string()).unwrap_or_default(),
            ),
            mac_address: if_unset(
                from_engine.map(|given| given.mac_address.as_str()),
                format_mac(mac),
            ),
        };
        Ok(CreateEndpointResponse { interface })
    }

    /// Creates the endpoint's link.
    pub(super) async fn join(
        &self,
        id: &str,
        sandbox: Option<PathBuf>,
    ) -> Result<JoinResponse, DriverError> {
        let (reply, reply_rx) = oneshot::channel();
        // Reserve the queue slot first, so that links are created and removed in the same order as
        // the state changes.
        let queue = self.requests.reserve().await.map_err(|_| DriverError::Stopping)?;
        {
            let mut state = self.state();
            state.join(id, sandbox)?;
            let endpoint =
                state.endpoints().get(id).ok_or_else(|| DriverError::NoEndpoint(id.to_owned()))?;
            queue.send(Request::CreateLink(endpoint.link_spec(id), reply));
        }

        let link = match reply_rx.await.map_err(|_| DriverError::Stopping)? {
            Ok(link) => link,
            Err(reason) => {
                self.state().leave(id)?;
                return Err(DriverError::Link(reason));
            }
        };
        self.redirects.on_endpoint_changed(id).await;

        let routes = link.routes;
        let dst_name =
            self.state().endpoints().get(id).and_then(|endpoint| endpoint.interface.clone());
        Ok(JoinResponse {
            interface_name: InterfaceName { src_name: link.name, dst_prefix: "eth", dst_name },
            // Replies to routing mesh clients must leave through the ingress network. Other
            // containers use dockerd's default gateway.
            gateway: if link.ingress { routes.gateway.to_string() } else { String::new() },
            gateway_ipv6: match routes.gateway_ipv6 {
                Some(gateway) if link.ingress => gateway.to_string(),
                _ => String::new(),
            },
            static_routes: routes.routes.iter().map(static_route).collect(),
            disable_gateway_service: link.internal,
        })
    }

    /// Gives a container's interface its requested name on engines that ignore the name in the
    /// response to `Join`, as 29.7 does. From version 28 on, dockerd calls `EndpointOperInfo` after
    /// it has moved the interface and before it starts the container's process.
    ///
    /// Only logs a failure, because dockerd ignores the errors of this call.
    pub(super) async fn ensure_interface_name(&self, id: &str) -> Result<(), DriverError> {
        let Some(endpoint) = self.state().link_of(id).cloned() else { return Ok(()) };

        // dockerd does not notice the new name. It would fail to give an `ethN` that is taken to
        // the next interface.
        let name = endpoint
            .interface
            .filter(|name| name.trim_end_matches(|c: char| c.is_ascii_digit()) != "eth");
        let Some(name) = name else { return Ok(()) };
        let Some(sandbox) = endpoint.sandbox else { return Ok(()) };

        let mac = endpoint.mac;
        let renamed = tokio::task::spawn_blocking(move || {
            swarm_dataplane::rename_container_link(&sandbox, mac, &name)
        });
        if let Err(error) = renamed.await.map_err(|_| DriverError::Stopping)? {
            tracing::warn!(
                endpoint = id,
                error = %chain(&error),
                "could not name an interface; that needs Docker 28 and Linux 6.2"
            );
        }
        Ok(())
    }

    /// dockerd calls `EndpointOperInfo` after it has added the endpoint to `/etc/hosts`, and before
    /// it starts the container's process.
    ///
    /// Only logs a failure, because dockerd ignores the errors of this call.
    pub(super) async fn ensure_plain_host_address(&self, id: &str) {
        let Some(address) = self.state().link_of(id).map(|endpoint| endpoint.address) else {
            return;
        };
        let Some(engine_root) = self.engine_root_rx.borrow().clone() else { return };

        if let Err(error) = run_blocking(move || unmap_address(&engine_root, address)).await {
            tracing::warn!(endpoint = id, %error, "could not correct /etc/hosts of a container");
        }
    }

    /// Removes the endpoint's link. Succeeds if the endpoint is unknown or has no link.
    pub(super) async fn leave(&self, id: &str) -> Result<(), DriverError> {
        let (reply, reply_rx) = oneshot::channel();
        let queue = self.requests.reserve().await.map_err(|_| DriverError::Stopping)?;
        {
            let state = self.state();
            let Some(endpoint) = state.link_of(id) else { return Ok(()) };
            queue.send(Request::RemoveLink(endpoint.network, endpoint.address, reply));
        }

        reply_rx.await.map_err(|_| DriverError::Stopping)?.map_err(DriverError::Link)?;
        Ok(self.state().leave(id)?)
    }

    pub(crate) async fn delete_endpoint(&self, id: &str) -> Result<(), DriverError> {
        self.leave(id).await?;
        self.redirects.on_endpoint_changed(id).await;

        if self.state().remove_endpoint(id)? {
            self.attachments.request_report();
        }
        Ok(())
    }
}

fn is_waiting_successor(member: &MemberConfig, holder: TaskId, ended: TaskId) -> bool {
    let (Some(holder), Some(ended)) = (member.tasks.get(&holder), member.tasks.get(&ended)) else {
        return false;
    };

    let is_same_slot = holder.spec == ended.spec && holder.slot == ended.slot;
    is_same_slot && holder.desired_state == TaskState::Ready
}

fn static_route(route: &Route) -> StaticRoute {
    StaticRoute {
        destination: route.destination.to_string(),
        route_type: u8::from(route.next_hop.is_none()),
        next_hop: route.next_hop.map(|next_hop| next_hop.to_string()).unwrap_or_default(),
    }
}

fn parse_mac(text: &str) -> Option<[u8; 6]> {
    let bytes: Option<Vec<u8>> =
        text.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
    bytes?.try_into().ok()
}

fn format_mac(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}
