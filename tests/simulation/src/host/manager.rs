//! Runs the real manager modules, wired as in the daemon, on a simulated disk and network.

use super::{agent::PersistedState, disk::Disk, volumes::SimulatedVolumes, webhook::Webhook};
use crate::{
    bug::{self, Bug},
    net::{Connector, Delivery, Net},
    oracle::Oracle,
    topology::{addr, cluster_id, host_ip, identity, node_id},
};
use axum::{Router, body::Body};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};
use swarm_dispatcher::{Dispatcher, Timing};
use swarm_manager::{
    ca,
    controllers::{self, HintSender},
    leader_client::LeaderClient,
    recovery::{restore, runs},
    server::{self, Handlers},
};
use swarm_nodes::{logs::Logs, relay::Nodes};
use swarm_pki::{Peer, StateIndex};
use swarm_protocol::{ErrorCode, ManagerAddresses, RaftJoinRequest, calls, paths};
use swarm_raft::{
    Member, RaftNode, Tuning,
    membership::{Membership, announce},
    routes::RaftRoutes,
};
use swarm_raftlog::{Keys, RaftLog};
use swarm_rpc::RpcError;
use swarm_state::{Batch, Change, Cluster, Node, Object, State};
use swarm_store::{Leadership, Store, call::PeerAddr, loops::Loops, peer::Peers};
use swarm_types::{Actor, Availability, Role, Swarm, SwarmSpec, Timestamp, TlsInfo, Version};
use tokio::sync::watch;
use tower::ServiceExt;

const JOIN_RETRY: Duration = Duration::from_millis(500);

/// The handles through which the checks observe a running manager.
#[derive(Clone)]
pub(crate) struct RunningManager {
    pub(crate) raft: RaftNode,
    pub(crate) store: Store,
}

#[derive(Clone)]
pub(crate) struct ManagerSetup {
    /// `None` follows the cluster spec.
    pub(crate) heartbeat_period: Option<Duration>,
    /// The first value of the setting. The API cannot change it, because the simulated cluster has
    /// no CA.
    pub(crate) host_access: Option<bool>,
    pub(crate) host_index: usize,
    /// Differs from `host_index` on the copy of a host.
    pub(crate) address_index: usize,
    pub(crate) raft_id: u64,
    /// The state in which the node's certificate was issued.
    pub(crate) certificate_from: StateIndex,
    pub(crate) disk: Disk,
    pub(crate) dir: PathBuf,
    pub(crate) net: Net,
    pub(crate) oracle: Oracle,
    pub(crate) bug: Option<Bug>,
    /// The addresses of the managers to join through.
    pub(crate) join: Vec<String>,
    /// Has the managers that the agent learns later. Replaces the daemon's `contacts`.
    pub(crate) agent_state: Arc<Mutex<PersistedState>>,
    /// Set only for the manager that creates the cluster: the host index and role of every other
    /// node.
    pub(crate) initial_nodes: Option<Vec<(usize, Role)>>,
    /// Set only for the manager that restores a cluster.
    pub(crate) restored: Option<State>,
    pub(crate) running: Arc<Mutex<Option<RunningManager>>>,
    /// Set once the manager is a Raft member. Replaces the daemon's member file.
    pub(crate) joined: Arc<Mutex<bool>>,
    /// Set once the manager was removed from Raft. Replaces the daemon's exit code.
    pub(crate) removed: Arc<Mutex<bool>>,
    pub(crate) volumes: Arc<SimulatedVolumes>,
    pub(crate) webhook: Webhook,
}

