//! `stack deploy` and `stack rollback`: hand a deployment to the leader, and report it.

use super::remarks::HeldWarnings;
use super::request::RequestFlags;
use super::saved_plan::SavedPlan;
use super::{endpoint, wait};
use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, values};
use crate::error::{CliError, CliResult};
use crate::output::{print_line, warn};
use crate::quorum::QuorumFlag;
use crate::service::flags::parse;
use swarm_client::paths;
use swarm_types::deploy::{
    DeployRequest, DeployStarted, ObjectAction, ObjectChange, RollbackScope,
};

#[derive(clap::Args, Debug)]
pub(crate) struct DeployArgs {
    #[command(flatten)]
    request: RequestFlags,
    #[command(flatten)]
    wait: StackWaitFlags,
    /// Deploy a file of "stack plan --out", unless the stack has changed since
    #[arg(long, value_name = "string")]
    plan: Option<String>,
    /// What a failed update takes back ("service", "stack") (default "service")
    #[arg(long, value_name = "string", value_parser = parse_scope)]
    rollback: Option<RollbackScope>,
    /// Fail the deployment after this time without progress (default 10m)
    #[arg(long, value_name = "duration", value_parser = parse::seconds)]
    timeout: Option<u64>,
    #[command(flatten)]
    quorum: QuorumFlag,
    #[arg(hide = true)]
    pub(super) stacks: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct RollbackArgs {
    #[command(flatten)]
    wait: StackWaitFlags,
    /// Revision to return to (default: the previous successful one)
    #[arg(long, value_name = "uint", value_parser = values::decimal)]
    to: Option<u64>,
    #[command(flatten)]
    quorum: QuorumFlag,
    #[arg(hide = true)]
    pub(super) stacks: Vec<String>,
}

#[derive(clap::Args, Debug)]
struct StackWaitFlags {
    /// Exit immediately instead of waiting for the stack services to converge
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    /// Suppress progress output
    #[arg(short = 'q', long, boolean_flag())]
    quiet: Option<bool>,
}

fn parse_scope(text: &str) -> Result<RollbackScope, &'static str> {
    text.parse().map_err(|_| "expected service or stack")
}

pub(super) async fn deploy(args: &DeployArgs, name: &str, cli: &Cli) -> CliResult {
    let is_quiet = args.wait.quiet.unwrap_or_default();
    let mut held = HeldWarnings::default();
    let request = match &args.plan {
        Some(_) if args.request.conflicts_with_plan() => {
            return Err(CliError::flags(
                "--plan cannot be combined with --build, --compose, --compose-file, --profile, \
                 --prune, --pull or --resolve-image",
            ));
        }
        Some(path) => SavedPlan::read(path, name)?.into_request(&args.request, cli).await?,
        None => args.request.prepare(name, is_quiet, &mut held, cli).await?.request,
    };
    let request = DeployRequest {
        rollback: args.rollback.unwrap_or_default(),
        timeout_seconds: args.timeout.unwrap_or_default(),
        ..request
    };

    let path = args.quorum.add_to(&paths::deploy_stack(name));
    let started = endpoint::post(&path, &request, cli).await?;
    report(started, held, &args.wait, name, cli).await
}

pub(super) async fn roll_back(args: &RollbackArgs, name: &str, cli: &Cli) -> CliResult {
    let query = args.to.map(|number| format!("?to={number}")).unwrap_or_default();
    let path = args.quorum.add_to(&(paths::roll_back_stack(name) + &query));
    let started: DeployStarted = endpoint::post(&path, &(), cli).await?;

    if let Some(number) = started.restores {
        print_line(&format!("Rolling back stack {name} to revision {number}"))?;
    }
    report(started, HeldWarnings::default(), &args.wait, name, cli).await
}

async fn report(
    started: DeployStarted,
    held: HeldWarnings,
    flags: &StackWaitFlags,
    name: &str,
    cli: &Cli,
) -> CliResult {
    // The leader prunes last, and only after a success.
    let (removals, others): (Vec<_>, Vec<_>) =
        started.changes.into_iter().partition(|change| change.action == ObjectAction::Remove);
    print_actions(&others)?;
    held.print_with(&started.notes, &started.warnings);

    if flags.detach.unwrap_or_default() {
        return print_actions(&removals);
    }

    wait::wait(name, started.number, flags.quiet.unwrap_or_default(), cli).await?;
    print_actions(&removals)?;

    // The new revision serves, so a pruned task on a node that is down fails no deployment.
    if let Err(left) = super::rm::wait_for_removed(name, &removals, cli).await {
        warn(&format!("WARNING: {left}"));
    }
    Ok(())
}

/// Prints the lines of `docker stack deploy` and `docker stack rm`.
pub(super) fn print_actions(changes: &[ObjectChange]) -> CliResult {
    changes.iter().try_for_each(|ObjectChange { kind, name, id, action, .. }| match action {
        ObjectAction::Create => print_line(&format!("Creating {kind} {name}")),
        ObjectAction::Update => print_line(&format!("Updating {kind} {name} (id: {id})")),
        ObjectAction::Remove => print_line(&format!("Removing {kind} {name}")),
    })
}
