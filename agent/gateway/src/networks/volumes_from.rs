//! Keeps the agent's mounts out of `--volumes-from`: secrets, configs and `resolv.conf`.
//!
//! The engine copies all mounts of the source. If the source has one of the agent, the gateway
//! lists the others in the request instead.

use crate::{http::status::ApiError, task_containers::edit_inspection};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use swarm_engine::Engine;

/// Returns whether it changed the create request.
pub(super) async fn resolve_volumes_from(
    engine: &Engine,
    config: &mut Value,
) -> Result<bool, ApiError> {
    let mut sources = Vec::new();
    let mut has_agent_mounts = false;
    for entry in items(&config["HostConfig"]["VolumesFrom"]).filter_map(Value::as_str) {
        let (name, mode) = entry.split_once(':').unwrap_or((entry, ""));
        // The engine accepts `/web` as a source, but redirects a path with two slashes.
        let name = name.trim_start_matches('/');
        if name.is_empty() {
            // The engine reports the malformed entry.
            return Ok(false);
        }

        // The engine reports a missing container.
        let Some(mut source) = engine.inspect_container(name).json().optional().await? else {
            return Ok(false);
        };

        let count = items(&source["Mounts"]).count();
        edit_inspection(&mut source);
        has_agent_mounts |= items(&source["Mounts"]).count() < count;
        let is_read_only = mode.split(',').any(|option| option == "ro");
        sources.push((source, is_read_only));
    }

    if has_agent_mounts {
        inherit_mounts(&mut config["HostConfig"], &sources);
    }
    Ok(has_agent_mounts)
}

/// Each source is an inspected container, and whether its mounts become read-only. As in the
/// engine, a later source takes precedence at one target, and the container's own mounts over all.
fn inherit_mounts(host: &mut Value, sources: &[(Value, bool)]) {
    let mut inherited = BTreeMap::new();
    for (source, is_read_only) in sources {
        for point in items(&source["Mounts"]) {
            inherited.insert(
                components(point["Destination"].as_str()),
                mount_like(point, source, *is_read_only),
            );
        }
    }

    let binds = items(&host["Binds"])
        .map(|bind| bind.as_str().and_then(|bind| bind.split(':').take(2).last()));
    let tmpfs =
        host["Tmpfs"].as_object().into_iter().flatten().map(|(target, _)| Some(target.as_str()));
    let mounts = items(&host["Mounts"]).map(|mount| mount["Target"].as_str());
    for target in mounts.chain(binds).chain(tmpfs) {
        inherited.remove(&components(target));
    }

    host["Mounts"] = items(&host["Mounts"]).cloned().chain(inherited.into_values()).collect();
    host["VolumesFrom"] = Value::Null;
}

/// Starts from the request of the source, because only that has options such as the path within a
/// volume.
fn mount_like(point: &Value, source: &Value, is_read_only: bool) -> Value {
    let target = components(point["Destination"].as_str());
    let requested = items(&source["HostConfig"]["Mounts"])
        .find(|mount| components(mount["Target"].as_str()) == target);
    let mut mount = requested.cloned().unwrap_or_else(|| {
        let mut mount = json!({
            "Type": point["Type"],
            "Source": point["Source"],
            "Target": point["Destination"],
        });
        // The engine rejects an explicit `rprivate` for a source that contains its own directory.
        if point["Propagation"].as_str().is_some_and(|mode| !["", "rprivate"].contains(&mode)) {
            mount["BindOptions"] = json!({"Propagation": point["Propagation"]});
        }
        mount
    });

    mount["ReadOnly"] = (is_read_only || point["RW"] == false).into();
    if point["Type"] == "volume" {
        mount["Source"] = point["Name"].clone();
        mount["VolumeOptions"]["NoCopy"] = true.into();
    }
    mount
}

fn components(path: Option<&str>) -> Vec<String> {
    path.unwrap_or_default().split('/').filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_agent_peers::stub_dockerd;

    #[test]
    fn the_mounts_of_the_sources_become_explicit() {
        let volume = |name: &str, target: &str| json!({"Type": "volume", "Name": name, "Source": "/var/x", "Destination": target, "RW": true});
        let bind = json!({"Type": "bind", "Source": "/srv", "Destination": "/srv", "RW": false, "Propagation": "rslave"});
        let first = json!({"Mounts": [volume("old", "/data"), volume("a", "/own"), volume("b", "/tmp"), bind]});
        let requested =
            json!({"Type": "volume", "Target": "/data/", "VolumeOptions": {"Subpath": "part"}});
        let second =
            json!({"Mounts": [volume("new", "/data")], "HostConfig": {"Mounts": [requested]}});
        let mut host = json!({"VolumesFrom": ["first", "second:ro"], "Binds": ["/mine:/own/:ro"], "Tmpfs": {"/tmp": ""}});
        inherit_mounts(&mut host, &[(first, false), (second, true)]);
        let expected = json!([
            {"Type": "volume", "Source": "new", "Target": "/data/", "ReadOnly": true, "VolumeOptions": {"Subpath": "part", "NoCopy": true}},
            {"Type": "bind", "Source": "/srv", "Target": "/srv", "ReadOnly": true, "BindOptions": {"Propagation": "rslave"}},
        ]);
        assert_eq!((&host["Mounts"], &host["VolumesFrom"]), (&expected, &Value::Null));
    }

    #[tokio::test]
    async fn a_failed_inspection_refuses_the_request_unless_the_source_is_missing() {
        for (status, expected) in [(404, Ok(false)), (500, Err(500))] {
            let (_dir, address) = stub_dockerd::engine(move |request| {
                if request.contains("/containers/") {
                    (status, r#"{"message":"failed"}"#.to_owned())
                } else {
                    (200, r#"{"ApiVersion":"1.41"}"#.to_owned())
                }
            });
            let engine = Engine::at(&address).unwrap();
            let mut config = json!({"HostConfig": {"VolumesFrom": ["web"]}});

            let result = resolve_volumes_from(&engine, &mut config).await;

            assert_eq!(result.map_err(|error| error.status.as_u16()), expected);
        }
    }
}
