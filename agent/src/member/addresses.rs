//! Keeps a member's addresses current, and passes each change to its session and its manager.

use super::{Member, lifecycle::ManagerLifecycle, manager::manager_addresses};
use futures_util::future::OptionFuture;
use std::{net::SocketAddr, time::Duration};
use swarm_host::{
    identity::{
        address, host_name,
        interfaces::{AddressEvents, interfaces},
        manager_requests,
        record::NodeRecord,
        relocation,
    },
    membership::InitError,
    watch_ext::send_if_changed,
};
use swarm_types::{JoinRequest, NodeId, RemoteManager, error_chain::chain};
use tokio::time::{Instant, sleep_until};

/// The kernel reports changes of interfaces at once. This interval covers changes in DNS.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Decides when the addresses are checked next.
pub(super) struct AddressCheckTimer {
    events: Option<AddressEvents>,
    due: Instant,
}

impl AddressCheckTimer {
    pub(super) fn new() -> Self {
        let events = AddressEvents::subscribe().inspect_err(
            |error| tracing::warn!(%error, "could not watch the host's addresses; polling"),
        );
        Self { events: events.ok(), due: Instant::now() }
    }

    /// Cancel-safe.
    pub(super) async fn until_due(&mut self) {
        let event = OptionFuture::from(self.events.as_ref().map(AddressEvents::next));
        tokio::select! {
        Some(Ok(())) = event => self.due = Instant::now(),
            () = sleep_until(self.due) => {}
        }
    }
}

impl Member {
    pub(super) async fn follow_host_addresses(&mut self) {
        if Instant::now() < self.address_check.due {
            return;
        }
        self.address_check.due = Instant::now() + CHECK_INTERVAL;

        let Ok(interfaces) = interfaces()
            .inspect_err(|error| tracing::warn!(%error, "could not check the host's addresses"))
        else {
            return;
        };
        let mut record = self.record.clone();
        relocation::follow_interfaces(&mut record, &interfaces);

        // DNS decides only behind a NAT, because it may lag behind the interfaces. The overlay
        // networks need one address family.
        if let (Some(name), Some(socket)) = (&record.advertise_name, record.advertised_socket())
            && !record.address_origins.contains_key(&socket.ip())
            && let Some(ip) = host_name::select_address(&host_name::lookup(name).await, &interfaces)
            && ip.is_ipv4() == socket.is_ipv4()
        {
            record.advertise_addr = SocketAddr::new(ip, socket.port()).to_string();
        }

        if record != self.record {
            // The node must stay reachable with a full disk. The next start derives the same
            // addresses.
            if let Err(error) = self.file.save(&record) {
                tracing::error!(
                    error = %chain(&error),
                    "could not save the addresses of this node"
                );
            }
            self.adopt_addresses(record).await;
        }
    }

    /// See [`Membership::reconnect`](swarm_host::membership::Membership::reconnect). An error changes
    /// nothing.
    pub(crate) async fn reconnect(&mut self, mut request: JoinRequest) -> Result<(), InitError> {
        let interfaces = interfaces()?;
        let name = host_name::replace_with_ip(&mut request.advertise_addr, "", &interfaces).await;
        let mut record = relocation::apply_request(&self.record, &request, &interfaces)?;
        if !request.advertise_addr.is_empty() {
            record.advertise_name = name;
        }

        let manager = request
            .remote_addrs
            .first()
            .map(|addr| address::complete("remoteAddr", addr))
            .transpose()?;
        let mut chosen_epoch = self.chosen_epoch;
        if let Some(addr) = &manager {
            let roots = self.roots.borrow().clone();
            if let Some(identity) =
                manager_requests::identify(addr, &roots).await.map_err(InitError::NoManager)?
                && let Ok(node_id) = NodeId::parse(&identity.node_id)
            {
                chosen_epoch = Some(identity.epoch());
                record.set_alternate_addr(RemoteManager { node_id, addr: addr.clone() });
            }
        }

        if record != self.record {
            self.file.save(&record).map_err(|error| InitError::State(chain(&error)))?;
            self.adopt_addresses(record).await;
        }

        if self.is_copy() {
            self.clear_copy_refusal().await;
        }

        self.chosen_epoch = chosen_epoch;
        if let Some(addr) = manager {
            send_if_changed(&self.managers, self.record.manager_addrs());
            self.hint_tx.send_replace(addr.clone());
            // The hint ends a session with another manager, so that session must not count.
            self.session_state
                .send_if_modified(|state| state.manager.take_if(|open| *open != addr).is_some());
        }
        Ok(())
    }

    async fn adopt_addresses(&mut self, record: NodeRecord) {
        let addresses = |record: &NodeRecord| {
            [&record.listen_addr, &record.advertise_addr, &record.data_path_addr].map(String::clone)
        };
        let old = std::mem::replace(&mut self.record, record);
        self.publish_local_addresses();

        if addresses(&old) != addresses(&self.record) {
            tracing::info!(
                from = ?addresses(&old),
                to = ?addresses(&self.record),
                "the addresses of this node changed"
            );
            self.publish_addresses();
            // `ensure_manager` derives them again.
            self.local_manager_addrs.send_replace(Vec::new());
            // The hello of a new session reports the addresses.
            self.stop_session().await;
            self.start_session();
        }
    }

    pub(super) fn publish_local_addresses(&self) {
        self.host
            .networks
            .once_local_tx
            .send_replace(self.record.address_origins.keys().copied().collect());
    }

    pub(super) fn publish_addresses(&self) {
        if let ManagerLifecycle::Running(manager) = &self.manager {
            send_if_changed(&manager.addresses_tx, manager_addresses(&self.record));
        }
    }
}
