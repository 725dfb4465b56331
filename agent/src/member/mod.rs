//! Runs the loops of a node that is in a swarm: session, worker, certificate renewal and the
//! manager's supervisor.
//!
//! Each loop publishes its state on a `watch` channel. [`Member::reconcile`] reads all of them and
//! is idempotent.

mod addresses;
mod attachment_client;
mod copied_host;
mod history_file;
mod lifecycle;
mod manager;
mod session_runner;
mod task_tunnels;

pub(crate) use manager::{RunningManager, manager_command, start_manager, stop_orphaned_manager};
pub(crate) use session_runner::open_worker;

use crate::host_context::HostContext;
use addresses::AddressCheckTimer;
use copied_host::renew_unless_copy;
use futures_util::future::OptionFuture;
use lifecycle::ManagerLifecycle;
use manager::{data_path_addr, local_manager_addresses};
use session_runner::SessionRunner;
use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};
use swarm_host::{
    identity::{
        interfaces::interfaces,
        record::{NodeRecord, RecordFile},
        renewal::{Renewal, RenewalRequest, RenewalState},
        role_of,
    },
    membership::{InitError, ManagerView, NodeView},
    session::SessionState,
    supervisor::{self, ManagerState, StopMode},
    watch_ext::send_if_changed,
};
use swarm_pki::{CertStore, LiveIdentity, RootBundle, StoredIdentity};
use swarm_protocol::{NodeConfig, history::HistoryMarks};
use swarm_tasks::{executor::NodeContext, worker::WorkerHandle};
use swarm_types::{
    JoinRequest, LocalNodeState, NodeDescription, NodeId, RemoteManager, Role, TaskDefaults,
    TlsInfo, error_chain::chain, hosts::COPY_ADVICE,
};
use tokio::{sync::watch, task::JoinHandle, time::timeout};
use tokio_util::sync::CancellationToken;

/// Time for the session to send its `Goodbye`.
const SESSION_STOP_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Member {
    host: HostContext,
    file: RecordFile,
    certificates: CertStore,
    record: NodeRecord,
    node_id: NodeId,
    identity: Arc<LiveIdentity>,
    roots: Arc<watch::Sender<RootBundle>>,
    managers: watch::Sender<Vec<RemoteManager>>,
    local_manager_addrs: watch::Sender<Vec<String>>,
    address_check: AddressCheckTimer,
    /// The address of a manager that the session may not know.
    hint_tx: watch::Sender<String>,
    history_tx: watch::Sender<HistoryMarks>,
    /// The description that the session sends to the managers.
    description: watch::Sender<Option<NodeDescription>>,
    node_config: Arc<watch::Sender<Option<NodeConfig>>>,
    session_state: Arc<watch::Sender<SessionState>>,
    renewal_state: Arc<watch::Sender<RenewalState>>,
    renewal_request_tx: watch::Sender<RenewalRequest>,
    worker: Arc<watch::Sender<Option<WorkerHandle>>>,
    subscriptions: Subscriptions,
    manager: ManagerLifecycle,
    /// The epoch that the operator chose with `swarm reconnect`. It may replace the state of the
    /// local manager.
    chosen_epoch: Option<u64>,
    /// The certificate chain at the last reconciliation.
    chain: String,
    /// Names the key that seals the node's private key on disk, or will seal it after the pending
    /// renewal.
    seal: Option<String>,
    task_defaults: TaskDefaults,
    renewal: JoinHandle<()>,
    session: Option<(JoinHandle<()>, CancellationToken)>,
    /// Whether the node has been ready at least once since the agent started.
    was_ready: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("{0} ended unexpectedly")]
