//! The `service` commands.

mod containers;
pub(crate) mod cp;
pub(crate) mod create;
pub(crate) mod credentials;
pub(crate) mod environment;
mod exec;
mod extensions;
pub(crate) mod flags;
mod inspect;
pub(crate) mod logs;
pub(crate) mod ls;
pub(crate) mod payloads;
pub(crate) mod pin;
mod pretty;
pub(crate) mod progress;
mod ps;
mod rm;
mod rollback;
mod runs;
mod scale;
mod spec;
mod stats;
mod top;
pub(crate) mod update;
mod update_message;

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation, PositionalArgs};
use crate::error::CliResult;
use crate::quorum::QuorumFlag;
use crate::render::inspect::InspectArgs;
use crate::render::list::{ListArgs, ListFormatArgs};
use crate::render::task_table::PsArgs;
use crate::revisions;
use flags::{CreateFlags, DetachFlag, UpdateFlags, WaitFlags};
use swarm_client::paths;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum ServiceCommand {
    /// Create a new service
    #[command(override_usage = "[OPTIONS] IMAGE [COMMAND] [ARG...]")]
    Create(Box<CreateArgs>),
    /// List services
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(ListArgs),
    /// Fetch the logs of a service or task
    #[command(override_usage = "[OPTIONS] SERVICE|TASK")]
    Logs(LogsArgs),
    /// Execute a command in a running task
    #[command(override_usage = "[OPTIONS] SERVICE|TASK COMMAND [ARG...]")]
    Exec(ExecArgs),
    /// Display the resource usage of the running tasks
    #[command(override_usage = "[OPTIONS] SERVICE|TASK [SERVICE|TASK...]")]
    Stats(StatsArgs),
    /// Display the processes of the running tasks
    #[command(override_usage = "SERVICE|TASK [ps OPTIONS]")]
    Top(TopArgs),
    /// Copy files between a task and the local filesystem
    #[command(override_usage = "[OPTIONS] [SERVICE|TASK:]SRC_PATH [SERVICE|TASK:]DEST_PATH")]
    Cp(CpArgs),
    /// List the tasks of one or more services
    #[command(override_usage = "[OPTIONS] SERVICE [SERVICE...]")]
    Ps(PsArgs),
    /// Display detailed information on one or more services
    #[command(override_usage = "[OPTIONS] SERVICE [SERVICE...]")]
    Inspect(InspectArgs),
    /// Update a service
    #[command(override_usage = "[OPTIONS] SERVICE")]
    Update(Box<UpdateArgs>),
    /// Scale one or multiple replicated services
    #[command(override_usage = "SERVICE=REPLICAS [SERVICE=REPLICAS...]")]
    Scale(ScaleArgs),
    /// Start a run of a scheduled job now
    #[command(override_usage = "[OPTIONS] SERVICE")]
    Run(runs::RunArgs),
    /// List the last runs of a scheduled job
    #[command(override_usage = "[OPTIONS] SERVICE")]
    Runs(runs::RunsArgs),
    /// Suspend the schedule of one or more jobs
    #[command(override_usage = "SERVICE [SERVICE...]")]
    Suspend(PositionalArgs),
    /// Resume the schedule of one or more jobs
    #[command(override_usage = "SERVICE [SERVICE...]")]
    Resume(PositionalArgs),
    /// Update all tasks of a service to its canary
    #[command(override_usage = "[OPTIONS] SERVICE")]
    Promote(PromoteArgs),
    /// Revert changes to a service's configuration
    #[command(override_usage = "[OPTIONS] SERVICE")]
    Rollback(RollbackArgs),
    /// List the last revisions of a service
    #[command(override_usage = "[OPTIONS] SERVICE")]
    History(ListFormatArgs),
    /// Compare two revisions of a service
    #[command(override_usage = "[OPTIONS] SERVICE [FROM [TO]]")]
    Diff(revisions::DiffArgs),
    /// Remove one or more services
    #[command(override_usage = "[OPTIONS] SERVICE [SERVICE...]", alias = "remove")]
    Rm(RmArgs),
}

