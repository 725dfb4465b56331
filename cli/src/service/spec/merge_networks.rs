//! Applies `--network-add` and `--network-rm`.

use crate::cli::Cli;
use crate::error::{CliError, CliResult};
use crate::query::escape;
use crate::service::flags::UpdateFlags;
use swarm_engine_api::decode_response;
use swarm_types::{Network, ServiceSpec};

/// The spec refers to networks by id. The flags may use names or ids.
pub(crate) async fn merge_networks(
    flags: &UpdateFlags,
    spec: &mut ServiceSpec,
    cli: &Cli,
) -> CliResult {
    if flags.network_add.is_empty() && flags.network_rm.is_empty() {
        return Ok(());
    }

    // An old client stores the networks beside the task template.
    let old = std::mem::take(&mut spec.networks);
    let networks = &mut spec.task_template.networks;
    if networks.is_empty() {
        *networks = old;
    }

    for name_or_id in &flags.network_rm {
        let id = network_id(name_or_id, cli).await?;
        networks.retain(|network| network.target != id && network.target != *name_or_id);
    }

    for added in &flags.network_add {
        let id = network_id(&added.target, cli).await?;
        if networks.iter().any(|network| network.target == id) {
            return Err(CliError::new(format!(
                "service is already attached to network {}",
                added.target
            )));
        }

        let mut added = added.clone();
        added.target = id;
        networks.push(added);
    }
    Ok(())
}

/// Resolves a cluster network to its id. Any other name is returned unchanged: it is a predefined
/// network, or the daemon rejects it.
pub(crate) async fn network_id(name_or_id: &str, cli: &Cli) -> CliResult<String> {
    let path = format!("/networks/{}?scope=swarm", escape(name_or_id));
    let Some(json) = cli.api.find_text(&path).await? else {
        return Ok(name_or_id.to_owned());
    };

    let network: Network =
        decode_response(json.as_bytes()).map_err(|e| CliError::new(e.to_string()))?;
    Ok(if network.scope == swarm_types::SCOPE_SWARM { network.id } else { name_or_id.to_owned() })
}
