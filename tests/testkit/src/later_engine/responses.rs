//! Changes the JSON of dockerd in the ways of its past releases: higher versions, new fields, new
//! words in enums, and no fields that are empty or deprecated.

use serde_json::{Map, Value};

use super::{ApiMinors, LaterEngine};

/// The keys of these objects are data, and no field names.
const MAPS: [&str; 5] = ["Labels", "Options", "Attributes", "DriverOpts", "Data"];
const DEPRECATED: [&str; 5] = ["DockerVersion", "GraphDriver", "Parent", "VirtualSize", "error"];
const ENUMS: [&str; 3] = ["CgroupDriver", "CgroupnsMode", "Isolation"];

/// Keeps a line that is no JSON.
pub(super) fn rewrite_line(line: &[u8], minors: ApiMinors) -> Vec<u8> {
    let Ok(mut value) = serde_json::from_slice::<Value>(line) else { return line.to_vec() };

    rewrite(&mut value, minors);
    format!("{value}\n").into_bytes()
}

fn rewrite(value: &mut Value, minors: ApiMinors) {
    match value {
        Value::Array(items) => {
            for item in items {
                rewrite(item, minors);
            }
        }
        Value::Object(fields) => {
            for (_, field) in fields.iter_mut().filter(|(name, _)| !MAPS.contains(&name.as_str())) {
                rewrite(field, minors);
            }

            fields.retain(|name, _| !DEPRECATED.contains(&name.as_str()));

            // Ports, paths and the names of networks are also keys.
            let is_struct = fields.keys().any(|name| name.starts_with(char::is_uppercase));
            if is_struct {
                rewrite_struct(fields, minors);
            }
        }
        _ => {}
    }
}

fn rewrite_struct(fields: &mut Map<String, Value>, minors: ApiMinors) {
    let names_engine = fields.contains_key("ApiVersion") || fields.contains_key("Details");

    for (name, field) in fields.iter_mut() {
        match name.as_str() {
            "ApiVersion" => *field = format!("1.{}", LaterEngine::NEWEST_MINOR).into(),
            "MinAPIVersion" => *field = format!("1.{}", minors.claimed_oldest).into(),
            "ServerVersion" => *field = LaterEngine::VERSION.into(),
            "Version" if names_engine => *field = LaterEngine::VERSION.into(),
            name if ENUMS.contains(&name) => *field = "later".into(),
            _ => {}
        }
    }

    fields.retain(|_, field| !is_empty(field));
    fields.insert("LaterField".to_owned(), "later".into());
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}
