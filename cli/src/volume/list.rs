//! `volume ls`. A manager lists the volumes of all nodes, and any other host its own.

use crate::cli::Cli;
use crate::command_line::BooleanFlag as _;
use crate::error::{CliError, CliResult};
use crate::output::warn;
use crate::query::Filters;
use crate::render::list::{ListFlags, print_rows};
use serde::Deserialize;
use std::collections::BTreeMap;
use swarm_client::paths;
use swarm_template::{Formats, Header, Row, human, natural};
use swarm_types::claims::is_bind_path;

const HOST_FORMATS: Formats = Formats {
    table: "table {{.Driver}}\t{{.Name}}",
    raw: Some("name: {{.Name}}\ndriver: {{.Driver}}\n"),
    raw_quiet: Some("name: {{.Name}}"),
    quiet: "{{.Name}}",
};
const CLUSTER_FORMATS: Formats = Formats {
    table: "table {{.Driver}}\t{{.Name}}\t{{.Node}}\t{{.Size}}\t{{.Services}}\t{{.State}}",
    ..HOST_FORMATS
};

#[derive(clap::Args, Debug)]
pub(crate) struct LsArgs {
    #[command(flatten)]
    flags: ListFlags,
    /// List only the volumes of this host
    #[arg(long, boolean_flag())]
    local: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Volume {
    pub(super) name: String,
    driver: String,
    scope: String,
    mountpoint: String,
    labels: Option<BTreeMap<String, String>>,
    node: String,
    size: Option<f64>,
    services: Vec<String>,
    state: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct VolumeList {
    volumes: Option<Vec<Volume>>,
    warnings: Option<Vec<String>>,
}

pub(super) async fn ls(LsArgs { flags, local }: &LsArgs, cli: &Cli) -> CliResult {
    let filters = Filters::from_flags(&flags.filter);
    let mut of_cluster = None;
    if *local != Some(true) && cli.api.is_manager().await? {
        let with_size = if flags.is_quiet() { "false" } else { "true" };
        let path = filters.url(paths::LIST_CLUSTER_VOLUMES, &[("size", with_size)]);
        let add_hint =
            |error| CliError::new(format!("{error}\n--local lists the volumes of this host."));
        // A manager of Docker Swarm lacks the endpoint.
        of_cluster = cli.api.find::<VolumeList>(&path).await.map_err(add_hint)?;
    }

    let (list, formats) = match of_cluster {
        Some(list) => (list, &CLUSTER_FORMATS),
        None => (cli.api.get(&filters.url("/volumes", &[])).await?, &HOST_FORMATS),
    };
    list.warnings.iter().flatten().for_each(|warning| warn(&format!("WARNING: {warning}")));

    let mut volumes = list.volumes.unwrap_or_default();
    volumes.retain(|volume| !flags.is_quiet() || !is_bind_path(&volume.name));
    volumes.sort_by(|a, b| natural::compare(&a.name, &b.name));
    volumes.dedup_by(|a, b| flags.is_quiet() && a.name == b.name);

    let header = Header::new([
        ("Name", "VOLUME NAME"),
        ("Driver", "DRIVER"),
        ("Scope", "SCOPE"),
        ("Mountpoint", "MOUNTPOINT"),
        ("Labels", "LABELS"),
        ("Node", "NODE"),
        ("Size", "SIZE"),
        ("Services", "USED BY"),
        ("State", "STATE"),
    ]);
    let format = flags.format(&cli.config.volumes_format);
    print_rows(formats, format, flags.is_quiet(), &header, volumes.into_iter().map(to_row))
}

fn to_row(volume: Volume) -> Row {
    Row::new("formatter.volumeContext")
        .column("Name", volume.name)
        .column("Driver", volume.driver)
        .column("Scope", volume.scope)
        .column("Mountpoint", volume.mountpoint)
        .column("Node", volume.node)
        .column("Size", volume.size.map_or_else(|| "N/A".to_owned(), human::decimal_bytes))
        .column("Services", volume.services.join(", "))
        .column("State", volume.state)
        .labels(volume.labels.unwrap_or_default())
}
