//! The process that makes and holds the frozen copies of one backup, and the agent's handle for it.
//!
//! The process outlives a crash of the agent until it has thawed its containers. The agent thaws
//! those of a crashed process.

use super::{
    freeze::{Freeze, FreezeOrder},
    frozen::FrozenFiles,
};
use crate::{
    channel::Channel,
    error::{Result, refused},
    node::engine::Engine,
};
use serde::{Deserialize, Serialize};
use std::{
    io,
    net::Shutdown,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::net::UnixStream,
    },
    path::Path,
    process::{Child, Stdio},
    sync::{
        atomic::{AtomicBool, Ordering::Relaxed},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};
use swarm_backup_job::{FrozenCopy, read_message, write_message};
use swarm_protocol::volumes::{Message, VolumeError};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The agent kills a process that is silent for this long.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
enum FreezerEvent {
    Heartbeat { has_progressed: bool },
    Outcome(Result<Vec<FrozenCopy>>),
}

/// Dropping it ends the process, which deletes the copies.
pub(super) struct FreezerProcess {
    child: Child,
    socket: UnixStream,
}

impl FreezerProcess {
    pub(super) fn start(engine: &dyn Engine) -> Result<Self> {
        let (socket, child_socket) = UnixStream::pair()?;
        socket.set_read_timeout(Some(HEARTBEAT_TIMEOUT))?;

        let child = engine
            .freezer_command()
            .stdin(OwnedFd::from(child_socket))
            .stdout(Stdio::null())
            .spawn()
            .map_err(|error| {
                refused(format!("could not start the process for the copy: {error}"))
            })?;
        Ok(Self { child, socket })
    }

    pub(super) fn copy_all(
        &mut self,
        order: &FreezeOrder,
        manager: &mut dyn Channel,
    ) -> Result<Vec<FrozenCopy>> {
        write_message(&self.socket, order)?;

        while let Ok(event) = read_message(&self.socket) {
            match event {
                FreezerEvent::Heartbeat { has_progressed: true } => {
                    manager.send(Message::Heartbeat)?
                }
                FreezerEvent::Heartbeat { has_progressed: false } => {}
                FreezerEvent::Outcome(outcome) => return outcome,
            }
        }

        self.child.kill()?;
        Err(VolumeError::Interrupted(format!(
            "the process for the copy ended without a result ({})",
            self.child.wait()?
        )))
    }
}

impl Drop for FreezerProcess {
    fn drop(&mut self) {
        // Both fail only if the process is already gone.
        _ = self.socket.shutdown(Shutdown::Both);
        _ = self.child.wait();
    }
}

/// Serves the order on the socket that is the standard input. Returns when the agent has closed
/// that socket.
pub fn run_freezer(engine: &dyn Engine, state_dir: &Path) -> Result {
    let mut socket = &UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let order = read_message(socket)?;

    let has_progressed = &AtomicBool::new(false);
    let copies = thread::scope(|scope| {
        let (_running_tx, running_rx) = mpsc::sync_channel::<()>(0);
        let heartbeats = scope.spawn(move || -> io::Result<()> {
            while running_rx.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let has_progressed = has_progressed.swap(false, Relaxed);
                write_message(socket, &FreezerEvent::Heartbeat { has_progressed })?;
            }
            Ok(())
        });

        // The heartbeats fail once the agent has closed the socket.
        let check = || {
            has_progressed.store(true, Relaxed);
            if heartbeats.is_finished() { Err(refused("the backup was cancelled")) } else { Ok(()) }
        };
        Freeze { engine, state_dir, order: &order, check: &check }.copy_all()
    });

    let outcome = copies
        .as_ref()
        .map(|copies| copies.iter().map(FrozenFiles::copy).collect())
        .map_err(Clone::clone);
    write_message(socket, &FreezerEvent::Outcome(outcome))
        .map_err(|_| refused("the backup was cancelled"))?;

    // The copies exist only while this process holds them.
    Ok(io::copy(&mut socket, &mut io::sink()).map(drop)?)
}
