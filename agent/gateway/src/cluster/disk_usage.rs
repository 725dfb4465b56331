//! Adds the totals of API 1.52 to the `system df` of an older engine.
//!
//! For example, a manager has Engine 29 and a worker has 28. The client reads only the totals, and
//! the worker sends only lists. The sum would lack the worker.

use serde_json::{Value, json};
use swarm_types::ApiVersion;

pub(super) const TOTALS_API: ApiVersion = ApiVersion::new(1, 52);

/// Each list of an older engine, with the field that replaces it.
const KINDS: [(&str, &str); 4] = [
    ("Images", "ImageUsage"),
    ("Containers", "ContainerUsage"),
    ("Volumes", "VolumeUsage"),
    ("BuildCache", "BuildCacheUsage"),
];

/// A verbose response has its lists only beside the totals.
pub(super) fn add_totals(usage: &mut Value, is_verbose: bool) {
    let Some(fields) = usage.as_object_mut() else { return };
    let has_totals = KINDS.iter().any(|(_, totals)| fields.contains_key(*totals));
    if has_totals {
        return;
    }

    for (list, totals_field) in KINDS {
        let Some(items) = fields.get(list).and_then(Value::as_array) else { continue };

        // Images share their layers, so their sizes do not add up.
        let total_bytes = match list {
            "Images" => fields.get("LayersSize").and_then(Value::as_u64),
            _ => None,
        };
        let mut totals = add_up(list, items, total_bytes);

        if is_verbose {
            totals["Items"] = fields.remove(list).unwrap_or_default();
        }
        fields.insert(totals_field.to_owned(), totals);
    }
}

fn add_up(list: &str, items: &[Value], total_bytes: Option<u64>) -> Value {
    let mut active_count = 0;
    let mut all_bytes = 0_u64;
    let mut unused_bytes = 0_u64;
    for item in items {
        let (is_active, bytes) = read_item(list, item);
        all_bytes = all_bytes.saturating_add(bytes);
        if is_active {
            active_count += 1;
        } else {
            unused_bytes = unused_bytes.saturating_add(bytes);
        }
    }

    json!({
        "TotalCount": items.len(),
        "ActiveCount": active_count,
        "TotalSize": total_bytes.unwrap_or(all_bytes),
        "Reclaimable": unused_bytes,
    })
}

/// Returns whether the object is in use, and the bytes that it shares with no other.
fn read_item(list: &str, item: &Value) -> (bool, u64) {
    // The engine reports an unknown number as -1.
    let number = |pointer: &str| item.pointer(pointer).and_then(Value::as_u64).unwrap_or(0);

    match list {
        "Images" => {
            (number("/Containers") > 0, number("/Size").saturating_sub(number("/SharedSize")))
        }
        "Containers" => {
            let state = item["State"].as_str();
            (matches!(state, Some("running" | "paused" | "restarting")), number("/SizeRw"))
        }
        "Volumes" => (number("/UsageData/RefCount") > 0, number("/UsageData/Size")),
        _ if item["Shared"] == true => (item["InUse"] == true, 0),
        _ => (item["InUse"] == true, number("/Size")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verbose_response_has_its_lists_beside_the_totals() {
        let volumes = json!([
            {"UsageData": {"RefCount": 1, "Size": 5}},
            {"UsageData": {"RefCount": 0, "Size": 7}},
            {"UsageData": {"RefCount": -1, "Size": -1}},
        ]);
        let images = json!([{"Containers": 1, "Size": 30, "SharedSize": 20}]);
        let mut usage = json!({"LayersSize": 50, "Images": images, "Volumes": volumes});

        add_totals(&mut usage, true);

        let expected = json!({
            "LayersSize": 50,
            "ImageUsage":
                {"TotalCount": 1, "ActiveCount": 1, "TotalSize": 50, "Reclaimable": 0, "Items": images},
            "VolumeUsage":
                {"TotalCount": 3, "ActiveCount": 1, "TotalSize": 12, "Reclaimable": 7, "Items": volumes},
        });
        assert_eq!(usage, expected);
    }

    #[test]
    fn the_totals_are_those_that_engine_29_computes() {
        for (lists, totals) in [
            (
                include_str!("../../../tests/engine-29.10.2/containerd/df-1.51.json"),
                include_str!("../../../tests/engine-29.10.2/containerd/df-totals.json"),
            ),
            (
                include_str!("../../../tests/engine-29.10.2/classic/df-1.51.json"),
                include_str!("../../../tests/engine-29.10.2/classic/df-totals.json"),
            ),
        ] {
            let mut usage: Value = serde_json::from_str(lists).unwrap();
            let of_engine: Value = serde_json::from_str(totals).unwrap();

            add_totals(&mut usage, false);

            for (_, kind) in KINDS {
                for field in ["TotalCount", "ActiveCount", "TotalSize", "Reclaimable"] {
                    // The engine omits a zero.
                    let expected = of_engine[kind][field].as_u64().unwrap_or(0);
                    assert_eq!(usage[kind][field], expected, "{kind} {field}");
                }
            }
        }
    }
}
