//! `network rm` and `network prune`.

use crate::cli::Cli;
use crate::command_line::{Invocation, values};
use crate::error::{CliError, CliResult};
use crate::output::{print, print_line, warn};
use crate::query::{Filters, check_filter, escape};
use std::io::{BufRead as _, Write as _};
use swarm_types::Network;

const INGRESS_WARNING: &str =
    "WARNING! Without the routing-mesh network no service can publish ports on all nodes.\nAre you sure you want to continue?";
const PRUNE_WARNING: &str = "WARNING! This will remove all unused custom networks.\nAre you sure you want to continue?";

#[derive(clap::Args, Debug)]
pub(crate) struct RmArgs {
    /// Do not error if the network does not exist
    #[arg(short = 'f', long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = values::boolean)]
    force: Option<bool>,
    #[arg(hide = true)]
    networks: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct PruneArgs {
    /// Do not prompt for confirmation
    #[arg(short = 'f', long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = values::boolean)]
    force: Option<bool>,
    /// Provide filter values (e.g. "until=<timestamp>")
    #[arg(long, value_name = "filter", value_parser = check_filter)]
    filter: Vec<String>,
    #[arg(hide = true)]
    args: Vec<String>,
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
            let network: Network = crate::lenient_json::from_slice(json.as_bytes()).map_err(|e| CliError::new(e.to_string()))?;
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

/// Removes unused networks after confirmation.
pub(super) async fn prune(args: &PruneArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    #[derive(serde::Deserialize)]
    struct PruneResponse {
        #[serde(rename = "NetworksDeleted", default)]
        deleted: Option<Vec<String>>,
    }
    invocation.no_args(&args.args)?;
    if !args.force.unwrap_or_default() && !confirm(PRUNE_WARNING)? {
        return Err("network prune has been cancelled".into());
    }
    let path = Filters::parse(&args.filter).url("/networks/prune", &[]);
    let pruned: PruneResponse = cli.api.post(&path, &serde_json::json!({})).await?;
    let deleted = pruned.deleted.unwrap_or_default();
    if deleted.is_empty() {
        return Ok(());
    }
    print_line("Deleted Networks:")?;
    for name in &deleted {
        print_line(name)?;
    }
    print_line("")
}

/// Prompts on standard input. Only `y` confirms; end of input declines.
fn confirm(prompt: &str) -> CliResult<bool> {
    print(&format!("{prompt} [y/N] "))?;
    std::io::stdout().flush()?;
    let mut input = String::new();
    if std::io::stdin().lock().read_line(&mut input)? == 0 {
        warn("");
    }
    Ok(input.trim().eq_ignore_ascii_case("y"))
}
