//! Runs `swarm-proxy` while the managers ask for it, and sends it the routes, tasks and
//! certificates.
//!
//! The loop reads each config after the data plane, so the kernel has a path to a task before the
//! proxy uses it.
//!
//! Invariants:
//! - A restarted agent has no routes and no keys until a manager sends them. It leaves the running
//!   proxy alone until then.
//! - A proxy with an outdated program or outdated ports receives updates until its successor has
//!   taken over.
//! - A generation counts as applied only after the proxy has confirmed it, so the managers stop no
//!   task that the proxy still uses.

pub(super) mod avoidance;
mod control;
pub(super) mod process;

use super::config::NetworkConfig;
use control::{ControlClient, ControlError, RESPONSE_TIMEOUT};
use futures_util::future::OptionFuture;
use process::Launcher;
use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
    time::Duration,
};
use swarm_dataplane::{Prefix, observe_taken_ports};
use swarm_host::{blocking::run_blocking, watch_ext::send_if_changed};
use swarm_protocol::{
    Generation,
    proxy::{FromProxy, ProxyConfig, ProxyDelta, RequestCount, ToProxy},
};
use swarm_types::{
    Backoff, PortProtocol, ProxySpec, ServiceId,
    canary::CanaryCounts,
    causes::{PROXY_PREFIX, PortRefusal, TakenPort},
    error_chain::chain,
    limits::truncate_status_text,
};
use tokio::{
    process::Child,
    sync::watch,
    time::{Instant, sleep},
};

/// The time between two starts. The bound is short, because clients are refused until the proxy
/// gets a freed port.
const LAUNCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// A run of this length resets the back-off.
const STABLE_AFTER: Duration = Duration::from_secs(30);
const POLL_INTERVAL_DISCONNECTED: Duration = Duration::from_millis(50);
const POLL_INTERVAL_CONNECTED: Duration = Duration::from_secs(1);
/// An empty update after this time reveals a proxy that hangs.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Further problems of the proxy are not reported.
const PROBLEMS_MAX: usize = 5;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProxyStatus {
    /// Whether this node should run a proxy. `None` until the agent knows, and has stopped a proxy
    /// that should not run.
    pub is_desired: Option<bool>,
    /// Whether a proxy has confirmed a config of this agent.
    pub is_serving: bool,
    /// Whether that proxy also has the current program and ports.
    pub is_current: bool,
    pub problems: Vec<String>,
    pub port_refusals: Vec<PortRefusal>,
    /// The ports that keep the proxy from starting.
    pub taken_ports: Vec<TakenPort>,
}

#[derive(Clone)]
pub struct ProxyHandle {
    pub status_rx: watch::Receiver<ProxyStatus>,
    /// The newest generation that both the data plane and the proxy reflect.
    pub(super) applied_rx: watch::Receiver<Generation>,
    pub(super) socket: PathBuf,
}

impl ProxyHandle {
    pub async fn count_requests(&self) -> Result<Vec<RequestCount>, ControlError> {
        let is_desired = self.status_rx.borrow().is_desired == Some(true);
        if is_desired { control::count_requests(&self.socket).await } else { Ok(Vec::new()) }
    }

    pub async fn count_canary_requests(
        &self,
    ) -> Result<Vec<(ServiceId, CanaryCounts)>, ControlError> {
        let is_desired = self.status_rx.borrow().is_desired == Some(true);
        if is_desired { control::count_canary_requests(&self.socket).await } else { Ok(Vec::new()) }
    }

    /// Returns the lines of an OpenMetrics text without its end marker, or `None` if this node
    /// should run no proxy.
    pub async fn read_metrics(&self) -> Option<Result<String, ControlError>> {
        let is_desired = self.status_rx.borrow().is_desired == Some(true);
        if is_desired { Some(control::read_metrics(&self.socket).await) } else { None }
    }
}

