//! Decides whether this host is in a swarm, and implements init, join, unlock and leave.
//!
//! One loop ([`node_loop`]) owns the membership and receives requests as commands. An init or a
//! join runs in the background, and the loop replies when it completes.

mod init_and_join;
mod leave;
mod locked;
mod node_loop;
mod startup;

pub use startup::NodeStartError;

use super::paths::Paths;
use crate::host_context::HostContext;
use node_loop::{Command, NodeLoop, STOPPING};
use std::time::Duration;
use swarm_host::{
    membership::{
        InitError, JoinError, LeaveError, ManagerView, Membership, MembershipFuture, NodeView,
        UnlockError,
    },
    session::SessionState,
    supervisor,
};
use swarm_protocol::ManagerStatus;
use swarm_types::{InitRequest, JoinRequest, LocalNodeState, NodeId};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

/// Further callers wait.
const QUEUED_COMMANDS_MAX: usize = 16;

/// Time for an unlocked node to become active. Same as in Docker.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(20);

/// Covers an election, and the leader's search for another host with this node's identity.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// A handle to the node loop.
#[derive(Clone)]
pub(crate) struct Node {
    commands: mpsc::Sender<Command>,
    view: watch::Receiver<NodeView>,
    paths: Paths,
}

impl Node {
    /// Restores the state from disk. The caller spawns the returned loop.
    pub(crate) async fn start(
        host: HostContext,
    ) -> Result<(Self, impl Future<Output = ()> + Send), NodeStartError> {
        let (commands, commands_rx) = mpsc::channel(QUEUED_COMMANDS_MAX);
        let (view, view_rx) = watch::channel(NodeView::default());
        let paths = host.paths.clone();

        let state = startup::initial_state(&host).await?;
        let node_loop = NodeLoop::new(host, commands_rx, view, state);
        Ok((Self { commands, view: view_rx, paths }, node_loop.run()))
    }

    /// Stops the node's loops. Containers keep running.
    pub(crate) async fn stop(&self) {
        // `None` means that the loop has already exited.
        self.send_command(|reply| Command::Stop { reply }).await;
    }

    async fn send_command<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.commands.send(command(reply)).await.ok()?;
        response.await.ok()
    }
}

impl Membership for Node {
    fn view(&self) -> NodeView {
        self.view.borrow().clone()
    }

    fn manager_status(&self) -> MembershipFuture<'_, Option<ManagerStatus>> {
        Box::pin(supervisor::status(&self.paths.manager_socket))
    }

    fn init(
        &self,
        request: InitRequest,
        backup: Option<Vec<u8>>,
    ) -> MembershipFuture<'_, Result<NodeId, InitError>> {
        let call = self.send_command(|reply| Command::Init(Box::new(request), backup, reply));
        Box::pin(async { call.await.unwrap_or(Err(InitError::Interrupted(STOPPING))) })
    }

    fn join(&self, request: JoinRequest) -> MembershipFuture<'_, Result<(), JoinError>> {
        let call = self.send_command(|reply| Command::Join(request, reply));
        Box::pin(async { call.await.unwrap_or(Err(JoinError::Interrupted(STOPPING))) })
    }

    fn reconnect(&self, request: JoinRequest) -> MembershipFuture<'_, Result<(), InitError>> {
        let call = self.send_command(|reply| Command::Reconnect(request, reply));
        Box::pin(async {
            let session_rx = call.await.unwrap_or(Err(InitError::Interrupted(STOPPING)))?;
            wait_for_session(session_rx).await
        })
    }

    fn unlock(&self, key: String) -> MembershipFuture<'_, Result<(), UnlockError>> {
        Box::pin(async move {
            supervisor::unlock(&self.paths.manager_socket, &key).await?;

            let mut view = self.view.clone();
            let ready = view.wait_for(|view| {
                matches!(view.manager, ManagerView::Ready | ManagerView::None)
                    && view.state != LocalNodeState::Pending
            });
            if timeout(UNLOCK_TIMEOUT, ready).await.is_ok() {
                return Ok(());
            }

            // The key is only in the manager's memory, so its exit locks the node again.
            let view = self.view.borrow().clone();
            if view.manager == ManagerView::Locked {
                return Err(UnlockError::Exited("see the log of swarm-agent".to_owned()));
            }
            if view.state == LocalNodeState::Error && self.manager_status().await.is_none() {
                return Err(UnlockError::Exited(view.error));
            }

            // A quorum needs further managers to be unlocked.
            tracing::info!("the manager was unlocked, and the node is not active yet");
            Ok(())
        })
    }

    fn leave(&self, force: bool) -> MembershipFuture<'_, Result<(), LeaveError>> {
        let call = self.send_command(move |reply| Command::Leave { force, reply });
        Box::pin(async { call.await.unwrap_or(Err(LeaveError::Stopping)) })
    }
}

async fn wait_for_session(mut session_rx: watch::Receiver<SessionState>) -> Result<(), InitError> {
    let decided =
        session_rx.wait_for(|state| state.manager.is_some() || state.copy_refusal.is_some());
    let is_decided = match timeout(RECONNECT_TIMEOUT, decided).await {
        Ok(Ok(_)) => true,
        Ok(Err(_)) => {
            return Err(InitError::Interrupted("this node has stopped or left its swarm"));
        }
        Err(_) => false,
    };

    let state = session_rx.borrow().clone();
    let reason = match state.copy_refusal {
        Some(refusal) => refusal,
        None if is_decided => return Ok(()),
        None if state.error.is_empty() => "no manager has accepted it yet".to_owned(),
        None => state.error,
    };
    Err(InitError::NotConnected(reason))
}
