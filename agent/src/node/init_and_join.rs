//! Makes this host a member of a swarm: by init, by restore, by join, or after an unlock.

use super::{
    locked::LockedMember,
    node_loop::{INIT_TIMEOUT, InitAttempt, NodeLoop, PendingRequest, State},
};
use crate::{
    host_context::HostContext,
    member::{Member, RunningManager, manager_command},
    paths::wipe,
};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use swarm_host::{
    identity::{
        bootstrap, host_name,
        interfaces::interfaces,
        record::{NodeRecord, Phase, RecordFile},
        request::{InitPlan, JoinPlan, plan_init, plan_join},
    },
    membership::{InitError, JoinError},
    supervisor::{StartMode, StopMode},
};
use swarm_network::host_network::observe_host_subnets;
use swarm_pki::{CertStore, StoredIdentity};
use swarm_protocol::{CLUSTER_PORT, InitFile, ManagerStatus};
use swarm_types::{InitRequest, JoinRequest, NodeId, error_chain::chain};
use tokio::{
    io::AsyncWriteExt as _,
    net::UnixListener,
    sync::oneshot,
    time::{Instant, timeout_at},
};

/// Time that an init waits for the first session after the cluster exists.
const INIT_SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// Extends the timeout of a restore by the time that a slow disk needs for the state.
const RESTORE_BYTES_PER_SECOND_MIN: u64 = 2 << 20;
/// Same as in Docker.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

impl NodeLoop {
    pub(crate) async fn init(
        &mut self,
        request: InitRequest,
        backup: Option<Vec<u8>>,
        reply: oneshot::Sender<Result<NodeId, InitError>>,
    ) {
        match self.begin_init(request, backup).await {
            Ok(init) => {
                let node_id = init.node_id;
                let until = init.deadline;
                self.state = State::Initializing(Box::new(init));
                self.pending = PendingRequest::Init { node_id, until, reply };
            }
            Err(error) => self.reply(reply, Err(error)),
        }
    }

    /// Recovers from a lost quorum by making the local manager the only one.
    pub(crate) async fn force_new_cluster(
        &mut self,
        request: InitRequest,
        reply: oneshot::Sender<Result<NodeId, InitError>>,
    ) {
        let InitRequest { mut listen_addr, advertise_addr, data_path_addr, .. } = request;
        // Docker's clients send this value when the operator sets none.
        if listen_addr == format!("0.0.0.0:{CLUSTER_PORT}") {
            listen_addr.clear();
        }
        let addresses =
            JoinRequest { listen_addr, advertise_addr, data_path_addr, ..JoinRequest::default() };

        let forced = async { self.require_member()?.force_new_cluster(addresses).await }.await;
        match forced {
            Ok(node_id) => {
                self.pending = PendingRequest::NewCluster {
                    node_id,
                    until: Instant::now() + INIT_TIMEOUT,
                    reply,
                }
            }
            Err(error) => self.reply(reply, Err(error)),
        }
    }

    /// The setting of the agent comes before that of dockerd. Returns an empty text without both.
    fn default_advertise_addr(&self) -> String {
        let of_agent = &self.host.config.default_advertise_addr;
        if !of_agent.is_empty() {
            return of_agent.clone();
        }

        let of_engine = self.host.engine.observe_config().config;
        of_engine.default_advertise_addr().unwrap_or_default().to_owned()
    }

