//! Tests request bodies that are malformed, have wrong types or are too large.

use std::fs;

use anyhow::{Context, Result, ensure};
use swarm_testkit::{AgentOptions, AgentProcess, Process, Request, Response};
use swarm_tests::{error_message, expect_api_error, swarm_info, text};

use super::Setup;

/// Paths that read a body.
const PATHS: [&str; 6] = [
    "/services/create",
    "/services/web/update?version=1",
    "/nodes/h2/update?version=1",
    "/swarm/update?version=1",
    "/swarm/init",
    "/swarm/join",
];

/// More than any request needs, in bytes.
const HUGE_BODY_BYTES: usize = 100 << 20;
/// How much of a huge body may stay in the memory of a daemon, in KiB.
const GROWTH_KIB_MAX: u64 = 48 << 10;

pub(crate) fn malformed_json_is_refused(setup: &Setup) -> Result<()> {
    let deep = [vec![b'['; 200_000], b"{}".to_vec()].concat();
    let deep_objects = b"{\"a\":".repeat(100_000);
    let cases: [(&str, &[u8]); 9] = [
        ("half an object", b"{\"Name\": "),
        ("a word", b"nonsense"),
        ("white space", b"  \n"),
        ("a list", b"[]"),
        ("a number", b"5"),
        ("a text", b"\"web\""),
        ("no UTF-8", b"{\"Name\": \"\xff\xfe\"}"),
        ("a deep list", &deep),
        ("deep objects", &deep_objects),
    ];
    setup.expect_no_change(|| {
        for path in PATHS {
            for (what, body) in cases {
                // Go's decoder accepts invalid UTF-8, so that case may fail in validation instead
                // of decoding.
                let request =
                    Request::new("POST", path).raw_body("application/json", body.to_vec());
                let response =
                    setup.cluster.api(1, &request).with_context(|| format!("{what} to {path}"))?;
                let message = error_message(&response)?;
                ensure!(
                    response.status == 400 || what == "no UTF-8",
                    "{what} to {path}: {response}"
                );
                ensure!(
                    response.status >= 400 && message.len() < 500,
                    "{what} to {path}: {response}"
                );
            }
            let request = Request::new("POST", path).raw_body("text/plain", b"{}".to_vec());
            let response = setup.cluster.api(1, &request)?;
            let checked = if path == "/swarm/init" || path == "/swarm/join" {
                // These endpoints ignore the content type, as Docker did before version 23.
                expect_api_error(&response, 503, text::ALREADY_IN_SWARM)
            } else {
                expect_api_error(
                    &response,
                    400,
                    "unsupported Content-Type header (text/plain): must be 'application/json'",
                )
            };
            checked.with_context(|| path.to_owned())?;
        }
        Ok(())
    })
}

pub(crate) fn wrong_types_are_named(setup: &Setup) -> Result<()> {
    let container = |rest: &str| format!("{{\"TaskTemplate\": {{\"ContainerSpec\": {{{rest}}}}}}}");
    let cases = [
        ("Name", "{\"Name\": 5}".to_owned()),
        ("Labels", "{\"Labels\": [\"a\"]}".to_owned()),
        ("TaskTemplate", "{\"TaskTemplate\": \"x\"}".to_owned()),
        ("Mode", "{\"Mode\": \"replicated\"}".to_owned()),
        ("Replicas", "{\"Mode\": {\"Replicated\": {\"Replicas\": \"3\"}}}".to_owned()),
        ("Replicas", "{\"Mode\": {\"Replicated\": {\"Replicas\": -1}}}".to_owned()),
        ("Replicas", "{\"Mode\": {\"Replicated\": {\"Replicas\": 1.5}}}".to_owned()),
        (
            "Replicas",
            "{\"Mode\": {\"Replicated\": {\"Replicas\": 99999999999999999999999}}}".to_owned(),
        ),
        ("TargetPort", "{\"EndpointSpec\": {\"Ports\": [{\"TargetPort\": \"80\"}]}}".to_owned()),
        ("Env", container("\"Env\": \"A=B\"")),
        ("Image", container("\"Image\": {}")),
        ("StopGracePeriod", container("\"StopGracePeriod\": \"10s\"")),
        ("ReadOnly", container("\"ReadOnly\": 1")),
        ("Mounts", container("\"Mounts\": {\"Target\": \"/x\"}")),
    ];
    setup.expect_no_change(|| {
        for (field, body) in &cases {
            for path in ["/services/create", "/services/web/update?version=1"] {
                let request = Request::new("POST", path)
                    .raw_body("application/json", body.clone().into_bytes());
                let response = setup.cluster.api(1, &request)?;
                let message = error_message(&response)?;
                ensure!(
                    response.status == 400 && message.contains(field),
                    "{field} should be named for {body}: {response}"
                );
            }
        }
        for (field, path, body) in [
            ("Labels", "/nodes/h2/update?version=1", "{\"Labels\": 1}"),
            (
                "HeartbeatPeriod",
                "/swarm/update?version=1",
                "{\"Dispatcher\": {\"HeartbeatPeriod\": \"5s\"}}",
            ),
            ("RemoteAddrs", "/swarm/join", "{\"RemoteAddrs\": \"192.0.2.1\"}"),
            ("DataPathPort", "/swarm/init", "{\"DataPathPort\": -1}"),
        ] {
            let request =
                Request::new("POST", path).raw_body("application/json", body.as_bytes().to_vec());
            let response = setup.cluster.api(1, &request)?;
            let message = error_message(&response)?;
            ensure!(
                response.status == 400 && message.contains(field),
                "{field} should be named for {body}: {response}"
            );
        }
        Ok(())
    })
}

/// Sends 100 MB of valid JSON to a member and to an agent outside a swarm. Both reject it without
/// buffering it.
pub(crate) fn huge_bodies_are_refused(setup: &Setup) -> Result<()> {
    let mut body = b"{\"Name\": \"".to_vec();
    body.resize(HUGE_BODY_BYTES, b'a');
    body.extend_from_slice(b"\"}");
    let request =
        |path: &str| Request::new("POST", path).raw_body("application/json", body.clone());
    let expect_rejected = |response: &Response| {
        let message = error_message(response)?;
        ensure!(
            response.status == 413 && message.contains("request body") && message.contains("large"),
            "{} {message}",
            response.status
        );
        Ok(())
    };
    let agent = setup.cluster.agent(1);
    let daemons = [agent.process().context("no agent")?, agent.manager().context("no manager")?];
    let before = daemons.each_ref().map(peak_memory_kib);
    setup.expect_no_change(|| {
        for path in PATHS {
            expect_rejected(&agent.api(&request(path))?).with_context(|| path.to_owned())?;
        }
        Ok(())
    })?;
    for (daemon, before) in daemons.iter().zip(before) {
        ensure!(daemon.alive(), "{} died", daemon.program());
        let before = before?;
        let after = peak_memory_kib(daemon)?;
        ensure!(
            after < before + GROWTH_KIB_MAX,
            "{} grew from {before} to {after} KiB",
            daemon.program()
        );
    }

    let options = AgentOptions { name: "outsider".to_owned(), ..AgentOptions::default() };
    let outsider = AgentProcess::start(setup.cluster.host(2), options)?;
    for path in ["/swarm/init", "/swarm/join"] {
        expect_rejected(&outsider.api(&request(path))?).with_context(|| path.to_owned())?;
    }
    ensure!(swarm_info(&outsider)?["LocalNodeState"] == "inactive");
    outsider.stop()
}

fn peak_memory_kib(process: &Process) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    let number = line.split_whitespace().next().context("no number")?;
    Ok(number.parse()?)
}