pub(super) struct ProxyLoop {
    launcher: Launcher,
    config_rx: watch::Receiver<NetworkConfig>,
    dataplane_applied_rx: watch::Receiver<Generation>,
    applied_tx: watch::Sender<Generation>,
    status_tx: watch::Sender<ProxyStatus>,
    is_desired: Option<bool>,
    connection: Option<ProxyConnection>,
    /// Whether the process behind `connection` needs no successor.
    is_current: bool,
    /// The process that has not taken over the control socket yet, with its launch id.
    starting: Option<(Child, String)>,
    launch_error: Option<String>,
    /// Those of the last failed start.
    taken_ports: Vec<TakenPort>,
    backoff: Backoff,
    next_launch_at: Instant,
    responded_at: Instant,
}

impl ProxyLoop {
    pub(super) fn new(
        program: &Path,
        state_dir: &Path,
        prefix: Prefix,
        config_rx: watch::Receiver<NetworkConfig>,
        dataplane_applied_rx: watch::Receiver<Generation>,
    ) -> Self {
        Self {
            launcher: Launcher::new(program, state_dir, prefix),
            config_rx,
            dataplane_applied_rx,
            applied_tx: watch::Sender::default(),
            status_tx: watch::Sender::default(),
            is_desired: None,
            connection: None,
            is_current: false,
            starting: None,
            launch_error: None,
            taken_ports: Vec::new(),
            backoff: LAUNCH_BACKOFF,
            next_launch_at: Instant::now(),
            responded_at: Instant::now(),
        }
    }

    pub(super) fn handle(&self) -> ProxyHandle {
        ProxyHandle {
            status_rx: self.status_tx.subscribe(),
            applied_rx: self.applied_tx.subscribe(),
            socket: self.launcher.socket.clone(),
        }
    }

    /// Runs until the data plane's loop ends, and leaves the proxy running.
    pub(super) async fn run(mut self) {
        loop {
            self.reconcile().await;

            let interval = if self.connection.is_some() {
                POLL_INTERVAL_CONNECTED
            } else {
                POLL_INTERVAL_DISCONNECTED
            };
            // All are cancel-safe.
            tokio::select! {
                changed = self.config_rx.changed() => if changed.is_err() { return },
                Some(received) = OptionFuture::from(
                    self.connection.as_mut().map(ProxyConnection::receive)
                ) => {
                    self.responded_at = Instant::now();
                    self.check(received).await;
                }
                Some(exit) = OptionFuture::from(
                    self.starting.as_mut().map(|(child, _)| child.wait())
                ) => {
                    let exit = match exit {
                        Ok(status) => status.to_string(),
                        Err(error) => error.to_string(),
                    };
                    self.launch_error = Some(self.launcher.last_log_line().unwrap_or(exit));
                    self.starting = None;
                    let ports = self.list_ports();
                    self.taken_ports = run_blocking(move || observe_taken_ports(&ports)).await;
                }
                () = sleep(interval), if self.is_desired == Some(true) => {}
            }
        }
    }

    fn list_ports(&self) -> Vec<(PortProtocol, u16)> {
        let config = self.config_rx.borrow();
        let Some(member) = config.member() else { return Vec::new() };

        let spec = &member.view.proxy.spec;
        vec![(PortProtocol::Tcp, spec.http_port), (PortProtocol::Tcp, spec.https_port)]
    }

    async fn reconcile(&mut self) {
        let (is_desired, update) = match &*self.config_rx.borrow_and_update() {
            NetworkConfig::Unknown => return,
            NetworkConfig::NoCluster => (false, None),
            NetworkConfig::Member(member) => (
                member.view.runs_proxy(member.node),
                Some((member.generation, member.view.proxy.clone())),
            ),
        };

        if is_desired {
            self.launcher.rotate_logs();
        } else if self.is_desired != Some(false) {
            self.stop().await;
        }
        self.is_desired = Some(is_desired);

        if let Some((generation, config)) = update {
            if is_desired && config.spec.enabled {
                let sent = self.send_update(&config, generation).await;
                self.check(sent).await;
                self.ensure_process(&config.spec);
            }

            // Without a proxy no request can reach a task.
            let confirmed = match &self.connection {
                Some(connection) => connection.confirmed,
                None => Some(generation),
            };
            if let Some(confirmed) = confirmed {
                send_if_changed(
                    &self.applied_tx,
                    confirmed.min(*self.dataplane_applied_rx.borrow()),
                );
            }
        }

        self.publish_status();
    }

