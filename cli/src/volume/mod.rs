//! The `volume` commands. Volumes belong to the engine of one host.

pub(crate) mod moves;
mod records;

use crate::cli::Cli;
use crate::command_line::{Invocation, values};
use crate::error::CliResult;
use crate::output::{print_line, warn};
use crate::prune::{PruneFlags, PruneTarget, print_reclaimed, prune_objects};
use crate::query::{Filters, escape};
use crate::render::inspect::{InspectFormat, InspectOutput};
use crate::render::list::{INSPECT_FORMAT_HELP, ListFlags, print_rows};
use crate::service::flags::parse;
use serde::Deserialize;
use std::collections::BTreeMap;
use swarm_template::{Formats, Header, Row, natural};

const FORMATS: Formats = Formats {
    table: "table {{.Driver}}\t{{.Name}}",
    raw: Some("name: {{.Name}}\ndriver: {{.Driver}}\n"),
    raw_quiet: Some("name: {{.Name}}"),
    quiet: "{{.Name}}",
};

#[derive(clap::Subcommand, Debug)]
pub(crate) enum VolumeCommand {
    /// Create a volume
    #[command(override_usage = "[OPTIONS] [VOLUME]")]
    Create(CreateArgs),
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
    Ls(ListFlags),
    /// Move a local volume and its tasks to another node
    #[command(override_usage = "[OPTIONS] VOLUME NODE")]
    Move(moves::MoveArgs),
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
        #[arg(short = 'a', long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = values::boolean)]
        all: Option<bool>,
        #[command(flatten)]
        flags: PruneFlags,
    },
    /// Remove one or more volumes
    #[command(override_usage = "[OPTIONS] VOLUME [VOLUME...]", alias = "remove")]
    Rm {
        /// Do not error if the volume does not exist
        #[arg(short = 'f', long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = values::boolean)]
        force: Option<bool>,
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

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Volume {
    name: String,
    driver: String,
    scope: String,
    mountpoint: String,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeList {
    volumes: Option<Vec<Volume>>,
    warnings: Option<Vec<String>>,
}

pub(crate) async fn run(command: VolumeCommand, invocation: &Invocation, cli: &Cli) -> CliResult {
    match command {
        VolumeCommand::Move(args) => moves::run(&args, invocation, cli).await,
        VolumeCommand::Forget(args) => records::forget(&args, invocation, cli).await,
        VolumeCommand::Adopt(args) => records::adopt(&args, invocation, cli).await,
        VolumeCommand::Create(args) => create(&args, invocation, cli).await,
        VolumeCommand::Inspect { format, volumes } => {
            invocation.at_least_one_arg(&volumes)?;
            let mut output = InspectOutput::new(InspectFormat::parse(format.as_deref().unwrap_or_default())?);
            for name in &volumes {
                output.add(None, cli.api.get_text(&format!("/volumes/{}", escape(name))).await);
            }
            output.finish()
        }
        VolumeCommand::Ls(flags) => ls(&flags, cli).await,
        VolumeCommand::Prune { all, flags } => {
            let all = all.unwrap_or_default();
            let target = PruneTarget::select_volumes(all, cli).await?;
            flags.confirm(&format!("all unused {}anonymous volumes of this host.", if all { "named and " } else { "" }), invocation)?;
            print_reclaimed(prune_objects(target, &flags, cli).await?)
        }
        VolumeCommand::Rm { force, volumes } => {
            invocation.at_least_one_arg(&volumes)?;
            cli.api.delete_each(&volumes, |name| format!("/volumes/{}?force={}", escape(name), force.unwrap_or_default())).await
        }
    }
}

async fn create(args: &CreateArgs, invocation: &Invocation, cli: &Cli) -> CliResult {
    if args.names.len() > 1 {
        return Err(invocation.wrong_args("requires at most 1 argument"));
    }
    let labels = parse::pairs(&args.label);
    let options = parse::pairs(&args.opt);
    let request = serde_json::json!({"Name": args.names.first(), "Driver": args.driver, "Labels": labels, "DriverOpts": options});
    let volume: Volume = cli.api.post("/volumes/create", &request).await?;
    print_line(&volume.name)
}

async fn ls(flags: &ListFlags, cli: &Cli) -> CliResult {
    let list: VolumeList = cli.api.get(&Filters::from_flags(&flags.filter).url("/volumes", &[])).await?;
    list.warnings.iter().flatten().for_each(|warning| warn(warning));
    let mut volumes = list.volumes.unwrap_or_default();
    volumes.sort_by(|a, b| natural::compare(&a.name, &b.name));
    let header = Header::new([
        ("Name", "VOLUME NAME"),
        ("Driver", "DRIVER"),
        ("Scope", "SCOPE"),
        ("Mountpoint", "MOUNTPOINT"),
        ("Labels", "LABELS"),
    ]);
    let rows = volumes.into_iter().map(|volume| {
        Row::new("formatter.volumeContext")
            .column("Name", volume.name)
            .column("Driver", volume.driver)
            .column("Scope", volume.scope)
            .column("Mountpoint", volume.mountpoint)
            .labels(volume.labels.unwrap_or_default())
    });
    print_rows(&FORMATS, flags.format(&cli.config.volumes_format), flags.is_quiet(), &header, rows)
}
