//! Wires the manager's modules together: opens the state, creates or joins a cluster, serves
//! requests, and shuts down.

mod certificates;
mod identity;
mod join;
mod modules;
mod new_cluster;
mod open;
mod process_lock;

use crate::{
    config::Config,
    control::{self, Control, Phase},
    controllers::{self, HintSender, PlannerMetrics},
    epochs::EpochAnnouncer,
    metrics,
    recovery::{
        autolock::{self, UnlockOutcome},
        force_new, known_managers,
        member::MemberFile,
        rebuild, restore,
    },
    server::{self, Handlers, LiveTls},
};
use anyhow::{Context, Result, bail};
use certificates::reload_certificates;
use futures_util::future::LocalBoxFuture;
use identity::Identity;
use join::{become_member, exit_as_removed, until_removed};
use modules::Modules;
use new_cluster::first_node;
use open::open_or_rebuild;
use process_lock::ProcessLock;
use std::{
    fs,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    sync::{Arc, RwLock},
    time::{Duration, SystemTime},
};
use swarm_dispatcher::Dispatcher;
use swarm_monitoring::alerts::deliver;
use swarm_nodes::streams;
use swarm_pki::{CertStore, ClockFault, LiveIdentity};
use swarm_protocol::{InitFile, ManagerAddresses};
use swarm_raft::{disk_space::DiskSpace, membership::announce, routes::RaftRoutes};
use swarm_raftlog::Kek;
use swarm_store::{Store, epochs, loops::Loops, peer::Peers};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{Notify, watch},
};

/// The time limit for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a manager that failed to join reports the error before it exits.
const EXIT_DELAY_ON_ERROR: Duration = Duration::from_secs(5);

/// Runs the manager until it is stopped, and returns the exit code. After an error the agent
/// restarts the manager.
pub fn run(config: Config) -> LocalBoxFuture<'static, Result<u8>> {
    // An optimized build compiles an `async fn` in the crate that awaits it. Without the box it
    // compiles most of this crate twice.
    Box::pin(async {
        let lock = ProcessLock::take(&config.socket)?;
        tokio::select! {
            code = prepare_and_start(config) => code,
            () = lock.until_deleted() => bail!("the state directory of this manager was deleted"),
        }
    })
}

