//! `reconnect`: changes the addresses of this node, or the manager that it contacts.

use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;
use crate::output::print_line;
use swarm_client::paths;
use swarm_types::JoinRequest;

#[derive(clap::Args, Debug)]
#[allow(rustdoc::broken_intra_doc_links, reason = "the doc comments are help texts")]
pub(crate) struct ReconnectArgs {
    /// New listen address (format: "<ip|interface>[:port]")
    #[arg(long, value_name = "node-addr", value_parser = super::flags::listen_addr)]
    listen_addr: Option<String>,
    /// New advertised address (format: "<ip|interface>[:port]")
    #[arg(long, value_name = "string")]
    advertise_addr: Option<String>,
    /// New address or interface for data path traffic (format: "<ip|interface>")
    #[arg(long, value_name = "string")]
    data_path_addr: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn reconnect(
    args: ReconnectArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    if args.args.len() > 1 {
        return Err(invocation.wrong_args("requires at most 1 argument"));
    }

    // The agent leaves an address unchanged if its field is empty.
    let request = JoinRequest {
        listen_addr: args.listen_addr.unwrap_or_default(),
        advertise_addr: args.advertise_addr.unwrap_or_default(),
        data_path_addr: args.data_path_addr.unwrap_or_default(),
        remote_addrs: args.args,
        ..JoinRequest::default()
    };
    if request == JoinRequest::default() {
        return Err(invocation.wrong_args("requires a manager or at least 1 address flag"));
    }

    cli.api.post_empty(paths::RECONNECT, Some(&request)).await?;
    print_line("This node is connected to its swarm.")
}
