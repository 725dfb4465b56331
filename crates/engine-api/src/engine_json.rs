//! Decodes the response of an engine that is later than the model.
//!
//! For example, one container of the operator publishes a port with a protocol that the model's
//! enum lacks. A strict decoder would reject the list of all containers.
//!
//! An engine writes Go's structs: it omits an empty field, and its enums are plain strings. So a
//! missing field and an unknown word both count as `null`, which is the zero value. A value of
//! another type stays an error, because only a new API version changes a type.

use crate::go_json::{Misfit, decode_value};
use serde::de::{DeserializeOwned, Error as _};
use serde_json::Value;

/// `essential` has the JSON pointers of the fields whose zero value would mislead the caller. These
/// must fit the model.
pub fn decode_engine_response<T: DeserializeOwned>(
    bytes: &[u8],
    essential: &[&str],
) -> Result<T, serde_json::Error> {
    // Direct decoding is faster and almost always succeeds.
    if let Ok(decoded) = serde_json::from_slice(bytes) {
        return Ok(decoded);
    }

    let mut response: Value = serde_json::from_slice(bytes)?;
    loop {
        let error = match decode_value(response.clone()) {
            Ok(decoded) => return Ok(decoded),
            Err(error) => error,
        };

        let is_repaired =
            error.misfit().is_some_and(|misfit| repair(&mut response, &misfit, essential));
        if !is_repaired {
            return Err(serde_json::Error::custom(error));
        }
    }
}

/// Returns whether it changed the response. Repairs all items of a list at once, so that the number
/// of passes does not grow with the list.
fn repair(response: &mut Value, misfit: &Misfit, essential: &[&str]) -> bool {
    let (Misfit::MissingField(path) | Misfit::RejectedValue(path)) = misfit;
    let pointer = format!("/{}", path.join("/"));
    if essential.contains(&pointer.as_str()) {
        return false;
    }

    let mut is_changed = false;
    match misfit {
        Misfit::MissingField(_) => {
            let Some((name, parents)) = path.split_last() else { return false };
            visit(response, parents, &mut |parent| {
                if let Some(fields) = parent.as_object_mut()
                    && !fields.contains_key(name)
                {
                    fields.insert(name.clone(), Value::Null);
                    is_changed = true;
                }
            });
        }
        Misfit::RejectedValue(_) => {
            let Some(word @ Value::String(_)) = response.pointer(&pointer).cloned() else {
                return false;
            };
            visit(response, path, &mut |field| {
                if *field == word {
                    *field = Value::Null;
                    is_changed = true;
                }
            });
        }
    }
    is_changed
}

/// An index in `path` stands for every item of its list.
fn visit(value: &mut Value, path: &[String], action: &mut dyn FnMut(&mut Value)) {
    let Some((step, rest)) = path.split_first() else { return action(value) };

    match value {
        Value::Array(items) => {
            for item in items {
                visit(item, rest, action);
            }
        }
        Value::Object(fields) => {
            if let Some(field) = fields.get_mut(step) {
                visit(field, rest, action);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, serde::Deserialize)]
    enum Protocol {
        Tcp,
    }

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Port {
        number: u16,
        protocol: Option<Protocol>,
    }

    #[test]
    fn an_unknown_word_and_a_missing_field_are_zero_values() {
        let list = br#"[{"number":1,"protocol":"Quic"},{"protocol":"Tcp"},{"protocol":"Quic"}]"#;

        let ports: Vec<Port> = decode_engine_response(list, &[]).unwrap();

        let port = |number, protocol| Port { number, protocol };
        assert_eq!(ports, [port(1, None), port(0, Some(Protocol::Tcp)), port(0, None)]);
    }

    #[test]
    fn an_essential_field_and_a_type_must_fit() {
        for (text, essential, expected) in [
            (r#"{"protocol":"Tcp"}"#, "/number", "missing field `number`"),
            (r#"{"number":1,"protocol":"Quic"}"#, "/protocol", "unknown variant `Quic`"),
            (r#"{"number":"1"}"#, "", "invalid JSON: cannot unmarshal string into field number"),
            (r#"{"number":"#, "", "EOF while parsing"),
        ] {
            let error = decode_engine_response::<Port>(text.as_bytes(), &[essential]).unwrap_err();

            assert!(error.to_string().starts_with(expected), "{text}: {error}");
        }
    }
}
