//! Tests that unknown flags and unsupported Docker features are rejected by name, never ignored.

use anyhow::{Result, ensure};
use serde_json::json;
use swarm_testkit::SLEEP;
use swarm_tests::{message_of, service_spec};

use super::Scene;

pub(crate) fn unknown_flags_are_named(scene: &Scene) -> Result<()> {
    for flag in ["--frobnicate", "--secrets"] {
        let output = scene.cluster.swarm(1, &["service", "create", "--name", "later", flag, "x", SLEEP])?;
        ensure!(output.code() == Some(125), "{output}");
        output.fails_with(&format!("unknown flag: {flag}"))?;
    }
    Ok(())
}

pub(crate) fn late_fields_are_named(scene: &Scene) -> Result<()> {
    scene.nothing_changes(|| {
        let mut spec = service_spec("later", SLEEP, 1);
        spec["TaskTemplate"]["Networks"] = json!([{"Target": "bridge", "DriverOpts": {"a": "b"}}]);
        let answer = scene.post("/services/create", &spec)?;
        let message = message_of(&answer)?;
        ensure!(answer.status == 501 && message.contains("DriverOpts"), "{answer}");
        Ok(())
    })
}
