//! Merges the responses of several engines into the response of one.

use super::{container_order::FIELD_CREATED, volumes::placeholder::show_as_requested};
use crate::routes::MergedRequest;
use serde_json::{Value, json};
use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
};
use swarm_protocol::node_stream::NodeSummary;

/// Names the node of a container, an image or a volume. As a filter it selects nodes.
pub(super) const LABEL_NODE_NAME: &str = "com.docker.swarm.node.name";

impl MergedRequest {
    /// Whether most nodes respond with 404.
    pub(super) fn names_one_object(self) -> bool {
        matches!(self, Self::Inspection | Self::ImageRemoval | Self::Network)
    }

    /// `limit` is the greatest number of containers in a list.
    pub(super) fn merge(self, responses: Vec<(NodeSummary, Value)>, limit: usize) -> Value {
        let mut merged = Value::Null;
        for (node, mut response) in responses {
            self.name_node(&mut response, &node);
            if self == Self::Inspection {
                show_as_requested(&mut response);
                return response;
            }
            add(&mut merged, response);
        }

        for pointer in self.lists() {
            let Some(items) = merged.pointer_mut(pointer).and_then(Value::as_array_mut) else {
                continue;
            };

            // Containers and images are newest first. Volumes have only a name.
            items.sort_by_cached_key(|item| {
                let created = item[FIELD_CREATED].as_i64().or(item["Created"].as_i64());
                (Reverse(created), item["Name"].as_str().map(str::to_owned))
            });
            for fields in items.iter_mut().filter_map(Value::as_object_mut) {
                fields.remove(FIELD_CREATED);
            }

            match self {
                Self::Containers => items.truncate(limit),
                Self::Images => *items = without_repeated_images(std::mem::take(items)),
                _ => {}
            }
        }

        merged
    }

    /// Returns the JSON pointers of the lists of objects. API 1.52 moved those of `system df`.
    fn lists(self) -> &'static [&'static str] {
        match self {
            Self::Containers | Self::Images => &[""],
            Self::Volumes => &["/Volumes"],
            Self::DiskUsage => &[
                "/Containers",
                "/Images",
                "/Volumes",
                "/ContainerUsage/Items",
                "/ImageUsage/Items",
                "/VolumeUsage/Items",
            ],
            Self::Prune | Self::Inspection | Self::ImageRemoval | Self::Network => &[],
        }
    }

    fn name_node(self, response: &mut Value, node: &NodeSummary) {
        if self == Self::Prune {
            let kept = response.get_mut("Kept").and_then(Value::as_array_mut);
            for entry in kept.into_iter().flatten().filter_map(Value::as_object_mut) {
                entry.insert("Node".to_owned(), node.hostname.as_str().into());
            }
        }

        for pointer in self.lists() {
            let items = response.pointer_mut(pointer).and_then(Value::as_array_mut);
            for item in items.into_iter().flatten() {
                show_as_requested(item);
                set_entry(item, "Labels", LABEL_NODE_NAME, &node.hostname);
                if self == Self::Containers {
                    set_node_field(item, node);
                }
            }
        }
    }
}

/// Adds the field `Node` in the form of the classic Swarm.
pub(super) fn set_node_field(container: &mut Value, node: &NodeSummary) {
    if let Some(fields) = container.as_object_mut() {
        fields.insert(
            "Node".to_owned(),
            json!({"ID": node.id, "Name": node.hostname, "IP": node.addr, "Addr": node.addr}),
        );
    }
}

/// Sets a key in the map `field` of an object. Tolerates every shape, because a node may send
/// anything.
pub(super) fn set_entry(object: &mut Value, field: &str, key: &str, text: &str) {
    let Some(fields) = object.as_object_mut() else { return };

    let map = fields.entry(field).or_insert(Value::Null);
    if map.is_object() || map.is_null() {
        map[key] = text.into();
    }
}

/// Concatenates lists and adds numbers, field by field.
fn add(total: &mut Value, part: Value) {
    match (total, part) {
        (total @ Value::Null, part) => *total = part,
        (Value::Array(total), Value::Array(part)) => total.extend(part),
        (Value::Object(total), Value::Object(part)) => {
            for (key, part) in part {
                add(total.entry(key).or_insert(Value::Null), part);
            }
        }
        (Value::Number(total), Value::Number(part)) => {
            *total = total
                .as_i64()
                .unwrap_or_default()
                .saturating_add(part.as_i64().unwrap_or_default())
                .into();
        }
        _ => {}
    }
}

