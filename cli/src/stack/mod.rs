//! The `stack` commands. A stack is the set of services, networks, secrets and configs that share a
//! namespace label.

mod build;
mod check;
mod deploy;
mod endpoint;
mod files;
mod grant;
mod images;
mod ls;
mod plan;
mod pretty;
mod progress;
mod project_files;
mod quota;
mod remarks;
mod request;
mod rm;
mod saved_plan;
mod wait;

pub(crate) use files::load_options;

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation, PositionalArgs};
use crate::error::{CliError, CliResult};
use crate::output::{print, print_line, warn};
use crate::query::{Filters, with_stack_filter};
use crate::render::inspect::{InspectArgs, print_objects};
use crate::render::list::{ListArgs, ListFormatArgs};
use crate::render::task_table::{PsArgs, TaskFlags, print_tasks};
use crate::revisions;
use crate::service;
use deploy::{DeployArgs, RollbackArgs};
use files::FileFlags;
use grant::GrantArgs;
use plan::PlanArgs;
use quota::QuotaArgs;
use swarm_client::paths;
use swarm_types::{Task, access::StackPolicyUpdate};

const PLAN_EXAMPLES: &str = "swarm stack plan -c shop.yml --out shop.plan shop
swarm stack deploy --plan shop.plan shop";
const GRANT_EXAMPLES: &str = "swarm stack grant shop --network edge --host shop.example.com
swarm stack grant shop --bind /srv/shop:ro --port 8080-8089";
const QUOTA_EXAMPLES: &str =
    "swarm stack quota shop --replicas 20 --memory 8G --default-memory 256M
swarm stack quota shop --replicas unlimited";

#[derive(clap::Subcommand, Debug)]
pub(crate) enum StackCommand {
    /// Outputs the final config file, after doing merges and interpolations
    #[command(override_usage = "[OPTIONS]")]
    Config(ConfigArgs),
    /// Deploy a new stack or update an existing stack
    #[command(override_usage = "[OPTIONS] STACK", alias = "up")]
    Deploy(DeployArgs),
    /// Show what a deployment would change, and exit with 2 if there are changes
    #[command(override_usage = "[OPTIONS] STACK", after_help = PLAN_EXAMPLES)]
    Plan(PlanArgs),
    /// List the revisions of a stack
    #[command(override_usage = "[OPTIONS] STACK")]
    History(ListFormatArgs),
    /// Compare two revisions of a stack, by default the last two
    #[command(override_usage = "[OPTIONS] STACK [FROM [TO]]")]
    Diff(revisions::DiffArgs),
    /// Return a stack to an earlier revision
    #[command(override_usage = "[OPTIONS] STACK", after_help = "swarm stack rollback --to 3 shop")]
    Rollback(RollbackArgs),
    /// List stacks
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(LsArgs),
    /// Fetch the logs of a stack, including those of its removed tasks and services
    #[command(
        override_usage = "[OPTIONS] STACK",
        after_help = "swarm stack logs --since 1h --grep 'error|panic' shop"
    )]
    Logs(service::LogsArgs),
    /// List the tasks in the stack
    #[command(override_usage = "[OPTIONS] STACK")]
    Ps(PsArgs),
    /// Remove one or more stacks
    #[command(override_usage = "[OPTIONS] STACK [STACK...]", aliases = ["remove", "down"])]
    Rm(RmArgs),
    /// List the services in the stack
    #[command(override_usage = "[OPTIONS] STACK")]
    Services(ListArgs),
    /// Show the grants that a deployer lacks for a Compose file
    #[command(
        override_usage = "[OPTIONS] STACK",
        after_help = "swarm stack check -c shop.yml shop"
    )]
    Check(CheckArgs),
    /// Allow the deployers of a stack what admission refuses
    #[command(override_usage = "[OPTIONS] STACK", after_help = GRANT_EXAMPLES)]
    Grant(GrantArgs),
    /// Remove grants of a stack
    #[command(
        override_usage = "[OPTIONS] STACK",
        after_help = "swarm stack revoke shop --network edge"
    )]
    Revoke(GrantArgs),
    /// Limit the resources of a stack
    #[command(override_usage = "[OPTIONS] STACK", after_help = QUOTA_EXAMPLES)]
    Quota(QuotaArgs),
    /// Display the grants, quota and use of one or more stacks
    #[command(override_usage = "[OPTIONS] STACK [STACK...]")]
    Inspect(InspectArgs),
    /// Remove the grants, quota and isolation of one or more stacks
    #[command(override_usage = "STACK [STACK...]")]
    Reset(PositionalArgs),
}

