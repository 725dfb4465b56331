//! Removes unused networks from dockerd and stale endpoints from the driver.
//!
//! An endpoint becomes stale when dockerd is killed, or deletes the endpoint while the agent is
//! down. dockerd never repeats that call.

use super::{
    config::{MemberConfig, NetworkConfig},
    driver::Driver,
    standalone::reservations::Reservations,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use swarm_engine_settings::DnsDefaults;
use swarm_host::engine_error::{ExecutorError, ExecutorFuture};
use swarm_protocol::NodeNetwork;
use swarm_types::{NetworkId, error_chain::chain};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

const COLLECT_INTERVAL: Duration = Duration::from_secs(30);
/// Delay after a collection that could not remove everything.
const RETRY_AFTER: Duration = Duration::from_secs(3);
/// dockerd does not list the endpoints of a starting container. After this time the agent asks
/// whether a start is still in progress.
const START_GRACE: Duration = Duration::from_secs(60);

/// Operations on the dockerd networks that this agent has created.
pub trait EngineNetworks: Send + Sync + 'static {
    fn observe(&self) -> ExecutorFuture<'_, ObservedNetworks>;
    /// Whether dockerd may be starting or connecting any container. Costs one request per
    /// container.
    fn has_busy_container(&self) -> ExecutorFuture<'_, bool>;
    /// Removes a network and returns whether it is gone. A missing network is not an error; a
    /// network in use is.
    ///
    /// `is_needed` is checked last, when no container can start to use the network. Standalone
    /// containers, running or stopped, keep the network unless `force` is set, which disconnects
    /// them.
    fn remove_network<'a>(
        &'a self,
        id: &'a str,
        is_needed: &'a (dyn Fn() -> bool + Sync),
        force: bool,
    ) -> ExecutorFuture<'a, bool>;
    /// Creates the dockerd network for a cluster network unless it exists, and returns its name.
    fn ensure_network<'a>(&'a self, network: &'a NodeNetwork) -> ExecutorFuture<'a, String>;
    /// Returns the resolver that dockerd gives a plain container. Sends no request.
    fn dns_defaults(&self) -> DnsDefaults;
    /// Follows dockerd's data directory. It is `None` until the engine has been described, and for
    /// an engine on another host.
    fn watch_root_dir(&self) -> watch::Receiver<Option<PathBuf>>;
    /// Returns the path of a file with this content, to be mounted as a container's `resolv.conf`.
    fn ensure_resolv_conf<'a>(&'a self, content: &'a str) -> ExecutorFuture<'a, PathBuf>;
}

/// The networks and endpoint ids that dockerd lists for this driver.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObservedNetworks {
    pub networks: Vec<ObservedNetwork>,
    pub endpoints: BTreeSet<String>,
    /// The ids of the bridges that the agent has created for IPv6. They stay until the node leaves.
    pub egress_bridges: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedNetwork {
    /// dockerd's network id.
    pub id: String,
    /// The cluster network, or `None` if the driver option is missing or invalid.
    pub network: Option<NetworkId>,
    pub is_node_local: bool,
}

/// The progress of removing dockerd's networks after the host has left the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum CleanupState {
    /// Networks remain, or they have not been checked yet.
    #[default]
    Pending,
    Complete,
    EngineUnreachable,
}

pub(super) struct EngineNetworkGc {
    pub(super) engine: Arc<dyn EngineNetworks>,
    pub(super) driver: Driver,
    pub(super) config: watch::Receiver<NetworkConfig>,
    pub(super) reservations: Reservations,
    /// The endpoints that dockerd does not list, with the time when each was first missed.
    pub(super) missing: BTreeMap<String, Instant>,
    pub(super) cleanup: watch::Sender<CleanupState>,
}

