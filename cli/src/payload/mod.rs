//! The `secret` and `config` commands, which share most of their code.

mod create;
mod kind;
mod ls;
mod pretty;
mod update;
mod versions;

use crate::cli::Cli;
use crate::command_line::{Invocation, PositionalArgs};
use crate::error::{CliError, CliResult};
use crate::output::print;
use crate::query::escape;
use crate::render::inspect::{InspectArgs, InspectFormat, InspectOutput};
use crate::render::list::ListArgs;
use create::{ConfigCreateArgs, SecretCreateArgs};
use kind::PayloadKind;
use swarm_engine_api::{DecodeError, decode_response};
use swarm_template::ObjectKind;
use update::UpdateArgs;
use versions::VersionList;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum SecretCommand {
    /// Create a secret from a file or STDIN as content
    #[command(override_usage = "[OPTIONS] SECRET [file|-]")]
    Create(SecretCreateArgs),
    /// Store a new version of a secret, and give it to its services
    #[command(override_usage = "[OPTIONS] SECRET file|-")]
    Update(UpdateArgs),
    /// List secrets
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more secrets
    #[command(override_usage = "[OPTIONS] SECRET [SECRET...]")]
    Inspect(InspectArgs),
    /// Remove one or more secrets
    #[command(override_usage = "SECRET [SECRET...]", alias = "remove")]
    Rm(PositionalArgs),
}

#[derive(clap::Subcommand, Debug)]
pub(crate) enum ConfigCommand {
    /// Create a config from a file or STDIN
    #[command(override_usage = "[OPTIONS] CONFIG file|-")]
    Create(ConfigCreateArgs),
    /// Store a new version of a config, and give it to its services
    #[command(override_usage = "[OPTIONS] CONFIG file|-")]
    Update(UpdateArgs),
    /// List configs
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more configs
    #[command(override_usage = "[OPTIONS] CONFIG [CONFIG...]")]
    Inspect(InspectArgs),
    /// Remove one or more configs
    #[command(override_usage = "CONFIG [CONFIG...]", alias = "remove")]
    Rm(PositionalArgs),
}

pub(crate) async fn run_secret(
    command: SecretCommand,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    match command {
        SecretCommand::Create(args) => create::secret(&args, invocation, cli).await,
        SecretCommand::Update(args) => {
            update::run(PayloadKind::Secret, &args, invocation, cli).await
        }
        SecretCommand::Ls(args) => ls(PayloadKind::Secret, &args, invocation, cli).await,
        SecretCommand::Inspect(args) => inspect(PayloadKind::Secret, &args, invocation, cli).await,
        SecretCommand::Rm(args) => rm(PayloadKind::Secret, &args, invocation, cli).await,
    }
}

pub(crate) async fn run_config(
    command: ConfigCommand,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    match command {
        ConfigCommand::Create(args) => create::config(&args, invocation, cli).await,
        ConfigCommand::Update(args) => {
            update::run(PayloadKind::Config, &args, invocation, cli).await
        }
        ConfigCommand::Ls(args) => ls(PayloadKind::Config, &args, invocation, cli).await,
        ConfigCommand::Inspect(args) => inspect(PayloadKind::Config, &args, invocation, cli).await,
        ConfigCommand::Rm(args) => rm(PayloadKind::Config, &args, invocation, cli).await,
    }
}

async fn ls(kind: PayloadKind, args: &ListArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    invocation.no_args(&args.args)?;
    match kind {
        PayloadKind::Secret => ls::secrets(&args.list, cli).await,
        PayloadKind::Config => ls::configs(&args.list, cli).await,
    }
}

async fn inspect(
    kind: PayloadKind,
    args: &InspectArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    invocation.at_least_one_arg(&args.args)?;
    let format = if args.inspect.pretty.unwrap_or_default() {
        "pretty"
    } else {
        args.inspect.format.as_deref().unwrap_or_default()
    };
    let form = InspectFormat::parse(format)?;
    let path = |name_or_id: &String| format!("{}/{}", kind.path(), escape(name_or_id));

    if matches!(form, InspectFormat::Pretty) {
        let mut text = String::new();
        let versions = VersionList::fetch(kind, cli).await?;
        for name_or_id in &args.args {
            let json = cli.api.get_text(&path(name_or_id)).await?;
            let read = |error: DecodeError| CliError::new(error.to_string());
            text.push_str(&match kind {
                PayloadKind::Secret => {
                    pretty::secret(&decode_response(json.as_bytes()).map_err(read)?, &versions)
                }
                PayloadKind::Config => {
                    pretty::config(&decode_response(json.as_bytes()).map_err(read)?, &versions)
                }
            });
        }
        return print(&text);
    }

    let object_kind =
        if kind == PayloadKind::Secret { ObjectKind::Secret } else { ObjectKind::Config };
    let mut output = InspectOutput::new(form);
    for name_or_id in &args.args {
        output.add(object_kind, cli.api.get_text(&path(name_or_id)).await);
    }
    output.finish()
}

async fn rm(
    kind: PayloadKind,
    args: &PositionalArgs,
    invocation: &Invocation,
    cli: &Cli,
) -> CliResult {
    invocation.at_least_one_arg(&args.args)?;
    cli.api.delete_each(&args.args, |object| format!("{}/{}", kind.path(), escape(object))).await
}
