//! Wires the manager's modules together: opens the state, creates or joins a cluster, serves requests, and shuts down.

mod process_lock;

use crate::{
    api, ca,
    config::Config,
    control::{self, Control, Phase},
    disk_space::DiskSpace,
    dispatcher::{Dispatcher, Timing},
    epochs::{self, EpochAnnouncer},
    events::EventLog,
    hints,
    leader_client::LeaderClient,
    logs::Logs,
    loops::Loops,
    metrics,
    node_streams::{self, NodeStreams},
    peer::Peers,
    planner_loop::{self, PlannerMetrics},
    raft::{
        Member, OpenError, RaftNode, Tuning, TypeConfig,
        membership::{Membership, announce},
        routes::RaftRoutes,
    },
    recovery::{
        autolock::{self, UnlockOutcome},
        force_new, known_managers,
        member::MemberFile,
        rebuild, restore,
    },
    server::{self, Handlers, LiveTls},
    store::{Leadership, Store},
};
use anyhow::{Context, Result, bail};
use futures_util::future::LocalBoxFuture;
use process_lock::ProcessLock;
use std::{
    fs,
    net::SocketAddr,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    sync::{Arc, RwLock},
    time::{Duration, SystemTime},
};
use swarm_pki::{CertStore, ClockFault, LiveIdentity, NodeKey, NodeSubject, RootBundle, RootCa, StateIndex, StoredIdentity, UnlockKey};
use swarm_protocol::{EXIT_NOT_MEMBER, ErrorCode, InitFile, ManagerAddresses, RaftJoinRequest, paths};
use swarm_raftlog::{Kek, Keys, KeysError, RaftLog};
use swarm_rpc::RpcError;
use swarm_state::{Autolock, Batch, Change, Node, Object, State};
use swarm_types::{
    Actor, ClusterId, InitRequest, JoinTokens, NetworkCreate, NodeId, Role, Swarm, Timestamp, TlsInfo, Version, validate::check_network,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, watch},
};

/// The time limit for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a manager that failed to join reports the error before it exits.
const EXIT_DELAY_ON_ERROR: Duration = Duration::from_secs(5);
/// The delay between two join attempts.
const JOIN_RETRY: Duration = Duration::from_millis(500);
/// The fallback poll for renewed certificates. It is far shorter than the time between renewal and expiry.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(300);
/// VXLAN port, address pool and subnet size when the operator names none.
const DATA_PATH_PORT_DEFAULT: u32 = 4789;
const ADDR_POOL_DEFAULT: &str = "10.0.0.0/8";
const SUBNET_SIZE_DEFAULT: u32 = 24;
/// Docker's name for the network of the routing mesh.
const INGRESS_NAME: &str = "ingress";

/// Runs the manager until it is stopped, and returns the exit code. After an error the agent restarts the manager.
pub fn run(config: Config) -> LocalBoxFuture<'static, Result<u8>> {
    // An optimized build compiles an `async fn` in the crate that awaits it. Without the box it compiles most of this crate twice.
    Box::pin(async {
        let lock = ProcessLock::take(&config.socket)?;
        tokio::select! {
            code = prepare_and_start(config) => code,
            () = lock.until_deleted() => bail!("the state directory of this manager was deleted"),
        }
    })
}

async fn prepare_and_start(config: Config) -> Result<u8> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&config.state_dir).context("could not create the state directory")?;
    fs::set_permissions(&config.state_dir, fs::Permissions::from_mode(0o700)).context("could not protect the state directory")?;
    DiskSpace::new(&config.state_dir).wait_for_space().await;
    let kek = match autolock::until_unlocked(&config.state_dir, &config.socket, wait_for_stop(&Notify::new())).await? {
        UnlockOutcome::Unlocked(kek) => kek,
        UnlockOutcome::Stopped => return Ok(0),
    };
    let certs = CertStore::new(config.certs.parent().context("--certs has no parent directory")?);
    autolock::unseal_certificate(&config.state_dir, kek.as_ref(), &certs)?;
    let init = if rebuild::is_initialized(&config.state_dir)? { None } else { read_init(&config)? };
    let mut member = rebuild::ensure_member(&config, init.as_ref().map(|init| init.node_id), &certs)?;
    force_new::begin(&config.state_dir, &mut member)?;
    let identity = match &init {
        Some(init) if !member.finished && member.rebuild.is_none() => {
            if let Some(fault) = ClockFault::before_first_swarm(SystemTime::now()) {
                return Err(fault.into());
            }
            match &init.restore_from {
                Some(socket) => {
                    let state = restore::prepare(socket, first_node(&config, init, member.raft_id), &certs).await?;
                    Identity { restored: Some(state), ..Identity::load(&certs)? }
                }
                None => Identity::create(init, &certs).await?,
            }
        }
        _ => Identity::load(&certs)?,
    };
    start(config, certs, identity, init, member, kek).await
}

