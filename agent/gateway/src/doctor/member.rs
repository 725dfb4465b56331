//! Runs the checks that need a swarm, and the loop of the path monitor. The session reports their
//! results.

use super::{
    docker_swarm::check_vni_rules,
    host::{HostChecks, check_data_path_address},
    managers::ManagerChecks,
    monitor::{PathMonitor, ROUND},
    mounts::{MountChecks, WatchedMounts},
    path_mtu::PathMtus,
    paths::{
        NamedPaths, PeerPath, ReplySizes, Transport, check_avoidance, check_transport,
        describe_failed, drop_untestable, list_paths,
    },
    prober::{Prober, SMALL_BYTES},
    published_ports::check_published_ports,
    subnets::{self, check_subnets},
};
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};
use swarm_dataplane::Underlay;
use swarm_host::{
    blocking::run_blocking,
    session::{HostProblems, NetworkInspector},
    watch_ext::send_if_changed,
};
use swarm_network::{NetworkConfig, Networks, host_network::observe_underlay};
use swarm_protocol::DiagnoseRequest;
use swarm_types::{
    Finding, NodeDiagnosis, NodeId, Severity,
    causes::{PROXY_PREFIX, TakenPort},
    error_chain::chain,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// Attempts before the leader is queried. They cover the delay with which the other nodes learn of
/// a new node.
const FIRST_ATTEMPTS: u32 = 3;
/// Attempts after the leader has confirmed the node. They take four seconds, so an overloaded agent
/// can reply.
const FINAL_ATTEMPTS: u32 = 16;
/// They fit into a round. With 3 % loss, all fail by chance once in 400 million measurements.
const MTU_ATTEMPTS: u32 = 7;
/// A new node receives its data path address shortly after its session opens.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);

pub struct MemberChecks {
    node_id: NodeId,
    host: HostChecks,
    managers: ManagerChecks,
    networks: Networks,
    config: watch::Receiver<NetworkConfig>,
    prober: Prober,
    mounts: MountChecks,
    failed_paths: watch::Sender<NamedPaths>,
}

impl MemberChecks {
    pub(super) fn new(
        node_id: NodeId,
        host: HostChecks,
        managers: ManagerChecks,
        networks: Networks,
    ) -> Self {
        let config = networks.config_tx().subscribe();
        Self {
            node_id,
            host,
            managers,
            prober: Prober::new(networks.prefix),
            mounts: MountChecks::default(),
            networks,
            config,
            failed_paths: watch::Sender::default(),
        }
    }

    /// Sends and answers probes until it is dropped. The session must run in the same future: an
    /// agent that is too slow to reply then also loses its session.
    pub async fn monitor_paths(&self) {
        let rounds = async {
            let mut monitor = PathMonitor::new(rand::random::<u16>().into());
            let mut mtus = PathMtus::default();
            loop {
                tokio::join!(self.run_round(&mut monitor, &mut mtus), sleep(ROUND));
            }
        };

        tokio::join!(
            self.prober.serve(true, &self.config),
            self.prober.serve(false, &self.config),
            rounds
        );
    }

    /// Returns the number of failed paths that the monitor knows, by the name of their transport.
    pub(crate) fn count_failed_paths(&self) -> [(&'static str, usize); 2] {
        let count = |transport| {
            self.failed_paths.borrow().keys().filter(|path| path.transport == transport).count()
        };
        [("vxlan", count(Transport::Vxlan)), ("wireguard", count(Transport::Wireguard))]
    }

    async fn run_round(&self, monitor: &mut PathMonitor, mtus: &mut PathMtus) {
        let small = |path: &PeerPath| (*path, SMALL_BYTES);
        let mut paths = list_paths(self.node_id, &self.networks.view());
        paths.retain(|path| path.is_used);

        let probed = monitor.plan_round(&paths);
        let replies =
            self.prober.exchange(&Vec::from_iter(probed.iter().map(small)), 1, ROUND).await;
        self.measure_mtus(mtus.plan_round(&paths, replies.keys().copied()), mtus).await;

        let suspects = monitor.record_round(&probed, &replies);
        if !suspects.is_empty() {
            match self
                .confirm_failures(suspects.iter().map(small).collect(), &mut ReplySizes::new())
                .await
            {
                Ok(failed) => monitor.record_query(&suspects, failed),
                Err(error) => {
                    tracing::debug!(error, "could not query whether silent nodes are down")
                }
            }
        }

        if send_if_changed(&self.failed_paths, monitor.failed.clone()) {
            match self.path_problems().join("; ") {
                problem if problem.is_empty() => {
                    tracing::info!("no path to a connected node fails any more")
                }
                problem => tracing::warn!(
                    problem,
                    "a path to another node failed; check the firewalls, or run `swarm doctor`"
                ),
            }
        }
    }

    async fn measure_mtus(&self, due: Vec<PeerPath>, mtus: &mut PathMtus) {
        // `swarm doctor` reports a missing interface.
        if !due.is_empty()
            && let Ok((_, Some(underlay))) = self.observe_address().await
        {
            let view = self.networks.view();
            let paths = Vec::from_iter(
                due.into_iter()
                    .map(|path| (path, path.transport.packet_bytes_max(&view, underlay.mtu))),
            );
            let sizes = self.prober.probe(&paths, MTU_ATTEMPTS).await;
            for (path, sent) in paths {
                mtus.record(path, sizes.get(&path).copied().unwrap_or_default(), sent);
            }
        }

        if send_if_changed(&self.networks.path_mtu_tx, mtus.lowest()) {
            tracing::info!(
                path_mtu = mtus.lowest(),
                "the networks adapt to a change of the MTU between the nodes"
            );
        }
    }

    /// Probes the paths to connected nodes again, adds the replies to `sizes`, and returns the
    /// paths that stay below their size.
    async fn confirm_failures(
        &self,
        mut paths: Vec<(PeerPath, u16)>,
        sizes: &mut ReplySizes,
    ) -> Result<NamedPaths, String> {
        paths.retain(|(path, bytes)| sizes.get(path) < Some(bytes));
        if paths.is_empty() {
            return Ok(NamedPaths::new());
        }

        let names = self
            .managers
            .connected_nodes(paths.iter().map(|(path, _)| path.node).collect())
            .await?;
        paths.retain(|(path, _)| names.contains_key(&path.node));

        for (path, bytes) in self.prober.probe(&paths, FINAL_ATTEMPTS).await {
            let largest = sizes.entry(path).or_default();
            *largest = bytes.max(*largest);
        }

        Ok(paths
            .iter()
            .filter(|(path, bytes)| sizes.get(path) < Some(bytes))
            .map(|(path, _)| (*path, names[&path.node].clone()))
            .collect())
    }

    pub(super) async fn check_node(&self) -> Vec<Finding> {
        let data_path = async {
            let (mut findings, entry_points) = self.check_data_path().await;
            if let Some((own, peer)) = entry_points {
                let view = self.networks.view();
                let taken_ports = self.networks.status().borrow().taken_ports.clone();
                findings.extend(check_published_ports(&view, &taken_ports, own, peer).await);
            }
            findings
        };
        let former = self.host.check_former_tasks(Some(self.node_id));
        let watched = WatchedMounts::of(&self.config.borrow());
        let (host, former, mounts, rules, managers, data_path, avoided) = tokio::join!(
            self.host.check(),
            former,
            self.mounts.run(&self.host.engine, watched),
            check_vni_rules(self.networks.view()),
            self.managers.check_ports(self.node_id),
            data_path,
            self.check_avoided_peers()
        );

        [
            host,
            Vec::from_iter(former),
            mounts,
            rules,
            self.managers.check_session(),
            self.managers.check_manager_copies(),
            self.check_networks(),
            self.check_proxy(),
            managers,
            data_path,
            avoided,
        ]
        .concat()
    }

    /// Returns the errors of the host, and all problems of its paths and subnets.
    pub(super) async fn check_setup(&self) -> Vec<Finding> {
        let (host, managers, (data_path, _)) = tokio::join!(
            self.host.errors(),
            self.managers.check_ports(self.node_id),
            self.check_data_path()
        );
        let clock = self
            .managers
            .check_session()
            .into_iter()
            .filter(|finding| finding.check == "clock")
            .collect();
        let mut findings = [host, clock, managers, data_path].concat();

        let is_about_network =
            |finding: &Finding| finding.check.ends_with("-path") || finding.check == subnets::CHECK;
        findings.retain(|finding| {
            let severity_min =
                if is_about_network(finding) { Severity::Warning } else { Severity::Error };
            finding.severity >= severity_min
        });
        findings
    }

    async fn check_wireguard(&self) -> Finding {
        const ADVICE: &str = "Free the port or set --encrypted-port of swarm-agent, and install \
            the kernel module wireguard or tun";

        match self.networks.check_tunnel().await {
            Ok(port) => Finding::ok(Finding::WIREGUARD, format!("WireGuard can use UDP {port}")),
            Err(reason) if self.networks.view().encrypts_all() => {
                Finding::error(Finding::WIREGUARD, reason, ADVICE)
            }
            Err(reason) => Finding::warning(Finding::WIREGUARD, reason, ADVICE),
        }
    }

    fn check_networks(&self) -> Vec<Finding> {
        const ADVICE: &str = "Remove the cause, and the agent retries by itself";
        let status = self.networks.status().borrow().clone();
        let errors = status.errors.iter().map(|error| Finding::error("networks", error, ADVICE));
        let warnings =
            status.warnings.iter().map(|warning| Finding::warning("networks", warning, ADVICE));
        let findings: Vec<_> = errors.chain(warnings).collect();

        if findings.is_empty() {
            vec![Finding::ok("networks", "the agent has configured all networks")]
        } else {
            findings
        }
    }

    async fn check_avoided_peers(&self) -> Vec<Finding> {
        let avoided = self.networks.avoided_peers();
        let nodes: BTreeSet<_> = avoided.iter().map(|avoided| avoided.peer.node).collect();
        // Without a manager the findings have only the addresses, and the check of the session
        // reports the cause.
        let names = if nodes.is_empty() {
            BTreeMap::new()
        } else {
            self.managers.connected_nodes(nodes).await.unwrap_or_default()
        };

        check_avoidance(&avoided, &names, self.networks.peers_rx.borrow().error.as_deref())
    }

    fn check_proxy(&self) -> Vec<Finding> {
        const ADVICE: &str = "Remove the cause, and the agent retries by itself. See proxy.log in \
            its state directory";

        let status = self.networks.proxy.status_rx.borrow();
        if status.is_desired != Some(true) {
            return Vec::new();
        }

        match &status.problems[..] {
            [] if status.is_serving => {
                vec![Finding::ok("proxy", "the proxy serves the current routes")]
            }
            [] => vec![Finding::warning(
                "proxy",
                "the proxy lacks the current routes",
                "Run the check again when this node reaches a manager",
            )],
            problems => problems
                .iter()
                .map(|problem| problem.trim_start_matches(PROXY_PREFIX).to_owned())
                .chain(status.taken_ports.iter().map(TakenPort::describe))
                .map(|problem| Finding::error("proxy", problem, ADVICE))
                .collect(),
        }
    }

    /// Also returns the local address of this node, and the address of one node that replied.
    async fn check_data_path(&self) -> (Vec<Finding>, Option<(IpAddr, Option<IpAddr>)>) {
        let (address, underlay) = match self.observe_address().await {
            Ok(observed) => observed,
            Err(reason) => {
                return (vec![Finding::warning("address", reason, "Run the check again")], None);
            }
        };
        let mut findings = check_data_path_address(address, underlay);
        let Some(underlay) = underlay else { return (findings, None) };

        let view = self.networks.view();
        findings.extend(check_subnets(&view).await);

        let packet_bytes = |transport: Transport| transport.packet_bytes_max(&view, underlay.mtu);
        let paths: Vec<_> = list_paths(self.node_id, &view)
            .into_iter()
            .map(|path| (path, packet_bytes(path.transport)))
            .collect();
        let mut sizes = self.prober.probe(&paths, FIRST_ATTEMPTS).await;
        match self.confirm_failures(paths, &mut sizes).await {
            Ok(mut failed) => {
                drop_untestable(&mut failed, &sizes);
                findings.extend(
                    Transport::available(&view)
                        .flat_map(|of| check_transport(of, packet_bytes(of), &failed, &sizes)),
                );
            }
            Err(reason) => findings.push(Finding::warning(
                "session",
                format!("some nodes do not reply to probes, and may be down: {reason}"),
                "Run the check again when this node reaches a leader",
            )),
        }
        findings.push(self.check_wireguard().await);

        let is_open =
            |path: &&PeerPath| view.nodes.get(&path.node).is_some_and(|peer| !peer.is_behind_nat);
        let peers = BTreeSet::from_iter(sizes.keys().filter(is_open).map(|path| path.remote.ip()));
        // The nodes form a ring, so each receives connections from one other.
        let next_peer = peers.range(address..).chain(&peers).next().copied();
        (findings, Some((underlay.address, next_peer)))
    }

    /// Returns the data path address and its interface.
    async fn observe_address(&self) -> Result<(IpAddr, Option<Underlay>), String> {
        let address_in =
            |config: &NetworkConfig| Some(config.member()?.view.nodes.get(&self.node_id)?.vtep);
        let mut config = self.config.clone();
        let assigned = async {
            config
                .wait_for(|config| address_in(config).is_some())
                .await
                .ok()
                .and_then(|config| address_in(&config))
        };
        let address = timeout(ADDRESS_TIMEOUT, assigned)
            .await
            .ok()
            .flatten()
            .ok_or("the node has no data path address yet")?;

        let view = self.networks.view();
        let once_local = self.networks.once_local_tx.borrow().clone();
        let underlay = run_blocking(move || observe_underlay(address, &view, &once_local))
            .await
            .map_err(|error| chain(&error))?;
        Ok((address, underlay))
    }

    fn path_problem(&self, transport: Transport) -> Option<String> {
        let messages = Vec::from_iter(
            describe_failed(transport, &self.failed_paths.borrow())
                .into_iter()
                .map(|finding| finding.message),
        );
        if messages.is_empty() { None } else { Some(messages.join("; ")) }
    }

    fn path_problems(&self) -> Vec<String> {
        Transport::ALL.into_iter().filter_map(|transport| self.path_problem(transport)).collect()
    }
}

impl NetworkInspector for MemberChecks {
    fn diagnose(&self, request: DiagnoseRequest) -> BoxFuture<'_, NodeDiagnosis> {
        Box::pin(async move {
            if request.run_checks {
                return NodeDiagnosis {
                    findings: self.check_node().await,
                    ..NodeDiagnosis::default()
                };
            }

            let mut diagnosis = self.networks.diagnose(request.network).await;
            let view = self.networks.view();
            for network in diagnosis.networks.iter_mut().filter(|network| network.error.is_empty())
            {
                network.error = network
                    .id
                    .and_then(|id| self.path_problem(Transport::of(&view, view.tables.get(&id)?)))
                    .unwrap_or_default();
            }
            diagnosis
        })
    }

    fn next_problems<'a>(&'a self, reported: &'a HostProblems) -> BoxFuture<'a, HostProblems> {
        let mut status = self.networks.status();
        let mut proxy_rx = self.networks.proxy.status_rx.clone();
        let mut failed_paths = self.failed_paths.subscribe();
        let mut manager_copies_rx = self.managers.manager_copies_rx.clone();
        Box::pin(async move {
            loop {
                let mut problems = self.path_problems();
                let networks = status.borrow_and_update().clone();
                problems.extend(networks.problems().cloned());
                let proxy = proxy_rx.borrow_and_update().clone();
                problems.extend(proxy.problems);
                for copy in self.managers.check_manager_copies() {
                    problems.push(format!("{}. {}", copy.message, copy.advice));
                }

                let problems = HostProblems {
                    texts: problems,
                    port_refusals: proxy.port_refusals,
                    taken_ports: [networks.taken_ports, proxy.taken_ports].concat(),
                };
                if problems != *reported {
                    return problems;
                }

                // All are cancel-safe.
                tokio::select! {
                    Ok(()) = status.changed() => {}
                    Ok(()) = proxy_rx.changed() => {}
                    Ok(()) = manager_copies_rx.changed() => {}
                    _ = failed_paths.changed() => {}
                }
            }
        })
    }
}
