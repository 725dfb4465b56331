//! Reads and writes the Docker context that reaches a manager over SSH.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use serde_json::{Value, json};
use std::io::{self, Write as _};
use swarm_client::{DEFAULT_SOCKET, context_metadata_path};
use swarm_files::beneath::{Directory, LinkPolicy, OutputFile, read_input};
use swarm_hosts::{Destination, Host};

/// Marks the contexts that the `host` commands may change.
const DESCRIPTION: &str = "Created by swarm host add";

/// The docker CLI does not use sudo. The agent gives its socket to the group `docker` if that
/// exists when the agent starts.
const GRANT_SCRIPT: &str = r#"
[ "${SUDO_UID:-0}" != 0 ] || exit 0
groupadd --force --system docker
chgrp docker /run/swarm/swarm.sock
usermod --append --groups docker "$SUDO_USER"
"#;

pub(super) struct StoredContext {
    /// `None` unless the endpoint is an agent's socket over SSH.
    pub(super) destination: Option<Destination>,
    pub(super) state: ContextState,
    is_ours: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ContextState {
    /// Its host has yet to create the swarm.
    Pending,
    Established,
}

pub(super) fn read_context(name: &str, cli: &Cli) -> CliResult<Option<StoredContext>> {
    let path = context_metadata_path(&cli.config_dir, name);
    let metadata: Value =
        match read_input(&path).and_then(|text| Ok(serde_json::from_slice(&text)?)) {
            Ok(metadata) => metadata,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(CliError::new(format!("{}: {error}", path.display()))),
        };

    let destination = metadata["Endpoints"]["docker"]["Host"]
        .as_str()
        .and_then(|url| url.strip_suffix(DEFAULT_SOCKET)?.parse().ok());
    let state = if metadata["Metadata"]["Pending"] == true {
        ContextState::Pending
    } else {
        ContextState::Established
    };
    let is_ours = metadata["Metadata"]["Description"] == DESCRIPTION;
    Ok(Some(StoredContext { destination, state, is_ours }))
}

pub(super) fn write_context(
    name: &str,
    destination: &Destination,
    state: ContextState,
    cli: &Cli,
) -> CliResult {
    let url = format!("ssh://{destination}{DEFAULT_SOCKET}");
    let metadata = json!({
        "Name": name,
        "Metadata": {"Description": DESCRIPTION, "Pending": state == ContextState::Pending},
        "Endpoints": {"docker": {"Host": url, "SkipTLSVerify": false}},
    });

    let path = context_metadata_path(&cli.config_dir, name);
    let directory = path.parent().expect("the file of a context is in a directory");
    let write = || -> io::Result<()> {
        Directory::ensure(directory, LinkPolicy::Protected, 0o777)?;
        let output = OutputFile::create(&path)?;
        output.file().write_all(metadata.to_string().as_bytes())?;
        output.finish()
    };
    write().map_err(|error| CliError::new(format!("could not write {}: {error}", path.display())))
}

/// Lets the user of the login open the agent's socket without sudo.
pub(super) async fn grant_socket_access(host: &Host) -> CliResult {
    Ok(host.run(GRANT_SCRIPT).await.map(drop)?)
}

/// Points the current context at another manager, if `host add` created it.
pub(super) async fn repoint_context(successor: &Host, cli: &Cli) -> CliResult {
    let is_ours = read_context(&cli.context, cli)?.is_some_and(|context| context.is_ours);
    let destination = if is_ours { successor.destination() } else { None };
    let Some(destination) = destination else {
        warn(&format!(
            "WARNING: this client uses a host that leaves the swarm. Point it at {} afterwards.",
            successor.name()
        ));
        return Ok(());
    };

    grant_socket_access(successor).await?;
    write_context(&cli.context, destination, ContextState::Established, cli)?;
    print_line(&format!("The context {:?} now uses {destination}.", cli.context))
}
