//! `backup inspect`: verifies a backup file and prints its header. It needs no daemon.

use super::file::verify_file;
use super::keys::DecryptionFlags;
use crate::command_line::Invocation;
use crate::error::CliResult;
use crate::output::print_line;
use crate::render::inspect::InspectFormat;
use swarm_template::{MissingKey, json};
use swarm_types::backups::BackupHeader;

#[derive(clap::Args, Debug)]
pub(super) struct InspectArgs {
    #[command(flatten)]
    decryption: DecryptionFlags,
    /// Format the output as "json" or with a Go template
    #[arg(short = 'f', long, value_name = "string")]
    format: Option<String>,
    #[arg(hide = true)]
    args: Vec<String>,
}

pub(super) fn run(args: &InspectArgs, invocation: &Invocation) -> CliResult {
    let path = invocation.one_arg(&args.args)?;
    let format = InspectFormat::parse(args.format.as_deref().unwrap_or("pretty"))?;

    let header = verify_file(path, &args.decryption).map_err(|error| error.context(path))?;
    let header_json = serde_json::to_string(&header).map_err(|error| error.to_string())?;

    let text = match format {
        InspectFormat::Pretty => render_summary(&header),
        InspectFormat::Compact | InspectFormat::Indented => header_json,
        InspectFormat::Template(template) => {
            let value = json::parse(&header_json).map_err(|error| error.to_string())?;
            template
                .missing_key(MissingKey::Error)
                .render(&value)
                .map_err(|error| format!("template parsing error: {error}"))?
        }
    };
    print_line(&text)
}

fn render_summary(header: &BackupHeader) -> String {
    let rows = [
        ("Cluster:", header.cluster_id.to_string()),
        ("Created:", header.created_at.to_string()),
        ("Version:", header.version.clone()),
        ("Nodes:", header.nodes.to_string()),
        ("Services:", header.services.to_string()),
        ("Tasks:", header.tasks.to_string()),
        ("Networks:", header.networks.to_string()),
        ("Secrets:", header.secrets.to_string()),
        ("Configs:", header.configs.to_string()),
        ("Integrity:", "ok".to_owned()),
    ];
    rows.map(|(label, value)| format!("{label:11}{value}")).join("\n")
}
