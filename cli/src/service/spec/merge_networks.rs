//! Applies `--network-add` and `--network-rm`.

use crate::cli::Session;
use crate::error::{Failure, Outcome};
use crate::lenient_json;
use crate::query::escape;
use crate::service::flags::UpdateFlags;
use swarm_types::{Network, ServiceSpec};

/// The spec refers to networks by id. The flags may use names or ids.
pub(crate) async fn merge_networks(flags: &UpdateFlags, spec: &mut ServiceSpec, session: &Session) -> Outcome {
    if flags.network_add.is_empty() && flags.network_rm.is_empty() {
        return Ok(());
    }
    let old = std::mem::take(&mut spec.networks);
    let networks = &mut spec.task_template.networks;
    if networks.is_empty() {
        *networks = old;
    }
    for word in &flags.network_rm {
        let id = network_id(word, session).await?;
        networks.retain(|network| network.target != id && network.target != *word);
    }
    for added in &flags.network_add {
        let id = network_id(&added.target, session).await?;
        if networks.iter().any(|network| network.target == id) {
            return Err(Failure::new(format!("service is already attached to network {}", added.target)));
        }
        let mut added = added.clone();
        added.target = id;
        networks.push(added);
    }
    Ok(())
}

/// Resolves a cluster network to its id. Any other name is returned unchanged: it is a predefined network, or the daemon rejects it.
pub(crate) async fn network_id(word: &str, session: &Session) -> Outcome<String> {
    let Some(json) = session.api.find_text(&format!("/networks/{}?scope=swarm", escape(word))).await? else {
        return Ok(word.to_owned());
    };
    let network: Network = lenient_json::read_text(json.as_bytes()).map_err(|e| Failure::new(e.to_string()))?;
    Ok(if network.scope == swarm_types::SCOPE_SWARM { network.id } else { word.to_owned() })
}
