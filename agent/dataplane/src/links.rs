//! Connects containers to the namespaces of their networks.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use crate::dataplane::Dataplane;
use crate::devices::kernel::{Kernel, has_ipv6};
use crate::devices::netns::{Netns, is_pinned};
use crate::devices::routes::task_links;
use crate::devices::veth::{self, ContainerInterface, TaskAddresses};
use crate::error::Error;
use crate::names::task_mac;

impl Dataplane {
    /// Creates a task's veth pair and returns the name of the container's end, which is in the host
    /// namespace. `endpoint` distinguishes the link from an earlier one with the same address.
    pub fn create_link(
        &self,
        network: &str,
        task: impl Into<TaskAddresses>,
        endpoint: &str,
        mac: Option<[u8; 6]>,
        mtu: u32,
    ) -> Result<String, Error> {
        let name = self.prefix.container_link(endpoint);
        let task = task.into();
        if task.ipv6.is_some() && !has_ipv6() {
            return Err(Error::NoIpv6);
        }

        let mac = mac.unwrap_or_else(|| task_mac(task.ipv4));
        self.namespace(network)?.enter(|| veth::create_link(&self.host, task, mac, &name, mtu))?;
        Ok(name)
    }

    /// Removes a task's veth pair. Succeeds if the link or the network no longer exists.
    pub fn remove_link(&self, network: &str, address: Ipv4Addr) -> Result<(), Error> {
        match Netns::find(&self.prefix.namespace(network))? {
            Some(namespace) => namespace.enter(|| veth::remove_link(address)),
            None => Ok(()),
        }
    }

    /// Returns the addresses of the containers that have a link to the network.
    pub fn observe_links(&self, network: &str) -> Result<BTreeSet<Ipv4Addr>, Error> {
        let links = self
            .namespace(network)?
            .enter(|| Kernel::with_connection(async |kernel| kernel.links().await))?;
        Ok(task_links(&links).map(|(address, _)| address).collect())
    }

    /// Connects a running container whose link was deleted. Returns `false` if the container's
    /// namespace no longer exists.
    pub fn restore_link(
        &self,
        network: &str,
        task: TaskAddresses,
        interface: &ContainerInterface,
    ) -> Result<bool, Error> {
        if !is_pinned(&interface.namespace) {
            return Ok(false);
        }

        self.namespace(network)?.enter(|| veth::restore_link(task, interface))?;
        Ok(true)
    }
}