fn read_init(config: &Config) -> Result<Option<InitFile>> {
    let Some(path) = &config.init else { return Ok(None) };
    let bytes = fs::read(path).with_context(|| format!("could not read {}", path.display()))?;
    serde_json::from_slice(&bytes).with_context(|| format!("{} is not an init file", path.display())).map(Some)
}

/// The identity of this manager and, during `swarm init`, the new root CA.
struct Identity {
    stored: StoredIdentity,
    node_id: NodeId,
    cluster_id: ClusterId,
    new_root: Option<NewRootCa>,
    /// The state of a backup, until Raft has it.
    restored: Option<State>,
}

impl Identity {
    fn load(certs: &CertStore) -> Result<Self> {
        let stored = certs.load().context("could not read this node's certificates")?.context("this node has no certificate")?;
        let identity = stored.credentials.identity();
        if identity.role != swarm_pki::Role::Manager {
            bail!("this node's certificate is not a manager's");
        }
        let node_id = NodeId::parse(&identity.node_id)?;
        let cluster_id = ClusterId::parse(&identity.cluster_id)?;
        Ok(Self { stored, node_id, cluster_id, new_root: None, restored: None })
    }

    /// Creates the root CA and this node's certificate, or obtains both from the first external CA if it names its root.
    async fn create(init: &InitFile, certs: &CertStore) -> Result<Self> {
        let now = SystemTime::now();
        let cluster_id = ClusterId::from_random(rand::random());
        let key = NodeKey::generate().context("could not create this node's key")?;
        let csr = key.csr_pem()?;
        let subject = NodeSubject {
            node_id: init.node_id.as_str(),
            role: swarm_pki::Role::Manager,
            cluster_id: cluster_id.as_str(),
            issued_from: Some(StateIndex::default()),
        };
        let ca_config = &init.request.spec.ca_config;
        let (new_root, chain) = match ca_config.external_cas.first().filter(|first| !first.ca_cert.trim().is_empty()) {
            Some(first) => {
                let root = &first.ca_cert;
                let roots = RootBundle::from_pem(root).context("could not use the external CA's root certificate")?;
                let authorities = ca::external::cas_for_root(&ca_config.external_cas, root, root);
                let chain = ca::ExternalCaClient::default().sign(&authorities, root, &csr, subject).await?;
                (NewRootCa { roots, ca_key: String::new() }, chain)
            }
            None => {
                let ca = RootCa::create(now).context("could not create the root certificate")?;
                let validity = swarm_pki::node_validity(Duration::from_nanos(u64::try_from(ca_config.node_cert_expiry).unwrap_or(0)));
                let chain = ca.sign_csr(&csr, subject, validity, now).context("could not sign this node's certificate")?;
                (NewRootCa { roots: ca.roots().clone(), ca_key: ca.key_pem().to_string() }, chain)
            }
        };
        let credentials = swarm_pki::Credentials::new(&chain, key)?;
        certs.save_roots(&new_root.roots).context("could not write the root certificate")?;
        certs.save(&credentials).context("could not write this node's certificate")?;
        let stored = StoredIdentity { roots: new_root.roots.clone(), credentials };
        Ok(Self { stored, node_id: init.node_id, cluster_id, new_root: Some(new_root), restored: None })
    }
}

/// The root CA of a new cluster.
struct NewRootCa {
    roots: RootBundle,
    /// PEM; empty if an external CA holds the key.
    ca_key: String,
}

