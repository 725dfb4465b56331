//! Serves `/networks/prune` for the engine and the cluster.
//!
//! The engine must keep backing networks, because a container may be about to use one. A `label!`
//! filter excludes them. But the engine excludes only networks that match all `label!` values, so
//! the gateway removes the networks itself if the client also sends one. It does so beside
//! dockerd's own swarm too, whose networks must stay, and beside a backing network with `ConfigFrom`,
//! which cannot have the label.

use super::{
    NetworkApi,
    backing::{BACKING_NETWORK_LABEL, is_hidden_network, read_list},
    is_predefined,
};
use crate::backends::engine::PassThrough as _;
use crate::http::{
    filters::{Filters, has_all},
    reply::{self, Body, relay},
    status::ApiError,
    target::Target,
};
use bytes::Bytes;
use http::{Method, Response, StatusCode};
use serde_json::{Value, json};
use std::time::SystemTime;
use swarm_protocol::Caller;
use swarm_types::Timestamp;

const UNMATCHABLE_LABEL: &str = "com.docker.swarm.network=";

fn is_selected(filters: &Filters, network: &Value, until: Option<Timestamp>) -> bool {
    let created = || network["Created"].as_str().and_then(|text| Timestamp::parse(text).ok());
    let is_kept =
        is_hidden_network(network) || is_predefined(network) || network["ConfigOnly"] == true;
    let is_old_enough = until.is_none_or(|until| created().is_some_and(|created| created <= until));

    !is_kept && is_old_enough && filters.selects_labels(&network["Labels"])
}

/// The engine prunes no config-only network.
fn is_hidden_without_label(network: &Value) -> bool {
    is_hidden_network(network)
        && network["ConfigOnly"] != true
        && !has_all(&network["Labels"], &[BACKING_NETWORK_LABEL])
}

impl NetworkApi {
    /// A cluster error does not fail the request, because `docker system prune` would then skip the
    /// images.
    pub(crate) async fn prune(
        &self,
        target: &Target,
        caller: &Caller,
    ) -> Result<Response<Body>, ApiError> {
        let Some(filters) = Filters::of(&target.query) else {
            // The engine reports the error.
            return Ok(relay(self.engine.fetch(Method::POST, target, Bytes::new()).await?));
        };

        let prunes_itself = !filters.words("label!").is_empty()
            || self.engine_networks().await?.iter().any(is_hidden_without_label);
        // With the unmatchable label the engine removes nothing, but still validates the filters.
        let query = if prunes_itself {
            filters.query_with("label", UNMATCHABLE_LABEL)
        } else {
            filters.query_with("label!", BACKING_NETWORK_LABEL)
        };
        let engine =
            self.engine.fetch(Method::POST, &target.with_query(query), Bytes::new()).await?;
        if !engine.status.is_success() {
            return Ok(relay(engine));
        }

        let mut all = if prunes_itself {
            self.prune_one_by_one(&filters, target).await?
        } else {
            deleted(&engine.body)
        };

        let cluster = self.manager.fetch_if_leader(Method::POST, target, caller).await;
        match cluster {
            Some(response) if response.status.is_success() => all.extend(deleted(&response.body)),
            Some(rejection) => {
                let reason = String::from_utf8_lossy(&rejection.body);
                tracing::warn!(
                    status = %rejection.status,
                    reason = %reason.trim_end(),
                    "the cluster's networks were not pruned"
                );
            }
            None => {}
        }

        Ok(reply::json(StatusCode::OK, &json!({ "NetworksDeleted": all })))
    }

    /// Returns the names of the removed networks.
    async fn prune_one_by_one(
        &self,
        filters: &Filters,
        target: &Target,
    ) -> Result<Vec<Value>, ApiError> {
        let until = filters.parse_until(Timestamp::from_system(SystemTime::now()))?;
        let listed = self.engine.list_networks().in_version(target.version).response().await?;

        let mut removed = Vec::new();
        for network in
            read_list(&listed.body)?.iter().filter(|network| is_selected(filters, network, until))
        {
            let id = network["Id"].as_str().unwrap_or_default();
            // The engine refuses to remove a network that is in use.
            let removal =
                self.engine.remove_network(id).in_version(target.version).response().await?;
            if removal.status.is_success() {
                removed.push(network["Name"].clone());
            }
        }
        Ok(removed)
    }
}

fn deleted(body: &Bytes) -> Vec<Value> {
    let value: Value = serde_json::from_slice(body).unwrap_or_default();
    value["NetworksDeleted"].as_array().cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::target::{percent_encoded, query_pairs};

    fn filters(text: &str) -> Filters {
        Filters::of(&format!("?filters={}", percent_encoded(text))).expect("filters")
    }

    #[test]
    fn the_backing_network_filter_uses_the_format_of_the_client() {
        let excluded = |filters: &Filters| {
            query_pairs(&filters.query_with("label!", BACKING_NETWORK_LABEL)).remove(0).1
        };
        assert_eq!(
            excluded(&Filters::of("").expect("none")),
            r#"{"label!":{"com.docker.swarm.network":true}}"#
        );
        let maps = filters(r#"{"until":{"1h":true}}"#);
        assert_eq!(
            excluded(&maps),
            r#"{"label!":{"com.docker.swarm.network":true},"until":{"1h":true}}"#
        );
        // docker-py uses this format.
        assert_eq!(
            excluded(&filters(r#"{"until":["24h"]}"#)),
            r#"{"label!":["com.docker.swarm.network"],"until":["24h"]}"#
        );
        assert!(Filters::of("?filters=x").is_none());
    }

    #[test]
    fn networks_are_kept_by_the_client_s_labels_as_by_the_engine() {
        let now = Timestamp::parse("2026-01-02T00:00:00Z").expect("a time");
        let network = |more: Value| {
            let mut network = json!({"Name": "n", "Created": "2026-01-01T12:00:00+01:00", "Labels": {"keep": "a", "x": ""}, "Options": {}});
            network
                .as_object_mut()
                .expect("the value is an object")
                .extend(more.as_object().cloned().unwrap_or_default());
            network
        };
        let is_pruned = |text: &str, more: Value| {
            let filters = filters(text);
            is_selected(&filters, &network(more), filters.parse_until(now).expect("a time"))
        };
        for (text, expected) in [
            (r#"{"label!":{"keep":true}}"#, false),
            (r#"{"label!":["keep=a"]}"#, false),
            (r#"{"label!":["keep=b"]}"#, true),
            (r#"{"label!":["keep","other"]}"#, true),
            (r#"{"label!":["other"],"label":["x"]}"#, true),
            (r#"{"label!":["other"],"label":["y"]}"#, false),
            (r#"{"label!":["other"],"until":["12h"]}"#, true),
            (r#"{"label!":["other"],"until":["14h"]}"#, false),
            (r#"{"label!":["other"],"until":["2026-01-01T11:00:00Z"]}"#, true),
        ] {
            assert_eq!(is_pruned(text, json!({})), expected, "{text}");
        }
        for kept in [
            json!({"Options": {"swarm.network": "c"}}),
            json!({"Name": "bridge"}),
            json!({"ConfigOnly": true}),
        ] {
            assert!(!is_pruned(r#"{"label!":["other"]}"#, kept.clone()), "{kept}");
        }
        assert!(filters(r#"{"until":["soon"]}"#).parse_until(now).is_err());
    }
}