    async fn send_update(
        &mut self,
        config: &ProxyConfig,
        generation: Generation,
    ) -> Result<(), ControlError> {
        let silence = self.next_launch_at.elapsed();
        if self.starting.is_some()
            && silence > RESPONSE_TIMEOUT
            && !self.launcher.is_starved(silence).await
        {
            // A predecessor may still serve, so only the new process ends. `run` sees its exit.
            self.starting.iter_mut().try_for_each(|(child, _)| child.start_kill())?;
        }

        let connection = match &mut self.connection {
            Some(connection) => connection,
            None => self.connection.insert(ProxyConnection::open(&self.launcher.socket).await?),
        };
        // A start is complete when the new process answers on the control socket.
        self.starting.take_if(|(_, launch_id)| *launch_id == connection.launch_id);

        let is_overdue = connection
            .unconfirmed
            .front()
            .is_some_and(|update| update.at.elapsed() > RESPONSE_TIMEOUT);
        // A missed heartbeat shows that the whole host was stalled. That time does not count
        // against the proxy.
        let was_stalled = connection.sent_at.elapsed() > 2 * HEARTBEAT_INTERVAL;
        let is_excused = was_stalled
            || (is_overdue && self.launcher.is_starved(self.responded_at.elapsed()).await);
        if is_excused {
            connection.unconfirmed.iter_mut().for_each(|update| update.at = Instant::now());
        } else if is_overdue {
            return Err(ControlError::Timeout);
        }

        connection.send_update(config, generation).await
    }

    /// Drops the connection after an error, and stops a proxy that hangs.
    async fn check(&mut self, result: Result<(), ControlError>) {
        match result {
            Ok(()) => {}
            Err(error @ ControlError::Closed(_)) => {
                if self.connection.take().is_some() {
                    tracing::info!(error = chain(&error), "the proxy has ended or handed over");
                }
            }
            Err(ControlError::Timeout)
                if self.launcher.is_starved(self.responded_at.elapsed()).await =>
            {
                tracing::warn!(
                    "the proxy lacks CPU time or waits for the disk; it keeps serving until a \
                     successor runs"
                );
                self.connection = None;
            }
            Err(error) => {
                tracing::error!(error = chain(&error), "the agent restarts the proxy");
                self.stop().await;
            }
        }
    }

    /// Starts a process if none runs, or if the running one is outdated.
    fn ensure_process(&mut self, spec: &ProxySpec) {
        let launch_id = self.launcher.launch_id(spec);
        self.is_current = match (&self.connection, &launch_id) {
            (Some(connection), Ok(id)) => *id == connection.launch_id,
            _ => false,
        };
        if self.is_current {
            self.launch_error = None;
            return;
        }
        if self.starting.is_some() || Instant::now() < self.next_launch_at {
            return;
        }

        if self.next_launch_at.elapsed() >= STABLE_AFTER {
            self.backoff.reset();
        }
        self.next_launch_at = Instant::now() + self.backoff.next_delay();

        match launch_id.and_then(|id| Ok((self.launcher.launch(spec, &id)?, id))) {
            Ok(starting) => self.starting = Some(starting),
            Err(error) => self.launch_error = Some(chain(&error)),
        }
    }

    async fn stop(&mut self) {
        self.connection = None;
        self.starting = None;
        self.launch_error = None;
        if let Err(error) = self.launcher.stop_all().await {
            tracing::error!(%error, "could not stop the proxy");
        }
    }