async fn start(
    config: Config,
    certs: CertStore,
    mut identity: Identity,
    init: Option<InitFile>,
    mut member: MemberFile,
    kek: Option<Kek>,
) -> Result<u8> {
    let phase = watch::Sender::new(Phase::Starting);
    let (stop, certs_changed) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let live = Arc::new(LiveIdentity::new(identity.stored.credentials.clone()));
    let roots = identity.stored.roots.clone();
    let peers = Arc::new(Peers::new(Arc::new(swarm_pki::client_config(Arc::clone(&live), &roots))));
    let tls: LiveTls = Arc::new(RwLock::new(Arc::new(swarm_pki::server_config(Arc::clone(&live), &roots))));
    let listener = server::listen(config.listen_addr).await?;
    let (keys, raft) = open_or_rebuild(&config, &mut member, identity.node_id, &peers, kek.as_ref()).await?;
    if member.finished && !member.forcing {
        raft.suspend();
    }
    let store = raft.store();
    let membership = Membership::new(raft.clone());
    let leader_client = Arc::new(LeaderClient::new(store.clone(), Arc::clone(&peers), identity.node_id, membership.clone()));
    let dispatcher = Dispatcher::start(store.clone(), Arc::clone(&leader_client) as Arc<_>, Timing::default());
    leader_client.set_dispatcher(dispatcher.clone());
    let events = EventLog::default();
    let logs = Logs::new(store.clone(), Arc::clone(&leader_client) as Arc<_>);
    let context = api::Context::new(store.clone(), Arc::clone(&leader_client) as Arc<_>, identity.node_id, events.clone(), logs.clone());
    let clock = raft.clone();
    let context = context.with_external_ca(ca::ExternalCaClient::new(Arc::clone(&peers))).with_clock(move || clock.clock_fault());
    let authority = ca::Authority::new(store.clone(), Arc::clone(&peers), raft.raft_id);
    let context = context.with_renewal_window(authority.renewal_window.clone());
    let docker_api = api::router(context.clone());
    let handlers = Handlers {
        raft: RaftRoutes { node: raft.clone(), membership: membership.clone(), node_id: identity.node_id },
        ca: authority.clone(),
        dispatcher: dispatcher.clone(),
        logs,
        streams: NodeStreams::new(store.clone(), Arc::clone(&leader_client) as Arc<_>, events.clone()),
        api: docker_api.clone(),
        store: store.clone(),
        cluster_id: identity.cluster_id.to_string(),
        node_id: identity.node_id,
    };
    let (listen, advertise) = (config.listen_addr.to_string(), config.advertise_addr.clone());
    let addresses = watch::Sender::new(ManagerAddresses { listen, advertise, ..ManagerAddresses::default() });
    let announcer = EpochAnnouncer {
        store: store.clone(),
        peers: Arc::clone(&peers),
        identity: Arc::clone(&live),
        addresses_rx: addresses.subscribe(),
        findings_tx: watch::Sender::default(),
    };
    let control = Control {
        identity: Arc::clone(&live),
        older_managers_rx: announcer.findings_tx.subscribe(),
        addresses: addresses.clone(),
        dispatcher: dispatcher.clone(),
        phase: phase.subscribe(),
        node_id: identity.node_id,
        cluster_id: identity.cluster_id,
        raft: watch::Sender::new(Some(raft.clone())).subscribe(),
        stop: Arc::clone(&stop),
        certs_changed: Arc::clone(&certs_changed),
        certs: certs.clone(),
        authority,
        leader_client: Arc::clone(&leader_client),
    };
    let socket = control::listen(&config.socket).with_context(|| format!("could not listen on {}", config.socket.display()))?;
    let loops = Loops::default();
    let port = loops.spawn("port 2377", server::serve(listener, Arc::clone(&tls), server::router(&handlers)));
    let planner_metrics = PlannerMetrics::default();
    let local = control::router(control).merge(metrics::router(raft.clone(), dispatcher.clone(), planner_metrics.clone()));
    let local = local.merge(node_streams::private_router(handlers.streams.clone(), identity.node_id));
    let local = local.merge(api::batch_router(context.clone())).merge(docker_api);
    let local = loops.spawn("private socket", control::serve(socket, local, context));
    let planner = loops.spawn("planner", planner_loop::run(store.clone(), planner_metrics));
    let supervised = dispatcher.clone();
    loops.spawn("dispatcher", async move {
        supervised.ended().await;
    });
    loops.spawn("Raft membership", membership.clone().run_reconciler());
    let is_ready = phase.subscribe();
    loops.spawn("events", events.record(&store, move || matches!(*is_ready.borrow(), Phase::Ready)));
    loops.spawn("data key", autolock::run(keys, raft.clone(), certs.clone()));
    loops.spawn("root certificate rotation", ca::rotation::run(store.clone()));
    loops.spawn("certificate reload", reload_certificates(certs, certs_changed, Arc::clone(&live), roots, Arc::clone(&peers), tls));
    loops.spawn("worker release", release_workers(store.clone(), dispatcher.clone()));

    let participate = async {
        match become_member(&config, &mut identity, init.as_ref(), &mut member, &raft, &phase).await {
            Ok(true) => {
                phase.send_replace(Phase::Ready);
                loops.spawn("manager list", known_managers::run(config.state_dir.clone(), identity.node_id, raft.clone()));
                loops.spawn("address announcements", announce::run(raft.clone(), membership, identity.node_id, addresses.subscribe()));
                loops.spawn("manager hints", hints::run(store.clone(), live, addresses.subscribe()));
                loops.spawn("epoch file", known_managers::save_epoch(config.state_dir.clone(), store.clone()));
                loops.spawn("epoch announcements", announcer.run());
                tracing::info!(node_id = %identity.node_id, "manager is ready");
                notify_ready();
                until_removed(&raft).await
            }
            Ok(false) => Ok(exit_as_removed()),
            Err(error) => {
                phase.send_replace(Phase::Error(format!("{error:#}")));
                tracing::error!(error = format!("{error:#}"), "could not become a member");
                // The delay lets the agent read the error. The agent then stops or restarts this process.
                tokio::time::sleep(EXIT_DELAY_ON_ERROR).await;
                bail!("could not become a member: {error:#}")
            }
        }
    };
    let code = tokio::select! {
        // A Raft failure also ends the loops, so it is checked first.
        biased;
        reason = raft.failed() => bail!("Raft cannot continue: {reason}"),
        name = loops.ended() => bail!("the loop \"{name}\" ended unexpectedly"),
        code = participate => code?,
        stopped = wait_for_stop(&stop) => stopped.map(|()| u8::from(matches!(*phase.borrow(), Phase::Error(_))))?,
    };
    dispatcher.stop();
    let shutdown = async {
        raft.shutdown().await;
        planner.abort();
        port.abort();
        local.abort();
    };
    if tokio::time::timeout(STOP_TIMEOUT, shutdown).await.is_err() {
        tracing::warn!("the shutdown timed out; all acknowledged writes are on disk");
    }
    Ok(code)
}

