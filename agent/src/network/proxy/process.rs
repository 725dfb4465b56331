//! Starts and stops the processes of the proxy.

#![expect(
    clippy::disallowed_methods,
    reason = "these files are the kernel's, or in the state directory"
)]

use crate::{helpers::LogFile, supervisor::ProcessIdentity};
use nix::{sys::signal::Signal, unistd::User};
use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};
use swarm_dataplane::{Netns, Prefix, transit_id};
use swarm_types::ProxySpec;
use tokio::{
    process::{Child, Command},
    time::{Instant, sleep},
};

/// The packages create this user. Without it the proxy runs as `nobody`.
const USER: &str = "swarm-proxy";
const NOBODY: u32 = 65_534;
/// The first flag of every proxy process. Its value tells the proxies of this agent from those of
/// another.
const SOCKET_FLAG: &str = "--control-socket";
/// The time for each signal. A longer one would save no request, because the transit networks are
/// already removed.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// The agent cannot `wait` for a process that is not its child.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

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
            socket: state_dir.join("proxy.sock"),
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

        let mut command = Command::new(&self.program);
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

        // SAFETY: setsid is async-signal-safe and touches no memory of the parent.
        unsafe {
            command.pre_exec(|| Ok(nix::unistd::setsid().map(drop)?));
        }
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
        let socket = self.socket.clone();
        // `stop_all` follows a failed scan, and reports it.
        let processes = crate::blocking::run_blocking(move || find_processes(&socket))
            .await
            .unwrap_or_default();
        processes.iter().any(|process| process.is_starved(silence))
    }

    /// Stops the proxy, and its predecessors that still finish requests.
    pub(super) async fn stop_all(&self) -> io::Result<()> {
        // The log exists before the first process does. A host that never ran a proxy saves the
        // scan of its processes.
        if !self.log.exists() {
            return Ok(());
        }

        let socket = self.socket.clone();
        let processes = crate::blocking::run_blocking(move || find_processes(&socket)).await?;
        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            processes.iter().for_each(|process| process.signal(signal));
            let deadline = Instant::now() + STOP_TIMEOUT;
            while processes.iter().any(ProcessIdentity::is_alive) && Instant::now() < deadline {
                sleep(EXIT_POLL_INTERVAL).await;
            }
        }

        swarm_files::remove_if_exists(&self.socket)
    }
}

/// Finds the processes by their arguments. A process id from the proxy could name any process.
fn find_processes(socket: &Path) -> io::Result<Vec<ProcessIdentity>> {
    let expected = [SOCKET_FLAG.as_bytes(), socket.as_os_str().as_encoded_bytes()];
    let own_namespace = fs::read_link("/proc/self/ns/pid")?;

    let identify = |entry: fs::DirEntry| {
        let process = ProcessIdentity::of(entry.file_name().to_str()?.parse().ok()?)?;
        let arguments = fs::read(entry.path().join("cmdline")).ok()?;
        let uses_socket = arguments.split(|byte| *byte == 0).skip(1).take(2).eq(expected);
        if !uses_socket {
            return None;
        }

        // An agent in a container of this host may use the same path.
        let is_foreign = fs::read_link(entry.path().join("ns/pid"))
            .is_ok_and(|namespace| namespace != own_namespace);
        if is_foreign { None } else { Some(process) }
    };

    // A process may end during the scan.
    Ok(fs::read_dir("/proc")?.flatten().filter_map(identify).collect())
}
