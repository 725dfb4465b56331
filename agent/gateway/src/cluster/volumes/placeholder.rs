//! A *placeholder* stands for a volume of the cluster socket that has no node yet.
//!
//! Compose creates a volume before the container whose constraints decide its node. Until then the
//! manager's host has an empty volume with another name, whose label holds the request.

use serde_json::Value;

pub(in crate::cluster) const LABEL_REQUEST: &str = "com.docker.swarm.unplaced-volume";

pub(in crate::cluster) fn placeholder_name(name: &str) -> String {
    format!("unplaced.{name}")
}

/// Returns the request that a placeholder holds.
pub(in crate::cluster) fn requested_volume(volume: &Value) -> Option<Value> {
    let request: Value = serde_json::from_str(volume["Labels"][LABEL_REQUEST].as_str()?).ok()?;
    (volume["Name"] == placeholder_name(request["Name"].as_str()?)).then_some(request)
}

/// Leaves other volumes unchanged.
pub(in crate::cluster) fn show_as_requested(volume: &mut Value) {
    let Some(request) = requested_volume(volume) else { return };

    let driver = request["Driver"].as_str().filter(|driver| !driver.is_empty()).unwrap_or("local");
    volume["Name"] = request["Name"].clone();
    volume["Labels"] = request["Labels"].clone();
    volume["Options"] = request["DriverOpts"].clone();
    volume["Driver"] = driver.into();
    volume["Mountpoint"] = "".into();
}
