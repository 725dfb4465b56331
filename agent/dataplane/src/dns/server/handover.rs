//! Passes the sockets and the tables of a server to another process of the same build. The sockets
//! stay open, so no query is refused.

use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, PoisonError, Weak};

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;

use super::{QueryOrigin, Redirect, Server, Sockets, Tables, open_container};

#[derive(Serialize, Deserialize)]
enum InheritedOrigin {
    Gateway(String),
    Container(Redirect, PathBuf),
}

/// The descriptors are those for UDP and for TCP.
type Handover = (Arc<Tables>, Vec<(InheritedOrigin, [RawFd; 2])>);

impl Server {
    /// Starts `command`, which must call [`Server::take_over`]. Both processes then answer queries.
    /// Blocks.
    pub fn hand_over(&self, mut command: Command) -> io::Result<()> {
        let all = Vec::from_iter(
            self.sockets
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .iter()
                .filter_map(Weak::upgrade),
        );

        let describe = |sockets: &Arc<Sockets>| {
            let origin = match &sockets.origin {
                QueryOrigin::Gateway(network) => InheritedOrigin::Gateway(network.clone()),
                QueryOrigin::Container(redirect, namespace) => {
                    InheritedOrigin::Container(redirect.clone(), namespace.path().to_owned())
                }
            };
            (origin, [sockets.datagrams.as_raw_fd(), sockets.streams.as_raw_fd()])
        };
        let handover: Handover = (self.tables(), all.iter().map(describe).collect());

        let inherit = move || {
            for sockets in &all {
                fcntl(&sockets.datagrams, FcntlArg::F_SETFD(FdFlag::empty()))?;
                fcntl(&sockets.streams, FcntlArg::F_SETFD(FdFlag::empty()))?;
            }
            Ok(())
        };
        // SAFETY: fcntl is async-signal-safe, and the closure allocates nothing.
        unsafe { command.pre_exec(inherit) };

        let mut child = command.stdin(Stdio::piped()).spawn()?;
        child.stdin.take().expect("stdin is piped").write_all(&serde_json::to_vec(&handover)?)
    }

    /// Serves what standard input describes, until the result is dropped. Needs a tokio runtime.
    ///
    /// # Safety
    /// [`Server::hand_over`] must have started this process, and this must be the only call.
    pub unsafe fn take_over(&self) -> io::Result<Vec<JoinSet<()>>> {
        let (tables, inherited): Handover = serde_json::from_reader(io::stdin().lock())?;
        self.publish(Arc::unwrap_or_clone(tables));

        let mut loops = Vec::new();
        for (origin, fds) in inherited {
            // SAFETY: the process has inherited these descriptors, and the input names each once.
            let [datagrams, streams] = fds.map(|fd| unsafe { OwnedFd::from_raw_fd(fd) });
            let origin = match origin {
                InheritedOrigin::Gateway(network) => QueryOrigin::Gateway(network),
                InheritedOrigin::Container(redirect, path) => match open_container(&path) {
                    Ok(Some(namespace)) => QueryOrigin::Container(redirect, namespace),
                    // The container has just stopped.
                    Ok(None) | Err(_) => continue,
                },
            };

            let datagrams = UdpSocket::from_std(datagrams.into())?;
            let streams = TcpListener::from_std(streams.into())?;
            loops.push(self.serve(Sockets { origin, datagrams, streams }));
        }
        Ok(loops)
    }
}
