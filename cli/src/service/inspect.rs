//! `service inspect`: prints services with the daemon's defaults filled in.

use super::{extensions, pretty};
use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::output::print;
use crate::query::escape;
use crate::render::inspect::{InspectFlags, InspectFormat, InspectOutput};
use swarm_engine_api::decode_response;
use swarm_template::ObjectKind;
use swarm_types::{Network, Service, Timestamp};

pub(super) async fn inspect(flags: &InspectFlags, services: &[String], cli: &Cli) -> CliResult {
    let pretty = flags.pretty.unwrap_or_default();
    let format = match flags.format.as_deref().filter(|format| !format.is_empty()) {
        Some(_) if pretty => {
            return Err("--format is incompatible with human friendly format".into());
        }
        Some(format) => format,
        None if pretty => "pretty",
        None => &cli.config.service_inspect_format,
    };
    let form = InspectFormat::parse(format)?;

    if matches!(form, InspectFormat::Pretty) {
        let now = Timestamp::from_system(std::time::SystemTime::now());
        let mut text = String::new();
        for name_or_id in services {
            let json = read(name_or_id, cli).await?;
            let mut service: Service =
                decode_response(json.as_bytes()).map_err(|e| CliError::new(e.to_string()))?;
            resolve_network_names(&mut service, cli).await?;

            text.push_str(&pretty::pretty(&service, now));
            text.push_str(&extensions::describe(&service, cli).await?);
            text.push('\n');
        }
        return print(&text);
    }

    let mut output = InspectOutput::new(form);
    for name_or_id in services {
        output.add(ObjectKind::Service, read(name_or_id, cli).await);
    }
    output.finish()
}

/// Replaces the ids of existing networks with their names.
async fn resolve_network_names(service: &mut Service, cli: &Cli) -> CliResult {
    let used = &mut service.spec.task_template.networks;
    if used.is_empty() {
        return Ok(());
    }

    let all: Vec<Network> = cli.api.get("/networks").await?;
    for attachment in used {
        if let Some(network) = all.iter().find(|network| network.id == attachment.target) {
            attachment.target.clone_from(&network.name);
        }
    }
    Ok(())
}

async fn read(name_or_id: &str, cli: &Cli) -> CliResult<String> {
    let path = format!("/services/{}?insertDefaults=true", escape(name_or_id));
    match cli.api.find_text(&path).await? {
        Some(json) => Ok(json),
        None => {
            let suggestion = cli.api.suggest_name(&["/services"], name_or_id).await;
            Err(CliError::new(format!("no such service: {name_or_id}{suggestion}")))
        }
    }
}
