//! The flags, the confirmation and the requests that the `prune` commands share.

use crate::cli::Cli;
use crate::command_line::{BooleanFlag as _, Invocation};
use crate::error::{CliError, CliResult};
use crate::output::print_line;
use crate::prompt::confirm;
use crate::query::{Filters, check_filter};
use serde_json::{Value, json};
use swarm_engine_api::kept::describe_kept;
use swarm_template::human::decimal_bytes;
use swarm_types::ApiVersion;

#[derive(clap::Args, Debug)]
pub(crate) struct PruneFlags {
    /// Do not prompt for confirmation
    #[arg(short = 'f', long, boolean_flag())]
    force: Option<bool>,
    /// Provide filter values (e.g. "label=key=value")
    #[arg(long, value_name = "filter", value_parser = check_filter)]
    pub(crate) filter: Vec<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

impl PruneFlags {
    /// Fails unless the operator confirms the removal of `objects`.
    pub(crate) fn confirm(&self, objects: &str, invocation: &Invocation) -> CliResult {
        invocation.no_args(&self.args)?;
        if self.force.unwrap_or_default() {
            return Ok(());
        }

        let prompt =
            format!("WARNING! This will remove {objects}\nAre you sure you want to continue?");
        if confirm(&prompt)? {
            return Ok(());
        }

        let command = invocation.path.trim_start_matches("swarm ");
        Err(CliError::new(format!("{command} has been cancelled")))
    }
}

#[derive(Clone, Copy)]
pub(crate) enum PruneTarget {
    Containers,
    Networks,
    Volumes { sets_all_filter: bool },
    Images { all: bool },
    BuildCache { all: bool },
}

impl PruneTarget {
    /// Selects all unused volumes, or only the anonymous ones. Before API 1.42 the second choice is
    /// an error, because the engine would remove the named volumes too.
    pub(crate) async fn select_volumes(all: bool, cli: &Cli) -> CliResult<Self> {
        // `DOCKER_API_VERSION` may be above the engine's version.
        let engine: Value = cli.api.get("/version").await?;
        let engine = engine["ApiVersion"]
            .as_str()
            .and_then(ApiVersion::parse_lenient)
            .unwrap_or(ApiVersion::OLDEST);
        let requested = cli.api.version().await;
        let version = engine.min(requested);

        let keeps_named = !version.is_before(42);
        if !keeps_named && !all {
            return Err(CliError::new(format!(
                "the engine's API {version} cannot prune only anonymous volumes\n\
                 `swarm volume prune --all` removes all unused volumes, including named ones."
            )));
        }

        Ok(Self::Volumes { sets_all_filter: all && !requested.is_before(42) })
    }
}

/// Removes the unused objects of one type and prints them, and those that the agent has kept.
/// Returns the reclaimed bytes.
pub(crate) async fn prune_objects(
    target: PruneTarget,
    flags: &PruneFlags,
    cli: &Cli,
) -> CliResult<f64> {
    // Operators protect objects from every prune command with `pruneFilters` in `config.json`.
    let configured = cli
        .config
        .other
        .get("pruneFilters")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    let conditions: Vec<_> =
        configured.map(str::to_owned).chain(flags.filter.iter().cloned()).collect();
    let mut filters = Filters::from_flags(&conditions);

    let mut parameters = Vec::new();
    let (path, field, title) = match target {
        PruneTarget::Containers => ("/containers/prune", "ContainersDeleted", "Containers"),
        PruneTarget::Networks => ("/networks/prune", "NetworksDeleted", "Networks"),
        PruneTarget::Volumes { sets_all_filter } => {
            if sets_all_filter {
                filters.add("all", "true");
            }
            ("/volumes/prune", "VolumesDeleted", "Volumes")
        }
        PruneTarget::Images { all } => {
            filters.add("dangling", &(!all).to_string());
            ("/images/prune", "ImagesDeleted", "Images")
        }
        PruneTarget::BuildCache { all } => {
            if all {
                parameters.push(("all", "1"));
            }
            ("/build/prune", "CachesDeleted", "build cache objects")
        }
    };

    let report: Value = cli.api.post(&filters.url(path, &parameters), &json!({})).await?;
    let deleted: Vec<String> =
        report[field].as_array().into_iter().flatten().filter_map(format_deleted).collect();
    if !deleted.is_empty() {
        print_line(&format!("Deleted {title}:\n{}\n", deleted.join("\n")))?;
    }

    if let Some(kept) = describe_kept(&report, title) {
        print_line(&format!("{kept}\n"))?;
    }

    Ok(report["SpaceReclaimed"].as_f64().unwrap_or_default())
}

/// An entry is a name, or an object for an image.
fn format_deleted(entry: &Value) -> Option<String> {
    let image =
        |field: &str| entry[field].as_str().map(|name| format!("{}: {name}", field.to_lowercase()));
    entry.as_str().map(str::to_owned).or_else(|| image("Untagged")).or_else(|| image("Deleted"))
}

pub(crate) fn print_reclaimed(bytes: f64) -> CliResult {
    print_line(&format!("Total reclaimed space: {}", decimal_bytes(bytes)))
}
