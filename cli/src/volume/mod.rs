//! The `volume` commands. Volumes belong to the engine of one host.

mod archive;
mod list;
pub(crate) mod moves;
mod records;
mod restore;

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::CliResult;
use crate::output::print_line;
use crate::prune::{PruneFlags, PruneTarget, print_reclaimed, prune_objects};
use crate::query::escape;
use crate::render::inspect::{InspectFormat, InspectOutput};
use crate::render::list::INSPECT_FORMAT_HELP;
use crate::service::flags::parse;
use swarm_client::paths;
use swarm_types::claims::is_bind_path;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum VolumeCommand {
    /// Create a volume
    #[command(override_usage = "[OPTIONS] [VOLUME]")]
    Create(CreateArgs),
    /// Write the files of a volume of any node to a tar archive
    #[command(override_usage = "[OPTIONS] VOLUME")]
    Export(archive::ExportArgs),
    /// Fill a new or empty volume of any node from a tar archive
    #[command(override_usage = "[OPTIONS] VOLUME")]
    Import(archive::ImportArgs),
    /// Display detailed information on one or more volumes
    #[command(override_usage = "[OPTIONS] VOLUME [VOLUME...]")]
    Inspect {
        #[arg(short = 'f', long, value_name = "string", help = INSPECT_FORMAT_HELP)]
        format: Option<String>,
        #[arg(hide = true)]
        volumes: Vec<String>,
    },
    /// List volumes
    #[command(override_usage = "[OPTIONS]", alias = "list")]
    Ls(list::LsArgs),
    /// Move a local volume and its tasks to another node
    #[command(override_usage = "[OPTIONS] VOLUME NODE")]
    Move(moves::MoveArgs),
    /// Restore a volume or all data of a node from a backup, and keep the present files
    #[command(override_usage = "[OPTIONS] VOLUME")]
    Restore(restore::RestoreArgs),
    /// Give up the data of a volume, so that its tasks start on an empty one
    #[command(override_usage = "[OPTIONS] VOLUME")]
    Forget(records::ForgetArgs),
    /// Declare which node has the data of a volume, without copying it
    #[command(override_usage = "[OPTIONS] VOLUME NODE")]
    Adopt(records::AdoptArgs),
    /// Remove unused local volumes
    #[command(override_usage = "[OPTIONS]")]
    Prune {
        /// Remove all unused volumes, not just anonymous ones
        #[arg(short = 'a', long, boolean_flag())]
        all: Option<bool>,
        #[command(flatten)]
        flags: PruneFlags,
    },
    /// Remove one or more volumes
    #[command(override_usage = "[OPTIONS] VOLUME [VOLUME...]", alias = "remove")]
    Rm {
        /// Do not error if the volume does not exist
        #[arg(short = 'f', long, boolean_flag())]
        force: Option<bool>,
        /// Remove the volume from this node and from the records of the cluster
        #[arg(long, value_name = "string")]
        node: Option<String>,
        #[arg(hide = true)]
        volumes: Vec<String>,
    },
}

#[derive(clap::Args, Debug)]
pub(crate) struct CreateArgs {
    /// Specify volume driver name (default "local")
    #[arg(short = 'd', long, value_name = "string", default_value = "local")]
    driver: String,
    /// Set metadata for a volume
    #[arg(long, value_name = "list", value_parser = parse::label)]
    label: Vec<String>,
    /// Set driver specific options
    #[arg(short = 'o', long, value_name = "map")]
    opt: Vec<String>,
    #[arg(hide = true)]
    names: Vec<String>,
}

pub(crate) async fn run(command: VolumeCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        VolumeCommand::Move(args) => moves::run(&args, invocation, cli).await,
        VolumeCommand::Restore(args) => restore::run(&args, invocation, cli).await,
        VolumeCommand::Forget(args) => records::forget(&args, invocation, cli).await,
        VolumeCommand::Adopt(args) => records::adopt(&args, invocation, cli).await,
        VolumeCommand::Create(args) => create(&args, invocation, cli).await,
        VolumeCommand::Inspect { format, volumes } => {
            invocation.at_least_one_arg(&volumes)?;
            let mut output =
                InspectOutput::new(InspectFormat::parse(format.as_deref().unwrap_or_default())?);
            for name in &volumes {
                output.add(None, cli.api.get_text(&format!("/volumes/{}", escape(name))).await);
            }
            output.finish()
        }
        VolumeCommand::Export(args) => archive::export(&args, invocation, cli).await,
        VolumeCommand::Import(args) => archive::import(&args, invocation, cli).await,
        VolumeCommand::Ls(args) => list::ls(&args, cli).await,
        VolumeCommand::Prune { all, flags } => {
            let all = all.unwrap_or_default();
            let target = PruneTarget::select_volumes(all, cli).await?;
            let named = if all { "named and " } else { "" };
            let objects = format!("all unused {named}anonymous volumes of this host.");
            flags.confirm(&objects, invocation)?;

            print_reclaimed(prune_objects(target, &flags, cli).await?)
        }
        VolumeCommand::Rm { force, node, volumes } => {
            invocation.at_least_one_arg(&volumes)?;
            if let Some(node) = &node
                && let Some(path) = volumes.iter().find(|name| is_bind_path(name))
            {
                return Err(format!(
                    "{path} is a path of its host: drop its record with `swarm volume forget \
                     --node {node} {path}`"
                )
                .into());
            }

            let (path_of, query): (fn(&str) -> String, _) = match node {
                Some(node) => (
                    paths::remove_volume_copy,
                    format!("&node={}", escape(&cli.api.resolve_self(&node).await?)),
                ),
                None => (|name| format!("/volumes/{}", escape(name)), String::new()),
            };
            let force = force.unwrap_or_default();
            cli.api
                .delete_each(&volumes, |name| format!("{}?force={force}{query}", path_of(name)))
                .await
        }
    }
}

async fn create(args: &CreateArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    if args.names.len() > 1 {
        return Err(invocation.wrong_args("requires at most 1 argument"));
    }

    let labels = parse::pairs(&args.label);
    let options = parse::pairs(&args.opt);
    let request = serde_json::json!({
        "Name": args.names.first(),
        "Driver": args.driver,
        "Labels": labels,
        "DriverOpts": options,
    });

    let volume: list::Volume = cli.api.post("/volumes/create", &request).await?;
    print_line(&volume.name)
}
