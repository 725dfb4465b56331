//! Compares two values by their JSON, so that no field can be forgotten.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct FieldChange {
    /// The keys that lead to the field, joined by dots.
    pub path: String,
    /// A string as it is, or any other value as JSON. `None` if the field is added.
    pub old: Option<String>,
    /// `None` if the field is removed.
    pub new: Option<String>,
}

/// Returns the fields that differ. A missing field equals `null`, an empty list and an empty
/// object.
///
/// # Panics
/// If a value has no JSON form.
#[must_use]
pub fn diff_fields<T: Serialize>(old: &T, new: &T) -> Vec<FieldChange> {
    let old = serde_json::to_value(old).expect("API objects are plain JSON");
    let new = serde_json::to_value(new).expect("API objects are plain JSON");

    let mut changes = Vec::new();
    diff_values("", &old, &new, &mut changes);
    changes
}

fn diff_values(path: &str, old: &Value, new: &Value, changes: &mut Vec<FieldChange>) {
    match (old, new) {
        _ if old == new => {}
        (Value::Object(_) | Value::Null, Value::Object(_) | Value::Null) => {
            let keys: BTreeSet<_> = [old, new]
                .into_iter()
                .filter_map(Value::as_object)
                .flat_map(serde_json::Map::keys)
                .collect();
            for key in keys {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                diff_values(&path, &old[key], &new[key], changes);
            }
        }
        (Value::Array(_) | Value::Null, Value::Array(_) | Value::Null) => {
            changes.extend(diff_lists(path, old, new))
        }
        _ => changes.push(field_change(path, old, new)),
    }
}

/// Lists the removed and the added items. If the other items have moved, one change shows both
/// lists.
fn diff_lists(path: &str, old: &Value, new: &Value) -> Vec<FieldChange> {
    let (kept_old, removed) = partition_items(old, new);
    let (kept_new, added) = partition_items(new, old);
    if kept_old != kept_new {
        return vec![field_change(path, old, new)];
    }

    let removed = removed.into_iter().map(|item| field_change(path, item, &Value::Null));
    removed.chain(added.into_iter().map(|item| field_change(path, &Value::Null, item))).collect()
}

/// Returns the items of `list` that `other` has too, and the remaining ones.
fn partition_items<'a>(list: &'a Value, other: &Value) -> (Vec<&'a Value>, Vec<&'a Value>) {
    let other: BTreeSet<_> = other.as_array().into_iter().flatten().map(Value::to_string).collect();
    list.as_array().into_iter().flatten().partition(|item| other.contains(&item.to_string()))
}

fn field_change(path: &str, old: &Value, new: &Value) -> FieldChange {
    FieldChange { path: path.to_owned(), old: field_text(old), new: field_text(new) }
}

fn field_text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_diff_lists_leaves_and_items() {
        let old = json!({"A": {"Count": 1, "Same": "x"}, "Args": ["a", "b"], "Empty": {}, "Env": ["A=1", "B=1"]});
        let new = json!({"A": {"Count": 2, "Same": "x"}, "Args": ["b", "a"], "Env": ["A=1", "B=2"], "List": [], "New": {"Key": "v"}});
        let text = |FieldChange { path, old, new }| {
            format!("{path}: {} > {}", old.unwrap_or_default(), new.unwrap_or_default())
        };
        let lines = Vec::from_iter(diff_fields(&old, &new).into_iter().map(text));
        assert_eq!(
            lines,
            [
                "A.Count: 1 > 2",
                r#"Args: ["a","b"] > ["b","a"]"#,
                "Env: B=1 > ",
                "Env:  > B=2",
                "New.Key:  > v"
            ]
        );
    }
}
