//! Rewrites the engine's descriptions of containers and its events, because the engine knows neither tasks nor cluster networks.
//!
//! This module parses and serializes. The edits are pure functions in other modules. Unchanged JSON passes byte for byte.

use super::{Gateway, Target, container_filter::ContainerFilter, networks::relay, reply::Body, status::ApiError, task_containers};
use bytes::Bytes;
use http::{Method, Response};
use serde_json::{Value, value::RawValue};
use std::collections::BTreeMap;

impl Gateway {
    /// `GET /containers/json`
    pub(super) async fn list_containers(&self, target: &Target) -> Result<Response<Body>, ApiError> {
        let (filter, query) = ContainerFilter::split_query(&target.query);
        self.fetch_edited(&target.with_query(query), |list| {
            if let Some(list) = list.as_array_mut() {
                list.iter_mut().for_each(task_containers::edit_summary);
                filter.apply(list);
            }
        })
        .await
    }

    /// `GET /containers/{id}/json`
    pub(super) async fn inspect_container(&self, target: &Target) -> Result<Response<Body>, ApiError> {
        self.fetch_edited(target, task_containers::edit_inspection).await
    }

    /// `GET /system/df`. API 1.52 moved the containers.
    pub(super) async fn disk_usage(&self, target: &Target) -> Result<Response<Body>, ApiError> {
        self.fetch_edited(target, |usage| {
            for pointer in ["/Containers", "/ContainerUsage/Items"] {
                usage.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten().for_each(task_containers::edit_summary);
            }
        })
        .await
    }

    async fn fetch_edited(&self, target: &Target, edit: impl FnOnce(&mut Value)) -> Result<Response<Body>, ApiError> {
        let mut response = self.fetch_from_engine(Method::GET, target, Bytes::new()).await?;
        if response.status.is_success() {
            response.body = edit_json(&response.body, edit).into();
        }
        Ok(relay(response))
    }
}

/// Edits each event in complete lines of the engine's stream.
pub(super) fn edit_events(lines: &[u8], mut edit: impl FnMut(&mut Value)) -> Bytes {
    lines.split_inclusive(|byte| *byte == b'\n').flat_map(|line| edit_json(line, &mut edit)).collect()
}

/// Keeps the line end, and the record separator of `application/json-seq`. Leaves invalid JSON to the client.
fn edit_json(bytes: &[u8], edit: impl FnOnce(&mut Value)) -> Vec<u8> {
    let text = String::from_utf8_lossy(bytes);
    let rest = text.trim_start_matches('\x1e');
    let json = rest.trim_end();
    let Ok(original) = serde_json::from_str::<Value>(json) else { return bytes.to_vec() };
    let mut edited = original.clone();
    edit(&mut edited);
    if edited == original {
        return bytes.to_vec();
    }
    [&text[..text.len() - rest.len()], &serialize_like(&edited, json), &rest[json.len()..]].concat().into_bytes()
}

/// Serializes fields in the order that they have in `model`, because `docker inspect` prints them as they arrive.
fn serialize_like(value: &Value, model: &str) -> String {
    match value {
        Value::Object(fields) => {
            let models: BTreeMap<String, &RawValue> = serde_json::from_str(model).unwrap_or_default();
            let mut fields: Vec<_> = fields.iter().map(|(name, field)| (name, field, models.get(name).map(|raw| raw.get()))).collect();
            // Raw values are slices of `model`, so their addresses give their order.
            fields.sort_by_key(|(.., model)| model.map_or(usize::MAX, |model| model.as_ptr().addr()));
            let texts = fields
                .into_iter()
                .map(|(name, field, model)| format!("{}:{}", Value::from(name.as_str()), serialize_like(field, model.unwrap_or_default())));
            format!("{{{}}}", texts.collect::<Vec<_>>().join(","))
        }
        Value::Array(items) => {
            let models: Vec<&RawValue> = serde_json::from_str(model).unwrap_or_default();
            let texts = items.iter().enumerate().map(|(index, item)| serialize_like(item, models.get(index).map_or("", |raw| raw.get())));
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
            edit_events(lines, |event| event["a"] = 1.into()),
            "\x1e{\"z\":[{\"y\":1,\"b\":2}],\"c\":0,\"a\":1}\n{ \"a\": 1 }\nbroken\n"
        );
    }
}