    pub(super) fn require_member(&mut self) -> Result<&mut Member, InitError> {
        match &mut self.state {
            State::Inactive { .. } | State::Joining(_) => Err(InitError::NoSwarm),
            State::Initializing(_) => Err(InitError::AlreadyInSwarm),
            State::Failed { error, .. } => Err(InitError::Manager(error.clone())),
            State::Member(member) => Ok(member),
            State::Locked(_) => Err(InitError::Locked),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "these files are in the state directory")]
    async fn begin_init(
        &mut self,
        mut request: InitRequest,
        backup: Option<Vec<u8>>,
    ) -> Result<InitAttempt, InitError> {
        if !matches!(self.state, State::Inactive { .. }) {
            return Err(InitError::AlreadyInSwarm);
        }

        let default = &self.default_advertise_addr();
        let interfaces = interfaces()?;
        let advertise_name =
            host_name::replace_with_ip(&mut request.advertise_addr, default, &interfaces).await;
        let InitPlan { listen, advertise, request } = plan_init(request, default, &interfaces)?;

        let paths = &self.host.paths;
        let node_id = NodeId::from_random(
            swarm_pki::random_bytes().map_err(|error| InitError::State(error.to_string()))?,
        );
        let record = NodeRecord {
            node_id: Some(node_id),
            listen_addr: listen.to_string(),
            advertise_addr: advertise.to_string(),
            advertise_name,
            data_path_addr: request.data_path_addr.clone(),
            ..NodeRecord::new(Phase::Initializing)
        };
        let host_subnets = observe_host_subnets().await.map_err(InitError::State)?;

        wipe(paths).map_err(InitError::State)?;
        RecordFile::new(&paths.state_dir)
            .save(&record)
            .map_err(|error| InitError::State(chain(&error)))?;

        let backup_bytes = backup.as_ref().map_or(0, Vec::len) as u64;
        let restore_time = Duration::from_secs(backup_bytes / RESTORE_BYTES_PER_SECOND_MIN);
        let deadline = Instant::now() + INIT_TIMEOUT + restore_time;
        let restore_from = backup
            .map(|backup| serve_backup(&paths.restore_socket, backup, deadline))
            .transpose()?;

        let file = InitFile {
            node_id,
            request,
            hostname: self.host.config.hostname.clone(),
            host_subnets,
            restore_from,
        };
        let text = serde_json::to_vec(&file).expect("a request is plain JSON");
        std::fs::write(&paths.init, text).map_err(|error| InitError::State(error.to_string()))?;

        let command = manager_command(
            &self.host.config,
            &self.host.paths,
            &record,
            StartMode::Init(paths.init.clone()),
        );
        tracing::info!(node = %node_id, advertise = %record.advertise_addr, "creating a swarm");
        Ok(InitAttempt {
            record,
            node_id,
            manager: RunningManager::start(command),
            started_at: Instant::now(),
            deadline,
        })
    }

    pub(crate) async fn finish_init(&mut self, status: &ManagerStatus) {
        let State::Initializing(init) =
            std::mem::replace(&mut self.state, State::Inactive { error: String::new() })
        else {
            return;
        };
        let InitAttempt { mut record, node_id, manager, started_at, deadline } = *init;

        let stored = load_certificates(&self.host, node_id);
        record.phase = Phase::Active;
        record.cluster_id = status.cluster_id;
        record.managers.clone_from(&status.remote_managers);
        let saved = stored.and_then(|stored| {
            RecordFile::new(&self.host.paths.state_dir)
                .save(&record)
                .map_err(|error| chain(&error))?;
            Ok(stored)
        });

        match saved {
            Ok(stored) => {
                if let PendingRequest::Init { until, .. } = &mut self.pending {
                    *until = Instant::now() + INIT_SESSION_TIMEOUT;
                }
                let member =
                    Member::start(self.host.clone(), record, node_id, stored, Some(manager));
                self.state = State::Member(Box::new(member));
            }
            Err(error) => {
                // The rollback takes the manager from this state.
                let attempt = InitAttempt { record, node_id, manager, started_at, deadline };
                self.state = State::Initializing(Box::new(attempt));
                self.roll_back_init(InitError::State(error)).await;
            }
        }
    }

    pub(crate) async fn roll_back_init(&mut self, error: InitError) {
        tracing::error!(%error, "could not create the swarm");

        let state = std::mem::replace(&mut self.state, State::Inactive { error: String::new() });
        if let State::Initializing(init) = state {
            init.manager.stop(StopMode::StopManager).await;
            if let Err(error) = wipe(&self.host.paths) {
                tracing::error!(error, "could not remove the files of the failed attempt");
            }
        }

        if let PendingRequest::Init { reply, .. } =
            std::mem::replace(&mut self.pending, PendingRequest::None)
        {
            self.reply(reply, Err(error));
        }
    }

    pub(crate) async fn join(
        &mut self,
        request: JoinRequest,
        reply: oneshot::Sender<Result<(), JoinError>>,
    ) {
        match self.begin_join(request).await {
            Ok(state) => {
                self.state = state;
                self.pending = PendingRequest::Join { until: Instant::now() + JOIN_TIMEOUT, reply };
            }
            Err(error) => self.reply(reply, Err(error)),
        }
    }

