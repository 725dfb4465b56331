//! Reads the settings of a host's dockerd, before that host has an agent.

use crate::checks::Candidate;
use crate::error::HostError;
use serde_json::Value;
use swarm_client::quote;
use swarm_engine_settings::{Caveat, CommandLine, DaemonConfig};
use swarm_types::error_chain::chain;

/// Returns the settings that would not hold for each task. Of a stopped dockerd, only the default
/// `daemon.json` counts.
///
/// # Errors
/// Fails if the host does not respond, or if its file is unreadable or invalid.
pub async fn observe_engine_caveats(candidate: &Candidate) -> Result<Vec<Caveat>, HostError> {
    let Candidate { host, facts, .. } = candidate;

    let process = host.run(include_str!("scripts/engine_command.sh")).await?;
    let mut lines = process.lines();
    let command_line = match lines.next().and_then(|pid| pid.parse().ok()) {
        Some(pid) => CommandLine::parse(pid, lines),
        None => CommandLine::default(),
    };

    let path = quote(&command_line.config_path());
    let file = host.run(&format!("[ ! -e {path} ] || cat {path}")).await?;
    let config =
        DaemonConfig::merge(command_line, &file).map_err(|error| host.error(chain(&error)))?;

    let info = facts.engine.as_ref().map_or(&Value::Null, |engine| &engine.info);
    Ok(config.caveats(info))
}