type OpenState = (Keys, RaftNode);

#[derive(Debug, thiserror::Error)]
enum StateError {
    #[error("could not open the data key")]
    Keys(#[from] KeysError),
    #[error("could not open the replicated state")]
    Raft(#[from] OpenError),
}

async fn open_state(
    config: &Config,
    member: &MemberFile,
    node_id: NodeId,
    peers: &Arc<Peers>,
    kek: Option<&Kek>,
) -> Result<Result<OpenState, StateError>> {
    let tuning = tuning(config)?;
    let keys = match Keys::open(&config.state_dir, kek) {
        Ok(keys) => keys,
        Err(error) => return Ok(Err(error.into())),
    };
    let opened = async {
        if !member.forcing {
            return RaftNode::open(&config.state_dir, &keys, member.raft_id, Arc::clone(peers), &tuning).await;
        }
        let mut log = RaftLog::<TypeConfig>::open(&config.state_dir, &keys).await.map_err(OpenError::Log)?;
        let own = Member { node_id, addr: config.advertise_addr.clone() };
        let snapshot = force_new::newest_snapshot(&log, &config.state_dir, &keys).await?;
        let appended = force_new::append_membership(&mut log, snapshot, member.raft_id, own).await;
        appended.map_err(|error| OpenError::Raft(error.to_string()))?;
        RaftNode::open_on(log, &config.state_dir, &keys, member.raft_id, Arc::clone(peers), &tuning).await
    };
    let raft = opened.await;
    Ok(raft.map(|raft| (keys, raft)).map_err(StateError::Raft))
}

/// Opens the replicated state. If it is damaged, begins a rebuild under a new Raft id.
async fn open_or_rebuild(
    config: &Config,
    member: &mut MemberFile,
    node_id: NodeId,
    peers: &Arc<Peers>,
    kek: Option<&Kek>,
) -> Result<OpenState> {
    let error = match open_state(config, member, node_id, peers, kek).await? {
        Ok(opened) => return Ok(opened),
        Err(error) => error,
    };
    let damage = match &error {
        StateError::Keys(error) => rebuild::key_damage(error),
        StateError::Raft(error) => rebuild::state_damage(error),
    };
    let Some(reason) = damage else { return Err(error.into()) };
    *member = rebuild::begin(config, Some(member), reason)?;
    Ok(open_state(config, member, node_id, peers, kek).await??)
}

fn tuning(config: &Config) -> Result<Tuning> {
    let election_ms = match config.raft_election_ms.as_slice() {
        [min, max] if config.raft_heartbeat_ms < *min && min < max => (*min, *max),
        other => {
            bail!("--raft-election-ms {other:?}: two increasing numbers above the heartbeat of {} ms are needed", config.raft_heartbeat_ms)
        }
    };
    Ok(Tuning {
        heartbeat_ms: config.raft_heartbeat_ms.max(10),
        election_ms,
        snapshot_interval: config.raft_snapshot_interval,
        entries_for_slow_followers: config.raft_entries_kept,
        ..Tuning::default()
    })
}

/// Creates, joins or resumes the Raft group. Returns whether this manager is a member.
async fn become_member(
    config: &Config,
    identity: &mut Identity,
    init: Option<&InitFile>,
    member: &mut MemberFile,
    raft: &RaftNode,
    phase: &watch::Sender<Phase>,
) -> Result<bool> {
    if member.forcing {
        force_new::finish(&config.state_dir, member, raft, identity.node_id, &config.advertise_addr).await?;
    } else if member.finished && !raft.resume_if_member().await {
        return Ok(false);
    }
    if !member.finished {
        let reason =
            member.rebuild.as_ref().map_or_else(String::new, |rebuild| format!("rebuilding from the other managers: {}", rebuild.reason));
        phase.send_replace(Phase::Joining(reason));
        match (identity.restored.take(), init, &identity.new_root) {
            (Some(state), ..) => {
                restore::install(raft, state, Member { node_id: identity.node_id, addr: config.advertise_addr.clone() }).await?
            }
            (None, Some(init), Some(new_root)) => create_cluster(config, identity, init, new_root, raft).await?,
            _ => {
                if !join_cluster(config, identity, raft, member).await? {
                    return Ok(false);
                }
            }
        }
        raft.until_member().await?;
        rebuild::finish(&config.state_dir, member)?;
    }
    // The manager is ready once its state has the cluster object. A joining manager receives that from the leader.
    let mut state = raft.store().watch_state();
    state.wait_for(|s| s.cluster().is_some()).await.context("the state machine stopped")?;
    Ok(true)
}

async fn create_cluster(config: &Config, identity: &Identity, init: &InitFile, new_root: &NewRootCa, raft: &RaftNode) -> Result<()> {
    raft.initialize(Member { node_id: identity.node_id, addr: config.advertise_addr.clone() }).await?;
    let store = raft.store();
    store.leadership().wait_for(Leadership::is_own).await.context("consensus stopped")?;
    if store.state().cluster().is_some() {
        return Ok(());
    }
    let now = Timestamp::from_system(SystemTime::now());
    let cluster = swarm_state::Cluster {
        autolock: first_autolock(init),
        ..swarm_state::Cluster::new(new_swarm(identity.cluster_id, &init.request, &new_root.roots, now), new_root.ca_key.clone())
    };
    let mut node = first_node(config, init, raft.raft_id);
    node.certificate_until = Timestamp::from_system(identity.stored.credentials.identity().not_after);
    node.key_digest = Some(identity.stored.credentials.key().digest());
    let mut changes = vec![Change::create(Object::Cluster(Arc::new(cluster))), Change::create(Object::Node(Arc::new(node)))];
    changes.extend(ingress_network(&changes, advertised_socket(config, init).is_some_and(|addr| addr.is_ipv6()), now)?);
    store.propose(Batch { by: Actor::Operator, guards: vec![], changes }).await.context("could not record the cluster")?;
    Ok(())
}

fn first_node(config: &Config, init: &InitFile, raft_id: u64) -> Node {
    let mut node = ca::first_node(init.node_id, raft_id, &config.advertise_addr, init.request.availability, crate::now());
    node.api.description.hostname.clone_from(&init.hostname);
    node.api.status.addr = advertised_socket(config, init).map(|addr| addr.ip().to_string()).unwrap_or_default();
    node
}

/// If the manager advertises a host name, the agent has resolved it in the request.
fn advertised_socket(config: &Config, init: &InitFile) -> Option<SocketAddr> {
    config.advertise_addr.parse().or_else(|_| init.request.advertise_addr.parse()).ok()
}

fn first_autolock(init: &InitFile) -> Autolock {
    if !init.request.spec.encryption_config.auto_lock_managers {
        return Autolock::default();
    }
    Autolock { key: Some(UnlockKey::new(rand::random()).to_string()), version: 1 }
}

/// Plans the ingress network of the cluster that `initial` creates. With `ipv6` published ports also listen on IPv6 addresses.
fn ingress_network(initial: &[Change], ipv6: bool, now: Timestamp) -> Result<Vec<Change>> {
    let mut state = State::default();
    state.apply(1, vec![Batch { by: Actor::Operator, guards: vec![], changes: initial.to_vec() }]);
    let ingress = NetworkCreate { name: INGRESS_NAME.into(), ingress: true, enable_ipv6: ipv6.then_some(true), ..NetworkCreate::default() };
    let checked = check_network(ingress).context("the ingress network")?;
    let planned = swarm_planner::new_network(&state, &checked, now, &mut rand::random::<[u8; 16]>);
    let (_, _, changes) = planned.context("could not create the ingress network")?;
    Ok(changes)
}

fn new_swarm(id: ClusterId, request: &InitRequest, roots: &RootBundle, now: Timestamp) -> Swarm {
    let info = roots.tls_info();
    let digest = roots.digest();
    let token = || swarm_pki::JoinToken::new(digest, rand::random()).to_string();
    let pools = &request.default_addr_pool;
    Swarm {
        id,
        version: Version::default(),
        created_at: now,
        updated_at: now,
        spec: api::with_cluster_defaults(request.spec.clone()),
        tls_info: TlsInfo {
            trust_root: info.trust_root,
            cert_issuer_subject: info.cert_issuer_subject,
            cert_issuer_public_key: info.cert_issuer_public_key,
        },
        root_rotation_in_progress: false,
        data_path_port: if request.data_path_port == 0 { DATA_PATH_PORT_DEFAULT } else { request.data_path_port },
        default_addr_pool: if pools.is_empty() { vec![ADDR_POOL_DEFAULT.into()] } else { pools.clone() },
        subnet_size: if request.subnet_size == 0 { SUBNET_SIZE_DEFAULT } else { request.subnet_size },
        join_tokens: Some(JoinTokens { worker: token(), manager: token() }),
    }
}

/// Sends join requests until the leader has made this node a voter. Returns `false` if the node was demoted meanwhile.
async fn join_cluster(config: &Config, identity: &Identity, raft: &RaftNode, member: &MemberFile) -> Result<bool> {
    let raft_id = member.raft_id;
    let rebuilt_from = member.rebuild.iter().flat_map(|rebuild| &rebuild.managers);
    let managers: Vec<&String> = config.join.iter().chain(rebuilt_from).collect();
    let request = RaftJoinRequest { node_id: identity.node_id, raft_id, addr: config.advertise_addr.clone() };
    let mut hint: Option<String> = None;
    for attempt in 0usize.. {
        // An interrupted join can leave a voter that its node object does not record. Agents learn of it only after another request.
        let is_recorded = raft.store().state().node(identity.node_id).is_some_and(|n| n.raft_id == Some(raft_id));
        if raft.is_voter() && is_recorded {
            return Ok(true);
        }
        let known: Vec<&String> = hint.iter().chain(managers.iter().copied()).collect();
        let Some(addr) = known.get(if hint.is_some() { 0 } else { attempt % known.len().max(1) }).map(|a| (*a).clone()) else {
            bail!("no manager address to join was given");
        };
        hint = None;
        match raft.peers.call::<_, String>(&addr, paths::RAFT_JOIN, &request).await {
            Ok(recorded) => {
                tracing::info!(leader = %addr, own = %recorded, role = %Role::Manager, "joined the managers");
                return Ok(true);
            }
            Err(RpcError::Status { code: Some(ErrorCode::NodeDemoted), .. }) => return Ok(false),
            Err(RpcError::Status { status, message, leader, .. }) => {
                if matches!(status, http::StatusCode::FORBIDDEN | http::StatusCode::NOT_FOUND) {
                    bail!("{message}");
                }
                tracing::warn!(%addr, %status, %message, "the join request was rejected; retrying");
                hint = leader.filter(|l| *l != addr);
            }
            Err(error) => tracing::warn!(%addr, error = crate::chain(&error), "could not send the join request; retrying"),
        }
        if hint.is_none() {
            tokio::time::sleep(JOIN_RETRY).await;
        }
    }
    Ok(true)
}

fn exit_as_removed() -> u8 {
    tracing::info!("this manager was removed from the Raft group");
    EXIT_NOT_MEMBER
}

/// Waits for the end of this node's Raft membership, and returns the exit code.
async fn until_removed(raft: &RaftNode) -> Result<u8> {
    tokio::select! {
        () = raft.until_removal_confirmed() => Ok(exit_as_removed()),
        applied = raft.until_removal_applied() => {
            applied?;
            tracing::info!("this node is no longer a manager");
            Ok(EXIT_NOT_MEMBER)
        }
    }
}

async fn wait_for_stop(stop: &Notify) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        () = stop.notified() => {}
    }
    tracing::info!("stopping");
    Ok(())
}

