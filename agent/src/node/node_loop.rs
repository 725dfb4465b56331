//! The state machine of this host's membership. `init_and_join` and `leave` hold its transitions.

use super::locked::LockedMember;
use crate::{
    host_context::HostContext,
    member::{LoopExit, Member, RunningManager},
};
use futures_util::future::OptionFuture;
use std::time::Duration;
use swarm_host::{
    identity::record::NodeRecord,
    membership::{InitError, JoinError, LeaveError, ManagerView, NodeView},
    session::SessionState,
    supervisor::{ManagerState, StopMode},
    watch_ext::send_if_changed,
};
use swarm_types::{InitRequest, JoinRequest, LocalNodeState, NodeId};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
    time::{Instant, sleep_until},
};

/// Time for the first manager to create the cluster.
pub(crate) const INIT_TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const STOPPING: &str = "the agent is stopping";

pub(super) enum Command {
    /// The bytes are a backup stream.
    Init(Box<InitRequest>, Option<Vec<u8>>, oneshot::Sender<Result<NodeId, InitError>>),
    Join(JoinRequest, oneshot::Sender<Result<(), JoinError>>),
    /// The caller waits for the session, so that the loop stays free for a leave.
    Reconnect(JoinRequest, oneshot::Sender<Result<watch::Receiver<SessionState>, InitError>>),
    Leave {
        force: bool,
        reply: oneshot::Sender<Result<(), LeaveError>>,
    },
    Stop {
        reply: oneshot::Sender<()>,
    },
}

pub(crate) enum State {
    /// The host is not in a swarm. `error` explains why the last background join failed.
    Inactive {
        error: String,
    },
    /// The first manager is creating the cluster.
    Initializing(Box<InitAttempt>),
    /// The node is requesting its first certificate.
    Joining(JoinHandle<Result<NodeRecord, JoinError>>),
    Member(Box<Member>),
    /// The node is a member, but its private key is sealed.
    Locked(Box<LockedMember>),
    /// The membership is unusable, and the node can only leave. The loop retries the leave at
    /// `retry_at`.
    Failed {
        record: Box<NodeRecord>,
        error: String,
        retry_at: Option<Instant>,
    },
}

pub(crate) struct InitAttempt {
    pub(crate) record: NodeRecord,
    pub(crate) node_id: NodeId,
    pub(crate) manager: RunningManager,
    pub(crate) started_at: Instant,
    pub(crate) deadline: Instant,
}

/// A client request that waits for a state change.
pub(crate) enum PendingRequest {
    None,
    Init {
        node_id: NodeId,
        until: Instant,
        reply: oneshot::Sender<Result<NodeId, InitError>>,
    },
    Join {
        until: Instant,
        reply: oneshot::Sender<Result<(), JoinError>>,
    },
    NewCluster {
        node_id: NodeId,
        until: Instant,
        reply: oneshot::Sender<Result<NodeId, InitError>>,
    },
}

pub(crate) struct NodeLoop {
    pub(crate) host: HostContext,
    commands: mpsc::Receiver<Command>,
    pub(crate) view: watch::Sender<NodeView>,
    pub(crate) state: State,
    pub(crate) pending: PendingRequest,
    replies: Vec<Reply>,
}

type Reply = Box<dyn FnOnce() + Send>;

enum Event {
    Command(Option<Command>),
    Joined(Result<NodeRecord, JoinError>),
    Broken(LoopExit),
    Changed,
}

impl NodeLoop {
    pub(super) fn new(
        host: HostContext,
        commands: mpsc::Receiver<Command>,
        view: watch::Sender<NodeView>,
        state: State,
    ) -> Self {
        Self { host, commands, view, state, pending: PendingRequest::None, replies: Vec::new() }
    }

