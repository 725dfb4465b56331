//! Handles `!reset` and `!override`. Both remove a key from everything that their file is merged
//! over, and `!override` sets it again.

use super::warnings::LoadWarnings;
use crate::node::scalar;
use crate::value::{Mapping, Value};

/// Removes all tags below `value`, and the values with `!reset`. Returns the tagged keys as nested
/// maps that end in `true`.
pub(super) fn extract_resets(path: &str, value: &mut Value, warnings: &mut LoadWarnings) -> Value {
    let has_tag =
        |value: &Value, tag: &str| matches!(value, Value::Tagged(tagged) if tagged.tag == tag);
    let is_reset = has_tag(value, "!reset") || has_tag(value, "!override");
    let is_empty = value.as_sequence().is_some_and(Vec::is_empty)
        || value.as_mapping().is_some_and(Mapping::is_empty);
    if has_tag(value, "!reset") && !is_empty {
        warnings.differences.insert(path.to_owned(), "it ignores `!reset`");
    }

    if let Value::Tagged(tagged) = value {
        *value = if tagged.value.is_null() && !is_reset {
            "".into()
        } else {
            std::mem::take(&mut tagged.value)
        };
        if !is_reset {
            warnings.messages.push(format!(
                "{path}: its YAML tag has no effect; quote a value that starts with `!`"
            ));
        }
    }

    let mut resets = Mapping::new();
    let mut visit = |key: Value, inner: &mut Value| {
        let is_kept = !has_tag(inner, "!reset");
        let inner_path = format!("{path}.{}", scalar(&key).unwrap_or_default());
        let inner_resets = extract_resets(&inner_path, inner, warnings);
        if !inner_resets.is_null() {
            resets.insert(key, inner_resets);
        }
        is_kept
    };
    let mut indexes = 0_u32..;
    match value {
        Value::Mapping(map) => map.retain(|key, inner| visit(key.clone(), inner)),
        Value::Sequence(items) => {
            items.retain_mut(|item| visit(indexes.next().unwrap_or_default().into(), item))
        }
        _ => {}
    }

    match resets {
        _ if is_reset => true.into(),
        resets if resets.is_empty() => Value::Null,
        resets => resets.into(),
    }
}

pub(super) fn apply_resets(base: &mut Mapping, resets: &Value) {
    base.retain(|key, value| {
        if let (Value::Mapping(inner), Some(resets)) = (value, resets.get(key)) {
            apply_resets(inner, resets);
        }
        !resets[key].is_bool()
    });
}