impl EngineNetworkGc {
    /// Runs until the config channel closes.
    pub(super) async fn run(mut self) {
        let mut collect_at = Instant::now();
        let mut needed = None;
        let mut endpoints_at_activation = self.driver.endpoints_at_activation();

        loop {
            tokio::select! {
                // dockerd restarted. If it was killed, it did not delete its endpoints.
                Ok(()) = endpoints_at_activation.changed() => collect_at = Instant::now(),
                changed = self.config.changed() => {
                    if changed.is_err() {
                        return;
                    }

                    let (has_left, now_needed) = {
                        let config = self.config.borrow_and_update();
                        (matches!(*config, NetworkConfig::NoCluster), needed_networks(&config))
                    };
                    if now_needed.as_ref().is_none_or(|needed| !needed.is_empty()) {
                        self.cleanup.send_replace(CleanupState::Pending);
                    }

                    // Leaving the cluster waits for a collection, so run one even if the needed
                    // networks did not change.
                    if has_left || now_needed != needed {
                        needed = now_needed;
                        collect_at = Instant::now();
                    }
                }
                () = sleep_until(collect_at) => {
                    let has_left = matches!(*self.config.borrow(), NetworkConfig::NoCluster);
                    let (is_settled, cleanup) = match self.collect().await {
                        Ok(true) => (true, CleanupState::Complete),
                        Ok(false) => (false, CleanupState::Pending),
                        Err(error) => {
                            tracing::debug!(
                                error = %chain(&error),
                                "could not list the engine's networks"
                            );
                            (false, CleanupState::EngineUnreachable)
                        }
                    };

                    let cleanup = if has_left { cleanup } else { CleanupState::Pending };
                    self.cleanup.send_replace(cleanup);
                    let pause = if is_settled { COLLECT_INTERVAL } else { RETRY_AFTER };
                    collect_at = Instant::now() + pause;
                }
            }
        }
    }

    /// Returns whether all garbage was removed.
    async fn collect(&mut self) -> Result<bool, ExecutorError> {
        // Read the state before querying dockerd, so that endpoints created in between do not count
        // as missing.
        let known: Vec<String> = self.driver.state().endpoints().keys().cloned().collect();
        let is_any_overdue = self.missing.values().any(|since| since.elapsed() >= START_GRACE);
        let have_starts_ended = is_any_overdue && !self.engine.has_busy_container().await?;
        let observed = self.engine.observe().await?;

        self.restore_networks(&observed);
        self.remove_stale_endpoints(known, &observed.endpoints, have_starts_ended).await;

        let mut is_settled = true;
        let mut remaining = observed.networks.len();
        for engine_network in observed.networks {
            // Evaluated on each call, because a new task may need the network while others are
            // being removed.
            let is_needed = || match needed_networks(&self.config.borrow()) {
                Some(needed) => engine_network.network.is_some_and(|network| {
                    needed.contains(&network) || self.reservations.contains(network)
                }),
                None => true,
            };
            if is_needed() {
                continue;
            }

            let force = matches!(*self.config.borrow(), NetworkConfig::NoCluster);
            match self.engine.remove_network(&engine_network.id, &is_needed, force).await {
                Ok(true) => {
                    remaining -= 1;
                    tracing::info!(
                        network = engine_network.id,
                        "removed the engine's network of a cluster network"
                    );
                }
                Ok(false) => {}
                Err(error) => {
                    is_settled = false;
                    tracing::debug!(
                        network = engine_network.id,
                        error = %chain(&error),
                        "a network is not needed and still in use"
                    );
                }
            }
        }

        let is_member = || !matches!(*self.config.borrow(), NetworkConfig::NoCluster);
        for bridge in &observed.egress_bridges {
            if let Err(error) = self.engine.remove_network(bridge, &is_member, false).await {
                is_settled = false;
                tracing::debug!(
                    bridge,
                    error = %chain(&error),
                    "a bridge is not needed and still in use"
                );
            }
        }

        if remaining == 0
            && matches!(*self.config.borrow(), NetworkConfig::NoCluster)
            && let Err(error) = self.driver.state().clear()
        {
            tracing::warn!(%error, "could not delete the network driver's state");
            is_settled = false;
        }

        Ok(is_settled)
    }

    /// Adds the dockerd networks that are missing from the driver's state.
    fn restore_networks(&self, observed: &ObservedNetworks) {
        let overlays =
            observed.networks.iter().filter(|engine_network| !engine_network.is_node_local);
        for engine_network in overlays {
            let Some(network) = engine_network.network else { continue };
            let id = &engine_network.id;

            let mut state = self.driver.state();
            if state.network(id).is_none()
                && let Err(error) = state.add_network(id, network)
            {
                tracing::warn!(%error, "could not save the network driver's state");
            }
        }
    }

