//! Starts and stops the processes of the proxy.

#![expect(
    clippy::disallowed_methods,
    reason = "these files are the kernel's, or in the state directory"
)]

use nix::unistd::User;
use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use swarm_dataplane::{Netns, Prefix, transit_id};
use swarm_host::helpers::{Helper, Lifetime, Locator, LogFile, Program, Starter, end_processes};
use swarm_types::ProxySpec;
use tokio::process::{Child, Command};

/// Several processes run while a replaced proxy finishes its requests.
pub const PROXY: Helper = Helper {
    name: "proxy",
    program: Program::Separate,
    starter: Starter::Module,
    lifetime: Lifetime::OutlivesAgent,
    locator: Locator::FirstFlag { flag: SOCKET_FLAG, file: SOCKET },
};

/// The packages create this user. Without it the proxy runs as `nobody`.
const USER: &str = "swarm-proxy";
const NOBODY: u32 = 65_534;
/// The first flag of every proxy process. Its value tells the proxies of this agent from those of
/// another.
const SOCKET_FLAG: &str = "--control-socket";
const SOCKET: &str = "proxy.sock";
/// The time for each signal. A longer one would save no request, because the transit networks are
/// already removed.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(super) enum LaunchError {
    #[error("could not use {path}")]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not open the log files")]
    Log(#[source] io::Error),
    #[error("could not look up the user {USER}")]
    User(#[from] nix::Error),
}

pub(super) struct Launcher {
    program: PathBuf,
    state_dir: PathBuf,
    pub(super) socket: PathBuf,
    /// The namespaces of the plain and of the encrypted transit network.
    namespaces: [PathBuf; 2],
    log: LogFile,
    access_log: LogFile,
}

impl Launcher {
    pub(super) fn new(program: &Path, state_dir: &Path, prefix: Prefix) -> Self {
        Self {
            program: program.to_owned(),
            state_dir: state_dir.to_owned(),
            socket: state_dir.join(SOCKET),
            namespaces: [false, true]
                .map(|is_encrypted| Netns::path_of_network(prefix, transit_id(is_encrypted))),
            log: LogFile::new(&state_dir.join("proxy.log")),
            access_log: LogFile::new(&state_dir.join("access.log")),
        }
    }

    /// Describes everything that a running proxy cannot change: its program, its namespaces and its
    /// ports.
    pub(super) fn launch_id(&self, spec: &ProxySpec) -> Result<String, LaunchError> {
        // The running proxy keeps these files open, so their replacements have other inodes.
        let inode = |path: &PathBuf| match fs::metadata(path) {
            Ok(metadata) => Ok(metadata.ino()),
            Err(source) => Err(LaunchError::File { path: path.clone(), source }),
        };

        let program = inode(&self.program)?;
        let plain = inode(&self.namespaces[0])?;
        let encrypted = inode(&self.namespaces[1])?;
        Ok(format!("{program}-{plain}-{encrypted}-{}-{}", spec.http_port, spec.https_port))
    }

    /// Starts a proxy, which takes over from a running one. It outlives the agent.
    pub(super) fn launch(
        &mut self,
        spec: &ProxySpec,
        launch_id: &str,
    ) -> Result<Child, LaunchError> {
        let (uid, gid) = User::from_name(USER)?
            .map_or((NOBODY, NOBODY), |user| (user.uid.as_raw(), user.gid.as_raw()));

        let mut command = Command::from(PROXY.command_for(&self.program));
        command.arg(SOCKET_FLAG).arg(&self.socket).args(["--launch-id", launch_id]);
        command
            .arg("--netns")
            .arg(&self.namespaces[0])
            .arg("--encrypted-netns")
            .arg(&self.namespaces[1]);
        for (flag, number) in [
            ("--http-port", spec.http_port.into()),
            ("--https-port", spec.https_port.into()),
            ("--uid", uid),
            ("--gid", gid),
        ] {
            command.args([flag, &number.to_string()]);
        }

        // The agent's environment may have credentials.
        command.env_clear().current_dir("/").stdin(Stdio::null());
        command
            .stdout(self.access_log.open().map_err(LaunchError::Log)?)
            .stderr(self.log.open().map_err(LaunchError::Log)?);

        command.spawn().map_err(|source| LaunchError::File { path: self.program.clone(), source })
    }

    pub(super) fn last_log_line(&self) -> Option<String> {
        self.log.last_line()
    }

    pub(super) fn rotate_logs(&mut self) {
        self.log.rotate_if_large();
        self.access_log.rotate_if_large();
    }

    pub(super) async fn is_starved(&self, silence: Duration) -> bool {
        // `stop_all` follows a failed scan, and reports it.
        let processes = PROXY.find(&self.state_dir).await.unwrap_or_default();
        processes.iter().any(|process| process.is_starved(silence))
    }

    /// Stops the proxy, and its predecessors that still finish requests.
    pub(super) async fn stop_all(&self) -> io::Result<()> {
        // The log exists before the first process does. A host that never ran a proxy saves the
        // scan of its processes.
        if !self.log.exists() {
            return Ok(());
        }

        let processes = PROXY.find(&self.state_dir).await?;
        end_processes(&processes, STOP_TIMEOUT).await;

        swarm_files::remove_if_exists(&self.socket)
    }
}