#[derive(clap::Args, Debug)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    files: FileFlags,
    #[arg(hide = true)]
    stacks: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ConfigArgs {
    #[command(flatten)]
    files: FileFlags,
    /// Skip interpolation and output only merged config
    #[arg(long, boolean_flag())]
    skip_interpolation: Option<bool>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct LsArgs {
    /// Also show the stacks that have grants or a quota, but no service
    #[arg(short = 'a', long, boolean_flag())]
    all: Option<bool>,
    #[arg(long, value_name = "string", help = crate::render::list::FORMAT_HELP)]
    format: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(clap::Args, Debug)]
pub(crate) struct RmArgs {
    /// Do not wait until the tasks have stopped
    #[arg(short = 'd', long, boolean_flag())]
    detach: Option<bool>,
    #[arg(hide = true)]
    stacks: Vec<String>,
}

pub(crate) async fn run(command: StackCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        StackCommand::Config(args) => {
            invocation.no_args(&args.args)?;
            print(&args.files.render(!args.skip_interpolation.unwrap_or_default())?)
        }
        StackCommand::Deploy(args) => {
            deploy::deploy(&args, one_stack(&args.stacks, invocation)?, cli).await
        }
        StackCommand::Plan(args) => {
            plan::plan(&args, one_stack(&args.stacks, invocation)?, cli).await
        }
        StackCommand::History(args) => revisions::history("stack", &args, invocation, cli).await,
        StackCommand::Diff(args) => revisions::diff("stack", &args, invocation, cli).await,
        StackCommand::Rollback(args) => {
            deploy::roll_back(&args, one_stack(&args.stacks, invocation)?, cli).await
        }
        StackCommand::Ls(args) => {
            invocation.no_args(&args.args)?;
            ls::ls(args.format.as_deref(), args.all.unwrap_or_default(), cli).await
        }
        StackCommand::Logs(args) => {
            service::logs::stack_logs(&args.flags, one_stack(&args.target, invocation)?, cli).await
        }
        StackCommand::Ps(args) => {
            let stack = one_stack(&args.args, invocation)?;
            ps(&args.tasks, stack, cli).await
        }
        StackCommand::Rm(args) => {
            invocation.at_least_one_arg(&args.stacks)?;
            args.stacks.iter().try_for_each(|stack| check_name(stack).map(drop))?;
            rm::rm(&args.stacks, args.detach.unwrap_or_default(), cli).await
        }
        StackCommand::Services(args) => {
            let stack = one_stack(&args.args, invocation)?;
            services(&args.list, stack, cli).await
        }
        StackCommand::Check(args) => {
            let stack = one_stack(&args.stacks, invocation)?;
            let (loaded, _) = args.files.load_stack(stack, check::grantable_options, cli).await?;
            loaded.warnings.iter().for_each(|warning| warn(warning));
            check::check(&loaded, stack, cli).await
        }
        StackCommand::Grant(args) => {
            let update = StackPolicyUpdate { grant: args.flags.0, ..Default::default() };
            update_policy(&args.stacks, update, invocation, cli).await
        }
        StackCommand::Revoke(args) => {
            let update = StackPolicyUpdate { revoke: args.flags.0, ..Default::default() };
            update_policy(&args.stacks, update, invocation, cli).await
        }
        StackCommand::Quota(args) => {
            update_policy(&args.stacks, args.to_update(), invocation, cli).await
        }
        StackCommand::Inspect(args) => {
            invocation.at_least_one_arg(&args.args)?;
            let stack_paths = args.args.iter().map(|stack| paths::inspect_stack(stack));
            print_objects(&args.inspect, stack_paths, pretty::pretty, cli).await
        }
        StackCommand::Reset(PositionalArgs { args }) => {
            invocation.at_least_one_arg(&args)?;
            cli.api.delete_each(&args, paths::reset_stack).await
        }
    }
}

async fn update_policy(
    args: &[String],
    update: StackPolicyUpdate,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    let stack = one_stack(args, invocation)?;
    if !invocation.has_flags {
        return Err(invocation.flag_error(&format!(
            "specify a flag; 'swarm stack inspect --pretty {stack}' shows the current values"
        )));
    }

    cli.api.post_and_warn(&paths::update_stack(stack), &update).await?;
    print_line(stack)
}

fn one_stack<'a>(args: &'a [String], invocation: &Invocation) -> CliResult<&'a str> {
    check_name(invocation.one_arg(args)?)
}

/// Rejects a name that consists only of quotes and whitespace.
fn check_name(stack: &str) -> CliResult<&str> {
    if stack.trim_matches(|c: char| c == '\'' || c == '"' || c.is_whitespace()).is_empty() {
        return Err(CliError::new(format!("invalid stack name: {stack:?}")));
    }
    Ok(stack)
}

async fn ps(flags: &TaskFlags, stack: &str, cli: &Cli) -> CliResult {
    let mut filters = with_stack_filter(Filters::from_flags(&flags.filter), stack);
    for name_or_id in filters.remove("node") {
        filters.add("node", &cli.api.resolve_self(&name_or_id).await?);
    }

    let tasks: Vec<Task> = cli.api.get(&filters.url("/tasks", &[])).await?;
    if tasks.is_empty() {
        return Err(CliError::new(format!("nothing found in stack: {stack}")));
    }
    print_tasks(flags, tasks, cli).await
}

async fn services(flags: &crate::render::list::ListFlags, stack: &str, cli: &Cli) -> CliResult {
    let filters = with_stack_filter(Filters::from_flags(&flags.filter), stack);
    let services = service::ls::fetch_services(flags, &filters, cli).await?;
    if services.is_empty() {
        warn(&nothing_found(stack));
        return Ok(());
    }

    service::ls::print_services(flags, &services, cli)
}

fn nothing_found(stack: &str) -> String {
    format!("Nothing found in stack: {stack}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blank_names_are_rejected() {
        assert!(check_name("web").is_ok());
        for text in ["", "  ", "''", "\"\""] {
            assert_eq!(
                check_name(text).map_err(|e| e.to_string()),
                Err(format!("invalid stack name: {text:?}"))
            );
        }
    }
}
