//! Decodes JSON like the docker CLI, which treats a `null` member as absent.
//!
//! Our daemon never writes `null` for a list or an object, but dockerd does.

use serde::de::DeserializeOwned;
use serde_json::Value;

pub(crate) fn from_slice<T: DeserializeOwned>(text: &[u8]) -> serde_json::Result<T> {
    // Direct decoding is faster and almost always succeeds.
    serde_json::from_slice(text).or_else(|_| from_value(serde_json::from_slice(text)?))
}

pub(crate) fn from_value<T: DeserializeOwned>(mut json: Value) -> serde_json::Result<T> {
    drop_nulls(&mut json);
    serde_json::from_value(json)
}

fn drop_nulls(json: &mut Value) {
    match json {
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_types::NodeDescription;

    #[test]
    fn null_members_count_as_absent() {
        let text = br#"{"Hostname": "h", "Engine": {"Plugins": null, "Labels": null}, "Resources": null}"#;
        let read: NodeDescription = from_slice(text).expect("the input is valid");
        let expected = NodeDescription { hostname: "h".into(), ..NodeDescription::default() };
        assert_eq!(read, expected);
        assert!(from_slice::<NodeDescription>(b"{\"Hostname\": 1}").is_err());
    }
}