    /// Defers a reply until the view is published, so that the client's next request sees the
    /// result.
    pub(crate) fn reply<T: Send + 'static>(&mut self, to: oneshot::Sender<T>, response: T) {
        self.replies.push(Box::new(move || drop(to.send(response))));
    }

    /// Runs until a stop command arrives, every handle is dropped, or a loop of the member exits.
    pub(crate) async fn run(mut self) {
        loop {
            self.advance().await;
            self.publish();
            self.replies.drain(..).for_each(|reply| reply());
            self.complete_pending_request();

            match self.next_event().await {
                Event::Changed => {}
                // systemd restarts the agent, which then adopts the manager and all containers.
                Event::Broken(ended) => {
                    tracing::error!(
                        %ended,
                        "the agent stops because it cannot work without this loop"
                    );
                    return;
                }
                Event::Joined(result) => self.finish_join(result),
                Event::Command(Some(Command::Init(request, None, reply)))
                    if request.force_new_cluster =>
                {
                    self.force_new_cluster(*request, reply).await
                }
                Event::Command(Some(Command::Init(request, backup, reply))) => {
                    self.init(*request, backup, reply).await
                }
                Event::Command(Some(Command::Reconnect(request, reply))) => {
                    let result = self.reconnect(request).await;
                    self.reply(reply, result);
                }
                Event::Command(Some(Command::Join(request, reply))) => {
                    self.join(request, reply).await
                }
                Event::Command(Some(Command::Leave { force, reply })) => {
                    let result = self.leave(force).await;
                    self.reply(reply, result);
                }
                Event::Command(Some(Command::Stop { reply })) => {
                    self.stop().await;
                    reply.send(()).ok();
                    return;
                }
                Event::Command(None) => return self.stop().await,
            }
        }
    }

    async fn reconnect(
        &mut self,
        request: JoinRequest,
    ) -> Result<watch::Receiver<SessionState>, InitError> {
        let member = self.require_member()?;
        member.reconnect(request).await?;
        Ok(member.watch_session())
    }

    /// All branches are cancel-safe.
    async fn next_event(&mut self) -> Event {
        let request_deadline = match &self.pending {
            PendingRequest::None => None,
            PendingRequest::Init { until, .. }
            | PendingRequest::Join { until, .. }
            | PendingRequest::NewCluster { until, .. } => Some(*until),
        };
        let due = match &self.state {
            State::Initializing(init) => Some(init.deadline),
            State::Failed { retry_at, .. } => *retry_at,
            State::Inactive { .. } | State::Joining(_) | State::Member(_) | State::Locked(_) => {
                None
            }
        };

        let change = async {
            match &mut self.state {
                State::Inactive { .. } | State::Failed { .. } => std::future::pending().await,
                State::Initializing(init) => {
                    // The deadline covers a supervisor that panicked.
                    if init.manager.state.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                    Event::Changed
                }
                State::Joining(task) => Event::Joined(
                    task.await.unwrap_or_else(|error| Err(JoinError::State(error.to_string()))),
                ),
                State::Member(member) => match member.changed().await {
                    Ok(()) => Event::Changed,
                    Err(ended) => Event::Broken(ended),
                },
                State::Locked(locked) => {
                    locked.changed().await;
                    Event::Changed
                }
            }
        };

        tokio::select! {
            command = self.commands.recv() => Event::Command(command),
            event = change => event,
            Some(()) = OptionFuture::from(request_deadline.map(sleep_until)) => Event::Changed,
            Some(()) = OptionFuture::from(due.map(sleep_until)) => Event::Changed,
        }
    }

    /// Performs the transitions that are due.
    async fn advance(&mut self) {
        match &mut self.state {
            State::Inactive { .. } | State::Joining(_) => {}
            State::Initializing(init) => {
                let state = init.manager.state.borrow_and_update().clone();
                match state {
                    ManagerState::Ready(status) => self.finish_init(&status).await,
                    ManagerState::Failed(error) => {
                        self.roll_back_init(InitError::Manager(error)).await
                    }
                    ManagerState::NotMember => {
                        let error = "the new manager is not a Raft member".to_owned();
                        self.roll_back_init(InitError::Manager(error)).await;
                    }
                    ManagerState::Starting if init.deadline <= Instant::now() => {
                        // A manager that only lacks CPU time or waits for its disk gets more time.
                        let manager = swarm_host::supervisor::MANAGER
                            .find_lock_holder(&self.host.paths.manager_lock);
                        if let PendingRequest::Init { until, .. } = &mut self.pending
                            && manager.is_some_and(|manager| {
                                manager.is_starved(init.started_at.elapsed())
                            })
                        {
                            init.deadline = Instant::now() + INIT_TIMEOUT;
                            *until = init.deadline;
                            return;
                        }

                        let error = "the manager did not become ready in time".to_owned();
                        self.roll_back_init(InitError::Manager(error)).await;
                    }
                    // A new manager is never locked.
                    ManagerState::Starting | ManagerState::Locked => {}
                }
            }
            State::Member(_) => {}
            State::Locked(_) => self.resume_if_unlocked(),
            State::Failed { retry_at, .. } => {
                if retry_at.is_some_and(|at| at <= Instant::now()) {
                    // `leave_failed` records its error in the state.
                    drop(self.leave_failed(false).await);
                }
            }
        }

        // This includes a member that was created above.
        if let State::Member(member) = &mut self.state {
            member.reconcile().await;
        }
    }

    fn publish(&self) {
        let view = match &self.state {
            State::Inactive { error } if error.is_empty() => NodeView::default(),
            State::Inactive { error } => NodeView {
                state: LocalNodeState::Error,
                error: error.clone(),
                ..NodeView::default()
            },
            State::Initializing(init) => NodeView {
                state: LocalNodeState::Pending,
                manager: ManagerView::NotReady,
                node_id: Some(init.node_id),
                ..NodeView::default()
            },
            State::Joining(_) => NodeView { state: LocalNodeState::Pending, ..NodeView::default() },
            State::Member(member) => member.view(),
            State::Locked(locked) => locked.view(),
            State::Failed { record, error, .. } => NodeView {
                state: LocalNodeState::Error,
                error: error.clone(),
                node_id: record.node_id,
                managers: record.managers.clone(),
                ..NodeView::default()
            },
        };

        send_if_changed(&self.view, view);
    }

    /// Replies to the pending request if it has succeeded or timed out.
    fn complete_pending_request(&mut self) {
        let is_active = self.view.borrow().state == LocalNodeState::Active;
        let now = Instant::now();

        match std::mem::replace(&mut self.pending, PendingRequest::None) {
            PendingRequest::None => {}
            PendingRequest::Init { node_id, until, reply } => match &self.state {
                State::Member(member)
                    if is_active || (until <= now && member.is_manager_ready()) =>
                {
                    if !is_active {
                        tracing::warn!(
                            reason = member.session_error(),
                            "the swarm was created, but this node has no session yet"
                        );
                    }
                    drop(reply.send(Ok(node_id)));
                }
                State::Member(_) if until <= now => {
                    let reason = "the manager failed after it became ready".to_owned();
                    drop(reply.send(Err(InitError::Manager(reason))));
                }
                _ => self.pending = PendingRequest::Init { node_id, until, reply },
            },
            PendingRequest::Join { until, reply } => match &self.state {
                State::Member(_) if is_active => drop(reply.send(Ok(()))),
                _ if until <= now => drop(reply.send(Err(JoinError::Timeout))),
                _ => self.pending = PendingRequest::Join { until, reply },
            },
            PendingRequest::NewCluster { node_id, until, reply } => match &self.state {
                State::Member(member) if member.is_manager_ready() => drop(reply.send(Ok(node_id))),
                _ if self.view.borrow().manager == ManagerView::Locked => {
                    let reason = "the manager has restarted locked; run `swarm unlock` to finish \
                        the new cluster";
                    drop(reply.send(Err(InitError::Manager(reason.to_owned()))));
                }
                _ if until <= now => {
                    let error = self.view.borrow().error.clone();
                    let reason = if error.is_empty() {
                        "the manager is not ready yet".to_owned()
                    } else {
                        error
                    };
                    drop(reply.send(Err(InitError::Manager(reason))));
                }
                _ => self.pending = PendingRequest::NewCluster { node_id, until, reply },
            },
        }
    }

    /// Stops all loops of the node. The manager keeps running, and the next agent adopts it.
    async fn stop(&mut self) {
        match std::mem::replace(&mut self.pending, PendingRequest::None) {
            PendingRequest::None => {}
            PendingRequest::Init { reply, .. } | PendingRequest::NewCluster { reply, .. } => {
                drop(reply.send(Err(InitError::Interrupted(STOPPING))))
            }
            PendingRequest::Join { reply, .. } => {
                drop(reply.send(Err(JoinError::Interrupted(STOPPING))))
            }
        }

        match std::mem::replace(&mut self.state, State::Inactive { error: String::new() }) {
            State::Inactive { .. } | State::Failed { .. } => {}
            // The next start removes the files of an unfinished init or join.
            State::Initializing(init) => init.manager.stop(StopMode::StopManager).await,
            State::Joining(task) => task.abort(),
            State::Member(member) => member.stop(StopMode::KeepManager).await,
            State::Locked(locked) => drop(locked.stop(StopMode::KeepManager).await),
        }
    }
}
