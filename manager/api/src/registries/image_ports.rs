//! Reads the `EXPOSE` of one image, from the nodes or from its registry.

use super::lookups::{ImageAccess, find_node_image, resolve_image};
use crate::Context;
use std::{collections::BTreeSet, time::Duration};
use swarm_access::View;
use swarm_admission::registries::{ManifestError, RegistryClient};
use swarm_types::{registry_attempts::try_credentials, validate::ImageReference};
use tokio::time::timeout;

/// A deployment surveys the nodes at the same time, and both must end within a request's timeout.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the TCP ports, or the reason why they are unknown.
pub(crate) async fn read_image_ports(
    context: &Context,
    view: &View,
    image: &str,
    access: ImageAccess<'_>,
) -> Result<BTreeSet<u16>, String> {
    let read = timeout(READ_TIMEOUT, read_image(context, view, image, access));
    read.await.unwrap_or_else(|_| Err("the registry does not respond".to_owned()))
}

async fn read_image(
    context: &Context,
    view: &View,
    image: &str,
    access: ImageAccess<'_>,
) -> Result<BTreeSet<u16>, String> {
    // This also refuses a registry that the client may not name.
    let on_nodes = find_node_image(context, view, image, access).await;
    if let Some(found) = on_nodes.map_err(|error| error.to_string())? {
        return Ok(found.exposed_ports);
    }

    let reference = ImageReference::parse(image).map_err(|error| error.to_string())?;
    let digest = if let Some(digest) = &reference.digest {
        digest.clone()
    } else {
        let distribution = resolve_image(context, view, image, access).await;
        let distribution = distribution.map_err(|error| error.to_string())?;
        distribution["Descriptor"]["digest"].as_str().unwrap_or_default().to_owned()
    };

    let is_needed = |platform| {
        let required = [platform];
        let mut nodes = view.state.nodes();
        nodes.any(|node| {
            swarm_planner::scheduler::runs_on(&required, &node.api.description.platform)
        })
    };

    let reference = &reference;
    let digest = &digest;
    let candidates = access.list_credentials(context, view, reference);
    let ports = try_credentials(candidates, ManifestError::is_refusal, |auth| async move {
        let client =
            RegistryClient::connect(&context.local_engine(), reference.clone(), auth).await?;
        client.read_exposed_ports(digest, is_needed).await
    });

    match ports.await {
        Ok(Some(ports)) => Ok(ports),
        Ok(None) => Err("no node has a platform of the image".to_owned()),
        Err(failure) => Err(failure.to_string()),
    }
}
