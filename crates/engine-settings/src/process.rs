//! Finds the dockerd of this host, and reads its flags and its file. All functions block briefly.

use crate::config::{CommandLine, ConfigError, DaemonConfig};
use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

/// The position of `starttime` in `/proc/PID/stat`, counted after the name of the program.
const START_TIME_FIELD: usize = 19;

/// One run of dockerd. A later process with the same pid is another value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DaemonProcess {
    pub pid: u32,
    start_ticks: u64,
}

impl DaemonProcess {
    /// Returns the process that serves `socket`, or `None` if it is stopped or in doubt.
    ///
    /// The peer of the socket may be systemd, so the PID file beside it decides. With another
    /// `pidfile`, the engine is the only dockerd outside of all containers.
    #[must_use]
    pub fn find(socket: &Path) -> Option<Self> {
        if let Some(process) = read_pid_file(socket).and_then(Self::of_pid) {
            return Some(process);
        }

        let own_namespaces = read_namespaces("self")?;
        let is_on_host = |process: &Self| {
            read_namespaces(&process.pid.to_string()).as_ref() == Some(&own_namespaces)
        };
        let entries = fs::read_dir("/proc").ok()?.flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());

        match Vec::from_iter(pids.filter_map(Self::of_pid).filter(is_on_host))[..] {
            [only] => Some(only),
            _ => None,
        }
    }

    #[must_use]
    pub fn is_running(self) -> bool {
        Self::of_pid(self.pid) == Some(self)
    }

    fn of_pid(pid: u32) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let fields = status.strip_prefix(&format!("{pid} (dockerd) "))?;

        // Any user can give a process that name, and would then choose the name servers of tasks.
        let credentials = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let is_root = credentials.lines().any(|line| line.starts_with("Uid:\t0\t"));
        let is_zombie = fields.starts_with('Z');
        if !is_root || is_zombie {
            return None;
        }

        let start_ticks = fields.split(' ').nth(START_TIME_FIELD)?.parse().ok()?;
        Some(Self { pid, start_ticks })
    }
}

/// Leaves out the mounts, because the engine of a snap has its own.
fn read_namespaces(process: &str) -> Option<[PathBuf; 2]> {
    let read = |kind| fs::read_link(format!("/proc/{process}/ns/{kind}")).ok();
    Some([read("pid")?, read("net")?])
}

/// Reads dockerd's default PID file, which lies beside its socket. A crash leaves it behind.
#[must_use]
pub fn read_pid_file(socket: &Path) -> Option<u32> {
    fs::read_to_string(socket.with_file_name("docker.pid")).ok()?.trim().parse().ok()
}

/// Reads the settings of a process in the file system at `root`. Without that process, only the
/// default `daemon.json` counts.
///
/// # Errors
/// Fails if a file exists, but is unreadable or invalid.
pub fn read_config(root: &Path, pid: Option<u32>) -> Result<DaemonConfig, ConfigError> {
    let command_line = match pid {
        Some(pid) => {
            let arguments = read_if_present(root, format!("/proc/{pid}/cmdline"))?;
            CommandLine::parse(pid, arguments.split_terminator('\0'))
        }
        None => CommandLine::default(),
    };

    let file = read_if_present(root, command_line.config_path())?;
    DaemonConfig::merge(command_line, &file)
}

fn read_if_present(root: &Path, path: String) -> Result<String, ConfigError> {
    match fs::File::open(root.join(path.trim_start_matches('/'))).and_then(swarm_text::read) {
        Ok(text) => Ok(text),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(source) => Err(ConfigError::Read { path, source }),
    }
}
