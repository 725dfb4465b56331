//! This host's node: what it is to a swarm, and how it gets in and out.
//!
//! One loop owns the membership ([`node_loop`]). Calls come in as commands and are answered when what they asked for has
//! come about; what takes long runs beside the loop and is waited for there.

mod entering;
mod leaving;
mod locked;
mod node_loop;
mod restore;

pub use restore::NodeStartError;

use super::{host::HostContext, paths::Paths};
use crate::{
    membership::{InitError, JoinError, LeaveError, ManagerStatus, ManagerView, Membership, NodeView, Pending, UnlockError},
    supervisor,
};
use node_loop::{Command, NodeLoop, STOPPING};
use std::time::Duration;
use swarm_types::{InitRequest, JoinRequest, NodeId};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

/// Commands that wait at most; more callers wait to put theirs in.
const COMMANDS: usize = 16;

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
        let (commands, received) = mpsc::channel(COMMANDS);
        let (view, seen) = watch::channel(NodeView::default());
        let paths = host.paths.clone();
        let state = restore::restore(&host).await?;
        let node_loop = NodeLoop::new(host, received, view, state);
        Ok((Self { commands, view: seen, paths }, node_loop.run()))
    }

    /// Ends the membership's loops; containers go on.
    pub(crate) async fn stop(&self) {
        let (reply, done) = oneshot::channel();
        if self.commands.send(Command::Stop { reply }).await.is_ok() {
            // An error means that the loop is gone, which is what was asked for.
            drop(done.await);
        }
    }

    async fn ask<T>(&self, command: Command, answer: oneshot::Receiver<T>) -> Option<T> {
        self.commands.send(command).await.ok()?;
        answer.await.ok()
    }
}

impl Membership for Node {
    fn view(&self) -> NodeView {
        self.view.borrow().clone()
    }

    fn manager_status(&self) -> Pending<'_, Option<ManagerStatus>> {
        Box::pin(supervisor::status(&self.paths.manager_socket))
    }

    fn init(&self, request: InitRequest) -> Pending<'_, Result<NodeId, InitError>> {
        let (reply, answer) = oneshot::channel();
        let asked = self.ask(Command::Init(Box::new(request), reply), answer);
        Box::pin(async { asked.await.unwrap_or(Err(InitError::BrokenOff(STOPPING))) })
    }

    fn join(&self, request: JoinRequest) -> Pending<'_, Result<(), JoinError>> {
        let (reply, answer) = oneshot::channel();
        let asked = self.ask(Command::Join(request, reply), answer);
        Box::pin(async { asked.await.unwrap_or(Err(JoinError::BrokenOff(STOPPING))) })
    }

    fn unlock(&self, key: String) -> Pending<'_, Result<(), UnlockError>> {
        Box::pin(async move {
            supervisor::unlock(&self.paths.manager_socket, &key).await?;
            let mut view = self.view.clone();
            let answers = view.wait_for(|view| matches!(view.manager, ManagerView::Ready | ManagerView::None));
            if timeout(UNLOCK_TIMEOUT, answers).await.is_err() {
                tracing::info!("the manager was unlocked and does not answer calls yet");
            }
            Ok(())
        })
    }

    fn leave(&self, force: bool) -> Pending<'_, Result<(), LeaveError>> {
        let (reply, answer) = oneshot::channel();
        let asked = self.ask(Command::Leave { force, reply }, answer);
        Box::pin(async { asked.await.unwrap_or(Err(LeaveError::Stopping)) })
    }
}