/// Runs until the process is killed.
pub(crate) async fn run(setup: ManagerSetup) {
    let host_index = setup.host_index;
    let own = addr(setup.address_index);
    let mut deliveries = setup.net.listen(&own);
    let identity = identity(host_index, swarm_pki::Role::Manager, setup.certificate_from);
    let connector = Connector {
        net: setup.net.clone(),
        host: host_ip(setup.address_index),
        peer: Peer::Manager(identity),
    };
    let peers = Arc::new(Peers::with_transport(Arc::new(connector)));

    let keys = Keys::open(&setup.dir, None).expect("keys");
    let disk = setup.disk.clone();
    let log = RaftLog::open_in_place(Box::new(setup.disk.clone()), &keys, move || disk.sync_time())
        .expect("a log");
    let raft = RaftNode::open_on(
        log,
        &setup.dir,
        &keys,
        setup.raft_id,
        Arc::clone(&peers),
        &raft_tuning(),
    )
    .await
    .expect("consensus");
    if *setup.joined.lock().expect("the lock is not poisoned") {
        raft.suspend();
    }

    let store = raft.store();
    let membership = Membership::new(raft.clone());
    let leader_client = Arc::new(LeaderClient::new(
        store.clone(),
        Arc::clone(&peers),
        node_id(host_index),
        membership.clone(),
    ));
    let timing = Timing { period: setup.heartbeat_period };
    let dispatcher = Dispatcher::start(
        store.clone(),
        Arc::clone(&leader_client) as Arc<_>,
        timing,
        runs::open(&setup.dir, &raft),
    );
    leader_client.set_dispatcher(dispatcher.clone());

    let nodes = Nodes::new(
        store.clone(),
        Arc::clone(&peers),
        node_id(host_index),
        Arc::new(dispatcher.clone()),
    );
    let logs = Logs::new(store.clone(), nodes.clone());
    let context = swarm_api::Context::new(
        setup.bug.map_or_else(|| store.clone(), |bug| bug.store(&store)),
        Arc::clone(&leader_client) as Arc<_>,
        node_id(host_index),
        swarm_nodes::events::EventLog::default(),
        logs.clone(),
        nodes.clone(),
    );

    let webhook = setup.webhook.clone();
    let docker_api = swarm_api::router(context.clone());
    let controllers = controllers::Dependencies {
        node_id: node_id(host_index),
        status: context.status.clone(),
        committer: context.committer.clone(),
        problems: context.problems.clone(),
        engine: context.local_engine(),
        alert_sender: Arc::new(move |_, message| {
            Box::pin(webhook.clone().receive(serde_json::json!(message)))
        }),
        dispatcher: dispatcher.clone(),
        nodes: nodes.clone(),
        copier: Arc::clone(&setup.volumes) as Arc<_>,
        backup_runner: Arc::clone(&setup.volumes) as Arc<_>,
        hint_sender: HintSender {
            addresses_rx: watch::Sender::default().subscribe(),
            certified_epoch: Arc::new(|| 0),
            send: |_, _| Ok(()),
        },
        planner_metrics: Default::default(),
    };

    let handlers = Handlers {
        raft: RaftRoutes {
            node: raft.clone(),
            membership: membership.clone(),
            node_id: node_id(host_index),
        },
        ca: ca::Authority::new(store.clone(), Arc::clone(&peers), setup.raft_id),
        dispatcher,
        logs,
        streams: swarm_nodes::streams::NodeStreams::new(store.clone(), nodes, Default::default()),
        api: docker_api.clone(),
        port: swarm_api::Port::new(context),
        store: store.clone(),
        cluster_id: cluster_id().to_string(),
        node_id: node_id(host_index),
    };
    let router = server::router(&handlers);

    tokio::spawn(setup.oracle.clone().watch(host_index, store.subscribe()));
    controllers.start_controllers(&Loops::default(), &store);
    if setup.bug == Some(Bug::ImpatientLeader) {
        tokio::spawn(bug::stop_absent_tasks(store.clone()));
    }
    if setup.bug == Some(Bug::IgnoredData) {
        tokio::spawn(bug::place_waiting_tasks(store.clone()));
    }
    tokio::spawn(membership.clone().run_reconciler());
    tokio::spawn(run_membership(setup.clone(), raft.clone(), membership, Arc::clone(&peers)));
    *setup.running.lock().expect("the lock is not poisoned") =
        Some(RunningManager { raft: raft.clone(), store });
    tokio::spawn(panic_on_failure(host_index, raft));

    while let Some(delivery) = deliveries.recv().await {
        tokio::spawn(serve(
            delivery,
            router.clone(),
            docker_api.clone(),
            setup.net.clone(),
            host_ip(setup.address_index),
        ));
    }
}

/// Small values, so that a short run includes snapshots and log purges.
fn raft_tuning() -> Tuning {
    Tuning {
        snapshot_interval: 60,
        snapshot_interval_bytes: 40_000,
        entries_for_slow_followers: 20,
        bytes_for_slow_followers: 10_000,
        // No simulated disk rolls back, so a lost entry was acknowledged too early.
        allows_log_reversion: false,
        ..Tuning::default()
    }
}

/// The simulation never corrupts a disk, so any failure of the log or of Raft is a bug.
async fn panic_on_failure(host_index: usize, raft: RaftNode) {
    let reason = raft.failed().await;
    panic!("manager {host_index} failed: {reason}");
}

/// Routes the requests of nodes to port 2377 and those of clients to the Engine API.
async fn serve(delivery: Delivery, port: Router, docker_api: Router, net: Net, own: String) {
    let Delivery { from, peer, mut request, response_tx } = delivery;
    // Like TLS, drop the connection if the peer's certificate has expired by this host's clock.
    if peer.identity().is_some_and(|identity| identity.not_after < SystemTime::now()) {
        return;
    }
    let is_client = matches!(peer, Peer::Anonymous);
    request.extensions_mut().insert(peer);
    // Clients have no IP address.
    let ip = from.parse().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    request.extensions_mut().insert(PeerAddr(SocketAddr::new(ip, 1)));
    let is_stream = request.uri().path() == paths::SESSION;
    let router = if is_client { docker_api } else { port };
    let Ok(response) = router.oneshot(request).await;
    let (parts, body) = response.into_parts();
    let body = if is_stream {
        net.stream_body(body, &own, &from)
    } else {
        match axum::body::to_bytes(body, usize::MAX).await {
            Ok(bytes) => Body::from(bytes),
            Err(_) => return,
        }
    };
    // The caller may have timed out.
    let _ = response_tx.send(http::Response::from_parts(parts, body));
}

