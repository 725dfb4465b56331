//! `restore`: starts a swarm from a backup file.

use super::flags::NodeFlags;
use super::unlock::print_unlock_instructions;
use super::{print_first_manager_instructions, suggest_advertise_addr};
use crate::backup::{self, DecryptionFlags};
use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;
use crate::output::print;
use swarm_client::paths;
use swarm_types::{NodeId, Swarm};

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
    Ok(())
}
