//! Finds the *mixed* containers: those with both an overlay and a network of the engine.
//!
//! For example, `web` is a service on the overlay and a container on the bridge. As in Docker, the
//! name must lead to the service. The network driver sees only the endpoints of overlays, so the
//! gateway tells it which containers need a redirect of their DNS queries.

use super::{NETWORK_MODES, text};
use crate::{
    http::{lookup::read_lookup, status::ApiError},
    networks::NetworkApi,
};
use http::StatusCode;
use serde_json::Value;
use swarm_engine::ContainerListing;
use swarm_network::{AttachRequest, Networks, OPTION_CONTAINER};

impl NetworkApi {
    /// Must follow each request that has given `container` a network.
    pub(super) async fn record_if_mixed(
        &self,
        networks: &Networks,
        container: &str,
    ) -> Result<(), ApiError> {
        let inspection = self.engine.inspect_container(container).response().await?;
        let Some(inspected) = read_lookup(&inspection).into_result()? else {
            return Ok(()); // Another client has removed the container.
        };

        let keys = list_keys_if_mixed(&inspected);
        if keys.is_empty() {
            return Ok(());
        }

        // The list is the newer of the two, so it lacks no container that still exists.
        let mut removed = networks.mixed_containers();
        let listed = self.engine.list_containers(ContainerListing::All, &[]).json_items().await?;
        for present in &listed {
            removed.remove(&text(&present["Id"]));
        }

        let recorded = networks.add_mixed_container(text(&inspected["Id"]), keys, removed).await;
        recorded.map_err(|error| {
            let message =
                format!("could not record the networks of container {container}: {error}");
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message)
        })
    }
}

/// Returns the keys by which the driver knows the container, or none unless it is mixed.
fn list_keys_if_mixed(inspected: &Value) -> Vec<String> {
    let mut keys = Vec::new();
    let mut has_engine_names = false;

    for (network, endpoint) in
        inspected["NetworkSettings"]["Networks"].as_object().into_iter().flatten()
    {
        let option = text(&endpoint["DriverOpts"][OPTION_CONTAINER]);
        match serde_json::from_str::<AttachRequest>(&option) {
            Ok(request) => keys.push(request.container),
            // The default bridge has no names.
            Err(_) => has_engine_names |= !NETWORK_MODES.contains(&network.as_str()),
        }
    }

    if has_engine_names { keys } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_network_with_names_beside_an_overlay_makes_a_container_mixed() {
        let overlay = json!({"DriverOpts": {OPTION_CONTAINER: r#"{"container": "key"}"#}});
        let keys = |networks: Value| {
            list_keys_if_mixed(&json!({"NetworkSettings": {"Networks": networks}}))
        };

        assert_eq!(keys(json!({"blue.sw1": overlay, "side": {}})), ["key"]);
        assert!(keys(json!({"blue.sw1": overlay, "bridge": {}})).is_empty());
        assert!(keys(json!({"side": {}})).is_empty());
        assert!(keys(Value::Null).is_empty());
    }
}