    fn publish_status(&self) {
        let subject =
            if self.connection.is_some() { "the successor of the proxy" } else { "the proxy" };
        let launch_error =
            self.launch_error.iter().map(|error| format!("{subject} cannot start: {error}"));
        let reported = self
            .connection
            .iter()
            .flat_map(|connection| &connection.problems)
            .map(|problem| format!("{PROXY_PREFIX}{problem}"));
        let mut problems: Vec<String> = launch_error.chain(reported).take(PROBLEMS_MAX).collect();
        problems.iter_mut().for_each(truncate_status_text);

        for problem in
            problems.iter().filter(|problem| !self.status_tx.borrow().problems.contains(problem))
        {
            tracing::warn!(problem, "the proxy has a problem");
        }

        let refusals = self.connection.iter().flat_map(|connection| &connection.port_refusals);
        let port_refusals = refusals.take(PROBLEMS_MAX).cloned().collect();
        let taken_ports =
            if self.launch_error.is_some() { self.taken_ports.clone() } else { Vec::new() };
        let is_serving =
            self.connection.as_ref().is_some_and(|connection| connection.confirmed.is_some());
        send_if_changed(
            &self.status_tx,
            ProxyStatus {
                is_desired: self.is_desired,
                is_serving,
                is_current: is_serving && self.is_current,
                problems,
                port_refusals,
                taken_ports,
            },
        );
    }
}

/// A connection to the proxy, and the updates that it has carried.
struct ProxyConnection {
    client: ControlClient,
    launch_id: String,
    sent: ProxyConfig,
    sent_at: Instant,
    seq: u64,
    /// Oldest first. [`RESPONSE_TIMEOUT`] bounds the queue.
    unconfirmed: VecDeque<SentUpdate>,
    confirmed: Option<Generation>,
    problems: Vec<String>,
    port_refusals: Vec<PortRefusal>,
}

struct SentUpdate {
    seq: u64,
    generation: Generation,
    at: Instant,
}

impl ProxyConnection {
    async fn open(socket: &Path) -> Result<Self, ControlError> {
        let (client, launch_id) = ControlClient::connect(socket).await?;
        let sent = ProxyConfig::default();
        Ok(Self {
            client,
            launch_id,
            sent,
            sent_at: Instant::now(),
            seq: 0,
            unconfirmed: VecDeque::new(),
            confirmed: None,
            problems: Vec::new(),
            port_refusals: Vec::new(),
        })
    }

    async fn send_update(
        &mut self,
        config: &ProxyConfig,
        generation: Generation,
    ) -> Result<(), ControlError> {
        let delta = config.changes_since(&self.sent);
        self.sent = config.clone();

        // Nothing has changed for the proxy, so the last update also stands for this generation.
        if delta == ProxyDelta::default() && self.sent_at.elapsed() < HEARTBEAT_INTERVAL {
            match self.unconfirmed.back_mut() {
                Some(update) => update.generation = generation,
                None => self.confirmed = Some(generation),
            }
            return Ok(());
        }

        self.seq += 1;
        self.sent_at = Instant::now();
        self.unconfirmed.push_back(SentUpdate { seq: self.seq, generation, at: self.sent_at });
        self.client.send(&ToProxy::Update { seq: self.seq, delta }).await
    }

    /// Waits for one confirmation. Cancel-safe.
    async fn receive(&mut self) -> Result<(), ControlError> {
        let FromProxy::Applied { seq, problems, port_refusals } = self.client.receive().await?
        else {
            return Err(ControlError::Unexpected);
        };

        let count = self.unconfirmed.partition_point(|update| update.seq <= seq);
        let newest = self.unconfirmed.drain(..count).next_back().ok_or(ControlError::Unexpected)?;
        self.confirmed = Some(newest.generation);
        self.problems = problems;
        self.port_refusals = port_refusals;
        Ok(())
    }
}
