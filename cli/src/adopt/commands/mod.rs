//! Defines the commands of `adopt`, and decides from the journal what each may do.

mod changes;
mod flags;
mod forward;
mod undo;

use super::adoption_journal::{Journal, Phase};
use super::hosts::{SshFlags, SwarmHosts};
use super::{claim, finish};
use crate::cli::{Api, Cli};
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::doctor;
use crate::error::CliResult;
use flags::{MoveFlags, NOT_CONFIRMED, PlanFlags};

#[derive(clap::Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct AdoptArgs {
    #[command(flatten)]
    plan: PlanFlags,
    #[command(flatten)]
    moves: MoveFlags,
    #[command(subcommand)]
    command: Option<AdoptCommand>,
}

#[derive(clap::Subcommand, Debug)]
enum AdoptCommand {
    /// Show what the adoption would do, and change nothing
    #[command(override_usage = "[OPTIONS]")]
    Plan(PlanFlags),
    /// Return everything to Docker's swarm
    #[command(override_usage = "[OPTIONS]")]
    Undo(undo::UndoArgs),
    /// Leave Docker's swarm for good
    #[command(override_usage = "[OPTIONS]")]
    Finish(FinishArgs),
}

#[derive(clap::Args, Debug)]
struct FinishArgs {
    #[command(flatten)]
    ssh: SshFlags,
    /// Do not ask for confirmation
    #[arg(short = 'y', long, boolean_flag())]
    yes: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(crate) async fn run(args: &AdoptArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    if let Some(command) = args.plan.args.first()
        && <AdoptCommand as clap::Subcommand>::has_subcommand(command)
    {
        return Err(format!("put the options after `swarm adopt {command}`").into());
    }
    invocation.no_args(match &args.command {
        None => &args.plan.args,
        Some(AdoptCommand::Plan(flags)) => &flags.args,
        Some(AdoptCommand::Undo(flags)) => &flags.args,
        Some(AdoptCommand::Finish(flags)) => &flags.args,
    })?;

    if !rustix::process::geteuid().is_root() {
        return Err("run this command as root, on a manager of the Docker swarm".into());
    }

    match &args.command {
        None => Box::pin(forward::adopt(&args.plan, &args.moves, cli)).await,
        Some(AdoptCommand::Plan(flags)) => Box::pin(forward::plan(flags, cli)).await,
        Some(AdoptCommand::Undo(flags)) => Box::pin(undo::run(flags)).await,
        Some(AdoptCommand::Finish(flags)) => Box::pin(run_finish(flags)).await,
    }
}

async fn run_finish(args: &FinishArgs) -> CliResult {
    let mut journal = Journal::open()?;
    let (hosts, record) = match &journal.adoption.phase {
        Phase::NotStarted => {
            claim::require_unclaimed().await?;
            return Err("no adoption is in progress on this host".into());
        }
        Phase::Moving | Phase::Dissolving => {
            return Err("not everything has moved: run `swarm adopt` first".into());
        }
        // An interrupted run continues, and some hosts may have left Docker's swarm.
        Phase::Finishing(record) => {
            (SwarmHosts::reconnect(&args.ssh, &journal.adoption.hosts).await?, record.clone())
        }
        Phase::Moved => {
            let hosts = SwarmHosts::connect(&args.ssh, &journal.adoption.hosts).await?;
            changes::check_parked_services(&hosts, &journal.adoption).await?;
            let moved = journal.adoption.moved_services().iter().map(ToString::to_string).collect();
            let record = finish::check(&hosts, &moved).await?;
            if args.yes != Some(true) && !finish::confirm()? {
                return Err(NOT_CONFIRMED.into());
            }

            journal.commit(|adoption| {
                adoption.hosts = hosts.records();
                adoption.phase = Phase::Finishing(record.clone());
            })?;
            (hosts, record)
        }
    };

    finish::run(&hosts, &record).await?;
    crate::adopt::report::print_file_changes(&journal.adoption.file_changes)?;
    journal.delete()?;

    doctor::check_cluster(&Api::new(hosts.local().agent.clone())).await
}
