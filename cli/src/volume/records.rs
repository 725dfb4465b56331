//! `volume forget` and `volume adopt`: correct the swarm's record of a volume.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::output::{print_line, warn};
use swarm_client::paths;
use swarm_types::volumes::VolumeWarnings;

#[derive(clap::Args, Debug)]
pub(crate) struct ForgetArgs {
    /// Node whose copy is lost, if several nodes have the volume
    #[arg(long, value_name = "node")]
    node: Option<String>,
    #[arg(hide = true)]
    names: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct AdoptArgs {
    /// Node whose copy is replaced, if several nodes have the volume
    #[arg(long, value_name = "node")]
    from: Option<String>,
    /// Accept a copy that is older than the current data
    #[arg(short = 'f', long, boolean_flag())]
    force: Option<bool>,
    #[arg(hide = true)]
    names: Vec<String>,
}

pub(super) async fn forget(args: &ForgetArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let volume = invocation.one_arg(&args.names)?;

    let query = [("node", args.node.as_deref().unwrap_or_default())];
    let request = cli.api.client().post(&paths::forget_volume(volume)).queries(query);
    let response = request.send().await?.text().await?;

    print_warnings(&response)?;
    print_line(volume)
}

pub(super) async fn adopt(args: &AdoptArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let [volume, node] = &args.names[..] else {
        return Err(invocation.wrong_args("requires 2 arguments"));
    };

    let from = args.from.as_deref().unwrap_or_default();
    let force = args.force.unwrap_or_default().to_string();
    let query = [("node", node.as_str()), ("from", from), ("force", force.as_str())];
    let request = cli.api.client().post(&paths::adopt_volume(volume)).queries(query);
    let response = request.send().await?.text().await?;

    print_warnings(&response)?;
    print_line(volume)
}

fn print_warnings(response: &str) -> CliResult {
    let VolumeWarnings { warnings } = serde_json::from_str(response)
        .map_err(|error| format!("could not read the response: {error}"))?;
    for warning in warnings {
        warn(&format!("WARNING: {warning}"));
    }
    Ok(())
}
