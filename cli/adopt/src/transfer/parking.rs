//! Edits a spec so that its service runs no task, and back. Such a service is *parked*.
//!
//! The spec stays JSON, so it keeps the fields that our types lack.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use swarm_types::Mount;

/// Parks a global service, which has no number of replicas. No node has this id.
const CONSTRAINT: &str = "node.id==adopted";
const CONSTRAINTS: &str = "/TaskTemplate/Placement/Constraints";
const MOUNTS: &str = "/TaskTemplate/ContainerSpec/Mounts";

/// Returns `None` for a global service or a job.
#[must_use]
pub fn replicas(spec: &Value) -> Option<u64> {
    spec["Mode"].get("Replicated").map(|mode| mode["Replicas"].as_u64().unwrap_or(1))
}

#[must_use]
pub fn is_parked(spec: &Value) -> bool {
    replicas(spec) == Some(0) || list(spec, CONSTRAINTS).any(|constraint| constraint == CONSTRAINT)
}

pub fn park(spec: &mut Value) {
    if replicas(spec).is_some() {
        spec["Mode"]["Replicated"]["Replicas"] = 0.into();
    } else if !is_parked(spec) {
        spec["TaskTemplate"]["Placement"]["Constraints"] =
            list(spec, CONSTRAINTS).cloned().chain([CONSTRAINT.into()]).collect();
    }
}

/// Returns the command with which an operator parks the service in Docker. `DOCKER_HOST` may
/// already name our socket.
#[must_use]
pub fn park_command(spec: &Value) -> String {
    let flag = if replicas(spec).is_some() {
        "--replicas 0".to_owned()
    } else {
        format!("--constraint-add {CONSTRAINT}")
    };

    format!(
        "docker -H unix:///var/run/docker.sock service update -d {flag} {}",
        spec["Name"].as_str().unwrap_or_default()
    )
}

/// A global service ignores `count`.
pub fn unpark(spec: &mut Value, count: u64) {
    if replicas(spec).is_some() {
        spec["Mode"]["Replicated"]["Replicas"] = count.into();
    } else if let Some(Value::Array(constraints)) = spec.pointer_mut(CONSTRAINTS) {
        constraints.retain(|constraint| constraint != CONSTRAINT);
    }
}

/// Adds `mounts` in the place of those with the same targets.
pub fn replace_mounts(spec: &mut Value, mounts: &[Mount]) {
    if !mounts.is_empty() {
        let kept =
            list(spec, MOUNTS).filter(|old| mounts.iter().all(|new| old["Target"] != new.target));
        spec["TaskTemplate"]["ContainerSpec"]["Mounts"] =
            kept.cloned().chain(mounts.iter().map(|mount| json!(mount))).collect();
    }
}

/// Returns a digest that the edits of this module do not change.
#[must_use]
pub fn digest_spec(spec: &Value, anonymous_mounts: &[Mount]) -> String {
    let mut spec = spec.clone();
    park(&mut spec);
    replace_mounts(&mut spec, anonymous_mounts);
    digest(spec)
}

/// Ignores the order of the keys.
#[must_use]
pub fn digest(mut value: Value) -> String {
    value.sort_all_objects();
    hex::encode(Sha256::digest(value.to_string()))
}

fn list<'a>(spec: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    spec.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parking_is_reversible_and_keeps_unknown_fields() {
        for mode in [json!({"Global": {}}), json!({"Replicated": {"Replicas": 3}})] {
            let original = json!({"Mode": mode, "TaskTemplate": {"Future": 1, "Placement": {"Constraints": ["node.role==worker"]}}});
            let mut spec = original.clone();
            park(&mut spec);
            park(&mut spec);
            assert!(is_parked(&spec) && !is_parked(&original));
            assert_eq!(digest_spec(&spec, &[]), digest_spec(&original, &[]));
            unpark(&mut spec, 3);
            assert_eq!(spec, original);
        }
    }

    #[test]
    fn the_digest_ignores_the_name_of_an_anonymous_volume_but_no_other_change() {
        let original = json!({"TaskTemplate": {"ContainerSpec": {"Mounts": [{"Target": "/data"}, {"Target": "/etc"}]}}});
        let named =
            [Mount { source: "0a1b".to_owned(), target: "/data".to_owned(), ..Mount::default() }];
        let mut spec = original.clone();
        replace_mounts(&mut spec, &named);
        assert_eq!(
            Vec::from_iter(list(&spec, MOUNTS).map(|mount| mount["Source"].as_str())),
            [None, Some("0a1b")]
        );
        assert_eq!(digest_spec(&spec, &named), digest_spec(&original, &named));
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = "other".into();
        assert_ne!(digest_spec(&spec, &named), digest_spec(&original, &named));
    }
}
