//! Runs a case on both sides and lists the differences.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::script::{Body, Case, StepResult, Variables, run};
use super::side::Side;

/// Both sides do work after they respond; for example, Docker allocates a service's addresses
/// later. Reads may differ for this long.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn case(case: &Case, docker: &Side, ours: &Side) -> Vec<String> {
    let mut found = Vec::new();
    let mut docker_variables = Variables::new();
    let mut our_variables = Variables::new();
    for step in &case.steps {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let differences = loop {
            let (theirs, own) = thread::scope(|scope| {
                let theirs = scope.spawn(|| run(step, docker, &mut docker_variables));
                let own = run(step, ours, &mut our_variables);
                (theirs.join().unwrap_or_else(|_| StepResult::Failed("a panic".to_owned())), own)
            });
            let differences = diff_results(&theirs, &own);
            if matches!(theirs, StepResult::Failed(_)) || matches!(own, StepResult::Failed(_)) {
                found.push(format!("{}\n    {}", step.text, differences.join("\n    ")));
                return found;
            }
            let is_as_expected = step.must_differ() != differences.is_empty();
            if is_as_expected || !step.is_read_only() || Instant::now() > deadline {
                break differences;
            }
            thread::sleep(Duration::from_millis(200));
        };
        if step.must_differ() == differences.is_empty() {
            let all = if differences.is_empty() {
                "should differ and does not".to_owned()
            } else {
                differences.join("\n    ")
            };
            found.push(format!("{}\n    {all}", step.text));
        }
    }
    found
}

fn diff_results(docker: &StepResult, ours: &StepResult) -> Vec<String> {
    let mut found = Vec::new();
    match (docker, ours) {
        // A step that fails on Docker is a bug in the case.
        (StepResult::Failed(reason), _) => found.push(format!("docker: {reason}")),
        (_, StepResult::Failed(reason)) => found.push(format!("ours: {reason}")),
        (StepResult::Http(status, body), StepResult::Http(own_status, own_body)) => {
            diff_values("status", status, own_status, &mut found);
            diff_bodies(body, own_body, &mut found);
        }
        (
            StepResult::Command(code, stdout, stderr),
            StepResult::Command(own_code, own_stdout, own_stderr),
        ) => {
            diff_values("exit code", code, own_code, &mut found);
            diff_bodies(stdout, own_stdout, &mut found);
            diff_values("stderr", stderr, own_stderr, &mut found);
        }
        (docker, ours) => diff_values("result", docker, ours, &mut found),
    }
    found
}

fn diff_bodies(docker: &Body, ours: &Body, found: &mut Vec<String>) {
    match (docker, ours) {
        (Body::Json(docker), Body::Json(ours)) => diff_json("", docker, ours, found),
        (docker, ours) => diff_values("text", docker, ours, found),
    }
}

fn diff_values<T: PartialEq + std::fmt::Debug>(
    what: &str,
    docker: &T,
    ours: &T,
    found: &mut Vec<String>,
) {
    if docker != ours {
        found.push(format!("{what}: docker {docker:?}\n    {what}: ours   {ours:?}"));
    }
}

fn diff_json(pointer: &str, docker: &Value, ours: &Value, found: &mut Vec<String>) {
    match (docker, ours) {
        (Value::Object(docker), Value::Object(ours)) => {
            for (name, value) in docker {
                match ours.get(name) {
                    Some(own) => diff_json(&format!("{pointer}/{name}"), value, own, found),
                    None => found.push(format!("{pointer}/{name}: only docker has it: {value}")),
                }
            }
            let more = ours.iter().filter(|(name, _)| !docker.contains_key(*name));
            found.extend(
                more.map(|(name, value)| format!("{pointer}/{name}: only ours has it: {value}")),
            );
        }
        (Value::Array(docker), Value::Array(ours)) if docker.len() == ours.len() => {
            for (number, (value, own)) in docker.iter().zip(ours).enumerate() {
                diff_json(&format!("{pointer}/{number}"), value, own, found);
            }
        }
        (docker, ours) if docker != ours => {
            found.push(format!("{pointer}: docker {docker}, ours {ours}"))
        }
        _ => {}
    }
}
