//! Updates an object without dropping fields that this CLI does not know.
//!
//! A manager may be newer than the CLI. An update therefore sends back the daemon's own JSON, with
//! only the user's changes applied.

use crate::error::{CliError, CliResult};
use serde::Serialize;
use serde_json::{Map, Value};

/// Applies the difference between `before` and `after` to `raw`, the JSON from which `before` was
/// decoded.
pub(crate) fn apply_changes<T: Serialize>(
    mut raw: Value,
    before: &T,
    after: &T,
) -> CliResult<Value> {
    let json = |object: &T| serde_json::to_value(object).map_err(|e| CliError::new(e.to_string()));
    patch(&mut raw, &json(before)?, &json(after)?);
    Ok(raw)
}

fn patch(raw: &mut Value, before: &Value, after: &Value) {
    if before == after {
        return;
    }

    let empty = Map::new();
    // Only two objects can be merged. Any other value, such as `null`, is replaced.
    let (Value::Object(raw_map), Value::Object(after_map)) = (&mut *raw, after) else {
        *raw = after.clone();
        return;
    };
    let before_map = before.as_object().unwrap_or(&empty);

    for key in before_map.keys().filter(|key| !after_map.contains_key(*key)) {
        raw_map.remove(key);
    }

    for (key, after) in after_map {
        match (raw_map.get_mut(key), before_map.get(key)) {
            (Some(raw), Some(before)) => patch(raw, before, after),
            (Some(raw), None) => *raw = after.clone(),
            // The daemon omitted this default and it is unchanged, so it stays omitted.
            (None, Some(before)) if before == after => {}
            (None, _) => {
                raw_map.insert(key.clone(), after.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_changed_fields_are_replaced() {
        let raw =
            json!({"A": 1, "New": {"x": 1}, "B": {"C": [1], "D": "x", "Newer": true}, "E": null});
        let before = json!({"A": 1, "B": {"C": [1], "D": "x", "F": false}, "G": 0});
        let after = json!({"A": 2, "B": {"C": [1, 2], "F": false}, "E": {"x": 1}, "G": 0, "H": 3});
        let result = apply_changes(raw, &before, &after).expect("the value serializes");
        assert_eq!(
            result,
            json!({"A": 2, "New": {"x": 1}, "B": {"C": [1, 2], "Newer": true}, "E": {"x": 1}, "H": 3})
        );
    }
}
