//! A process that answers the DNS queries of containers from the last tables while the agent is
//! stopped.
//!
//! It runs as long as its marker file exists. The next agent removes that file when it serves DNS
//! itself.

#![expect(clippy::disallowed_methods, reason = "these files are in the state directory")]

use crate::RESOLV_CONF;
use nix::fcntl::{Flock, FlockArg};
use std::{
    ffi::OsString,
    fs::File,
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use swarm_dataplane::dns::Server;
use swarm_host::helpers::{Helper, HelperError, Lifetime, Locator, Program, Starter, block_on};

/// A stopping agent starts it, and passes its sockets on.
pub const DNS_STANDBY: Helper = Helper {
    name: "dns-standby",
    program: Program::Agent(run),
    starter: Starter::Module,
    lifetime: Lifetime::UntilAgentReturns,
    locator: Locator::StateDirArgument,
};

const MARKER: &str = "dns-standby.lock";
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The standby finishes its open queries during these checks.
const CHECKS_BEFORE_EXIT: u32 = 3;

/// The agent's side.
#[derive(Debug)]
pub(crate) struct DnsStandby {
    state_dir: PathBuf,
    /// The marker of the previous agent's standby. A standby of the previous release exits early
    /// unless it is locked.
    inherited: Mutex<Option<Flock<File>>>,
}

impl DnsStandby {
    pub(crate) fn adopt(state_dir: &Path) -> Self {
        let marker = File::open(state_dir.join(MARKER)).and_then(lock).ok();
        Self { state_dir: state_dir.to_owned(), inherited: Mutex::new(marker) }
    }

    /// Ends the standby of the previous agent, if there is one.
    pub(crate) fn dismiss(&self) {
        if self.inherited.lock().unwrap_or_else(PoisonError::into_inner).take().is_some()
            && let Err(error) = swarm_files::remove_if_exists(&self.state_dir.join(MARKER))
        {
            tracing::warn!(%error, "could not remove the marker of the DNS standby");
        }
    }

    /// Does nothing if no container uses the server. Blocks.
    pub(crate) fn spawn(&self, server: &Server) -> io::Result<()> {
        if server.tables().clients.is_empty() || server.listening().is_empty() {
            return Ok(());
        }

        self.dismiss();
        File::create(self.state_dir.join(MARKER))?;

        let mut command = DNS_STANDBY.command();
        command.arg(&self.state_dir).stdout(Stdio::null()).stderr(Stdio::null());
        server.hand_over(command)
    }
}

/// Runs the standby. Fails unless an agent started it.
fn run(arguments: &[OsString]) -> Result<(), HelperError> {
    let [state_dir] = arguments else { return Err(HelperError::Arguments) };
    let marker = File::open(Path::new(state_dir).join(MARKER))?;

    block_on(async {
        let server = Server::new(RESOLV_CONF.into());
        // SAFETY: only `DnsStandby::spawn` uses the subcommand, and it leads here once.
        let _loops = unsafe { server.take_over() }?;

        let mut checks = 0;
        while checks < CHECKS_BEFORE_EXIT {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let is_dismissed = marker.metadata()?.nlink() == 0;
            checks = if is_dismissed { checks + 1 } else { 0 };
        }
        Ok(())
    })
}

fn lock(file: File) -> io::Result<Flock<File>> {
    Flock::lock(file, FlockArg::LockShared).map_err(|(_, errno)| errno.into())
}