pub(crate) struct LoopExit(&'static str);

struct Subscriptions {
    node_config: watch::Receiver<Option<NodeConfig>>,
    session: watch::Receiver<SessionState>,
    renewal: watch::Receiver<RenewalState>,
    worker: watch::Receiver<Option<WorkerHandle>>,
    description: watch::Receiver<Option<NodeDescription>>,
    roots: watch::Receiver<RootBundle>,
}

impl Member {
    /// Starts the loops. The caller passes the `manager` that already runs after an init or an
    /// unlock.
    pub(crate) fn start(
        host: HostContext,
        record: NodeRecord,
        node_id: NodeId,
        stored: StoredIdentity,
        manager: Option<RunningManager>,
    ) -> Self {
        let certificates = CertStore::new(&host.paths.state_dir);
        let manager = match manager {
            Some(manager) => ManagerLifecycle::Running(manager),
            None if role_of(stored.credentials.identity().role) == Role::Worker => {
                ManagerLifecycle::PossiblyOrphaned
            }
            None => ManagerLifecycle::Stopped,
        };
        let seal = seal_of(&certificates);
        let chain = stored.credentials.chain_pem().to_owned();
        let identity = Arc::new(LiveIdentity::new(stored.credentials));

        let (roots, roots_rx) = watch::channel(stored.roots);
        let roots = Arc::new(roots);
        let (managers, managers_rx) = watch::channel(record.manager_addrs());
        let (node_config, node_config_rx) = watch::channel(None);
        let (session_state, session_rx) = watch::channel(SessionState {
            copy_refusal: record.copy_refusal.clone(),
            ..SessionState::default()
        });
        let (renewal_state, renewal_rx) = watch::channel(RenewalState::default());
        let renewal_state = Arc::new(renewal_state);
        let (worker, worker_rx) = watch::channel(None);
        let (renewal_request_tx, request_rx) = watch::channel(RenewalRequest::default());
        let (history_tx, history_rx) =
            watch::channel(history_file::load_marks(&host.paths.history_marks));

        let renewal = Renewal {
            certificates: certificates.clone(),
            identity: Arc::clone(&identity),
            roots: Arc::clone(&roots),
            managers: managers_rx,
            history_rx,
            local_manager_socket: host.paths.manager_socket.clone(),
            manager_dir: host.paths.manager.clone(),
            request_rx,
            state: Arc::clone(&renewal_state),
        };

        let description = host.description.clone();
        let mut member = Self {
            file: RecordFile::new(&host.paths.state_dir),
            certificates,
            node_id,
            identity,
            roots,
            managers,
            local_manager_addrs: watch::channel(Vec::new()).0,
            address_check: AddressCheckTimer::new(),
            hint_tx: watch::Sender::default(),
            history_tx,
            description: watch::channel(None).0,
            node_config: Arc::new(node_config),
            session_state: Arc::new(session_state),
            renewal_state,
            renewal_request_tx,
            worker: Arc::new(worker),
            subscriptions: Subscriptions {
                node_config: node_config_rx,
                session: session_rx.clone(),
                renewal: renewal_rx,
                worker: worker_rx,
                description,
                roots: roots_rx,
            },
            manager,
            chosen_epoch: None,
            chain,
            seal,
            task_defaults: TaskDefaults::default(),
            renewal: tokio::spawn(renew_unless_copy(renewal, session_rx)),
            session: None,
            was_ready: false,
            record,
            host,
        };
        member.publish_replaced_addresses();
        member.start_session();
        member
    }

    /// Waits until a loop publishes a change. Cancel-safe. The member is unusable after an error.
    pub(crate) async fn changed(&mut self) -> Result<(), LoopExit> {
        let subscriptions = &mut self.subscriptions;
        let manager = async {
            let ManagerLifecycle::Running(manager) = &mut self.manager else {
                return std::future::pending().await;
            };
            if manager.state.changed().await.is_ok() {
                return Ok(());
            }
            // The supervisor exits normally when the manager is removed from the Raft membership.
            if *manager.state.borrow() == ManagerState::NotMember {
                std::future::pending::<()>().await;
            }
            Err(LoopExit("the manager's supervisor"))
        };

        let opened = subscriptions.worker.borrow().clone();
        let worker = OptionFuture::from(opened.as_ref().map(WorkerHandle::ended));
        let session = OptionFuture::from(self.session.as_mut().map(|(session, _)| session));

        tokio::select! {
            _ = &mut self.renewal => return Err(LoopExit("the certificate renewal")),
            Some(_) = session => return Err(LoopExit("the manager session")),
            Some(()) = worker => return Err(LoopExit("the worker")),
            Ok(()) = subscriptions.node_config.changed() => {}
            Ok(()) = subscriptions.session.changed() => {}
            Ok(()) = subscriptions.renewal.changed() => {}
            // `publish_description` must still see the change.
            Ok(()) = subscriptions.worker.changed() => subscriptions.worker.mark_changed(),
            Ok(()) = subscriptions.description.changed() => {}
            Ok(()) = subscriptions.roots.changed() => {}
            Ok(()) = self.host.driver_fault.changed() => {}
            () = self.address_check.until_due() => {}
            result = manager => return result,
        }
        Ok(())
    }

    pub(crate) async fn reconcile(&mut self) {
        self.store_copy_refusal();
        self.follow_host_addresses().await;
        self.apply_node_config().await;
        self.apply_renewed_certificate().await;
        self.renew_if_seal_changed();
        self.ensure_manager().await;
        self.publish_addresses();
        self.publish_description().await;

        // Runs last, because it can take seconds and the session waits for the steps above.
        if matches!(self.manager, ManagerLifecycle::PossiblyOrphaned) {
            stop_orphaned_manager(&self.host.config, &self.host.paths).await;
            self.stop_sealing();
            self.manager = ManagerLifecycle::PendingWipe;
            self.wipe_manager();
        }

        if self.is_ready_now() {
            self.was_ready = true;
            self.host.networks.replaced_addresses_tx.send_modify(|replaced| replaced.clear());
        }
    }

    pub(crate) fn view(&self) -> NodeView {
        let manager_state = self.manager.state();
        let session = self.session_state.borrow().clone();
        let renewal = self.renewal_state.borrow().clone();

        // The session's clock comparison takes precedence over that of the last renewal.
        let has_session = session.manager.is_some();
        let renewal_fault = if has_session { None } else { renewal.clock_fault() };
        let clock_fault = session.clock_fault.or(renewal_fault);
        let is_expired = clock_fault.is_none()
            && matches!(renewal, RenewalState::Failing { is_expired: true, .. });

        let error = match (&session.copy_refusal, &renewal, &manager_state) {
            _ if session.is_removed => session.error,
            (Some(reason), ..) => format!("{reason}. {COPY_ADVICE}"),
            (_, RenewalState::Removed(error), _) => error.clone(),
            (_, _, Some(ManagerState::Failed(error))) => error.clone(),
            _ if has_session => String::new(),
            _ => clock_fault.map(|fault| fault.to_string()).unwrap_or_default(),
        };

        let state = if manager_state == Some(ManagerState::Locked) {
            // The clients unlock only in this state, and a locked manager renews no expired
            // certificate.
            LocalNodeState::Locked
        } else if is_expired || !error.is_empty() {
            LocalNodeState::Error
        } else if self.was_ready {
            LocalNodeState::Active
        } else {
            LocalNodeState::Pending
        };

        NodeView {
            state,
            node_id: Some(self.node_id),
            node_addr: host_of(&self.record.advertise_addr),
            // The fault leaves the state unchanged, because the local manager still works.
            error: if error.is_empty() { self.host.driver_fault.borrow().clone() } else { error },
            is_expired,
            clock_fault,
            managers: self.record.managers.clone(),
            manager: match manager_state {
                None => ManagerView::None,
                Some(ManagerState::Ready(_)) => ManagerView::Ready,
                Some(ManagerState::Locked) => ManagerView::Locked,
                Some(_) => ManagerView::NotReady,
            },
        }
    }

    pub(crate) fn record(&self) -> &NodeRecord {
        &self.record
    }

    pub(crate) fn watch_session(&self) -> watch::Receiver<SessionState> {
        self.session_state.subscribe()
    }

    pub(crate) fn session_error(&self) -> String {
        self.session_state.borrow().error.clone()
    }

    /// Also true on a worker, which needs no manager.
    pub(crate) fn is_manager_ready(&self) -> bool {
        match self.manager.state() {
            Some(state) => matches!(state, ManagerState::Ready(_)),
            None => self.role() == Role::Worker,
        }
    }

    /// Stops all loops. Containers keep running.
    pub(crate) async fn stop(mut self, mode: StopMode) {
        self.stop_session().await;
        self.renewal.abort();

        let worker = self.worker.borrow().clone();
        if let Some(worker) = worker {
            worker.shutdown().await;
        }

        if let Some(manager) = self.manager.take_running(ManagerLifecycle::Stopped) {
            manager.stop(mode).await;
        }
    }

    /// Restarts the manager as the only member of a new Raft group, with its current state.
    pub(crate) async fn force_new_cluster(
        &mut self,
        addresses: JoinRequest,
    ) -> Result<NodeId, InitError> {
        if self.manager.state() == Some(ManagerState::Locked) {
            return Err(InitError::Locked);
        }

        if self.manager.is_running() {
            self.reconnect(addresses).await?;
        }
        let Some(manager) = self.manager.take_running(ManagerLifecycle::Stopped) else {
            return Err(InitError::NotManager);
        };

        manager.stop(StopMode::StopManager).await;
        let marked = self.host.paths.mark_new_cluster();
        self.ensure_manager().await;
        marked.map_err(|error| InitError::State(error.to_string()))?;

        // The session may be with a newer epoch, which superseded the local manager.
        if let Some(addr) = self.local_manager_addrs.borrow().first() {
            self.hint_tx.send_replace(addr.clone());
        }
        Ok(self.node_id)
    }

    /// Closes the session and removes all task containers. Restarts the session on failure.
    pub(crate) async fn clear(&mut self) -> Result<(), String> {
        let in_session = self.worker.borrow().clone();
        if let Some(worker) = in_session {
            worker.withdraw_tasks().await;
        }
        self.stop_session().await;

        let opened = self.worker.borrow().clone();
        let worker = match opened {
            Some(worker) => Ok(worker),
            None => open_worker(&self.host, self.node_id).await,
        };
        let cleared = match worker {
            Ok(worker) => {
                self.worker.send_replace(Some(worker.clone()));
                worker.clear().await.map_err(|error| chain(&error))
            }
            Err(error) => Err(error),
        };

        if cleared.is_err() {
            self.start_session();
        }
        cleared
    }

    /// Notifies another manager that this node leaves, so that the cluster does not wait for the
    /// heartbeat timeout.
    pub(crate) async fn announce_leave(&self) {
        // The node stays on the original.
        if self.is_copy() {
            return;
        }

        let roots = self.roots.borrow().clone();
        for addr in self.record.other_manager_addrs(Some(self.node_id)) {
            let identity = Arc::clone(&self.identity);
            match swarm_host::identity::manager_requests::leave(&addr, identity, &roots).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::info!(%error, "could not notify a manager that this node leaves")
                }
            }
        }
    }

    fn role(&self) -> Role {
        role_of(self.identity.current().identity().role)
    }

    fn is_ready_now(&self) -> bool {
        let is_in_session = self.session_state.borrow().manager.is_some();
        is_in_session && self.is_manager_ready()
    }

    async fn apply_node_config(&mut self) {
        let Some(node_config) = self.subscriptions.node_config.borrow_and_update().clone() else {
            return;
        };

        let is_new = node_config.generation != self.record.config_generation
            || node_config.managers != self.record.managers;
        if is_new && !node_config.managers.is_empty() {
            self.record.managers.clone_from(&node_config.managers);
            self.record.prune_alternate_addrs();
            self.record.fallback_addrs.clone_from(&node_config.fallback_addrs);
            self.record.config_generation = node_config.generation;
            if let Err(error) = self.file.save(&self.record) {
                tracing::error!(error = %chain(&error), "the list of managers could not be saved");
            }
            send_if_changed(&self.managers, self.record.manager_addrs());
        }

        let has_new_roots = self.adopt_roots(&node_config.root_ca);
        if has_new_roots && self.manager.is_running() {
            supervisor::certificates_changed(&self.host.paths.manager_socket).await;
        }

        let epoch = node_config.generation.epoch;
        // A worker's certificate would end the local manager. The operator may still want to read
        // its state, or to keep it.
        let would_replace_state =
            self.manager.is_running() && self.host.paths.manager.is_older_than(epoch);
        let is_chosen_by_operator = self.chosen_epoch == Some(epoch);
        if !would_replace_state || is_chosen_by_operator {
            let issuer = Some(node_config.issuer).filter(|issuer| !issuer.is_empty());
            let forced = self.renewal_request_tx.borrow().forced;
            send_if_changed(
                &self.renewal_request_tx,
                RenewalRequest { role: Some(node_config.role), issuer, epoch, forced },
            );
        }

        if self.task_defaults != node_config.task_defaults {
            self.task_defaults = node_config.task_defaults;
            self.send_node_context().await;
        }
    }

    /// Trusts a new root bundle only if it verifies this node's certificate; otherwise the node
    /// would lock itself out. Returns whether the trusted roots changed.
    fn adopt_roots(&self, pem: &str) -> bool {
        if pem.is_empty() || self.roots.borrow().pem() == pem {
            return false;
        }

        let verified = RootBundle::from_pem(pem).map_err(|error| chain(&error)).and_then(|roots| {
            let now = SystemTime::now();
            roots
                .check_chain(self.identity.current().chain(), now)
                .map_err(|error| chain(&error))?;
            self.certificates.save_roots(&roots).map_err(|error| chain(&error))?;
            Ok(roots)
        });

        match verified {
            Ok(roots) => {
                tracing::info!(
                    digest = %roots.digest(),
                    "the root certificates of the swarm changed"
                );
                self.roots.send_replace(roots);
                true
            }
            Err(error) => {
                tracing::error!(error, "rejected the new root certificates of the swarm");
                false
            }
        }
    }

    async fn apply_renewed_certificate(&mut self) {
        // Compares certificates, because `changed` has already consumed the notification.
        let current = self.identity.current();
        if current.chain_pem() == self.chain {
            return;
        }

        current.chain_pem().clone_into(&mut self.chain);
        // The renewal may have used a seal that was in force too briefly for this loop to observe.
        self.seal = seal_of(&self.certificates);

        self.manager.on_certificate_renewed();
        if self.manager.is_running() {
            supervisor::certificates_changed(&self.host.paths.manager_socket).await;
        }
    }

    /// With autolock, the manager provides the seal of the node's private key. A new seal forces a
    /// renewal, which retires the key that was stored in clear text.
    fn renew_if_seal_changed(&mut self) {
        let ManagerLifecycle::Running(manager) = &self.manager else { return };
        if let ManagerState::Ready(status) = &*manager.state.borrow()
            && status.certificate_seal != self.seal
        {
            self.seal.clone_from(&status.certificate_seal);
            self.renewal_request_tx.send_modify(|request| request.forced += 1);
        }
    }

    /// The seal disappears with the manager's state. A key that still used it would be unreadable
    /// after a reboot.
    fn stop_sealing(&self) {
        if let Err(error) = self.certificates.stop_sealing() {
            tracing::error!(
                error = chain(&error),
                "could not disable key sealing; the next renewal may seal this node's key"
            );
        }
    }

    /// Starts or stops the manager to match the role in the certificate.
    async fn ensure_manager(&mut self) {
        // The state stays, because the operator may still choose this host.
        if self.is_copy() {
            if let Some(manager) = self.manager.take_running(ManagerLifecycle::Stopped) {
                manager.stop(StopMode::StopManager).await;
                self.local_manager_addrs.send_replace(Vec::new());
            }
            return;
        }

        let is_removed = self.manager.state() == Some(ManagerState::NotMember);
        let should_run = self.role() == Role::Manager;
        let next =
            if should_run { ManagerLifecycle::AwaitingRole } else { ManagerLifecycle::PendingWipe };

        let must_stop = is_removed || !should_run;
        if must_stop && let Some(manager) = self.manager.take_running(next) {
            manager.stop(StopMode::StopManager).await;
            self.stop_sealing();
            self.local_manager_addrs.send_replace(Vec::new());

            // The manager was removed from the Raft membership, but the certificate still has the
            // manager role. The next certificate decides.
            if should_run {
                self.renewal_request_tx.send_modify(|request| request.forced += 1);
            }
        }

        self.wipe_manager();
        if should_run && matches!(self.manager, ManagerLifecycle::Stopped) {
            self.manager =
                ManagerLifecycle::Running(start_manager(&self.host, &self.record, self.node_id));
        }

        if self.manager.is_running() && self.local_manager_addrs.borrow().is_empty() {
            let interfaces = interfaces().unwrap_or_default();
            let addresses = local_manager_addresses(&self.record, &interfaces);
            self.local_manager_addrs.send_replace(addresses);
        }
    }

    /// Removes the state of a stopped manager. The next reconciliation retries after a failure.
    fn wipe_manager(&mut self) {
        // While the node's key is sealed, only the manager's state can open it after a reboot.
        if matches!(self.manager, ManagerLifecycle::PendingWipe)
            && matches!(self.certificates.sealed_with(), Ok(None))
        {
            match self.host.paths.wipe_manager() {
                Ok(()) => self.manager = ManagerLifecycle::Stopped,
                Err(error) => {
                    tracing::error!(%error, "the state of the former manager could not be removed")
                }
            }
        }
    }

    async fn publish_description(&mut self) {
        let base = self.subscriptions.description.borrow_and_update().clone();
        let roots = self.subscriptions.roots.borrow_and_update().clone();
        let is_new_worker = self.subscriptions.worker.has_changed().unwrap_or(false);
        self.subscriptions.worker.mark_unchanged();

        let Some(mut description) = base else {
            // The engine is down. Clearing the description closes the session.
            self.description.send_if_modified(|current| current.take().is_some());
            return;
        };

        match roots.tls_info_of(self.identity.current().chain()) {
            Ok(info) => {
                description.tls_info = TlsInfo {
                    trust_root: info.trust_root,
                    cert_issuer_subject: info.cert_issuer_subject,
                    cert_issuer_public_key: info.cert_issuer_public_key,
                };
            }
            Err(error) => {
                tracing::warn!(%error, "the issuer of this node's certificate is not known")
            }
        }

        let is_new = send_if_changed(&self.description, Some(description));
        if is_new || is_new_worker {
            self.send_node_context().await;
        }
    }

    async fn send_node_context(&mut self) {
        let worker = self.subscriptions.worker.borrow_and_update().clone();
        let description = self.description.borrow().clone();

        if let (Some(worker), Some(description)) = (worker, description) {
            let context = NodeContext {
                hostname: description.hostname,
                platform: description.platform,
                task_defaults: self.task_defaults.clone(),
            };
            worker.set_node(context).await;
        }
    }

    fn start_session(&mut self) {
        self.publish_local_addresses();
        // A stopped loop does not publish the end of its session.
        self.session_state.send_if_modified(|state| state.manager.take().is_some());

        let stop = CancellationToken::new();
        let run = SessionRunner {
            host: self.host.clone(),
            node_id: self.node_id,
            data_path_addr: data_path_addr(&self.record, self.role(), interfaces().ok().as_deref()),
            identity: Arc::clone(&self.identity),
            roots: self.roots.subscribe(),
            managers: self.managers.subscribe(),
            local_manager_addrs: self.local_manager_addrs.subscribe(),
            description: self.description.subscribe(),
            node_config: Arc::clone(&self.node_config),
            listen_addr: self.record.listen_addr.clone(),
            hint_tx: self.hint_tx.clone(),
            hint_rx: self.hint_tx.subscribe(),
            history_tx: self.history_tx.clone(),
            stored_fallback_addrs: self.record.fallback_addrs.clone(),
            stored_config_generation: self.record.config_generation,
            state: Arc::clone(&self.session_state),
            worker: Arc::clone(&self.worker),
            stop: stop.clone(),
        };
        self.session = Some((tokio::spawn(run.run()), stop));
    }

    async fn stop_session(&mut self) {
        let Some((mut session, stop)) = self.session.take() else {
            return;
        };

        stop.cancel();
        if timeout(SESSION_STOP_TIMEOUT, &mut session).await.is_err() {
            tracing::debug!("the session did not end in time");
            session.abort();
        }
    }
}

fn seal_of(certificates: &CertStore) -> Option<String> {
    certificates.sealed_with().unwrap_or_else(|error| {
        tracing::warn!(error = chain(&error), "could not read the seal of this node's key");
        None
    })
}

/// Strips the port.
pub(crate) fn host_of(addr: &str) -> String {
    addr.parse::<SocketAddr>().map_or_else(|_| addr.to_owned(), |addr| addr.ip().to_string())
}
