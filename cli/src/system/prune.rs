//! `system prune`: removes the unused objects of this host's engine, and on a manager also the
//! unused networks of the cluster.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::prune::{PruneFlags, PruneTarget, print_reclaimed, prune_objects};
use crate::query::Filters;

#[derive(clap::Args, Debug)]
pub(crate) struct PruneArgs {
    /// Remove all unused images, not just dangling ones
    #[arg(short = 'a', long, boolean_flag())]
    all: Option<bool>,
    /// Prune anonymous volumes
    #[arg(long, boolean_flag())]
    volumes: Option<bool>,
    #[command(flatten)]
    flags: PruneFlags,
}

pub(super) async fn prune(args: &PruneArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    let all = args.all.unwrap_or_default();
    let mut targets = vec![
        (PruneTarget::Containers, "all stopped containers"),
        (PruneTarget::Networks, "all unused networks, on a manager also those of the cluster"),
    ];
    if args.volumes.unwrap_or_default() {
        if !Filters::from_flags(&args.flags.filter).remove("until").is_empty() {
            return Err("the \"until\" filter is not supported with --volumes".into());
        }
        let volumes = PruneTarget::select_volumes(false, cli).await?;
        targets.push((volumes, "all unused anonymous volumes"));
    }

    let images = if all { "all images without a container" } else { "all dangling images" };
    targets.push((PruneTarget::Images { all }, images));
    let cache = if all { "the whole build cache" } else { "the unused build cache" };
    targets.push((PruneTarget::BuildCache { all }, cache));

    let list: Vec<&str> = targets.iter().map(|(_, description)| *description).collect();
    args.flags.confirm(&format!("from this host:\n  - {}\n", list.join("\n  - ")), invocation)?;

    let mut reclaimed = 0.0;
    for (target, _) in targets {
        reclaimed += prune_objects(target, &args.flags, cli).await?;
    }
    print_reclaimed(reclaimed)
}