/// Joins Raft if necessary, then waits until this manager is removed.
async fn run_membership(
    setup: ManagerSetup,
    raft: RaftNode,
    membership: Membership,
    peers: Arc<Peers>,
) {
    let is_member = *setup.joined.lock().expect("the lock is not poisoned");
    let is_member = if is_member {
        raft.resume_if_member().await
    } else {
        become_member(&setup, &raft, &peers).await
    };
    if is_member {
        let advertise = addr(setup.address_index);
        let (_addresses_tx, addresses_rx) =
            watch::channel(ManagerAddresses { advertise, ..ManagerAddresses::default() });
        // Only a copy has a new address to announce.
        if setup.address_index != setup.host_index {
            let own = node_id(setup.host_index);
            tokio::spawn(announce::run(raft.clone(), membership, own, addresses_rx));
        }

        wait_until_removed(&setup, raft).await;
    }
    *setup.removed.lock().expect("the lock is not poisoned") = true;
}

/// Returns `false` if the node was demoted in the meantime.
async fn become_member(setup: &ManagerSetup, raft: &RaftNode, peers: &Peers) -> bool {
    let own = addr(setup.host_index);
    if let Some(state) = &setup.restored {
        let member = Member { node_id: node_id(setup.host_index), addr: own };
        restore::install(raft, state.clone(), member).await.expect("the state is installed");
    } else if let Some(others) = &setup.initial_nodes {
        raft.initialize(Member { node_id: node_id(setup.host_index), addr: own.clone() })
            .await
            .expect("a group of one");

        let store = raft.store();
        store.leadership().wait_for(Leadership::is_own).await.expect("consensus");
        if store.state().cluster().is_none() {
            let batch = Batch {
                by: Actor::Operator,
                guards: vec![],
                changes: first_objects(
                    setup.host_index,
                    setup.raft_id,
                    &own,
                    others,
                    setup.host_access,
                ),
            };
            store.propose(batch).await.expect("the cluster is stored");
        }
    } else {
        let request = RaftJoinRequest {
            node_id: node_id(setup.host_index),
            raft_id: setup.raft_id,
            addr: own,
        };

        let mut targets = setup.join.clone();
        let is_recorded = || {
            let state = raft.store().state();
            state.node(request.node_id).is_some_and(|node| node.raft_id == Some(request.raft_id))
        };
        while !(raft.is_voter() && is_recorded()) {
            let first = targets.remove(0);
            match peers.call::<calls::JoinRaft>(&first, &request).await {
                Ok(_) => break,
                Err(RpcError::Status { code: Some(ErrorCode::NodeDemoted), .. }) => return false,
                Err(RpcError::Status { leader: Some(leader), .. }) => targets.insert(0, leader),
                Err(_) => {}
            }

            targets.push(first);

            // All managers that were known at the start may be demoted before the join ends.
            for addr in raft.other_member_addrs().into_iter().chain(list_contacts(setup)) {
                if addr != request.addr && !targets.contains(&addr) {
                    targets.push(addr);
                }
            }

            tokio::time::sleep(JOIN_RETRY).await;
        }
    }

    raft.until_member().await.expect("consensus");
    *setup.joined.lock().expect("the lock is not poisoned") = true;
    true
}

fn list_contacts(setup: &ManagerSetup) -> Vec<String> {
    let agent_state = setup.agent_state.lock().expect("the lock is not poisoned");
    agent_state.managers.iter().map(|manager| manager.addr.clone()).collect()
}

async fn wait_until_removed(setup: &ManagerSetup, raft: RaftNode) {
    tokio::select! {
        () = raft.until_removal_confirmed(|| list_contacts(setup)) => {}
        expelled = raft.until_removal_applied() => expelled.expect("consensus"),
    }
}

fn first_objects(
    founder: usize,
    raft_id: u64,
    addr: &str,
    others: &[(usize, Role)],
    host_access: Option<bool>,
) -> Vec<Change> {
    let now = Timestamp::from_system(SystemTime::now());
    let api = Swarm {
        id: cluster_id(),
        version: Version::default(),
        created_at: now,
        updated_at: now,
        spec: swarm_types::validate::complete_swarm(SwarmSpec {
            host_access,
            ..SwarmSpec::default()
        }),
        tls_info: TlsInfo::default(),
        root_rotation_in_progress: false,
        data_path_port: 4789,
        default_addr_pool: vec![],
        subnet_size: 24,
        join_tokens: None,
    };
    let cluster = Cluster::new(api, String::new());
    let first = ca::first_node(node_id(founder), raft_id, addr, Availability::Active, now);
    let mut changes = vec![
        Change::create(Object::Cluster(Arc::new(cluster))),
        Change::create(Object::Node(Arc::new(first))),
    ];
    for (host_index, role) in others {
        let mut node: Node = ca::first_node(node_id(*host_index), 0, "", Availability::Active, now);
        (node.raft_id, node.manager_addr, node.role, node.api.spec.role) =
            (None, None, *role, *role);
        changes.push(Change::create(Object::Node(Arc::new(node))));
    }
    changes
}
