//! Defines the manager's command line, which the agent normally supplies.

use clap::{Parser, ValueEnum};
use std::{
    ffi::{OsStr, OsString},
    fs, io,
    net::SocketAddr,
    os::unix::ffi::OsStrExt as _,
    path::PathBuf,
};

/// Stores the state of a swarm, and schedules and dispatches its tasks. Started by `swarm-agent` on
/// manager nodes.
#[derive(Debug, Parser)]
#[command(name = "swarm-manager", version)]
pub struct Config {
    /// Directory of the Raft log and snapshots.
    #[arg(long)]
    pub state_dir: PathBuf,
    /// The `certificates` directory of this node, shared with the agent.
    #[arg(long)]
    pub certs: PathBuf,
    /// Private unix socket: the cluster's part of the Docker API, for the agent.
    #[arg(long)]
    pub socket: PathBuf,
    /// Where to listen for managers and agents.
    #[arg(long)]
    pub listen_addr: SocketAddr,
    /// Where managers and agents reach this manager: IP:PORT or NAME:PORT.
    #[arg(long)]
    pub advertise_addr: String,
    /// Create a cluster as described in this file. Ignored once the cluster exists.
    #[arg(long, conflicts_with = "join")]
    pub init: Option<PathBuf>,
    /// Comma-separated addresses of managers to join. Ignored once this manager has joined.
    #[arg(long, value_delimiter = ',')]
    pub join: Vec<String>,
    /// Least severe messages to log: error, warn, info, debug or trace.
    #[arg(long, default_value = "info")]
    pub log_level: String,
    /// Format of log lines.
    #[arg(long, value_enum, default_value = "text")]
    pub log_format: LogFormat,
    /// Milliseconds between two Raft heartbeats.
    #[arg(long, default_value_t = 100)]
    pub raft_heartbeat_ms: u64,
    /// Milliseconds without a heartbeat after which a follower stands for election: lower bound,
    /// upper bound.
    #[arg(long, value_delimiter = ',', default_values_t = [300, 500])]
    pub raft_election_ms: Vec<u64>,
    /// Log entries between two snapshots. Zero follows the setting of the swarm.
    #[arg(long, default_value_t = 0)]
    pub raft_snapshot_interval: u64,
    /// Log entries kept behind a snapshot for slow followers. Zero follows the setting of the
    /// swarm.
    #[arg(long, default_value_t = 0)]
    pub raft_entries_kept: u64,
    /// Only the program embeds them, so the library and its tests do not depend on them.
    #[arg(skip)]
    pub web_files: &'static [swarm_api::WebFile],
}

impl Config {
    /// Parses the command line, and exits on invalid arguments.
    ///
    /// A single argument `@FILE` stands for the arguments in that file, one per line. The agent
    /// writes this file, because a systemd unit has a fixed command line.
    pub fn from_args() -> io::Result<Self> {
        expand_args_file(std::env::args_os().collect()).map(Self::parse_from)
    }
}

fn expand_args_file(args: Vec<OsString>) -> io::Result<Vec<OsString>> {
    let [program, only] = args.as_slice() else { return Ok(args) };
    let Some(file) = only.as_bytes().strip_prefix(b"@") else { return Ok(args) };

    let text = fs::read(OsStr::from_bytes(file))?;
    let lines = text.split(|byte| *byte == b'\n').map(|line| OsStr::from_bytes(line).to_owned());
    Ok(std::iter::once(program.clone()).chain(lines).collect())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_may_be_in_a_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("args");
        fs::write(&file, "--socket\n/run/a b.sock").expect("writes");
        let args = |only: &str| expand_args_file(vec!["swarm-manager".into(), only.into()]);
        assert_eq!(
            args(&format!("@{}", file.display())).expect("reads"),
            ["swarm-manager", "--socket", "/run/a b.sock"]
        );
        assert_eq!(args("--help").expect("no file"), ["swarm-manager", "--help"]);
        assert!(args("@/nonexistent").is_err());
    }
}
