//! Listens on one socket for each task with a service account. `member/task_tunnels.rs` leads the
//! connections to a manager.
//!
//! Invariants:
//! - The socket is the credential. Every user of the container may connect, and only root can reach
//!   its directory on the host.
//! - Each task has a few connections of its own, so other tasks cannot lock it out.

#![expect(
    clippy::disallowed_methods,
    reason = "the directories are private, and a container gets only single files"
)]

mod remount;

use crate::selinux::{ContainerLabels, Selinux};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::{
        fd::AsRawFd as _,
        unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    },
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use swarm_files::{ignore_not_found, remove_if_exists};
use swarm_types::TaskId;
use tokio::{
    net::{UnixListener, UnixStream},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
};
use tokio_util::task::AbortOnDropHandle;

/// Further connections of a task wait in the backlog of its socket.
const TASK_CONNECTIONS_MAX: usize = 32;
/// This many connections of each task do not count against [`SHARED_CONNECTIONS_MAX`].
const RESERVED_CONNECTIONS: usize = 4;
/// Further connections of the node's tasks wait.
const SHARED_CONNECTIONS_MAX: usize = 128;
/// Half of the tunnels of a node, because a deployer can start any number of tasks. Further
/// connections of a stack wait.
const STACK_CONNECTIONS_MAX: usize = 192;
/// `accept` fails when descriptors are exhausted. An immediate retry would spin.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

pub struct TaskSockets {
    dir: PathBuf,
    selinux: Selinux,
    /// The lock also guards the directory.
    sockets: Mutex<BTreeMap<TaskId, TaskSocket>>,
    shared_permits: Arc<Semaphore>,
    connections_tx: mpsc::Sender<TaskConnection>,
    connections_rx: tokio::sync::Mutex<mpsc::Receiver<TaskConnection>>,
}

struct TaskSocket {
    /// Whether the container may still mount the socket of a previous agent process.
    needs_remount: bool,
    labels: ContainerLabels,
    stack: Option<String>,
    /// All sockets of the stack share them.
    stack_permits: Arc<Semaphore>,
    accept_loop: AbortOnDropHandle<()>,
}

pub struct TaskConnection {
    pub task: TaskId,
    pub stream: UnixStream,
    _permits: [OwnedSemaphorePermit; 3],
}

impl TaskSockets {
    pub fn new(dir: PathBuf) -> Self {
        let (connections_tx, connections_rx) = mpsc::channel(1);
        let shared_permits = Arc::new(Semaphore::new(SHARED_CONNECTIONS_MAX));
        Self {
            dir,
            selinux: Selinux::of_host(),
            sockets: Mutex::default(),
            shared_permits,
            connections_tx,
            connections_rx: connections_rx.into(),
        }
    }

    #[cfg(test)]
    pub(crate) fn with_selinux(self, selinux: Selinux) -> Self {
        Self { selinux, ..self }
    }

    pub fn has(&self, task: TaskId) -> bool {
        self.lock().contains_key(&task)
    }

    pub fn path(&self, task: TaskId) -> PathBuf {
        self.dir.join(task.as_str())
    }

    #[cfg(test)]
    pub(crate) fn stack_of(&self, task: TaskId) -> Option<String> {
        self.lock()[&task].stack.clone()
    }

    /// Waits for a connection of any task. Cancel-safe.
    pub async fn accept(&self) -> TaskConnection {
        self.connections_rx.lock().await.recv().await.expect("this value holds a sender")
    }

    /// `has_container` says that a container may mount the path already.
    pub(crate) fn ensure_listening(
        &self,
        task: TaskId,
        stack: Option<&str>,
        has_container: bool,
    ) -> io::Result<()> {
        let mut sockets = self.lock();
        if sockets.contains_key(&task) {
            return Ok(());
        }

        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        let was_bound = self.path(task).try_exists()?;

        let sibling =
            sockets.values().find(|socket| stack.is_some() && socket.stack.as_deref() == stack);
        let stack_permits = match sibling {
            Some(socket) => Arc::clone(&socket.stack_permits),
            None => Arc::new(Semaphore::new(STACK_CONNECTIONS_MAX)),
        };

        let labels = ContainerLabels::default();
        let accept_loop = self.listen(task, &labels, &stack_permits)?;
        sockets.insert(
            task,
            TaskSocket {
                needs_remount: has_container || was_bound,
                labels,
                stack: stack.map(str::to_owned),
                stack_permits,
                accept_loop,
            },
        );
        Ok(())
    }

    /// Replaces the task's socket if it has other labels, because that of a listener cannot change.
    /// `is_running` says that the container has mounted the old one.
    pub(crate) fn ensure_labels(
        &self,
        task: TaskId,
        labels: &ContainerLabels,
        is_running: bool,
    ) -> io::Result<()> {
        let mut sockets = self.lock();
        let Some(socket) = sockets.get_mut(&task) else { return Ok(()) };
        if socket.labels == *labels {
            return Ok(());
        }

        socket.accept_loop = self.listen(task, labels, &socket.stack_permits)?;
        socket.labels = labels.clone();
        socket.needs_remount |= is_running;
        Ok(())
    }

