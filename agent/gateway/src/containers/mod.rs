//! Serves the containers of this host.
//!
//! Rewrites the engine's descriptions of containers and its events, because the engine knows
//! neither tasks nor cluster networks.
//!
//! This module parses and serializes. The edits are pure functions in other modules. Unchanged JSON
//! passes byte for byte.

mod filter;
mod task_start;

use self::filter::ContainerFilter;
use super::{
    backends::engine::PassThrough as _,
    http::{
        filters::Filters,
        lookup::read_lookup,
        reply::{Body, parse_success, relay},
        status::ApiError,
        target::{Target, parameter, percent_encoded},
    },
    networks::{
        NetworkApi,
        backing::BackingNetworks,
        container_networks::{network_of_event, show_cluster_event, show_cluster_networks},
    },
    task_containers::{self, is_task},
};
use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use serde_json::{Value, value::RawValue};
use std::collections::BTreeMap;
use swarm_backend::BufferedResponse;
use swarm_engine::{ContainerListing, Engine};
use swarm_host::task_labels::{LABEL_IMAGE, LABEL_NODE_ID, LABEL_RESTRICTED_BINDS, LABEL_TASK_ID};
use swarm_protocol::images::ImageName;
use swarm_tasks::executor::docker::{TaskFiles, recheck_binds};

#[derive(Clone)]
pub(crate) struct ContainerApi {
    pub engine: Engine,
    pub networks: NetworkApi,
    pub task_files: Option<TaskFiles>,
}

impl ContainerApi {
    pub(crate) async fn list(&self, target: &Target) -> Result<BufferedResponse, ApiError> {
        let (filter, query) =
            ContainerFilter::split_query(&self.with_copies_as_ancestors(&target.query).await?);

        self.fetch_edited(&target.with_query(query), |list, backing| {
            if let Some(list) = list.as_array_mut() {
                edit_summaries(list, backing);
                filter.apply(list);
            }
        })
        .await
    }

    /// Adds the agent's tags to the filter `ancestor`. The engine does not know the name under
    /// which a container asked for a fetched image.
    async fn with_copies_as_ancestors(&self, query: &str) -> Result<String, ApiError> {
        let mut filters = Filters::of(query).unwrap_or_default();
        let names: Vec<_> =
            filters.words("ancestor").into_iter().filter_map(ImageName::parse).collect();
        if names.is_empty() {
            return Ok(query.to_owned());
        }

        let all = self.engine.list_containers(ContainerListing::All, &[]).response().await?;
        for summary in parse_success::<Vec<Value>>(&all).unwrap_or_default() {
            let requested = summary["Labels"][LABEL_IMAGE]
                .as_str()
                .and_then(|image| ImageName::parse(image.split('@').next()?));
            if let Some(copy) = summary["Image"].as_str()
                && requested.is_some_and(|name| names.contains(&name))
            {
                filters.add("ancestor", copy);
            }
        }

        Ok(filters.replace_in(query))
    }

    pub(crate) async fn inspect(&self, target: &Target) -> Result<BufferedResponse, ApiError> {
        self.fetch_edited(target, |container, backing| {
            task_containers::edit_inspection(container);
            show_cluster_networks(container, backing);
        })
        .await
    }

    /// `GET /system/df`. API 1.52 moved the containers.
    pub(crate) async fn disk_usage(&self, target: &Target) -> Result<BufferedResponse, ApiError> {
        self.fetch_edited(target, |usage, backing| {
            for pointer in ["/Containers", "/ContainerUsage/Items"] {
                if let Some(list) = usage.pointer_mut(pointer).and_then(Value::as_array_mut) {
                    edit_summaries(list, backing);
                }
            }
        })
        .await
    }