#[derive(clap::Args, Debug)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    flags: CreateFlags,
    /// Image, command and arguments
    #[arg(hide = true, trailing_var_arg = true)]
    command: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct LogsArgs {
    #[command(flatten)]
    pub(crate) flags: logs::LogsFlags,
    #[arg(hide = true)]
    pub(crate) target: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ExecArgs {
    #[command(flatten)]
    flags: exec::ExecFlags,
    #[arg(hide = true, trailing_var_arg = true)]
    words: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct StatsArgs {
    #[command(flatten)]
    flags: stats::StatsFlags,
    #[arg(hide = true)]
    targets: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct TopArgs {
    #[arg(hide = true, trailing_var_arg = true)]
    words: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct CpArgs {
    /// Copy to all running tasks
    #[arg(long, boolean_flag())]
    all: Option<bool>,
    #[arg(hide = true)]
    paths: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    flags: UpdateFlags,
    #[arg(hide = true)]
    services: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ScaleArgs {
    #[command(flatten)]
    quorum: QuorumFlag,
    #[command(flatten)]
    detach: DetachFlag,
    #[arg(hide = true)]
    services: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct RollbackArgs {
    #[command(flatten)]
    quorum: QuorumFlag,
    /// Return to this revision of the history, and keep the number of replicas unless the revision allows only one writer
    #[arg(long, value_name = "uint")]
    to: Option<u64>,
    #[command(flatten)]
    wait: WaitFlags,
    #[arg(hide = true)]
    services: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    quorum: QuorumFlag,
    #[command(flatten)]
    wait: WaitFlags,
    #[arg(hide = true)]
    services: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct RmArgs {
    /// Do not wait until the tasks have stopped
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    #[arg(hide = true)]
    services: Vec<String>,
}

pub(crate) async fn run(command: ServiceCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        ServiceCommand::Create(args) => {
            invocation.at_least_one_arg(&args.command)?;
            create::create(&args.flags, &args.command, cli).await
        }
        ServiceCommand::Ls(args) => {
            invocation.no_args(&args.args)?;
            ls::ls(&args.list, cli).await
        }
        ServiceCommand::Logs(args) => {
            let target = invocation.one_arg(&args.target)?;
            logs::logs(&args.flags, target, cli).await
        }
        ServiceCommand::Exec(args) => match &args.words[..] {
            [target, command @ ..] if !command.is_empty() => {
                exec::exec(&args.flags, target, command, cli).await
            }
            _ => Err(invocation.wrong_args("requires at least 2 arguments")),
        },
        ServiceCommand::Stats(args) => {
            invocation.at_least_one_arg(&args.targets)?;
            stats::stats(&args.flags, &args.targets, cli).await
        }
        ServiceCommand::Top(args) => {
            invocation.at_least_one_arg(&args.words)?;
            top::top(&args.words[0], &args.words[1..], cli).await
        }
        ServiceCommand::Cp(args) => match &args.paths[..] {
            [source, destination] => cp::cp(args.all == Some(true), source, destination, cli).await,
            _ => Err(invocation.wrong_args("requires 2 arguments")),
        },
        ServiceCommand::Ps(args) => {
            invocation.at_least_one_arg(&args.args)?;
            ps::ps(&args.tasks, &args.args, cli).await
        }
        ServiceCommand::Inspect(args) => {
            invocation.at_least_one_arg(&args.args)?;
            inspect::inspect(&args.inspect, &args.args, cli).await
        }
        ServiceCommand::Update(args) => {
            let service = invocation.one_arg(&args.services)?;
            update::update(&args.flags, service, cli).await
        }
        ServiceCommand::Scale(args) => {
            invocation.at_least_one_arg(&args.services)?;
            let detach = args.detach.detach.unwrap_or_default();
            scale::scale(detach, args.quorum, &args.services, invocation, cli).await
        }
        ServiceCommand::Run(args) => runs::run(&args, invocation, cli).await,
        ServiceCommand::Runs(args) => runs::runs(&args, invocation, cli).await,
        ServiceCommand::Suspend(args) => {
            runs::switch(paths::suspend_job, &args, invocation, cli).await
        }
        ServiceCommand::Resume(args) => {
            runs::switch(paths::resume_job, &args, invocation, cli).await
        }
        ServiceCommand::Promote(args) => {
            update::promote(args.wait, args.quorum, invocation.one_arg(&args.services)?, cli).await
        }
        ServiceCommand::Rollback(args) => {
            let service = invocation.one_arg(&args.services)?;
            match args.to {
                Some(revision) => {
                    rollback::restore_revision(args.wait, args.quorum, service, revision, cli).await
                }
                None => rollback::rollback(args.wait, args.quorum, service, cli).await,
            }
        }
        ServiceCommand::History(args) => {
            revisions::history("service", &args, invocation, cli).await
        }
        ServiceCommand::Diff(args) => revisions::diff("service", &args, invocation, cli).await,
        ServiceCommand::Rm(args) => {
            invocation.at_least_one_arg(&args.services)?;
            rm::rm(&args.services, args.detach.unwrap_or_default(), cli).await
        }
    }
}
