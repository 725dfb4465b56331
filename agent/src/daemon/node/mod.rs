//! This host's node: what it is to a swarm, and how it gets in and out.
//!
//! One loop owns the membership ([`node_loop`]). Calls come in as commands and are answered when what they asked for has
//! come about; what takes long runs beside the loop and is waited for there.

mod init_and_join;
mod leave;
mod locked;
mod node_loop;
mod restore;

pub use restore::NodeStartError;

use super::{host::HostContext, paths::Paths};
use crate::{
    membership::{InitError, JoinError, LeaveError, ManagerView, Membership, MembershipFuture, NodeView, UnlockError},
    supervisor,
};
use node_loop::{Command, NodeLoop, STOPPING};
use std::time::Duration;
use swarm_protocol::ManagerStatus;
use swarm_types::{InitRequest, JoinRequest, NodeId};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

/// Commands that wait at most; more callers wait to put theirs in.
const QUEUED_COMMANDS_MAX: usize = 16;

/// How long an unlocked manager is waited for. Docker's number.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(20);

/// Asks the node loop.
#[derive(Clone)]
pub(crate) struct Node {
    commands: mpsc::Sender<Command>,
    view: watch::Receiver<NodeView>,
    paths: Paths,
}

impl Node {
    /// Reads what is on disk and gives the loop, to be spawned.
    pub(crate) async fn start(host: HostContext) -> Result<(Self, impl Future<Output = ()> + Send), NodeStartError> {
        let (commands, commands_rx) = mpsc::channel(QUEUED_COMMANDS_MAX);
        let (view, view_rx) = watch::channel(NodeView::default());
        let paths = host.paths.clone();
        let state = restore::restore(&host).await?;
        let node_loop = NodeLoop::new(host, commands_rx, view, state);
        Ok((Self { commands, view: view_rx, paths }, node_loop.run()))
    }

    /// Ends the membership's loops; containers go on.
    pub(crate) async fn stop(&self) {
        let (reply, done) = oneshot::channel();
        if self.commands.send(Command::Stop { reply }).await.is_ok() {
            // An error means that the loop is gone, which is what was asked for.
            drop(done.await);
        }
    }

    async fn send_command<T>(&self, command: Command, response: oneshot::Receiver<T>) -> Option<T> {
        self.commands.send(command).await.ok()?;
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

    fn init(&self, request: InitRequest) -> MembershipFuture<'_, Result<NodeId, InitError>> {
        let (reply, response) = oneshot::channel();
        let call = self.send_command(Command::Init(Box::new(request), reply), response);
        Box::pin(async { call.await.unwrap_or(Err(InitError::Interrupted(STOPPING))) })
    }

    fn join(&self, request: JoinRequest) -> MembershipFuture<'_, Result<(), JoinError>> {
        let (reply, response) = oneshot::channel();
        let call = self.send_command(Command::Join(request, reply), response);
        Box::pin(async { call.await.unwrap_or(Err(JoinError::Interrupted(STOPPING))) })
    }

    fn unlock(&self, key: String) -> MembershipFuture<'_, Result<(), UnlockError>> {
        Box::pin(async move {
            supervisor::unlock(&self.paths.manager_socket, &key).await?;
            let mut view = self.view.clone();
            let ready = view.wait_for(|view| matches!(view.manager, ManagerView::Ready | ManagerView::None));
            if timeout(UNLOCK_TIMEOUT, ready).await.is_err() {
                tracing::info!("the manager was unlocked and does not answer calls yet");
            }
            Ok(())
        })
    }

    fn leave(&self, force: bool) -> MembershipFuture<'_, Result<(), LeaveError>> {
        let (reply, response) = oneshot::channel();
        let call = self.send_command(Command::Leave { force, reply }, response);
        Box::pin(async { call.await.unwrap_or(Err(LeaveError::Stopping)) })
    }
}