/// Reloads the certificates when the agent reports a renewal. A notification can be lost, so this also polls.
async fn reload_certificates(
    certs: CertStore,
    changed: Arc<Notify>,
    live: Arc<LiveIdentity>,
    mut roots: RootBundle,
    peers: Arc<Peers>,
    tls: LiveTls,
) {
    loop {
        match certs.load() {
            Ok(Some(stored)) if stored.credentials.chain_pem() == live.current().chain_pem() && stored.roots.pem() == roots.pem() => {}
            Ok(Some(stored)) => {
                live.replace(stored.credentials);
                peers.set_tls(Arc::new(swarm_pki::client_config(Arc::clone(&live), &stored.roots)));
                *tls.write().expect("the lock is not poisoned") = Arc::new(swarm_pki::server_config(Arc::clone(&live), &stored.roots));
                roots = stored.roots;
                tracing::info!("certificates were renewed");
            }
            Ok(None) => tracing::warn!("this node's certificate files are missing"),
            Err(error) => tracing::warn!(error = crate::chain(&error), "could not read this node's certificates"),
        }
        drop(tokio::time::timeout(CERTIFICATE_POLL_INTERVAL, changed.notified()).await);
    }
}

/// Closes the sessions once the cluster releases its workers. Runs until the store stops.
async fn release_workers(store: Store, dispatcher: Dispatcher) {
    let mut cluster_rx = store.watch_cluster();
    while cluster_rx.changed().await.is_ok() {
        if let Some(reason) = epochs::release_reason(&store.state()) {
            dispatcher.redirect_agents(&reason);
        }
    }
}

/// Notifies systemd, if it started this process.
fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        tracing::debug!(%error, "could not notify systemd");
    }
}