    /// Replaces the file of the socket. The caller holds the lock.
    fn listen(
        &self,
        task: TaskId,
        labels: &ContainerLabels,
        stack_permits: &Arc<Semaphore>,
    ) -> io::Result<AbortOnDropHandle<()>> {
        let path = self.path(task);
        remove_if_exists(&path)?;

        // The address of a socket has at most 107 bytes, and the path of the state directory may be
        // long.
        let dir = fs::File::open(&self.dir)?;
        let address = PathBuf::from(format!("/proc/self/fd/{}/{task}", dir.as_raw_fd()));
        let listener = self.selinux.listen(&address, labels)?;
        listener.set_nonblocking(true)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o666))?;

        let listener = UnixListener::from_std(listener)?;
        let permits = [stack_permits, &self.shared_permits].map(Arc::clone);
        let accepting = accept_connections(task, listener, permits, self.connections_tx.clone());
        Ok(AbortOnDropHandle::new(tokio::spawn(accepting)))
    }

    /// Gives a running container the socket of this agent process.
    pub(crate) async fn ensure_mounted(
        &self,
        task: TaskId,
        container_id: &str,
        pid: i64,
    ) -> io::Result<()> {
        if self.lock().get(&task).is_some_and(|socket| socket.needs_remount) {
            remount::remount(self.path(task), container_id, pid).await?;
            self.lock().entry(task).and_modify(|socket| socket.needs_remount = false);
        }
        Ok(())
    }

    pub fn remove(&self, task: TaskId) -> io::Result<()> {
        let mut sockets = self.lock();
        sockets.remove(&task);
        remove_if_exists(&self.path(task))
    }

    /// Removes the sockets of a previous agent process, except those of `tasks`.
    pub fn retain(&self, tasks: &BTreeSet<TaskId>) -> io::Result<()> {
        let sockets = self.lock();
        for entry in ignore_not_found(fs::read_dir(&self.dir))?.into_iter().flatten() {
            let entry = entry?;
            let Ok(task) = TaskId::parse(&entry.file_name().to_string_lossy()) else { continue };
            if !tasks.contains(&task) && !sockets.contains_key(&task) {
                remove_if_exists(&entry.path())?;
            }
        }
        Ok(())
    }

    pub fn clear(&self) -> io::Result<()> {
        let mut sockets = self.lock();
        sockets.clear();
        ignore_not_found(fs::remove_dir_all(&self.dir)).map(drop)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, TaskSocket>> {
        self.sockets.lock().expect("the lock is not poisoned")
    }
}

async fn accept_connections(
    task: TaskId,
    listener: UnixListener,
    [of_stack, shared]: [Arc<Semaphore>; 2],
    connections_tx: mpsc::Sender<TaskConnection>,
) {
    let all = Arc::new(Semaphore::new(TASK_CONNECTIONS_MAX));
    let reserved = Arc::new(Semaphore::new(RESERVED_CONNECTIONS));

    loop {
        let task_permit = acquire(&all).await;
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(
                    %task,
                    %error,
                    "could not accept a connection on the socket of a task"
                );
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };

        let stack_permit = acquire(&of_stack).await;
        let node_permit = tokio::select! {
            biased;
            permit = acquire(&reserved) => permit,
            permit = acquire(&shared) => permit,
        };

        let connection =
            TaskConnection { task, stream, _permits: [task_permit, stack_permit, node_permit] };
        if connections_tx.send(connection).await.is_err() {
            return;
        }
    }
}

async fn acquire(semaphore: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_owned().await.expect("the semaphore is never closed")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn further_tasks_give_a_stack_no_further_connections() {
        let dir = tempfile::tempdir().unwrap();
        let sockets = TaskSockets::new(dir.path().join("s"));
        let [first, second, other] = [1, 2, 3].map(|byte| TaskId::from_random([byte; 16]));
        let connect = |task, stack| {
            sockets.ensure_listening(task, Some(stack), false).unwrap();
            std::os::unix::net::UnixStream::connect(sockets.path(task)).unwrap()
        };
        let _client = connect(first, "shop");
        let open = sockets.accept().await;
        sockets.lock()[&first].stack_permits.forget_permits(STACK_CONNECTIONS_MAX);
        let _clients = [connect(second, "shop"), connect(other, "blog")];
        assert_eq!(sockets.accept().await.task, other);
        assert!(tokio::time::timeout(ACCEPT_RETRY_DELAY, sockets.accept()).await.is_err());
        drop(open);
        assert_eq!(sockets.accept().await.task, second);
    }

    #[tokio::test]
    async fn a_task_at_its_limit_delays_no_other_task() {
        let dir = tempfile::tempdir().unwrap();
        let sockets = TaskSockets::new(dir.path().join("s"));
        let [greedy, other] = [1, 2].map(|byte| TaskId::from_random([byte; 16]));
        let connect = |task| {
            sockets.ensure_listening(task, None, false).unwrap();
            std::os::unix::net::UnixStream::connect(sockets.path(task)).unwrap()
        };
        let _clients = [greedy; TASK_CONNECTIONS_MAX + 1].map(connect);
        let mut open =
            futures_util::future::join_all([(); TASK_CONNECTIONS_MAX].map(|()| sockets.accept()))
                .await;
        sockets.shared_permits.forget_permits(SHARED_CONNECTIONS_MAX);
        let _client = connect(other);
        assert_eq!(sockets.accept().await.task, other);
        open.pop();
        assert_eq!(sockets.accept().await.task, greedy);

        TaskSockets::new(sockets.dir.clone()).retain(&[other].into()).unwrap();
        assert_eq!([greedy, other].map(|task| sockets.path(task).exists()), [false, true]);
    }
}
