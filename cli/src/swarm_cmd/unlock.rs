//! `unlock` and `unlock-key`: unlock a manager, and print or rotate the unlock key.

use super::autolock_warning::{AutolockChange, warn_of_lagging_managers};
use super::stored_spec::stored_spec;
use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation, PositionalArgs};
use crate::error::{CliError, CliResult};
use crate::output::{print, print_line};
use crate::prompt::read_hidden_line;
use serde::{Deserialize, Serialize};
use std::io::IsTerminal as _;
use swarm_types::{LocalNodeState, Swarm};

#[derive(clap::Args, Debug)]
pub(crate) struct UnlockKeyArgs {
    /// Rotate unlock key
    #[arg(long, boolean_flag())]
    rotate: Option<bool>,
    /// Only display token
    #[arg(short = 'q', long, boolean_flag())]
    quiet: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// Request body of `POST /swarm/unlock` and response body of `GET /swarm/unlockkey`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UnlockKeyBody {
    unlock_key: String,
}

pub(super) async fn unlock(args: &PositionalArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;
    match cli.api.swarm_info().await?.local_node_state {
        LocalNodeState::Inactive => {
            return Err(CliError::new("error: this node is not part of a swarm"));
        }
        LocalNodeState::Locked => {}
        LocalNodeState::Pending | LocalNodeState::Active | LocalNodeState::Error => {
            return Err(CliError::new("error: swarm is not locked"));
        }
    }

    let key = UnlockKeyBody { unlock_key: read_key()? };
    cli.api.post_empty("/swarm/unlock", Some(&key)).await
}

/// Reads the key from standard input, with terminal echo disabled.
fn read_key() -> CliResult<String> {
    let stdin = std::io::stdin();
    let line = if stdin.is_terminal() {
        read_hidden_line("Enter unlock key: ", std::io::stdout())
    } else {
        read_first_line(stdin.lock())
    };
    Ok(line.map_err(|error| format!("could not read the unlock key: {error}"))?.trim().to_owned())
}

/// Does not wait for the end of `input`, which a script may keep open.
fn read_first_line(mut input: impl std::io::BufRead) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    input.read_until(b'\n', &mut bytes)?;

    // In UTF-16 the read may stop inside the line end.
    let line = swarm_text::decode_lossy(&bytes);
    Ok(line.trim_end_matches(char::REPLACEMENT_CHARACTER).to_owned())
}

pub(super) async fn unlock_key(
    args: &UnlockKeyArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    invocation.no_args(&args.args)?;
    let quiet = args.quiet.unwrap_or_default();
    let should_rotate = args.rotate.unwrap_or_default();

    if should_rotate {
        let swarm: Swarm = cli.api.get("/swarm").await?;
        if !swarm.spec.encryption_config.auto_lock_managers {
            return Err(CliError::new("cannot rotate because autolock is not turned on"));
        }

        let (version, spec) = stored_spec(cli).await?;
        let path = format!("/swarm/update?version={}&rotateManagerUnlockKey=true", version.index);
        cli.api.post_empty(&path, Some(&spec)).await?;
        if !quiet {
            print("Successfully rotated manager unlock key.\n\n")?;
        }
    }

    let UnlockKeyBody { unlock_key } = cli.api.get("/swarm/unlockkey").await?;
    if unlock_key.is_empty() {
        return Err(CliError::new("no unlock key is set"));
    }
    if quiet {
        print_line(&unlock_key)?;
    } else {
        print(&unlock_instructions(&unlock_key))?;
    }

    if should_rotate {
        warn_of_lagging_managers(AutolockChange::RotateKey, cli).await;
    }
    Ok(())
}

pub(super) async fn print_unlock_instructions(cli: &Cli) -> CliResult {
    let UnlockKeyBody { unlock_key } = cli.api.get("/swarm/unlockkey").await?;
    print("\n")?;
    print(&unlock_instructions(&unlock_key))
}

fn unlock_instructions(key: &str) -> String {
    format!(
        "To unlock a swarm manager after it restarts, run the `swarm unlock`\n\
         command and provide the following key:\n\n    {key}\n\n\
         Please remember to store this key in a password manager, since without it you\n\
         will not be able to restart the manager.\n"
    )
}