    async fn remove_stale_endpoints(
        &mut self,
        known: Vec<String>,
        listed: &BTreeSet<String>,
        have_starts_ended: bool,
    ) {
        let now = Instant::now();
        let endpoints_at_activation = self.driver.endpoints_at_activation().borrow().clone();
        self.missing.retain(|id, _| known.contains(id) && !listed.contains(id));

        for id in known.into_iter().filter(|id| !listed.contains(id)) {
            let since = *self.missing.entry(id.clone()).or_insert(now);
            let may_be_starting = now - since < START_GRACE || !have_starts_ended;
            let is_from_previous_engine = endpoints_at_activation.contains(&id);
            if may_be_starting && !is_from_previous_engine {
                continue;
            }

            tracing::info!(endpoint = id, "removing an endpoint whose container no longer exists");
            if let Err(error) = self.driver.delete_endpoint(&id).await {
                tracing::warn!(error = %chain(&error), "could not remove an endpoint");
            }
        }
    }
}

/// Returns the networks that this node's tasks need, or `None` while the config is unknown.
fn needed_networks(config: &NetworkConfig) -> Option<BTreeSet<NetworkId>> {
    match config {
        NetworkConfig::Unknown => None,
        NetworkConfig::NoCluster => Some(BTreeSet::new()),
        NetworkConfig::Member(MemberConfig { node, view, task_networks, .. }) => {
            let needed = view.tables.iter().filter(|(_, table)| {
                table.endpoints.values().any(|endpoint| endpoint.node == *node)
            });
            Some(needed.map(|(id, _)| id).chain(task_networks).copied().collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        dataplane_loop::Request,
        driver_state::DriverState,
        standalone::attachments::{Attachments, NameServers},
    };
    use futures_util::FutureExt as _;
    use serde_json::json;
    use std::sync::Mutex;
    use swarm_protocol::{Generation, NetworkView};
    use swarm_types::NodeId;
    use tokio::sync::mpsc;

    type Hook = Box<dyn FnOnce() + Send>;

    struct ScriptedNetworks(Mutex<ObservedNetworks>, Mutex<Option<Hook>>, watch::Sender<bool>);

    impl EngineNetworks for ScriptedNetworks {
        fn observe(&self) -> ExecutorFuture<'_, ObservedNetworks> {
            let observed = self.0.lock().expect("the lock is not poisoned").clone();
            async { Ok(observed) }.boxed()
        }

        fn has_busy_container(&self) -> ExecutorFuture<'_, bool> {
            async { Ok(*self.2.borrow()) }.boxed()
        }

        fn ensure_network<'a>(&'a self, _: &'a NodeNetwork) -> ExecutorFuture<'a, String> {
            unreachable!("the test creates no containers")
        }

        fn dns_defaults(&self) -> DnsDefaults {
            DnsDefaults::default()
        }

        fn watch_root_dir(&self) -> watch::Receiver<Option<PathBuf>> {
            watch::channel(None).1
        }

        fn ensure_resolv_conf<'a>(&'a self, _: &'a str) -> ExecutorFuture<'a, PathBuf> {
            unreachable!("the test creates no containers")
        }

        fn remove_network<'a>(
            &'a self,
            id: &'a str,
            is_needed: &'a (dyn Fn() -> bool + Sync),
            _: bool,
        ) -> ExecutorFuture<'a, bool> {
            // The hook changes the config just before the removal.
            if let Some(hook) = self.1.lock().expect("the lock is not poisoned").take() {
                hook();
            }
            let is_removed = !is_needed();
            self.0
                .lock()
                .expect("the lock is not poisoned")
                .networks
                .retain(|network| network.id != id || !is_removed);
            async move { Ok(is_removed) }.boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn collects_unused_objects_and_keeps_starting_endpoints() {
        let dir = tempfile::tempdir().expect("a directory");
        let (requests, mut requests_rx) = mpsc::channel(4);
        tokio::spawn(async move {
            while let Some(Request::RemoveLink(_, _, reply)) = requests_rx.recv().await {
                reply.send(Ok(())).ok();
            }
        });
        let state = Arc::new(Mutex::new(DriverState::open(&dir.path().join("driver.json"))));
        let link = watch::Sender::default();
        let known = watch::Sender::default();
        let attachments = Attachments::new(
            Arc::clone(&state),
            link.subscribe(),
            known.subscribe(),
            NameServers::default(),
        );
        let redirects = crate::dns::redirects::DnsRedirects::without_config(&state);
        let driver = Driver::new(state, requests, attachments, redirects);
        let network = NetworkId::from_random([1; 16]);
        let engine_network =
            ObservedNetwork { id: "n".into(), network: Some(network), is_node_local: false };
        let engine = Arc::new(ScriptedNetworks(
            Mutex::new(ObservedNetworks {
                networks: vec![engine_network],
                endpoints: ["shown".to_owned()].into(),
                egress_bridges: vec![],
            }),
            Mutex::default(),
            watch::Sender::new(true),
        ));
        let (config, config_rx) = watch::channel(NetworkConfig::Unknown);
        let (cleanup, cleanup_rx) = watch::channel(CleanupState::default());
        let reservations = Reservations::default();
        let gc = EngineNetworkGc {
            engine: engine.clone(),
            driver: driver.clone(),
            config: config_rx,
            reservations,
            missing: BTreeMap::new(),
            cleanup,
        };
        tokio::spawn(gc.run());
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(driver.state().network("n"), Some(network), "a lost state is restored");

        let endpoint = |last| json!({"network": network, "address": format!("10.0.1.{last}"), "mac": [2, 0, 0, 0, 0, last], "joined": 1});
        for (id, last) in [("shown", 3), ("gone", 4)] {
            let endpoint = serde_json::from_value(endpoint(last)).expect("an endpoint");
            driver.state().add_endpoint(id, endpoint).expect("writes");
        }
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert_eq!(driver.state().endpoints().len(), 2, "its container is still starting");
        engine.2.send_replace(false);
        tokio::time::sleep(Duration::from_secs(90)).await;
        assert_eq!(driver.state().endpoints().keys().collect::<Vec<_>>(), ["shown"]);

        driver
            .state()
            .add_endpoint(
                "of an engine that died",
                serde_json::from_value(endpoint(5)).expect("an endpoint"),
            )
            .expect("writes");
        driver.call("/Plugin.Activate", b"").await.expect("a response");
        driver
            .state()
            .add_endpoint("starting", serde_json::from_value(endpoint(6)).expect("an endpoint"))
            .expect("writes");
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(driver.state().endpoints().keys().collect::<Vec<_>>(), ["shown", "starting"]);
        assert_eq!(
            engine.0.lock().expect("the lock is not poisoned").networks.len(),
            1,
            "the config is still unknown"
        );
        assert_eq!(*cleanup_rx.borrow(), CleanupState::Pending);
        let config = Arc::new(config);
        let config_tx = Arc::clone(&config);
        *engine.1.lock().expect("the lock is not poisoned") =
            Some(Box::new(move || drop(config_tx.send_replace(NetworkConfig::Unknown))));
        config.send_replace(NetworkConfig::NoCluster);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(
            engine.0.lock().expect("the lock is not poisoned").networks.len(),
            1,
            "it was needed again before the removal"
        );
        config.send_replace(NetworkConfig::NoCluster);
        tokio::time::sleep(Duration::from_secs(4)).await;
        assert_eq!(*cleanup_rx.borrow(), CleanupState::Complete);
        assert!(engine.0.lock().expect("the lock is not poisoned").networks.is_empty());
        assert_eq!(
            std::fs::read_dir(dir.path()).expect("a directory").count(),
            0,
            "leaving deletes the state"
        );

        // The agent restarts as a member that needs no network, and then leaves.
        let member = MemberConfig {
            tasks: Arc::default(),
            task_networks: BTreeSet::new(),
            node: NodeId::from_random([2; 16]),
            generation: Generation::of(1),
            view: NetworkView::default(),
            name_servers: BTreeMap::new(),
            compose_tasks: BTreeSet::new(),
            claims: [].into(),
        };
        for step in [NetworkConfig::Unknown, NetworkConfig::Member(member)] {
            config.send_replace(step);
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(*cleanup_rx.borrow(), CleanupState::Pending);
        }
        config.send_replace(NetworkConfig::NoCluster);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(*cleanup_rx.borrow(), CleanupState::Complete, "leaving triggers a collection");
    }
}
