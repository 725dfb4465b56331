//! `volume forget` and `volume adopt`: correct the swarm's record of a volume.

use crate::cli::Cli;
use crate::command_line::Invocation;
use crate::error::CliResult;
use crate::output::print_line;
use crate::query::escape;
use swarm_client::paths;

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
    #[arg(hide = true)]
    names: Vec<String>,
}

pub(super) async fn forget(args: &ForgetArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let volume = invocation.one_arg(&args.names)?;

    let node = escape(args.node.as_deref().unwrap_or_default());
    let path = format!("{}?node={node}", paths::forget_volume(volume));
    cli.api.post_empty(&path, None::<&()>).await?;
    print_line(volume)
}

pub(super) async fn adopt(args: &AdoptArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let [volume, node] = &args.names[..] else {
        return Err(invocation.wrong_args("requires 2 arguments"));
    };

    let from = args.from.as_deref().unwrap_or_default();
    let path =
        format!("{}?node={}&from={}", paths::adopt_volume(volume), escape(node), escape(from));
    cli.api.post_empty(&path, None::<&()>).await?;
    print_line(volume)
}
