//! Starts the supervisor of the local manager, and derives this node's addresses from its record.

use crate::{config::Config, host_context::HostContext, paths::Paths};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use swarm_host::{
    identity::{
        address::{self, Interface},
        record::{NodeRecord, Phase},
    },
    supervisor::{self, ManagerCommand, ManagerState, StartMode, StopMode, Supervisor, Unit},
};
use swarm_pki::CertStore;
use swarm_protocol::ManagerAddresses;
use swarm_types::{NodeId, Role};
use tokio::{sync::watch, task::JoinHandle};

#[derive(Debug)]
pub(crate) struct RunningManager {
    pub(crate) state: watch::Receiver<ManagerState>,
    pub(super) addresses_tx: watch::Sender<ManagerAddresses>,
    stop: watch::Sender<Option<StopMode>>,
    supervisor: JoinHandle<()>,
}

impl RunningManager {
    pub(crate) fn start(command: ManagerCommand) -> Self {
        let (state, state_rx) = watch::channel(ManagerState::Starting);
        let (stop, stopped) = watch::channel(None);
        let (addresses_tx, addresses_rx) = watch::channel(command.addresses.clone());

        let supervisor =
            tokio::spawn(Supervisor { command, addresses_rx, state, stop: stopped }.run());
        Self { state: state_rx, addresses_tx, stop, supervisor }
    }

    pub(crate) async fn stop(self, mode: StopMode) {
        self.stop.send_replace(Some(mode));
        if let Err(error) = self.supervisor.await {
            tracing::error!(%error, "the manager's supervisor panicked");
        }
    }
}

pub(crate) fn manager_command(
    config: &Config,
    paths: &Paths,
    record: &NodeRecord,
    start: StartMode,
) -> ManagerCommand {
    ManagerCommand {
        unit: config.manager_unit.as_ref().map(|name| Unit::new(name, &config.runtime_dir)),
        bin: config.manager_bin.clone(),
        state_dir: paths.manager.path(),
        certificates: CertStore::new(&paths.state_dir).dir().to_owned(),
        socket: paths.manager_socket.clone(),
        lock: paths.manager_lock.clone(),
        log_file: paths.manager_log.clone(),
        addresses: manager_addresses(record),
        log_level: config.log_level,
        log_format: config.log_format,
        start,
    }
}

pub(super) fn manager_addresses(record: &NodeRecord) -> ManagerAddresses {
    let socket = record.advertised_socket();
    let advertise = match (&record.advertise_name, socket) {
        (Some(name), Some(socket)) => format!("{name}:{}", socket.port()),
        _ => record.advertise_addr.clone(),
    };
    let alternates = record.alternate_addrs.iter().filter_map(|alternate| {
        let manager =
            record.managers.iter().find(|manager| manager.node_id == alternate.node_id)?;
        Some((manager.addr.clone(), alternate.addr.clone()))
    });

    ManagerAddresses {
        listen: record.listen_addr.clone(),
        advertise,
        ip: socket.map(|socket| socket.ip()),
        contacts: record.other_manager_addrs(record.node_id),
        alternates: alternates.collect(),
    }
}

/// Starts the manager of an existing member. A manager without Raft state joins the other managers.
pub(crate) fn start_manager(
    host: &HostContext,
    record: &NodeRecord,
    local_id: NodeId,
) -> RunningManager {
    let start = StartMode::Join(record.other_manager_addrs(Some(local_id)));
    RunningManager::start(manager_command(&host.config, &host.paths, record, start))
}

/// Stops a manager that a previous agent left running, if there is one.
pub(crate) async fn stop_orphaned_manager(config: &Config, paths: &Paths) {
    let record = NodeRecord::new(Phase::Leaving);
    supervisor::stop_orphan(&manager_command(config, paths, &record, StartMode::Join(vec![])))
        .await;
}

/// The advertise address comes first if it is local, so that the manager sees the node under that
/// address.
pub(crate) fn local_manager_addresses(
    record: &NodeRecord,
    interfaces: &[Interface],
) -> Vec<String> {
    let mut addresses = Vec::new();
    if let Ok(advertise) = record.advertise_addr.parse::<SocketAddr>()
        && address::is_local(advertise.ip(), interfaces)
    {
        addresses.push(record.advertise_addr.clone());
    }

    if let Ok(mut listen) = record.listen_addr.parse::<SocketAddr>() {
        if listen.ip().is_unspecified() {
            listen.set_ip(match listen {
                SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
                SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
            });
        }
        if !addresses.contains(&listen.to_string()) {
            addresses.push(listen.to_string());
        }
    }

    addresses
}

/// Returns the address for overlay traffic: the configured one, or else the advertise address.
///
/// Returns `None` for a worker whose advertise address is not local. The managers then use the
/// source address of its session.
pub(crate) fn data_path_addr(
    record: &NodeRecord,
    role: Role,
    interfaces: Option<&[Interface]>,
) -> Option<IpAddr> {
    if let Ok(configured) = record.data_path_addr.parse::<IpAddr>() {
        return Some(configured);
    }

    let advertised = record.advertise_addr.parse::<SocketAddr>().ok()?.ip();
    let is_usable = role == Role::Manager
        || interfaces.is_none_or(|interfaces| address::is_local(advertised, interfaces));
    is_usable.then_some(advertised)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_drops_a_stale_data_path_address() {
        let here: IpAddr = "10.0.0.7".parse().expect("an address");
        let eth0 = |address: IpAddr| {
            let name = "eth0".to_owned();
            let addresses = vec![address];
            [Interface { name, addresses, is_up: true, is_loopback: false, kind: None }]
        };
        let joined = record("0.0.0.0:2377", "10.0.0.7:2377");
        let at =
            |record: &NodeRecord, role, address| data_path_addr(record, role, Some(&eth0(address)));
        let moved = "10.0.0.8".parse().expect("an address");
        assert_eq!(at(&joined, Role::Worker, here), Some(here));
        assert_eq!(at(&joined, Role::Worker, moved), None);
        assert_eq!(at(&joined, Role::Manager, moved), Some(here));
        let configured = NodeRecord { data_path_addr: "192.0.2.1".into(), ..joined.clone() };
        assert_eq!(
            at(&configured, Role::Worker, moved),
            Some("192.0.2.1".parse().expect("an address"))
        );
        assert_eq!(data_path_addr(&joined, Role::Worker, None), Some(here));
    }

    fn record(listen: &str, advertise: &str) -> NodeRecord {
        NodeRecord {
            listen_addr: listen.into(),
            advertise_addr: advertise.into(),
            ..NodeRecord::new(Phase::Active)
        }
    }

    #[test]
    fn the_local_manager_is_reached_at_local_addresses() {
        let eth0 = Interface {
            name: "eth0".into(),
            is_up: true,
            is_loopback: false,
            kind: None,
            addresses: vec!["10.0.0.5".parse().expect("an address")],
        };
        let addresses = |listen, advertise| {
            local_manager_addresses(&record(listen, advertise), std::slice::from_ref(&eth0))
        };
        assert_eq!(addresses("0.0.0.0:2377", "10.0.0.5:2377"), ["10.0.0.5:2377", "127.0.0.1:2377"]);
        assert_eq!(addresses("0.0.0.0:2377", "192.0.2.1:2377"), ["127.0.0.1:2377"]);
        assert_eq!(addresses("10.0.0.5:2377", "10.0.0.5:2377"), ["10.0.0.5:2377"]);
        assert_eq!(addresses("[::]:99", "192.0.2.1:2377"), ["[::1]:99"]);
    }
}
