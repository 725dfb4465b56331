//! `network rm` and `network prune`.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::print_line;
use crate::prompt::confirm;
use crate::prune::{PruneFlags, PruneTarget, prune_objects};
use crate::query::escape;
use swarm_engine_api::decode_response;
use swarm_types::Network;

const INGRESS_WARNING: &str = "WARNING! Without the routing-mesh network no service can publish \
    ports on all nodes.\nAre you sure you want to continue?";

#[derive(clap::Args, Debug)]
pub(crate) struct RmArgs {
    /// Do not error if the network does not exist
    #[arg(short = 'f', long, boolean_flag())]
    force: Option<bool>,
    #[arg(hide = true)]
    networks: Vec<String>,
}

/// Removes networks. Removing the ingress network requires confirmation.
pub(super) async fn rm(args: &RmArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.at_least_one_arg(&args.networks)?;

    let mut failures = Vec::new();
    for name_or_id in &args.networks {
        match remove(name_or_id, args.force.unwrap_or_default(), cli).await {
            Ok(true) => print_line(name_or_id)?,
            Ok(false) => {}
            Err(failure) => failures.push(failure),
        }
    }
    CliError::join(failures)
}

/// Returns whether the network was removed.
async fn remove(name_or_id: &str, force: bool, cli: &Cli) -> CliResult<bool> {
    let path = format!("/networks/{}", escape(name_or_id));
    match cli.api.find_text(&path).await? {
        Some(json) => {
            let network: Network =
                decode_response(json.as_bytes()).map_err(|e| CliError::new(e.to_string()))?;
            if network.ingress && !confirm(INGRESS_WARNING)? {
                return Ok(false);
            }
        }
        None if force => return Ok(false),
        // The DELETE below returns the daemon's own error message.
        None => {}
    }

    cli.api.delete(&path).await?;
    Ok(true)
}

pub(super) async fn prune(flags: &PruneFlags, invocation: &Invocation, cli: &Cli) -> CliResult {
    flags.confirm("all unused custom networks.", invocation)?;
    prune_objects(PruneTarget::Networks, flags, cli).await.map(drop)
}
