//! Tests that unknown flags and unsupported Docker features are rejected by name, never ignored.

use anyhow::{Result, ensure};
use serde_json::json;
use swarm_testkit::SLEEP;
use swarm_tests::{error_message, service_spec};

use super::Setup;

pub(crate) fn unknown_flags_are_named(setup: &Setup) -> Result<()> {
    for flag in ["--frobnicate", "--secrets"] {
        let output =
            setup.cluster.swarm(1, &["service", "create", "--name", "later", flag, "x", SLEEP])?;
        ensure!(output.code() == Some(125), "{output}");
        output.fails_with(&format!("unknown flag: {flag}"))?;
    }
    Ok(())
}

pub(crate) fn unsupported_fields_are_named(setup: &Setup) -> Result<()> {
    setup.expect_no_change(|| {
        let mut spec = service_spec("later", SLEEP, 1);
        spec["TaskTemplate"]["Networks"] = json!([{"Target": "bridge", "DriverOpts": {"a": "b"}}]);
        let response = setup.post("/services/create", &spec)?;
        let message = error_message(&response)?;
        ensure!(response.status == 501 && message.contains("DriverOpts"), "{response}");
        Ok(())
    })
}