    /// Clears the ids of a task in its image. The agent would otherwise take each container of that
    /// image for the task, and remove it.
    pub(crate) async fn commit(
        &self,
        request: Request<Incoming>,
        target: &Target,
    ) -> Result<Response<Body>, ApiError> {
        let mut query = target.query.clone();
        if let Some(container) = parameter(target, "container") {
            // The commit itself reports a missing container.
            let inspection = self.engine.inspect_container(&container).response().await?;
            let inspected = read_lookup(&inspection).into_result()?.unwrap_or_default();
            if is_task(&inspected["Config"]) {
                query = format!(
                    "{query}&changes={}",
                    percent_encoded(&format!(r#"LABEL {LABEL_TASK_ID}="" {LABEL_NODE_ID}="""#))
                );
            }
        }

        self.engine.forward(request, &target.with_query(query)).await
    }

    /// Serves `docker cp`. The engine mounts the binds again for each copy, and follows the links
    /// that have appeared in their sources since the start.
    pub(crate) async fn copy_files(
        &self,
        request: Request<Incoming>,
        target: &Target,
        name: &str,
    ) -> Result<Response<Body>, ApiError> {
        let inspection = self.engine.inspect_container(name).response().await?;
        if !inspection.status.is_success() {
            return Ok(relay(inspection));
        }

        let inspected: Value = parse_success(&inspection).unwrap_or_default();
        if let Some(binds) = inspected["Config"]["Labels"][LABEL_RESTRICTED_BINDS].as_str() {
            recheck_binds(binds)
                .await
                .map_err(|reason| ApiError::new(StatusCode::FORBIDDEN, reason))?;
        }

        self.engine.forward(request, target).await
    }

    async fn fetch_edited(
        &self,
        target: &Target,
        edit: impl FnOnce(&mut Value, &BackingNetworks),
    ) -> Result<BufferedResponse, ApiError> {
        let mut response = self.engine.fetch(Method::GET, target, Bytes::new()).await?;
        if response.status.is_success() {
            let backing = if self.networks.networks.is_some() {
                self.networks.backing_networks().await?
            } else {
                BackingNetworks::default()
            };
            response.body = edit_json(&response.body, |value| edit(value, &backing)).into();
        }
        Ok(response)
    }
}

fn edit_summaries(summaries: &mut [Value], backing: &BackingNetworks) {
    for summary in summaries {
        task_containers::edit_summary(summary);
        show_cluster_networks(summary, backing);
    }
}

/// Edits the engine's events for one client.
pub(crate) struct EventEditor {
    network_api: NetworkApi,
    backing: BackingNetworks,
    /// The values of the `network` filter: prefixes of names and ids. The engine does not know the
    /// cluster's ids.
    networks: Vec<String>,
}

impl EventEditor {
    /// Also returns the target for the engine.
    pub(crate) fn new(network_api: &NetworkApi, target: &Target) -> (Self, Target) {
        let mut filters = Filters::of(&target.query).unwrap_or_default();
        let networks: Vec<_> = filters.words("network").into_iter().map(str::to_owned).collect();
        filters.remove("network");
        let target = if networks.is_empty() {
            target.clone()
        } else {
            target.with_query(filters.replace_in(&target.query))
        };

        let backing =
            BackingNetworks { listed: Vec::new(), networks: network_api.networks.clone() };
        (Self { network_api: network_api.clone(), backing, networks }, target)
    }

    /// Takes complete lines, and returns those that pass the filter.
    pub(crate) async fn edit(&mut self, lines: &[u8]) -> Bytes {
        let mut edited = Vec::new();
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            self.look_up_network(line).await;

            let mut is_match = true;
            let line = edit_json(line, |event| {
                task_containers::edit_event(event);
                show_cluster_event(event, &self.backing);
                // The events of dockerd's own swarm name services and nodes that this cluster
                // lacks.
                is_match =
                    event["scope"] != swarm_types::SCOPE_SWARM && self.matches(&event["Actor"]);
            });
            if is_match {
                edited.extend(line);
            }
        }
        edited.into()
    }

    async fn look_up_network(&mut self, line: &[u8]) {
        let event: Value =
            serde_json::from_slice(line.strip_prefix(b"\x1e").unwrap_or(line)).unwrap_or_default();
        if network_of_event(&event).is_some_and(|id| self.backing.cluster_id(id).is_none()) {
            match self.network_api.backing_networks().await {
                Ok(backing) => self.backing = backing,
                Err(error) => tracing::debug!(
                    error = error.message,
                    "could not look up the network of an event"
                ),
            }
        }
    }

    fn matches(&self, actor: &Value) -> bool {
        let mut texts =
            [&actor["ID"], &actor["Attributes"]["name"]].into_iter().filter_map(Value::as_str);
        self.networks.is_empty()
            || texts.any(|text| self.networks.iter().any(|prefix| text.starts_with(prefix)))
    }
}

/// Keeps the line end, and the record separator of `application/json-seq`. Leaves invalid JSON to
/// the client.
pub(super) fn edit_json(bytes: &[u8], edit: impl FnOnce(&mut Value)) -> Vec<u8> {
    let text = String::from_utf8_lossy(bytes);
    let rest = text.trim_start_matches('\x1e');
    let json = rest.trim_end();
    let Ok(original) = serde_json::from_str::<Value>(json) else { return bytes.to_vec() };

    let mut edited = original.clone();
    edit(&mut edited);
    if edited == original {
        return bytes.to_vec();
    }

    let separator = &text[..text.len() - rest.len()];
    let line_end = &rest[json.len()..];
    [separator, &serialize_like(&edited, json), line_end].concat().into_bytes()
}

/// Serializes fields in the order that they have in `model`, because `docker inspect` prints them
/// as they arrive.
fn serialize_like(value: &Value, model: &str) -> String {
    match value {
        Value::Object(fields) => {
            let models: BTreeMap<String, &RawValue> =
                serde_json::from_str(model).unwrap_or_default();
            let mut fields: Vec<_> = fields
                .iter()
                .map(|(name, field)| (name, field, models.get(name).map(|raw| raw.get())))
                .collect();
            // Raw values are slices of `model`, so their addresses give their order.
            fields
                .sort_by_key(|(.., model)| model.map_or(usize::MAX, |model| model.as_ptr().addr()));

            let texts = fields.into_iter().map(|(name, field, model)| {
                format!(
                    "{}:{}",
                    Value::from(name.as_str()),
                    serialize_like(field, model.unwrap_or_default())
                )
            });
            format!("{{{}}}", texts.collect::<Vec<_>>().join(","))
        }
        Value::Array(items) => {
            let models: Vec<&RawValue> = serde_json::from_str(model).unwrap_or_default();
            let texts = items.iter().enumerate().map(|(index, item)| {
                serialize_like(item, models.get(index).map_or("", |raw| raw.get()))
            });
            format!("[{}]", texts.collect::<Vec<_>>().join(","))
        }
        scalar => scalar.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_keep_the_field_order_and_the_framing() {
        let lines = b"\x1e{\"z\":[{\"y\":1,\"b\":2}],\"c\":0}\n{ \"a\": 1 }\nbroken\n";
        assert_eq!(
            lines
                .split_inclusive(|byte| *byte == b'\n')
                .flat_map(|line| edit_json(line, |event| event["a"] = 1.into()))
                .collect::<Bytes>(),
            "\x1e{\"z\":[{\"y\":1,\"b\":2}],\"c\":0,\"a\":1}\n{ \"a\": 1 }\nbroken\n"
        );
    }
}