    async fn begin_join(&mut self, mut request: JoinRequest) -> Result<State, JoinError> {
        if !matches!(self.state, State::Inactive { .. }) {
            return Err(JoinError::AlreadyInSwarm);
        }

        let default = &self.default_advertise_addr();
        let interfaces = interfaces()?;
        let advertise_name =
            host_name::replace_with_ip(&mut request.advertise_addr, default, &interfaces).await;
        let plan = JoinPlan { advertise_name, ..plan_join(&request, default, &interfaces)? };

        let paths = &self.host.paths;
        let file = RecordFile::new(&paths.state_dir);
        let certificates = CertStore::new(&paths.state_dir);
        let record = bootstrap::initial_record(&plan);
        wipe(paths).map_err(JoinError::State)?;
        file.save(&record).map_err(|error| JoinError::State(chain(&error)))?;

        tracing::info!(remote = plan.remote, "joining a swarm");
        let task = tokio::spawn(async move {
            let joined = bootstrap::bootstrap(&plan).await?;
            bootstrap::save(&file, &certificates, &plan, &joined)
                .map_err(|error| JoinError::State(chain(&error)))
        });
        Ok(State::Joining(task))
    }

    pub(super) fn resume_if_unlocked(&mut self) {
        let State::Locked(locked) = &self.state else { return };
        let Some(stored) = locked.certificates(&self.host) else { return };

        if let State::Locked(locked) =
            std::mem::replace(&mut self.state, State::Inactive { error: String::new() })
        {
            let LockedMember { record, node_id, manager } = *locked;
            tracing::info!(node = %node_id, "this node's key is unsealed");
            let member = Member::start(self.host.clone(), record, node_id, stored, Some(manager));
            self.state = State::Member(Box::new(member));
        }
    }

    pub(crate) fn finish_join(&mut self, result: Result<NodeRecord, JoinError>) {
        let result = result.and_then(|record| {
            let node_id = record
                .node_id
                .ok_or_else(|| JoinError::State("the record names no node".to_owned()))?;
            let stored = load_certificates(&self.host, node_id).map_err(JoinError::State)?;
            Ok((record, node_id, stored))
        });

        match result {
            Ok((record, node_id, stored)) => {
                tracing::info!(
                    node = %node_id,
                    role = %stored.credentials.identity().role,
                    "joined a swarm"
                );
                let member = Member::start(self.host.clone(), record, node_id, stored, None);
                self.state = State::Member(Box::new(member));
            }
            Err(error) => {
                tracing::error!(%error, "could not join the swarm");
                if let Err(error) = wipe(&self.host.paths) {
                    tracing::error!(error, "could not remove the files of the failed attempt");
                }

                // A waiting client receives the error. Otherwise `/info` shows it.
                let reported_error =
                    match std::mem::replace(&mut self.pending, PendingRequest::None) {
                        PendingRequest::Join { reply, .. } => {
                            self.reply(reply, Err(error));
                            String::new()
                        }
                        _ => error.to_string(),
                    };
                self.state = State::Inactive { error: reported_error };
            }
        }
    }
}

/// Sends `backup` to the first client of a new socket, and returns the socket's path. A file would
/// put the secrets on disk in clear text.
fn serve_backup(path: &Path, backup: Vec<u8>, deadline: Instant) -> Result<PathBuf, InitError> {
    let listener = UnixListener::bind(path)
        .map_err(|error| InitError::State(format!("{}: {error}", path.display())))?;

    tokio::spawn(timeout_at(deadline, async move {
        // The manager fails on an incomplete stream, and the client gets that error.
        if let Err(error) = async { listener.accept().await?.0.write_all(&backup).await }.await {
            tracing::warn!(%error, "could not send the backup to the manager");
        }
    }));
    Ok(path.to_owned())
}

fn load_certificates(host: &HostContext, node_id: NodeId) -> Result<StoredIdentity, String> {
    let stored = CertStore::new(&host.paths.state_dir).load().map_err(|error| chain(&error))?;
    let stored = stored.ok_or("the certificate is missing")?;

    if stored.credentials.identity().node_id == node_id.as_str() {
        Ok(stored)
    } else {
        Err("the certificate is for another node".to_owned())
    }
}