async fn prepare_and_start(config: Config) -> Result<u8> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&config.state_dir)
        .context("could not create the state directory")?;
    fs::set_permissions(&config.state_dir, fs::Permissions::from_mode(0o700))
        .context("could not protect the state directory")?;
    DiskSpace::new(&config.state_dir).wait_for_space().await;

    let kek = match autolock::until_unlocked(
        &config.state_dir,
        &config.socket,
        wait_for_stop(&Notify::new()),
    )
    .await?
    {
        UnlockOutcome::Unlocked(kek) => kek,
        UnlockOutcome::Stopped => return Ok(0),
    };

    let certs = CertStore::new(config.certs.parent().context("--certs has no parent directory")?);
    autolock::unseal_certificate(&config.state_dir, kek.as_ref(), &certs)?;

    let init = if rebuild::is_initialized(&config.state_dir)? { None } else { read_init(&config)? };
    let mut member =
        rebuild::ensure_member(&config, init.as_ref().map(|init| init.node_id), &certs)?;
    force_new::begin(&config.state_dir, &mut member)?;

    let identity = match &init {
        Some(init) if !member.finished && member.rebuild.is_none() => {
            if let Some(fault) = ClockFault::before_first_swarm(SystemTime::now()) {
                return Err(fault.into());
            }

            match &init.restore_from {
                Some(socket) => {
                    let node = first_node(&config, init, member.raft_id);
                    let state = restore::prepare(socket, node, &certs).await?;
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
    serde_json::from_slice(&bytes)
        .with_context(|| format!("{} is not an init file", path.display()))
        .map(Some)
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
    let stop = Arc::new(Notify::new());
    let certs_changed = Arc::new(Notify::new());

    let live = Arc::new(LiveIdentity::new(identity.stored.credentials.clone()));
    let roots = identity.stored.roots.clone();
    let peers = Arc::new(Peers::new(Arc::new(swarm_pki::client_config(Arc::clone(&live), &roots))));
    let tls: LiveTls =
        Arc::new(RwLock::new(Arc::new(swarm_pki::server_config(Arc::clone(&live), &roots))));
    let listener = server::listen(config.listen_addr).await?;

    let (keys, raft) =
        open_or_rebuild(&config, &mut member, identity.node_id, &peers, kek.as_ref()).await?;
    if member.finished && !member.forcing {
        raft.suspend();
    }

    let Modules { handlers, leader_client, nodes, events, context } = Modules::start(
        &config.state_dir,
        &raft,
        &peers,
        identity.node_id,
        identity.cluster_id,
        config.web_files,
    );
    let Handlers { store, port: api_port, dispatcher, raft: RaftRoutes { membership, .. }, .. } =
        handlers.clone();

    let listen = config.listen_addr.to_string();
    let advertise = config.advertise_addr.clone();
    let addresses =
        watch::Sender::new(ManagerAddresses { listen, advertise, ..ManagerAddresses::default() });
    let announcer = EpochAnnouncer {
        store: store.clone(),
        peers: Arc::clone(&peers),
        identity: Arc::clone(&live),
        addresses_rx: addresses.subscribe(),
        findings_tx: watch::Sender::default(),
        has_restored: identity.restored.is_some(),
    };

    let collect_usage = context.status.usage.clone().run(store.clone(), nodes.clone());
    let controllers = controllers::Dependencies {
        node_id: identity.node_id,
        status: context.status.clone(),
        committer: context.committer.clone(),
        problems: context.problems.clone(),
        engine: context.local_engine(),
        alert_sender: Arc::new(|channel, message| {
            Box::pin(async move { deliver(&channel, &message).await })
        }),
        dispatcher: dispatcher.clone(),
        nodes,
        copier: Arc::new(handlers.streams.clone()),
        backup_runner: Arc::new(handlers.streams.clone()),
        hint_sender: HintSender::over_udp(addresses.subscribe(), Arc::clone(&live)),
        planner_metrics: PlannerMetrics::default(),
    };

    let (api_fault_tx, api_fault_rx) = watch::channel(None);
    let (autolock_fault_tx, autolock_fault_rx) = watch::channel(None);
    let control = Control {
        api_fault_rx,
        autolock_fault_rx,
        identity: Arc::clone(&live),
        older_managers_rx: announcer.findings_tx.subscribe(),
        addresses: addresses.clone(),
        dispatcher: dispatcher.clone(),
        phase: phase.subscribe(),
        node_id: identity.node_id,
        cluster_id: identity.cluster_id,
        raft: raft.clone(),
        stop: Arc::clone(&stop),
        certs_changed: Arc::clone(&certs_changed),
        certs: certs.clone(),
        authority: handlers.ca.clone(),
        leader_client,
    };
    let socket = control::listen(&config.socket)
        .with_context(|| format!("could not listen on {}", config.socket.display()))?;

    let loops = Loops::default();
    let port = loops
        .spawn("port 2377", server::serve(listener, Arc::clone(&tls), server::router(&handlers)));
    loops.spawn("log reserve", raft.disk_space.clone().refill_log_reserve());

    let local = control::router(control).merge(metrics::router(
        raft.clone(),
        dispatcher.clone(),
        controllers.planner_metrics.clone(),
        context.status.autoscaling.clone(),
        context.problems.clone(),
    ));
    let local = local.merge(streams::private_router(
        handlers.streams.clone(),
        identity.node_id,
        Arc::new(move |access| swarm_api::record_remote_access(&context, access)),
    ));
    let local = local.merge(handlers.api.clone());
    let local = loops.spawn("private socket", control::serve(socket, local));

    let supervised = dispatcher.clone();
    loops.spawn("dispatcher", async move {
        supervised.ended().await;
    });
    loops.spawn("Raft membership", membership.clone().run_reconciler());
    let is_ready = phase.subscribe();
    loops
        .spawn("events", events.record(&store, move || matches!(*is_ready.borrow(), Phase::Ready)));
    loops.spawn("data key", autolock::run(keys, raft.clone(), certs.clone(), autolock_fault_tx));
    loops.spawn(
        "certificate reload",
        reload_certificates(certs, certs_changed, live, roots, Arc::clone(&peers), tls),
    );
    loops.spawn("worker release", release_workers(store.clone(), dispatcher.clone()));

    let participate = async {
        match become_member(
            &config,
            &mut identity,
            init.as_ref(),
            &mut member,
            &raft,
            &phase,
            addresses.subscribe(),
        )
        .await
        {
            Ok(true) => {
                phase.send_replace(Phase::Ready);
                loops.spawn(
                    "manager list",
                    known_managers::run(config.state_dir.clone(), identity.node_id, raft.clone()),
                );
                loops.spawn(
                    "address announcements",
                    announce::run(
                        raft.clone(),
                        membership,
                        identity.node_id,
                        addresses.subscribe(),
                    ),
                );
                loops.spawn("API port", api_port.listen(addresses.subscribe(), api_fault_tx));
                loops.spawn("usage reports", collect_usage);
                loops.spawn(
                    "epoch file",
                    known_managers::save_epoch(config.state_dir.clone(), store.clone()),
                );
                loops.spawn("epoch announcements", announcer.run());
                controllers.start_controllers(&loops, &store);

                tracing::info!(node_id = %identity.node_id, "manager is ready");
                notify_ready();
                until_removed(&raft, addresses.subscribe()).await
            }
            Ok(false) => Ok(exit_as_removed()),
            Err(error) => {
                phase.send_replace(Phase::Error(format!("{error:#}")));
                tracing::error!(error = format!("{error:#}"), "could not become a member");
                // The delay lets the agent read the error. The agent then stops or restarts this
                // process.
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
        stopped = wait_for_stop(&stop) => {
            stopped?;
            u8::from(matches!(*phase.borrow(), Phase::Error(_)))
        }
    };

    dispatcher.stop();
    let shutdown = async {
        raft.shutdown().await;
        port.abort();
        local.abort();
    };
    if tokio::time::timeout(STOP_TIMEOUT, shutdown).await.is_err() {
        tracing::warn!("the shutdown timed out; all acknowledged writes are on disk");
    }

    Ok(code)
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
