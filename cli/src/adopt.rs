//! `adopt`: moves a running Docker swarm into a cluster of ours on the same hosts. The crate
//! `swarm_adopt_runner` does the work.

use crate::cli::{Api, Cli};
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::doctor;
use crate::error::CliResult;
use crate::service::{credentials, flags::parse};
use std::time::Duration;
use swarm_adopt_runner::{
    ChoiceFlags, ClusterFlags, Consent, FindLogin, MoveOptions, PlanOptions, SshFlags, UndoOptions,
};

/// Allows for the pull of a large image, and for several health checks at the default interval.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(300);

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
    Undo(UndoArgs),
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

#[derive(clap::Args, Debug)]
struct UndoArgs {
    #[command(flatten)]
    ssh: SshFlags,
    #[command(flatten)]
    moves: MoveFlags,
    /// Give up what was created or changed in Swarm since the adoption, except the data in volumes
    #[arg(long, boolean_flag())]
    discard_changes: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
struct PlanFlags {
    #[command(flatten)]
    ssh: SshFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    choices: ChoiceFlags,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
struct MoveFlags {
    /// Do not ask for confirmation
    #[arg(short = 'y', long, boolean_flag())]
    yes: Option<bool>,
    /// Move a group of services back if it is not healthy after this time (default 5m)
    #[arg(long, value_name = "duration", value_parser = parse::seconds)]
    timeout: Option<u64>,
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

    if !nix::unistd::geteuid().is_root() {
        return Err("run this command as root, on a manager of the Docker swarm".into());
    }

    let find_login = |image: &str| credentials::for_image(image, cli);
    match &args.command {
        None => {
            let (plan, moves) = (args.plan.to_options(&find_login), args.moves.to_options());
            Box::pin(swarm_adopt_runner::adopt(plan, moves)).await
        }
        Some(AdoptCommand::Plan(flags)) => {
            Box::pin(swarm_adopt_runner::plan(flags.to_options(&find_login))).await
        }
        Some(AdoptCommand::Undo(flags)) => {
            let options = UndoOptions {
                ssh: &flags.ssh,
                moves: flags.moves.to_options(),
                discards_changes: flags.discard_changes == Some(true),
            };
            Box::pin(swarm_adopt_runner::undo(options)).await
        }
        Some(AdoptCommand::Finish(flags)) => {
            let finished = swarm_adopt_runner::finish_adoption(&flags.ssh, to_consent(flags.yes));
            let agent = Box::pin(finished).await?;
            doctor::check_cluster(&Api::new(agent)).await
        }
    }
}

impl PlanFlags {
    fn to_options<'a>(&'a self, find_login: FindLogin<'a>) -> PlanOptions<'a> {
        PlanOptions { ssh: &self.ssh, cluster: &self.cluster, choices: &self.choices, find_login }
    }
}

impl MoveFlags {
    fn to_options(&self) -> MoveOptions {
        MoveOptions {
            consent: to_consent(self.yes),
            timeout: self.timeout.map_or(DEFAULT_TIMEOUT, Duration::from_secs),
        }
    }
}

fn to_consent(yes: Option<bool>) -> Consent {
    if yes == Some(true) { Consent::Given } else { Consent::Ask }
}