/// Lists an image once for all nodes that have it, with all their tags. Its label names these
/// nodes.
fn without_repeated_images(images: Vec<Value>) -> Vec<Value> {
    let mut unique = Vec::<Value>::new();
    let mut positions = HashMap::new();
    for image in images {
        let position = *positions.entry(image["Id"].to_string()).or_insert(unique.len());
        match unique.get_mut(position) {
            Some(first) => {
                let nodes = [&*first, &image]
                    .map(|image| image["Labels"][LABEL_NODE_NAME].as_str().unwrap_or_default())
                    .join(",");
                set_entry(first, "Labels", LABEL_NODE_NAME, &nodes);

                for field in ["RepoTags", "RepoDigests"] {
                    let names = [&*first, &image]
                        .map(|image| image[field].as_array())
                        .into_iter()
                        .flatten()
                        .flatten();
                    let names: BTreeSet<_> = names
                        .filter_map(Value::as_str)
                        .filter(|name| !name.starts_with("<none>"))
                        .collect();
                    if !names.is_empty() && first.is_object() {
                        first[field] = json!(names);
                    }
                }
            }
            None => unique.push(image),
        }
    }

    unique
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merge(request: MergedRequest, responses: [Value; 2], limit: usize) -> Value {
        let node = |name: &str| NodeSummary {
            id: swarm_types::NodeId::from_random([1; 16]),
            hostname: name.into(),
            addr: String::new(),
        };
        request.merge([node("h1"), node("h2")].into_iter().zip(responses).collect(), limit)
    }

    #[test]
    fn the_limit_keeps_the_newest_containers_of_all_nodes() {
        let merged = merge(
            MergedRequest::Containers,
            [json!([{"Created": 1}, 7]), json!([{"Created": 2, "Labels": null}])],
            1,
        );
        assert_eq!(
            (&merged[0]["Node"]["Name"], &merged[0]["Labels"][LABEL_NODE_NAME], merged.get(1)),
            (&json!("h2"), &json!("h2"), None)
        );
    }

    #[test]
    fn lists_have_the_order_of_one_host() {
        let usage = |name: &str, time: i64| {
            let container = json!({"Id": name, "Created": 1, FIELD_CREATED: time});
            json!({"Containers": [container], "Images": [{"Id": name, "Created": time}], "Volumes": [{"Name": name}]})
        };
        let merged = merge(MergedRequest::DiskUsage, [usage("b", 1), usage("a", 2)], 0);
        assert_eq!(
            [
                &merged["Containers"][0]["Id"],
                &merged["Images"][0]["Id"],
                &merged["Volumes"][0]["Name"]
            ],
            ["a"; 3]
        );
        assert!(!merged.to_string().contains(FIELD_CREATED));
    }

    #[test]
    fn an_image_appears_once_with_all_its_tags() {
        let lists = [json!(["shop:1", "shop:2"]), json!(["shop:2"])]
            .map(|tags| json!([{"Id": "a", "RepoTags": tags}]));
        let expected = json!([{"Id": "a", "RepoTags": ["shop:1", "shop:2"], "Labels": {LABEL_NODE_NAME: "h1,h2"}}]);
        assert_eq!(merge(MergedRequest::Images, lists, 0), expected);
    }

    #[test]
    fn a_kept_object_names_its_node() {
        let reports = [json!({}), json!({"Kept": [{"Name": "data"}]})];

        let merged = merge(MergedRequest::Prune, reports, 0);

        assert_eq!(merged, json!({"Kept": [{"Name": "data", "Node": "h2"}]}));
    }

    #[test]
    fn reports_are_added_up() {
        let reports = [
            json!({"Deleted": null, "SpaceReclaimed": 1}),
            json!({"Deleted": ["a"], "SpaceReclaimed": 2}),
        ];
        assert_eq!(
            merge(MergedRequest::Prune, reports, 0),
            json!({"Deleted": ["a"], "SpaceReclaimed": 3})
        );
    }
}
