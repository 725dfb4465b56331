//! `restore`: starts a swarm from a backup file.

use super::flags::NodeFlags;
use super::unlock::print_unlock_instructions;
use super::{print_first_manager_instructions, suggest_advertise_addr};
use crate::backup::{self, DecryptionFlags};
use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;
use crate::output::{print, warn};
use swarm_client::paths;
use swarm_types::{NodeId, Swarm, access::User};

#[derive(clap::Args, Debug)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    decryption: DecryptionFlags,
    #[command(flatten)]
    node: NodeFlags,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn restore(args: &RestoreArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let path = invocation.one_arg(&args.args)?;
    let listen_addr = args.node.listen_addr();
    let query = [
        ("ListenAddr", listen_addr.as_str()),
        ("AdvertiseAddr", args.node.advertise_addr.as_deref().unwrap_or_default()),
        ("DataPathAddr", args.node.data_path_addr.as_deref().unwrap_or_default()),
        ("Availability", args.node.availability()?.as_str()),
    ];
    // The request starts after the whole file is verified, so a damaged file changes nothing on the host.
    let stream = backup::load_file(path, &args.decryption).map_err(|error| error.context(path))?;
    let node: NodeId = cli.api.post_bytes(paths::RESTORE, &query, stream).await.map_err(suggest_advertise_addr)?;
    print(&format!("Swarm restored: current node ({node}) is now a manager.\n\n"))?;
    print_first_manager_instructions(cli, &node).await?;
    let swarm: Swarm = cli.api.get("/swarm").await?;
    if swarm.spec.encryption_config.auto_lock_managers {
        print_unlock_instructions(cli).await?;
    }
    warn_of_lost_revocations(cli).await
}

/// A restored or forced state may lack the latest writes. Docker Swarm has no users, and gets no warning.
pub(super) async fn warn_of_lost_revocations(cli: &Cli) -> CliResult {
    let Some(users) = cli.api.find::<Vec<User>>(paths::LIST_USERS).await? else { return Ok(()) };
    warn("WARNING: this state may lack later revocations. Repeat each `swarm join-token --rotate`, `node rm` and `stack revoke` since.");
    let suspended = users.iter().filter(|user| user.credentials.iter().any(|credential| credential.suspended));
    let names: Vec<_> = suspended.map(|user| user.name.as_str()).collect();
    if !names.is_empty() {
        warn(
            "WARNING: the credentials of all users are suspended. Repeat each `swarm user rm`, `rotate` and `update` since, and then run:",
        );
        warn(&format!("    swarm user resume {}", names.join(" ")));
    }
    Ok(())
}
